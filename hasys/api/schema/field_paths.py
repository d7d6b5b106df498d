"""Read and write single fields of an object as text, by keys such as ``failover.mode``. The module does no I/O.

A key is a path below ``spec`` with standard names, ``labels.NAME``, or ``displayName``. An entry of a mapping, or of a
list of named items, is selected by its name, as in ``env.LANG`` and ``nodes.n1.priority``.
"""

import re
from collections.abc import Iterator
from typing import Any

import yaml
from google.protobuf.message import Message

from hasys.api.schema.field_rules import FieldInfo, fields_of, fill_defaults, shorthand_of
from hasys.api.schema.kinds import copy_object, metadata, ref_of, spec_of, unwrap
from hasys.api.schema.manifest import parse_field
from hasys.api.schema.manifest_hints import suggest_yaml_list
from hasys.api.schema.render import manifest_of
from hasys.model.display_name import DISPLAY_NAME_LABEL
from hasys.model.setting_changes import SettingChange, unknown_key
from hasys.model.terms import standard_term
from hasys.v1 import objects_pb2 as pb

DISPLAY_NAME, LABEL_PREFIX = "displayName", "labels."
_WORD = re.compile(r"[\w./@:+-]+")
_BOOLEANS = {"yes": "true", "on": "true", "no": "false", "off": "false"}
_COMMAND_FIELDS = ("command", "start", "stop", "status")


def read_fields(obj: pb.Object) -> dict[str, str]:
    """Return the value of every key, with defaults. An absent value, or one in an absent section, is ""."""
    labels = dict(metadata(obj).labels)
    values = {DISPLAY_NAME: labels.pop(DISPLAY_NAME_LABEL, "")}
    values.update(_flatten(spec_of(unwrap(obj)), manifest_of(obj, standard=True)["spec"], ""))
    return values | {LABEL_PREFIX + name: labels[name] for name in sorted(labels)}


def _flatten(message: Message, data: dict[str, Any], prefix: str) -> Iterator[tuple[str, str]]:
    for field in fields_of(message.DESCRIPTOR):
        key, value = prefix + field.standard_name, data.get(field.standard_name)
        if field.map and value:
            yield from ((f"{key}.{name}", _format(item, field)) for name, item in value.items())
        elif field.message is pb.GroupNode.DESCRIPTOR:
            nodes = getattr(message, field.name)
            yield key, ",".join(node.name for node in sorted(nodes, key=lambda node: -node.priority))
            for node, item in zip(nodes, value or (), strict=True):
                entries = _flatten(node, item if isinstance(item, dict) else {}, f"{key}.{node.name}.")
                yield from (entry for entry in entries if not entry[0].endswith(".name"))
        elif field.message is not None and not field.repeated and not any(shorthand_of(field.message)):
            yield from _flatten(getattr(message, field.name), value or {}, f"{key}.")
        else:
            yield key, _format(value, field)


def _format(value: Any, field: FieldInfo) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    if isinstance(value, list) and all(isinstance(item, str) and _WORD.fullmatch(item) for item in value):
        return (" " if field.name in _COMMAND_FIELDS else ",").join(value)
    if isinstance(value, list | dict):
        return yaml.safe_dump(value, default_flow_style=True, allow_unicode=True, width=1_000_000).strip()
    return str(value).lower()


def list_changes(before: pb.Object, after: pb.Object) -> list[SettingChange]:
    old, new = read_fields(before), read_fields(after)
    changes = (SettingChange(key, old.get(key, ""), new.get(key, "")) for key in old | new)
    return [change for change in changes if change.old != change.new]


def default_of(obj: pb.Object, key: str) -> str:
    cleared = copy_object(obj)
    write_field(cleared, key, "")
    return read_fields(cleared).get(key, "")


def write_field(obj: pb.Object, key: str, text: str) -> str:
    """Set a field or section, or clear it if ``text`` is empty, and return its standard key. Raises ``Refused``."""
    container, field, key = _locate(obj, key)
    if isinstance(field, str):
        container.pop(field, None)
        container.update({field: text} if text else {})
    elif field.message is pb.GroupNode.DESCRIPTOR and not text.startswith("["):
        _set_nodes(container, text.replace(",", " ").split())
    elif text:
        container.ClearField(field.name)
        parse_field(container, field, _to_yaml_value(field, text), key)
    elif container.ListFields():  # Clearing a field would create its absent section.
        container.ClearField(field.name)
    return key


def copy_field(source: pb.Object, target: pb.Object, key: str) -> None:
    """Give ``target`` the value that a field or section has in ``source``. Raises ``Refused``."""
    fill_defaults(source := copy_object(source))
    theirs, field, _ = _locate(source, key)
    write_field(target, key, theirs.get(field, "") if isinstance(field, str) else "")
    if not isinstance(field, str):
        for other, _ in theirs.ListFields():
            if other.name != field.name:
                theirs.ClearField(other.name)
        if theirs.ListFields():
            _locate(target, key)[0].MergeFrom(theirs)


def widen_to_absent_section(obj: pb.Object, key: str) -> str:
    """Return the outermost section of a key that the object lacks, or else the key."""
    parts = [] if key.startswith(LABEL_PREFIX) else key.split(".")
    for section in (".".join(parts[:length]) for length in range(1, len(parts))):
        message, field, _ = _locate(obj, section)
        if isinstance(field, str) or field.map or field.repeated:
            break
        if not message.HasField(field.name):
            return section
    return key


def _locate(obj: pb.Object, key: str) -> tuple[Any, FieldInfo | str, str]:
    """Return a message and its field, or a mapping and the name of its entry, and the standard key."""
    key = key.removeprefix("spec.").removeprefix("metadata.")
    if key == DISPLAY_NAME or key.startswith(LABEL_PREFIX):
        return metadata(obj).labels, DISPLAY_NAME_LABEL if key == DISPLAY_NAME else key.removeprefix(LABEL_PREFIX), key
    message: Message | None = spec_of(unwrap(obj))
    rest, path = key, []
    while message is not None:
        name, _, rest = rest.partition(".")
        field = next(
            (item for item in fields_of(message.DESCRIPTOR) if name in (item.json_name, item.standard_name)), None
        )
        if field is None or field.message is pb.Module.DESCRIPTOR:
            break
        path.append(field.standard_name)
        value = getattr(message, field.name)
        if not rest:
            return message, field, ".".join(path)
        if field.map and field.message is None:
            return value, rest, ".".join((*path, rest))
        if field.message is pb.GroupNode.DESCRIPTOR:
            name, _, rest = rest.partition(".")
            path.append(name)
            message = next((node for node in value if node.name == name), None)
        else:
            message = value if field.message is not None and not field.repeated else None
    ref, known = ref_of(obj), [name for name in read_fields(obj) if not name.startswith("module.")]
    if ref.kind == "Group":
        raise unknown_key(
            ref.name, key, [*known, "address", *(a for a in obj.group.spec.module.answers if "." not in a)]
        )
    raise unknown_key(str(ref), key, known)


def _set_nodes(spec: pb.GroupSpec, names: list[str]) -> None:
    """Set the nodes in order of preference. The priorities stay if they already give that order."""
    stored = {node.name: pb.GroupNode.FromString(node.SerializeToString()) for node in spec.nodes}
    nodes = [stored.get(name, pb.GroupNode(name=name)) for name in names]
    if names != sorted((name for name in stored if name in names), key=lambda name: -stored[name].priority):
        for index, node in enumerate(nodes):
            node.priority = 10 * (max(10, len(nodes)) - index)
    del spec.nodes[:]
    spec.nodes.extend(nodes)


def _to_yaml_value(field: FieldInfo, text: str) -> str:
    """Accept the spellings that are natural on a command line."""
    if field.repeated and not text.startswith(("[", "{")):
        if field.descriptor.type == field.descriptor.TYPE_UINT32:  # Quoted numbers would be text.
            return f"[{', '.join(text.replace(',', ' ').split())}]"
        return suggest_yaml_list(text, "command" if field.name in _COMMAND_FIELDS else "")
    if (enum := field.descriptor.enum_type) is not None:
        return next((n for n in enum.values_by_name if text.lower() in (n.lower(), standard_term(n).lower())), text)
    return _BOOLEANS.get(text.lower(), text) if field.descriptor.type == field.descriptor.TYPE_BOOL else text
