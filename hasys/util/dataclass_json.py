"""Serialize dataclasses as JSON, and parse them with type checks that name the offending field.

A missing field gets its default and an unknown field is ignored, so the two ends may run different versions. The names
of fields are part of the format. So is the name of a class, unless the class sets ``WIRE_NAME``.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import MISSING, Field, fields, is_dataclass
from functools import cache, partial
from types import NoneType, UnionType
from typing import Any, TypeAliasType, get_args, get_origin, get_type_hints, is_typeddict

from hasys.model.coded_messages import encode_codes, restore_codes
from hasys.model.errors import HasysError

_TYPE_KEY = "is"
"""The key that holds the wire name of the class, which selects one of several dataclasses."""
_CODES_KEY = "codes"
"""The key that holds the codes of the dataclass's messages, if it has any (see :mod:`hasys.model.coded_messages`)."""


class DecodeError(HasysError):
    """The input does not match the expected type. The message says where."""


def encode(value: object) -> bytes:
    """Return the value as one line of JSON, without a trailing newline."""
    return json.dumps(_to_json(value), separators=(",", ":")).encode()


def decode(hint: Any, line: bytes | bytearray | memoryview) -> Any:
    """Parse a line as a value of this type. Raises only :class:`DecodeError`, whatever the input is."""
    try:
        raw = json.loads(bytes(line))
    except ValueError, RecursionError:
        raise DecodeError("not a valid JSON line") from None
    return _decode_value(hint, raw, "")


def parser[T](kind: type[T]) -> Callable[[bytes], T]:
    """Return :func:`decode` for one type."""
    return partial(decode, kind)


def _wire_name(cls: Any) -> str:
    return str(getattr(cls, "WIRE_NAME", cls.__name__))


def _to_json(value: Any) -> Any:
    if is_dataclass(value) and not isinstance(value, type):
        members = {f.name: _to_json(getattr(value, f.name)) for f in fields(value) if not _is_omitted(value, f)}
        codes = encode_codes(
            *(text for member in members.values() for text in _strings_outside_nested_dataclasses(member))
        )
        return {_TYPE_KEY: _wire_name(type(value)), **members, **({_CODES_KEY: codes} if codes else {})}
    if isinstance(value, Mapping):
        return {key: _to_json(item) for key, item in value.items()}
    if isinstance(value, tuple | list):
        return [_to_json(item) for item in value]
    return value


def _is_omitted(value: Any, field: Field[Any]) -> bool:
    """Return whether an unused later field is left out, so that the JSON stays that of earlier versions."""
    return "omit_empty" in field.metadata and not getattr(value, field.name)


def _strings_outside_nested_dataclasses(member: object) -> list[str]:
    """Return the strings in a JSON value, except in nested dataclasses, which carry their own translation codes."""
    if isinstance(member, dict) and _TYPE_KEY not in member:
        member = list(member.values())
    if isinstance(member, list):
        return [text for item in member for text in _strings_outside_nested_dataclasses(item)]
    return [member] if isinstance(member, str) else []


@cache
def _field_specs(cls: Any) -> tuple[tuple[str, Any, bool], ...]:
    """Return the name and the type of each field, and whether it is optional."""
    hints = get_type_hints(cls)
    if is_typeddict(cls):
        return tuple((name, hint, name in cls.__optional_keys__) for name, hint in hints.items())
    return tuple((f.name, hints[f.name], (f.default, f.default_factory) != (MISSING, MISSING)) for f in fields(cls))


def _decode_value(hint: Any, raw: Any, path: str, codes: str = "") -> Any:
    if isinstance(hint, TypeAliasType | UnionType):
        return _decode_union(_alternatives(hint), raw, path, codes)
    origin, args = get_origin(hint), get_args(hint)
    if (is_dataclass(hint) or is_typeddict(hint)) and isinstance(raw, dict):
        return _decode_dataclass(hint, raw, path)
    if origin in (tuple, list) and isinstance(raw, list):
        return origin(_decode_value(args[0], item, f"{path}[{i}]", codes) for i, item in enumerate(raw))
    if origin is Mapping and isinstance(raw, dict):
        return {key: _decode_value(args[1], item, f"{path}.{key}", codes) for key, item in raw.items()}
    if hint is float and type(raw) is int:
        return float(raw)
    if type(raw) is hint:
        return restore_codes(raw, codes) if hint is str else raw
    raise DecodeError(f"{path or 'the line'}: unexpected value {ascii(raw)[:80]}")


def _alternatives(hint: Any) -> tuple[Any, ...]:
    """Return the types that a hint stands for, with its aliases and unions resolved."""
    if isinstance(hint, TypeAliasType):
        return _alternatives(hint.__value__)
    if isinstance(hint, UnionType):
        return tuple(each for member in get_args(hint) for each in _alternatives(member))
    return (hint,)


def _decode_union(hints: tuple[Any, ...], raw: Any, path: str, codes: str) -> Any:
    if raw is None and NoneType in hints:
        return None
    type_name = raw.get(_TYPE_KEY) if isinstance(raw, dict) else None
    candidates = [
        hint for hint in hints if hint is not NoneType and (not is_dataclass(hint) or _wire_name(hint) == type_name)
    ]
    if not candidates:
        raise DecodeError(f"{path or 'the line'}: unknown type {ascii(type_name)[:80]}")
    return _decode_value(candidates[0], raw, path, codes)


def _decode_dataclass(cls: Any, raw: Mapping[str, Any], path: str) -> Any:
    values = {}
    codes = stored if isinstance(stored := raw.get(_CODES_KEY), str) else ""
    for name, hint, optional in _field_specs(cls):
        if name in raw:
            values[name] = _decode_value(hint, raw[name], f"{path}.{name}".lstrip("."), codes)
        elif not optional:
            raise DecodeError(f"{path}.{name}".lstrip(".") + ": missing")
    return cls(**values)
