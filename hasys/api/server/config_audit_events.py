"""Audit events for configuration changes. Every apply and delete records an event for each object that it changes."""

import asyncio
import json
from collections.abc import Iterator, Sequence
from typing import Any

from hasys.api.schema.kinds import Ref, has_same_labels, ref_of, unwrap
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.api.schema.render import manifest_of
from hasys.api.schema.user_roles import GRANTING_KINDS, Role
from hasys.model import event_catalog
from hasys.model.coded_messages import concat, encode_codes, join_texts, msg
from hasys.model.log_format import escape_to_one_line
from hasys.model.terms import standard_manifest
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

MAX_EVENTS = 50
"""The number of objects per request that get their own event.

Only the newest 5,000 events are retained, and each takes a millisecond to build.
"""
MUTATIONS_PER_YIELD, EVENTS_PER_YIELD = 50, 5
"""The number of mutations compared, and of events built, before yielding to the event loop."""
MAX_EVENT_BYTES = 4 * 1024
"""An event that would be larger than this omits the previous manifest."""
MAX_VALUE_CHARS, MAX_DIFF_CHARS = 80, 800
"""The length limits of one value and of a whole diff."""
_Change = tuple[Ref, pb.Object | None, pb.Object | None]
"""An object's reference, its old value and its new value."""
_ENVIRONMENT_PATH = ".env."
"""Values below this path are not shown, because they can contain passwords and events can be sent by mail."""
_ABSENT = object()
"""A sentinel for a field without a value."""
_COMPACT_JSON = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":"))


async def audit_event_mutations(
    mutations: Sequence[store_pb2.Mutation], machine: ClusterStateMachine, actor: str, clock: str
) -> list[store_pb2.Mutation]:
    """Return the mutations that record events for these changes.

    The function yields to the event loop often, because the same process sends heartbeats.
    """
    changes: list[_Change] = []
    recorded: list[pb.Event] = []
    for count, mutation in enumerate(mutations, 1):
        changes += _objects_changed_by(mutation, machine)
        if count % MUTATIONS_PER_YIELD == 0:
            await asyncio.sleep(0)
    if len(changes) > MAX_EVENTS:  # A grant must not disappear among other changes.
        changes.sort(key=lambda change: change[0].kind not in GRANTING_KINDS)
    for count, (ref, old, new) in enumerate(changes[:MAX_EVENTS], 1):
        recorded.append(_change_event(ref, old, new, actor))
        if count % EVENTS_PER_YIELD == 0:
            await asyncio.sleep(0)
    if len(changes) > MAX_EVENTS:
        recorded.append(_new_event("MoreChanged", actor, count=len(changes) - MAX_EVENTS))
    for event in recorded:
        event.clock = clock
    return [store_pb2.Mutation(record=event) for event in recorded]


def _objects_changed_by(mutation: store_pb2.Mutation, machine: ClusterStateMachine) -> Iterator[_Change]:
    """Yield each object that the mutation changes. Deleting a group also deletes its members."""
    if mutation.HasField("put_spec"):
        ref, new = ref_of(mutation.put_spec), mutation.put_spec
        old = machine.get(ref)
        if old is None or not has_same_spec(old, new):
            yield ref, old, new
    elif mutation.HasField("delete"):
        ref = Ref.of_key(mutation.delete)
        if (old := machine.get(ref)) is not None:
            yield ref, old, None
        if ref.kind == "Group":
            yield from ((member, obj, None) for member, obj in sorted(machine.members_of(ref.name).items()))


def has_same_spec(old: pb.Object, new: pb.Object) -> bool:
    """Return whether the parts that users write, the spec and the labels, are equal."""
    before, after = unwrap(old), unwrap(new)
    if isinstance(before, pb.Event) or isinstance(after, pb.Event):
        return False
    return before.spec == after.spec and has_same_labels(before, after)


def _change_event(ref: Ref, old: pb.Object | None, new: pb.Object | None, actor: str) -> pb.Event:
    before = manifest_of(old) if old is not None else {}
    if new is None:
        event = _new_event("ObjectDeleted", actor, object=ref)
    elif old is None:
        event = _new_event("ObjectCreated", actor, object=ref)
    else:
        cause = describe_diff(standard_manifest(before), manifest_of(new, standard=True))
        event = _new_event("ObjectChanged", actor, object=ref, cause=cause)
        set_prose(event, cause=cause)
    if ref.kind in GRANTING_KINDS and (obj := new or old) is not None:
        set_prose(
            event,
            message=concat(get_prose(event, "message"), "; ", _describe_grant(obj))[: event_catalog.MAX_MESSAGE_CHARS],
        )
    regarding = event.regarding
    regarding.kind, regarding.group, regarding.name = ref
    event.before = _COMPACT_JSON.encode(before) if before else ""
    codes, event.codes = event.codes, ""  # The codes must not displace the previous manifest.
    if event.ByteSize() > MAX_EVENT_BYTES:
        event.ClearField("before")
    if event.ByteSize() <= MAX_EVENT_BYTES:  # With its codes, it then stays well below the limit of the store.
        event.codes = codes
    return event


def _describe_grant(obj: pb.Object) -> str:
    """Say who gets which role where, which the name of the object does not tell."""
    if obj.HasField("manager"):
        return msg("grant.ceiling", "the ceiling {role}", role=str(Role(obj.manager.spec.ceiling)))
    spec = obj.access.spec
    scope = ", ".join((*spec.groups, *(f"{key}={value}" for key, value in sorted(spec.labels.items()))))
    return msg(
        "grant.role",
        "the role {role} for {subject} in {scope}",
        role=str(Role(spec.role)),
        subject=spec.person or msg("grant.directory_group", "the directory group {name}", name=spec.directory_group),
        scope=escape_to_one_line(scope) or msg("authorization.scope_all", "all groups"),
    )


def _new_event(reason: str, actor: str, **values: object) -> pb.Event:
    message = event_catalog.format_message(reason, actor=actor, **values)
    return pb.Event(
        type=event_catalog.get_reason(reason).severity.value,
        reason=reason,
        message=message,
        codes=encode_codes(message),
        actor=actor,
        time=event_time(),
    )


def describe_diff(before: dict[str, Any], after: dict[str, Any]) -> str:
    """Describe the differences, as in ``spec.failover.mode: Auto -> Manual; spec.nodes[1].priority: 50 -> 60``."""
    parts = []
    for field, old, new in _diff(before, after, ""):
        parts.append(
            msg("api.field_changed", t"{field} changed")
            if _ENVIRONMENT_PATH in field
            else f"{field}: {_format_value(old)} -> {_format_value(new)}"
        )
    text = join_texts("; ", parts)
    return text if len(text) <= MAX_DIFF_CHARS else text[:MAX_DIFF_CHARS] + "..."


def _diff(old: Any, new: Any, path: str) -> Iterator[tuple[str, Any, Any]]:
    """Yield the path and both values of each difference, with :data:`_ABSENT` for a missing value."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in dict.fromkeys((*old, *new)):
            before, after = old.get(key, _ABSENT), new.get(key, _ABSENT)
            if before != after:
                yield from _diff(before, after, f"{path}.{key}" if path else key)
        return
    if not isinstance(old, dict | list) and not isinstance(new, dict | list):
        yield path, old, new
        return
    old_leaves, new_leaves = dict(flatten(old, path)), dict(flatten(new, path))
    for field in dict.fromkeys((*old_leaves, *new_leaves)):
        if old_leaves.get(field) != new_leaves.get(field):
            yield field, old_leaves.get(field, _ABSENT), new_leaves.get(field, _ABSENT)


def flatten(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each leaf value with its path in the manifest. A list that contains no mapping counts as one leaf."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from flatten(item, f"{path}.{key}" if path else key)
    elif isinstance(value, list) and any(isinstance(item, dict) for item in value):
        for index, item in enumerate(value):
            yield from flatten(item, f"{path}[{index}]")
    elif value is not _ABSENT:
        yield path, value


def _format_value(value: Any) -> str:
    if value is _ABSENT:
        return "none"
    text = escape_to_one_line(value if isinstance(value, str) else json.dumps(value, ensure_ascii=False))
    return text if len(text) <= MAX_VALUE_CHARS else f"{text[:MAX_VALUE_CHARS]}..."
