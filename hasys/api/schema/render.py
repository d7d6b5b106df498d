"""Objects as people and scripts read them: structure and spelling of a manifest, defaults included."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import yaml
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from hasys.api.schema.convert import show_duration, show_time
from hasys.api.schema.kinds import API_VERSION, copy, inner, kind_of
from hasys.api.schema.rules import Field, fields_of, fill_defaults, shorthand_of
from hasys.api.schema.yamltree import means
from hasys.v1 import objects_pb2 as pb

_Dumper: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


class _ManifestDumper(_Dumper):  # type: ignore[misc]
    """Text of several lines is written as a block."""


def _represent_text(dumper: Any, text: str) -> Any:
    style = "|" if "\n" in text.rstrip("\n") else "'" if means(text) != "text" else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_ManifestDumper.add_representer(str, _represent_text)


def to_json(obj: pb.Object, *, status: bool = True) -> dict[str, Any]:
    """The object as plain data: integers are numbers, durations are text with units, times are RFC 3339 in UTC. Raises
    ValueError when the envelope is empty."""
    kind = kind_of(obj)
    message = inner(copy(obj))
    assert kind is not None
    if not isinstance(message, pb.Event):
        message.spec.SetInParent()
        fill_defaults(message.spec)
    data = _fields(message)
    if not status:
        data.pop("status", None)
    return {"apiVersion": API_VERSION, "kind": kind.name, **data}


def manifest_of(obj: pb.Object) -> dict[str, Any]:
    """The same of what users write alone: identity, labels and spec."""
    kind, message = kind_of(obj), inner(obj)
    assert kind is not None
    assert not isinstance(message, pb.Event), "nobody writes one"
    meta, spec = message.metadata, type(message.spec)()
    spec.CopyFrom(message.spec)  # type: ignore[arg-type]  # both are of one kind
    fill_defaults(spec)
    named = {"name": meta.name, "group": meta.group, "labels": {key: meta.labels[key] for key in sorted(meta.labels)}}
    written = {key: value for key, value in named.items() if value}
    return {"apiVersion": API_VERSION, "kind": kind.name, "metadata": written, "spec": message_to_json(spec)}


def to_yaml(obj: pb.Object, *, status: bool = True) -> str:
    """The same as YAML, ready to be applied again."""
    return dump(to_json(obj, status=status))


def dump(data: Any) -> str:
    """Plain data as YAML in the order given."""
    text: str = yaml.dump(
        data, Dumper=_ManifestDumper, sort_keys=False, allow_unicode=True, width=1_000_000, default_flow_style=False
    )
    return text


def message_to_json(message: Message) -> Any:
    """A message of the schema as plain data; a shorthand is used where it says the same."""
    scalar, mapping = shorthand_of(message.DESCRIPTOR)
    if scalar or mapping:
        given = {one.name for one, _ in message.ListFields()}
        if scalar and given == {scalar}:
            return getattr(message, scalar)
        if mapping and given == {mapping}:
            return {key: getattr(message, mapping)[key] for key in sorted(getattr(message, mapping))}
    return _fields(message)


def _fields(message: Message) -> dict[str, Any]:
    shown, given = {}, dict(message.ListFields())
    for descriptor, spelling, always, show in _columns(message.DESCRIPTOR):
        value = given.get(descriptor, always)
        if value is not None:
            shown[spelling] = value if show is None else show(value)
    return shown


_Show = Callable[[Any], Any]


@cache
def _columns(descriptor: Descriptor) -> tuple[tuple[FieldDescriptor, str, Any, _Show | None], ...]:
    """Of each field its spelling, what stands for it when it is not set, and how it is shown: None as it is."""
    return tuple((f.descriptor, f.spelling, _unset(f, descriptor), _shower(f)) for f in fields_of(descriptor))


def _unset(field: Field, of: Descriptor) -> Any:
    """None: it is left out, as empty text, lists, mappings and absent messages are; numbers, truth values and names are
    not."""
    unstored = of is pb.Metadata.DESCRIPTOR  # no version to show yet
    text = field.descriptor.type == FieldDescriptor.TYPE_STRING
    left_out = field.repeated or field.descriptor.has_presence or unstored or text
    return None if left_out else field.descriptor.default_value


def _shower(field: Field) -> _Show | None:
    show = _item_shower(field)
    if field.map:
        return lambda value: {key: value[key] if show is None else show(value[key]) for key in sorted(value)}
    if field.repeated:
        return list if show is None else lambda value: [show(item) for item in value]
    return show


def _item_shower(field: Field) -> _Show | None:
    if field.duration:
        return show_duration
    if field.descriptor.enum_type is not None:
        names = {number: known.name for number, known in field.descriptor.enum_type.values_by_number.items()}
        return lambda value: names.get(value, value)
    of = field.descriptor.message_type
    if field.map and of is not None:
        of = of.fields_by_name["value"].message_type
    if of is None:
        return None
    return message_to_json if field.message is not None else show_time
