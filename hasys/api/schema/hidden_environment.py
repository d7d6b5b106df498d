"""Hide the values of environment variables from users who are not administrators, and never store a placeholder.

No name tells whether a value is a secret, so all are hidden. An editor writes whole objects back, so a placeholder
stands for the stored value.
"""

import json
from collections.abc import Iterator, MutableMapping
from functools import cache
from typing import Any

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from hasys.api.schema.field_rules import Problem, fields_of
from hasys.api.schema.kinds import kind_of, unwrap
from hasys.api.schema.redaction import HIDDEN
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2 as pb

ENVIRONMENT_FIELD = "env"
HIDDEN_EARLIER = "(hidden-earlier)"
"""The placeholder in a previous manifest for which the stored value is no substitute."""


def hide_values(environment: MutableMapping[str, str], placeholder: str = HIDDEN) -> None:
    environment.update({name: placeholder for name, value in environment.items() if value})


def hide_in_previous_manifest(event: pb.Event) -> None:
    """Hide the values in ``event.before``, in place."""
    if f'"{ENVIRONMENT_FIELD}"' not in event.before:
        return
    is_diff_complete = event.reason == "ObjectChanged" and bool(event.cause) and not event.cause.endswith("...")
    is_unchanged = is_diff_complete and f".{ENVIRONMENT_FIELD}." not in event.cause

    def hide(mapping: dict[str, Any]) -> dict[str, Any]:
        if isinstance(environment := mapping.get(ENVIRONMENT_FIELD), dict):
            hide_values(environment, HIDDEN if is_unchanged else HIDDEN_EARLIER)
        return mapping

    try:
        event.before = json.dumps(json.loads(event.before, object_hook=hide), ensure_ascii=False, separators=(",", ":"))
    except ValueError:
        event.ClearField("before")


def keep_stored_values(obj: pb.Object, stored: pb.Object | None) -> None:
    """Replace each placeholder by the value that the same variable has in the stored object, in place."""
    known = dict(_find_environments(stored)) if stored is not None else {}
    for path, environment in _find_environments(obj):
        values = known.get(path, {})
        environment.update({name: values[name] for name in values if environment.get(name) == HIDDEN})


def check_no_placeholder(obj: pb.Object) -> Iterator[Problem]:
    for path, environment in _find_environments(obj):
        for name in sorted(name for name, value in environment.items() if value in (HIDDEN, HIDDEN_EARLIER)):
            yield (
                f"{path}.{name}",
                msg(
                    "validation.hidden_value",
                    "is a placeholder for a value that only administrators see; enter the value, or export the "
                    "manifest as an administrator",
                ),
            )


def _find_environments(obj: pb.Object) -> Iterator[tuple[str, MutableMapping[str, str]]]:
    """Yield each environment of the spec with its path in the manifest."""
    if kind_of(obj) is not None and (spec := getattr(unwrap(obj), "spec", None)) is not None:
        yield from _walk(spec, "spec")


def _walk(message: Message, path: str) -> Iterator[tuple[str, MutableMapping[str, str]]]:
    for name in _fields_toward_environment(message.DESCRIPTOR):
        field, value = message.DESCRIPTOR.fields_by_name[name], getattr(message, name)
        if name == ENVIRONMENT_FIELD:
            yield f"{path}.{name}", value
        elif field.is_repeated:
            for key, item in value.items() if isinstance(value, MutableMapping) else enumerate(value):
                yield from _walk(item, f"{path}.{field.json_name}[{key}]")
        elif message.HasField(name):
            yield from _walk(value, f"{path}.{field.json_name}")


@cache
def _fields_toward_environment(descriptor: Descriptor) -> tuple[str, ...]:
    return tuple(
        field.descriptor.name
        for field in fields_of(descriptor)
        if field.descriptor.name == ENVIRONMENT_FIELD
        or (field.message is not None and _fields_toward_environment(field.message))
    )
