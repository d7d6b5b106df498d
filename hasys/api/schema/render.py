"""Render objects as JSON or YAML, with the structure and field names of a manifest and with defaults filled in."""

from collections.abc import Callable
from functools import cache
from typing import Any, cast

import yaml
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from hasys.api.schema.field_rules import FieldInfo, fields_of, fill_defaults, shorthand_of
from hasys.api.schema.kinds import API_VERSION, copy_object, kind_of, spec_of, unwrap
from hasys.api.schema.prose_fields import CODES_FIELD, prose_fields
from hasys.api.schema.protobuf_time_conversion import format_duration, format_time
from hasys.api.schema.yaml_tree import scalar_type
from hasys.model.terms import standard_manifest
from hasys.v1 import objects_pb2 as pb

_Dumper: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


class _ManifestDumper(_Dumper):  # type: ignore[misc]
    """A YAML dumper that writes multi-line strings in block style."""


def _represent_text(dumper: Any, text: str) -> Any:
    style = "|" if "\n" in text.rstrip("\n") else "'" if scalar_type(text) != "text" else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_ManifestDumper.add_representer(str, _represent_text)
_ManifestDumper.add_multi_representer(str, lambda dumper, text: _represent_text(dumper, str.__str__(text)))


def to_json(obj: pb.Object, *, status: bool = True) -> dict[str, Any]:
    """Return the object as JSON-compatible data. Raise ``ValueError`` if the envelope is empty.

    Integers are numbers, durations are strings with units, and times are RFC 3339 in UTC.
    """
    kind = kind_of(obj)
    message = unwrap(copy_object(obj))
    assert kind is not None
    if not isinstance(message, pb.Event):
        spec_of(message).SetInParent()
        fill_defaults(spec_of(message))
    data = _fields_to_json(cast(Message, message))
    if not status:
        data.pop("status", None)
    return {"apiVersion": API_VERSION, "kind": kind.name, **data}


def manifest_of(obj: pb.Object, *, standard: bool = False) -> dict[str, Any]:
    """Like :func:`to_json`, but return only what users write: the identity, the labels and the spec.

    ``standard`` selects the terms for people instead of the names of the API.
    """
    kind, message = kind_of(obj), unwrap(obj)
    assert kind is not None
    meta, spec = message.metadata, type(spec_of(message))()
    spec.CopyFrom(spec_of(message))
    fill_defaults(spec)
    identity = {
        "name": meta.name,
        "group": meta.group,
        "labels": {key: meta.labels[key] for key in sorted(meta.labels)},
    }
    present = {key: value for key, value in identity.items() if value}
    data = standard_manifest(message_to_json(spec), "spec") if standard else message_to_json(spec)
    return {"apiVersion": API_VERSION, "kind": kind.name, "metadata": present, "spec": data}


def to_yaml(obj: pb.Object, *, status: bool = True, standard: bool = False) -> str:
    """Return the object as YAML that can be applied again. Without ``standard``, it has the names of the API."""
    data = to_json(obj, status=status)
    return dump_yaml(standard_manifest(data) if standard else data)


def dump_yaml(data: Any) -> str:
    """Serialize JSON-compatible data as YAML, preserving the order of keys."""
    text: str = yaml.dump(
        data, Dumper=_ManifestDumper, sort_keys=False, allow_unicode=True, width=1_000_000, default_flow_style=False
    )
    return text


def message_to_json(message: Message) -> Any:
    """Return a message as JSON-compatible data, using its shorthand form where that is equivalent."""
    scalar, mapping = shorthand_of(message.DESCRIPTOR)
    if scalar or mapping:
        present = {descriptor.name for descriptor, _ in message.ListFields()}
        if scalar and present == {scalar}:
            return getattr(message, scalar)
        if mapping and present == {mapping}:
            return {key: getattr(message, mapping)[key] for key in sorted(getattr(message, mapping))}
    return _fields_to_json(message)


def _fields_to_json(message: Message) -> dict[str, Any]:
    data, present = {}, dict(message.ListFields())
    for descriptor, spelling, unset_value, formatter in _field_formats(message.DESCRIPTOR):
        value = present.get(descriptor, unset_value)
        if value is not None:
            data[spelling] = value if formatter is None else formatter(value)
    return data


_Formatter = Callable[[Any], Any]


@cache
def _field_formats(descriptor: Descriptor) -> tuple[tuple[FieldDescriptor, str, Any, _Formatter | None], ...]:
    """Return the descriptor, manifest name, value when unset and optional formatter of each field that is rendered."""
    shown = [f for f in fields_of(descriptor) if not (prose_fields(descriptor) and f.descriptor.name == CODES_FIELD)]
    return tuple((f.descriptor, f.json_name, _unset_value(f, descriptor), _formatter(f)) for f in shown)


def _unset_value(field: FieldInfo, parent: Descriptor) -> Any:
    """Return the value to render for an unset field, or None to omit the field.

    Empty strings, lists and mappings, and absent messages, are omitted. Numbers, booleans and enums are not.
    """
    is_metadata = parent is pb.Metadata.DESCRIPTOR  # an unstored object has no version yet
    is_string = field.descriptor.type == FieldDescriptor.TYPE_STRING
    omitted = field.repeated or field.descriptor.has_presence or is_metadata or is_string
    return None if omitted else field.descriptor.default_value


def _formatter(field: FieldInfo) -> _Formatter | None:
    formatter = _item_formatter(field)
    if field.map:
        return lambda value: {key: value[key] if formatter is None else formatter(value[key]) for key in sorted(value)}
    if field.repeated:
        return list if formatter is None else lambda value: [formatter(item) for item in value]
    return formatter


def _item_formatter(field: FieldInfo) -> _Formatter | None:
    if field.duration:
        return format_duration
    if field.descriptor.enum_type is not None:
        names = {number: enum_value.name for number, enum_value in field.descriptor.enum_type.values_by_number.items()}
        return lambda value: names.get(value, value)
    message_type = field.descriptor.message_type
    if field.map and message_type is not None:
        message_type = message_type.fields_by_name["value"].message_type
    if message_type is None:
        return None
    return message_to_json if field.message is not None else format_time
