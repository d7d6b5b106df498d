"""The edits of a group's objects by which one virtual IP replaces another. The module does no I/O."""

import re
from collections.abc import Callable, Iterator, Mapping, MutableSequence
from contextlib import suppress
from ipaddress import ip_address, ip_interface

from google.protobuf.message import Message

from hasys.api.schema.field_rules import fields_of
from hasys.api.schema.kinds import Ref, copy_object, ref_of, resource_kind, spec_of, unwrap, unwrap_resource
from hasys.v1 import objects_pb2 as pb

Objects = Mapping[Ref, pb.Object]
"""A group and its members."""

REPLACED_LABEL = "hasys.replaced-by"
"""The label of the old virtual IP during a change. Its value is the name that the new one gets."""


def find_former(objects: Objects, name: str) -> Ref | None:
    """Return the virtual IP that an unfinished change of the virtual IP ``name`` has yet to remove."""
    return next(
        (ref for ref, obj in objects.items() if obj.virtual_ip.metadata.labels.get(REPLACED_LABEL) == name), None
    )


def rename_to_former(objects: Objects, ref: Ref) -> Objects:
    """Free the name of a virtual IP. Its node keeps the address without an interruption."""
    taken = {other.name for other in objects}
    names = (f"{ref.name[:54]}-old{number or ''}" for number in range(len(taken) + 1))
    former = ref._replace(name=next(name for name in names if name not in taken))
    result = remove(add(objects, ref, former, objects[ref].virtual_ip.spec), ref, former)
    result[former].virtual_ip.metadata.labels[REPLACED_LABEL] = ref.name
    return result


def add(objects: Objects, model: Ref, ref: Ref, spec: pb.VirtualIPSpec) -> Objects:
    """Add a virtual IP that has the same labels and dependents as ``model``."""
    result = {key: copy_object(obj) for key, obj in objects.items()}
    for names in _name_lists(result, ref.group):
        if model.name in names:
            names.insert(list(names).index(model.name) + 1, ref.name)
    labels = {key: value for key, value in objects[model].virtual_ip.metadata.labels.items() if key != REPLACED_LABEL}
    meta = pb.Metadata(name=ref.name, group=ref.group, labels=labels)
    return result | {ref: pb.Object(virtual_ip=pb.VirtualIP(metadata=meta, spec=spec))}


def remove(objects: Objects, ref: Ref, successor: Ref) -> Objects:
    """Remove a virtual IP, and let whatever names it name ``successor``."""
    result = {key: copy_object(obj) for key, obj in objects.items() if key != ref}
    for names in _name_lists(result, ref.group):
        names[:] = list(dict.fromkeys(successor.name if name == ref.name else name for name in names))
    for obj in result.values():
        if (obj.monitor.metadata.group, obj.monitor.spec.restart.resource) == (ref.group, ref.name):
            obj.monitor.spec.restart.resource = successor.name
    return result


def _name_lists(objects: Objects, group: str) -> Iterator[MutableSequence[str]]:
    for obj in (obj for ref, obj in objects.items() if ref.group == group):
        if (resource := unwrap_resource(obj)) is not None:
            yield from filter(None, (resource.spec.after, resource_kind(resource).published_addresses(resource)))
        elif obj.monitor.spec.virtual_ip.resources:
            yield obj.monitor.spec.virtual_ip.resources


def replace_mentions(
    objects: Objects, old: str, new: str, is_selected: Callable[[Ref], bool] = lambda ref: True
) -> Objects:
    """Replace an address in the selected specs, except in virtual IPs and in the application's own files."""
    before, after = ip_interface(old), ip_interface(new)
    start, end = (r"(?<![\d.])", r"(?!\w|\.\w)") if before.version == 4 else (r"(?<![\w:])", r"(?![\w:])")
    # An IPv6 address has many spellings, so each candidate is parsed.
    host = re.escape(str(before.ip)) if before.version == 4 else "[0-9a-f:]{2,39}"
    pattern = re.compile(rf"{start}({host})(/{before.network.prefixlen})?{end}", re.IGNORECASE)

    def replace_match(match: re.Match[str]) -> str:
        with suppress(ValueError):
            if ip_address(match[1]) == before.ip:
                return str(after if match[2] else after.ip)
        return match[0]

    def replace(text: str) -> str:
        if text == str(int(before.ip)):  # 'hasys protect' numbers the routing table of UDP replies in this way.
            return str(int(after.ip))
        return pattern.sub(replace_match, text)

    result = {key: copy_object(obj) for key, obj in objects.items()}
    for obj in result.values():
        if not obj.HasField("virtual_ip") and is_selected(ref_of(obj)):
            _replace_texts(obj.group.spec.module if obj.HasField("group") else spec_of(unwrap(obj)), replace)
    return result


def _replace_texts(message: Message, replace: Callable[[str], str]) -> None:
    present = {descriptor.name: value for descriptor, value in message.ListFields()}
    for field in fields_of(message.DESCRIPTOR):
        if (value := present.get(field.name)) is None or field.name in ("content", "path"):
            continue
        if field.message is not None:
            for item in value.values() if field.map else value if field.repeated else [value]:
                _replace_texts(item, replace)
        elif field.map:
            value.update({key: replace(text) for key, text in value.items()})
        elif field.repeated:
            value[:] = [replace(item) if isinstance(item, str) else item for item in value]
        elif isinstance(value, str):
            setattr(message, field.name, replace(value))
