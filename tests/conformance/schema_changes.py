"""Find incompatible changes between two versions of the stored schema."""

from collections.abc import Iterator

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorSet,
)


def messages_by_name(descriptors: FileDescriptorSet) -> dict[str, DescriptorProto]:
    """Return all messages, including nested ones, keyed by full name."""

    def walk(prefix: str, message: DescriptorProto) -> Iterator[tuple[str, DescriptorProto]]:
        name = f"{prefix}.{message.name}"
        yield name, message
        for inner in message.nested_type:
            yield from walk(name, inner)

    return dict(pair for file in descriptors.file for top in file.message_type for pair in walk(file.package, top))


def enums_by_name(descriptors: FileDescriptorSet) -> dict[str, EnumDescriptorProto]:
    """Return all enums, including nested ones, keyed by full name."""
    by_name = {f"{file.package}.{enum.name}": enum for file in descriptors.file for enum in file.enum_type}
    for name, message in messages_by_name(descriptors).items():
        by_name.update({f"{name}.{enum.name}": enum for enum in message.enum_type})
    return by_name


def incompatibilities(old: FileDescriptorSet, new: FileDescriptorSet) -> list[str]:
    """Describe everything that data stored under ``old`` would lose or change in meaning under ``new``."""
    present, broken = messages_by_name(new), []
    for name, message in messages_by_name(old).items():
        if name not in present:
            broken.append(f"{name}: the message is gone")
            continue
        fields = {field.name: field for field in present[name].field}
        for field in message.field:
            broken += [f"{name}.{field.name}: {reason}" for reason in _differences(field, fields.get(field.name))]
    present_enums = enums_by_name(new)
    for name, enum in enums_by_name(old).items():
        values = {value.name: value.number for value in present_enums[name].value} if name in present_enums else {}
        for value in enum.value:
            if values.get(value.name) != value.number:
                broken.append(f"{name}.{value.name}: was {value.number}, is {values.get(value.name, 'gone')}")
    return broken


def _differences(old: FieldDescriptorProto, new: FieldDescriptorProto | None) -> Iterator[str]:
    if new is None:
        yield "the field is gone"
        return
    for attribute in ("number", "type", "label", "type_name", "proto3_optional"):
        if getattr(old, attribute) != getattr(new, attribute):
            yield f"its {attribute} was {getattr(old, attribute)}, is {getattr(new, attribute)}"
    if old.HasField("oneof_index") is not new.HasField("oneof_index"):
        yield "it joined a union, or left one"
