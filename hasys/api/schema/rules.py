"""Interprets the rules that fields of the schema carry: defaults, checks, immutable fields. No kind is named here."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.schema.convert import nanoseconds, parse_duration, seconds, show_duration
from hasys.api.schema.formats import CHECKS
from hasys.v1 import rules_pb2

LONGEST_TEXT = 16 * 1024
"""Most characters of a string without a rule of its own."""
MOST_ITEMS = 1_000
"""Most items of a list or map without a rule of its own."""

Problem = tuple[str, str]
"""Field path in manifest spelling, and what is wrong with it."""

_INTEGERS = (
    FieldDescriptor.TYPE_INT32, FieldDescriptor.TYPE_INT64, FieldDescriptor.TYPE_UINT32, FieldDescriptor.TYPE_UINT64,
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Field:
    """One field of a message, with what its rule says."""

    name: str
    """Name in Python and in the schema."""
    spelling: str
    """Name in manifests: lowerCamelCase."""
    descriptor: FieldDescriptor
    rule: rules_pb2.Rule
    repeated: bool
    map: bool
    duration: bool
    message: Descriptor | None
    """Of a nested message that has fields of ours; for maps of the value."""
    shortest: int
    longest: int
    """Of a duration, in nanoseconds; ``longest`` 0: no limit."""
    form: Callable[[str], str] | None
    """Checks the text form of a value; ``key_form`` that of a map's key."""
    key_form: Callable[[str], str] | None
    required: bool
    most: int
    """Characters or items; 0: the rule says nothing."""
    needed: bool
    """Its absence may be a fault: it is looked at although it is not set."""


@cache
def fields_of(descriptor: Descriptor) -> tuple[Field, ...]:
    return tuple(_field(one) for one in descriptor.fields)


@cache
def unions_of(descriptor: Descriptor) -> tuple[tuple[tuple[str, ...], bool], ...]:
    """Groups of fields of which one at most may be set, and whether one must."""
    return tuple((tuple(one.fields), one.required) for one in descriptor.GetOptions().Extensions[rules_pb2.union])


@cache
def shorthand_of(descriptor: Descriptor) -> tuple[str, str]:
    """Fields that a plain value and a mapping stand for in manifests; empty when there is no shorthand."""
    option = descriptor.GetOptions().Extensions[rules_pb2.shorthand]
    return option.scalar, option.mapping


def _field(one: FieldDescriptor) -> Field:
    rule = one.GetOptions().Extensions[rules_pb2.rule]
    nested = one.message_type
    is_map = nested is not None and nested.GetOptions().map_entry
    if nested is not None and is_map:
        nested = nested.fields_by_name["value"].message_type
    is_duration = nested is not None and nested.full_name == "google.protobuf.Duration"
    ours = nested is not None and not nested.full_name.startswith("google.protobuf.")
    return Field(
        name=one.name,
        spelling=str(one.json_name),
        descriptor=one,
        rule=rule,
        repeated=bool(one.is_repeated),
        map=bool(is_map),
        duration=is_duration,
        message=nested if ours else None,
        shortest=nanoseconds(parse_duration(rule.min_duration)) if rule.min_duration else 0,
        longest=nanoseconds(parse_duration(rule.max_duration)) if rule.max_duration else 0,
        form=CHECKS.get(rule.format),
        key_form=CHECKS.get(rule.key_format),
        required=rule.required,
        most=rule.max_length,
        needed=rule.required or rule.min_items > 0 or (rule.has_minimum and rule.minimum > 0 and not one.has_presence),
    )


# ---------------------------------------------------------------- defaults


@cache
def _defaulted(descriptor: Descriptor) -> tuple[Field, ...]:
    """The fields that have a default, or hold messages with such fields."""
    return tuple(
        field
        for field in fields_of(descriptor)
        if field.rule.default_value or (field.message is not None and _defaulted(field.message))
    )


def fill_defaults(message: Message) -> None:
    """Write every absent field that has a default, in this message and in those it holds."""
    given = dict(message.ListFields())
    for descriptor, field, fill in _fillers(message.DESCRIPTOR):
        value = given.get(descriptor)
        if value is None or (isinstance(value, str) and not value):
            if fill is not None:
                fill(message)
        elif field.message is not None:
            for one in value.values() if field.map else value if field.repeated else (value,):
                fill_defaults(one)


@cache
def _fillers(descriptor: Descriptor) -> tuple[tuple[FieldDescriptor, Field, Callable[[Message], None] | None], ...]:
    return tuple((field.descriptor, field, _filler(field)) for field in _defaulted(descriptor))


def _filler(field: Field) -> Callable[[Message], None] | None:
    """None: it has no default, or that is what it is without a value, as the first one of an enum."""
    name, default = field.name, field.rule.default_value
    if not default:
        return None
    if field.duration:
        return lambda message: getattr(message, name).CopyFrom(_duration(default))
    if field.message is not None:
        whole = GetMessageClass(field.message)()
        fill_defaults(whole)
        return lambda message: getattr(message, name).CopyFrom(whole)
    if field.descriptor.type == FieldDescriptor.TYPE_STRING:
        return lambda message: setattr(message, name, default)
    if field.descriptor.type in _INTEGERS and field.descriptor.has_presence:
        return lambda message: setattr(message, name, int(default))
    return None


@cache
def _duration(default: str) -> Duration:
    """Only to be copied."""
    return parse_duration(default)


def seconds_of(message: Message, name: str) -> float:
    """A duration of the message in seconds; its default when an older store or client left it out."""
    return seconds(getattr(message, name) if message.HasField(name) else _default(message.DESCRIPTOR, name))


@cache
def _default(descriptor: Descriptor, name: str) -> Duration:
    return next(_duration(field.rule.default_value) for field in fields_of(descriptor) if field.name == name)


# ---------------------------------------------------------------- checks


def check(message: Message, path: str) -> list[Problem]:
    """Everything that the rules find wrong in a message at this path. Never raises."""
    return [(f"{path}{below}" if path else below.removeprefix("."), why) for below, why in _problems(message)]


def _problems(message: Message) -> list[Problem]:
    """Paths are those below the message, and are made for what is wrong alone: nearly everything is right."""
    found: list[Problem] = []
    given = dict(message.ListFields())
    checks, unions = _checks(message.DESCRIPTOR)
    for descriptor, field, step, look in checks:
        value = given.get(descriptor)
        if value is None:
            if not field.needed:
                continue
            absent = descriptor.message_type is not None and not field.repeated
            value = None if absent else getattr(message, field.name)
        if wrong := look(value, field):
            found += [(step + below, why) for below, why in wrong]
    for among, required in unions:
        found += _check_union([name for one, name in among.items() if one in given], among.values(), required)
    return found


_Look = Callable[[Any, Field], Sequence[Problem]]
_Union = tuple[dict[FieldDescriptor, str], bool]


@cache
def _checks(descriptor: Descriptor) -> tuple[list[tuple[FieldDescriptor, Field, str, _Look]], list[_Union]]:
    """Each field with its part of a path and what checks it; each union with the spellings of its fields."""
    unnamed = shorthand_of(descriptor)  # in a manifest their values stand where the message would
    fields = {field.name: field for field in fields_of(descriptor)}
    checks = [(f.descriptor, f, "" if f.name in unnamed else f".{f.spelling}", _look(f)) for f in fields.values()]
    unions = [
        ({fields[name].descriptor: fields[name].spelling for name in names}, required)
        for names, required in unions_of(descriptor)
    ]
    return checks, unions


def _look(field: Field) -> _Look:
    if field.repeated:
        return _check_map if field.map else _check_list
    return _check_message if field.descriptor.message_type is not None else _check_scalar


def _check_map(value: Any, field: Field) -> list[Problem]:
    found = _check_count(len(value), field)
    for key in sorted(value):
        problem = field.key_form(key) if field.key_form else _check_text(key, 256)
        for below, why in (*_here(problem), *_check_item(value[key], field)):
            found.append((f".{key[:60]}{below}", why))
    return found


def _check_list(value: Any, field: Field) -> list[Problem]:
    found = _check_count(len(value), field)
    for number, item in enumerate(value[: MOST_ITEMS + 1]):
        for below, why in _check_item(item, field):
            found.append((f"[{number}]{below}", why))
    return found


def _check_item(item: Any, field: Field) -> list[Problem]:
    if field.message is not None:
        return _problems(item)
    return _here(_check_text(item, LONGEST_TEXT) or _form(field.form, item)) if isinstance(item, str) else []


def _here(why: str) -> list[Problem]:
    return [("", why)] if why else []


def _check_count(count: int, field: Field) -> list[Problem]:
    most, least = field.most or MOST_ITEMS, max(field.rule.min_items, field.required)
    if count > most:
        return _here(f"{count} items: at most {most}")
    return _here(f"must have at least {least} item{'s' if least > 1 else ''}") if count < least else []


def _check_message(value: Any, field: Field) -> list[Problem]:
    if value is None:
        return _here("is missing") if field.required else []
    if field.duration:
        return _check_duration(value, field)
    return _problems(value) if field.message is not None else []


def _check_duration(value: Duration, field: Field) -> list[Problem]:
    whole, nanos = value.seconds, value.nanos
    total = whole * 1_000_000_000 + nanos
    if total < field.shortest or (whole > 0 > nanos) or not -1e9 < nanos < 1e9:
        return _here(f"{show_duration(value)} is too short: at least {field.rule.min_duration or '0s'}")
    if field.longest and total > field.longest:
        return _here(f"{show_duration(value)} is too long: at most {field.rule.max_duration}")
    return []


def _check_scalar(value: Any, field: Field) -> list[Problem]:
    rule = field.rule
    if field.required and not value:
        return _here("is missing")
    if isinstance(value, str):
        return _here(_check_text(value, field.most or LONGEST_TEXT) or (value and _form(field.form, value)))
    if (enum := field.descriptor.enum_type) is not None:
        if value not in enum.values_by_number:
            return _here(f"{value} is unknown: use one of {', '.join(one.name for one in enum.values)}")
    elif isinstance(value, int):
        if rule.has_minimum and value < rule.minimum:
            return _here(f"{value} is too small: at least {rule.minimum}")
        if rule.has_maximum and value > rule.maximum:
            return _here(f"{value} is too large: at most {rule.maximum}")
    return []


def _check_text(text: str, longest: int) -> str:
    if len(text) > longest:
        return f"{len(text)} characters: at most {longest}"
    return "contains a NUL character" if "\0" in text else ""


def _form(check_form: Callable[[str], str] | None, text: str) -> str:
    return check_form(text) if check_form is not None else ""


def _check_union(given: Sequence[str], among: Iterable[str], required: bool) -> list[Problem]:
    if len(given) > 1:
        return _here(f"has both {' and '.join(given)}: give one of them")
    return _here(f"must have one of {' or '.join(among)}") if required and not given else []


# ---------------------------------------------------------------- immutable fields


@cache
def _guarded(descriptor: Descriptor) -> tuple[Field, ...]:
    """The fields that are immutable, or hold one message with such fields."""
    return tuple(
        field
        for field in fields_of(descriptor)
        if field.rule.immutable or (field.message is not None and not field.repeated and _guarded(field.message))
    )


def immutable_changes(old: Message, new: Message, path: str) -> Iterator[Problem]:
    """The immutable fields that differ between two messages of one type."""
    for field in _guarded(old.DESCRIPTOR):
        here = f"{path}.{field.spelling}"
        if field.rule.immutable:
            if getattr(old, field.name) != getattr(new, field.name):
                yield here, "cannot change: delete the object, wait until it is gone, and create it again"
        elif field.message is not None and not field.repeated:
            yield from immutable_changes(getattr(old, field.name), getattr(new, field.name), here)
