"""Read and write the protobuf fields that hold messages for users, together with their codes.

Such a field has the option ``(prose)``. Its protobuf message has a field ``codes`` with the result of
:func:`hasys.model.coded_messages.encode_codes` for all of its prose fields.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from hasys.model.coded_messages import encode_codes, restore_codes
from hasys.v1 import rules_pb2

CODES_FIELD = "codes"


@cache
def prose_fields(descriptor: Descriptor) -> tuple[str, ...]:
    """Return the names of a protobuf type's own fields that hold text for users (the ``prose`` option)."""
    option: Any = rules_pb2.prose
    return tuple(field.name for field in descriptor.fields if field.GetOptions().Extensions[option])


def get_prose(message: Message, field: str) -> Any:
    """Return the value of a protobuf field that holds text for users, with its translation codes.

    The value is a string, a list or a dictionary, depending on the field.
    """
    codes = getattr(message, CODES_FIELD)
    return transform_texts(getattr(message, field), lambda text: restore_codes(text, codes))


def set_prose(message: Message, /, **values: Any) -> None:
    """Set protobuf fields that hold text for users, and update their translation codes.

    The other such fields keep their codes.
    """
    current = {name: get_prose(message, name) for name in prose_fields(message.DESCRIPTOR) if name not in values}
    values = {name: transform_texts(value, str) for name, value in values.items()}  # A value may be the field itself.
    for name, value in values.items():
        _assign(message, name, value)
    setattr(
        message,
        CODES_FIELD,
        encode_codes(*(t for value in (current | values).values() for t in _texts_in_field_value(value))),
    )


def all_prose(message: Message) -> Iterator[tuple[str, str]]:
    """Yield the full field name and text of each non-empty text for users in a protobuf message, at any depth.

    Each text carries its translation codes.
    """
    for part in _walk_messages(message):
        for name in prose_fields(part.DESCRIPTOR):
            yield from (
                (f"{part.DESCRIPTOR.name}.{name}", text)
                for text in _texts_in_field_value(get_prose(part, name))
                if text
            )


def replace_prose(message: Message, function: Callable[[str], str]) -> None:
    """Replace each text for users in a protobuf message, at any depth, with ``function(text)``.

    The function gets the text with its translation codes.
    """
    for part in _walk_messages(message):
        names = [name for name in prose_fields(part.DESCRIPTOR) if getattr(part, name)]
        if names:
            set_prose(part, **{name: transform_texts(get_prose(part, name), function) for name in names})
        elif prose_fields(part.DESCRIPTOR):
            part.ClearField(CODES_FIELD)


def clear_codes(message: Message) -> None:
    """Remove all translation codes from a protobuf message, at any depth. The texts stay as they are."""
    for part in _walk_messages(message):
        if prose_fields(part.DESCRIPTOR):
            part.ClearField(CODES_FIELD)


def clear_codes_if_too_large(message: Message, max_bytes: int, *, container: Message | None = None) -> None:
    """Remove all translation codes from a protobuf message if it exceeds ``max_bytes``. Set its other fields first.

    Codes are optional, so they must never be the reason why a write or a request is refused. If the message is a part
    of ``container``, the limit applies to the container, whose other parts keep their codes.
    """
    if (message if container is None else container).ByteSize() > max_bytes:
        clear_codes(message)


def _walk_messages(message: Message) -> Iterator[Message]:
    yield message
    for field, value in message.ListFields():
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            children = (
                [value] if isinstance(value, Message) else value.values() if isinstance(value, Mapping) else value
            )
            for child in children:
                if isinstance(child, Message):
                    yield from _walk_messages(child)


def transform_texts(value: Any, function: Callable[[str], str]) -> Any:
    """Apply a function to each text in the value of a string, list or map field."""
    if isinstance(value, str):
        return function(value)
    if isinstance(value, Mapping):
        return {key: function(text) for key, text in sorted(value.items())}
    return [function(text) for text in value]


def _texts_in_field_value(value: Any) -> list[str]:
    return [value] if isinstance(value, str) else list(value.values() if isinstance(value, Mapping) else value)


def _assign(message: Message, name: str, value: Any) -> None:
    if isinstance(value, str):
        setattr(message, name, value)
        return
    message.ClearField(name)
    if isinstance(value, Mapping):
        getattr(message, name).update(value)
    else:
        getattr(message, name).extend(value)
