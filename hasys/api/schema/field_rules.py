"""Interpret the rules attached to schema fields: defaults, validation and immutability. No kind is special-cased."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import Any

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from hasys.api.schema.protobuf_time_conversion import format_duration, nanoseconds, parse_duration
from hasys.api.schema.string_formats import FORMAT_CHECKS
from hasys.model.coded_messages import msg
from hasys.model.terms import standard_field
from hasys.model.value_class import value_class
from hasys.v1 import rules_pb2

DEFAULT_MAX_CHARS = 16 * 1024
"""The length limit of a string whose rule sets none."""
DEFAULT_MAX_ITEMS = 1_000
"""The size limit of a list or map whose rule sets none."""

Problem = tuple[str, str]
"""The path of a field as written in a manifest, and what is wrong with the field."""

_INTEGERS = (
    FieldDescriptor.TYPE_INT32, FieldDescriptor.TYPE_INT64, FieldDescriptor.TYPE_UINT32, FieldDescriptor.TYPE_UINT64,
)  # fmt: skip


@value_class
class FieldInfo:
    """One field of a message, with its rule in parsed form."""

    name: str
    """The name in Python and in the schema."""
    json_name: str
    """The name in JSON and in the paths of faults, in lowerCamelCase."""
    standard_name: str
    """The name that users read. Manifests may have this name or ``json_name``."""
    descriptor: FieldDescriptor
    rule: rules_pb2.Rule
    repeated: bool
    map: bool
    duration: bool
    message: Descriptor | None
    """The descriptor of a nested hasys message, or of a map's value type. None for scalars and well-known types."""
    min_duration_ns: int
    max_duration_ns: int
    """The bounds of a duration. A maximum of 0 means no limit."""
    check_format: Callable[[str], str] | None
    """The check for the text format of a value. ``check_key_format`` checks the keys of a map."""
    check_key_format: Callable[[str], str] | None
    required: bool
    max_length: int
    """The maximum number of characters or items, or 0 if the rule sets none."""
    check_when_unset: bool
    """Whether the field must be validated even if it is unset, because its absence may be an error."""


@cache
def fields_of(descriptor: Descriptor) -> tuple[FieldInfo, ...]:
    return tuple(_field_info(descriptor_field) for descriptor_field in descriptor.fields)


@cache
def exclusive_field_sets(descriptor: Descriptor) -> tuple[tuple[tuple[str, ...], bool], ...]:
    """Return the sets of mutually exclusive fields, each with a flag that says whether one of them is required."""
    return tuple((tuple(union.fields), union.required) for union in descriptor.GetOptions().Extensions[rules_pb2.union])


@cache
def shorthand_of(descriptor: Descriptor) -> tuple[str, str]:
    """Return the fields that are set when a manifest abbreviates this message to a scalar or to a mapping.

    They are empty if there is no shorthand.
    """
    option = descriptor.GetOptions().Extensions[rules_pb2.shorthand]
    return option.scalar, option.mapping


def _field_info(descriptor: FieldDescriptor) -> FieldInfo:
    rule = descriptor.GetOptions().Extensions[rules_pb2.rule]
    nested = descriptor.message_type
    is_map = nested is not None and nested.GetOptions().map_entry
    if nested is not None and is_map:
        nested = nested.fields_by_name["value"].message_type
    is_duration = nested is not None and nested.full_name == "google.protobuf.Duration"
    is_hasys_message = nested is not None and not nested.full_name.startswith("google.protobuf.")
    return FieldInfo(
        name=descriptor.name,
        json_name=str(descriptor.json_name),
        standard_name=standard_field(descriptor.full_name.split(".")[-2], str(descriptor.json_name)),
        descriptor=descriptor,
        rule=rule,
        repeated=bool(descriptor.is_repeated),
        map=bool(is_map),
        duration=is_duration,
        message=nested if is_hasys_message else None,
        min_duration_ns=nanoseconds(parse_duration(rule.min_duration)) if rule.min_duration else 0,
        max_duration_ns=nanoseconds(parse_duration(rule.max_duration)) if rule.max_duration else 0,
        check_format=FORMAT_CHECKS.get(rule.format),
        check_key_format=FORMAT_CHECKS.get(rule.key_format),
        required=rule.required,
        max_length=rule.max_length,
        check_when_unset=rule.required
        or rule.min_items > 0
        or (rule.has_minimum and rule.minimum > 0 and not descriptor.has_presence),
    )


# ---------------------------------------------------------------- defaults


@cache
def _fields_with_defaults(descriptor: Descriptor) -> tuple[FieldInfo, ...]:
    """Return the fields that have a default or that hold messages with such fields."""
    return tuple(
        field
        for field in fields_of(descriptor)
        if field.rule.default_value or (field.message is not None and _fields_with_defaults(field.message))
    )


def fill_defaults(message: Message) -> None:
    """Set every absent field that has a default, recursively."""
    present = dict(message.ListFields())
    for descriptor, field, fill in _default_setters(message.DESCRIPTOR):
        value = present.get(descriptor)
        if value is None or (isinstance(value, str) and not value):
            if fill is not None:
                fill(message)
        elif field.message is not None:
            for nested in value.values() if field.map else value if field.repeated else (value,):
                fill_defaults(nested)


@cache
def _default_setters(
    descriptor: Descriptor,
) -> tuple[tuple[FieldDescriptor, FieldInfo, Callable[[Message], None] | None], ...]:
    return tuple((field.descriptor, field, _make_default_setter(field)) for field in _fields_with_defaults(descriptor))


def _make_default_setter(field: FieldInfo) -> Callable[[Message], None] | None:
    """Return a function that sets the field's default.

    Return None if the field has no default, or if the default is its zero value, such as the first value of an enum.
    """
    name, default = field.name, field.rule.default_value
    if not default:
        return None
    if field.duration:
        return lambda message: getattr(message, name).CopyFrom(_cached_duration(default))
    if field.message is not None:
        template = GetMessageClass(field.message)()
        fill_defaults(template)
        return lambda message: getattr(message, name).CopyFrom(template)
    if field.descriptor.type == FieldDescriptor.TYPE_STRING:
        return lambda message: setattr(message, name, default)
    if field.descriptor.type in _INTEGERS and field.descriptor.has_presence:
        return lambda message: setattr(message, name, int(default))
    return None


@cache
def _cached_duration(default: str) -> Duration:
    """Parse a default duration. The result is shared, so callers must only copy it."""
    return parse_duration(default)


# ---------------------------------------------------------------- checks


def check(message: Message, path: str) -> list[Problem]:
    """Return every rule violation in a message that is located at ``path``. This function never raises."""
    return [
        (f"{path}{subpath}" if path else subpath.removeprefix("."), error)
        for subpath, error in _rule_violations(message)
    ]


def _rule_violations(message: Message) -> list[Problem]:
    """Return the rule violations, with paths relative to the message.

    Paths are built only for violations, because nearly all fields are valid.
    """
    problems: list[Problem] = []
    present = dict(message.ListFields())
    checks, unions = _compiled_checks(message.DESCRIPTOR)
    for descriptor, field, segment, checker in checks:
        value = present.get(descriptor)
        if value is None:
            if not field.check_when_unset:
                continue
            absent = descriptor.message_type is not None and not field.repeated
            value = None if absent else getattr(message, field.name)
        if errors := checker(value, field):
            problems += [(segment + subpath, error) for subpath, error in errors]
    for members, required in unions:
        problems += _check_exclusive_fields(
            [name for member, name in members.items() if member in present], members.values(), required
        )
    return problems


_Checker = Callable[[Any, FieldInfo], Sequence[Problem]]
_Union = tuple[dict[FieldDescriptor, str], bool]


@cache
def _compiled_checks(
    descriptor: Descriptor,
) -> tuple[list[tuple[FieldDescriptor, FieldInfo, str, _Checker]], list[_Union]]:
    """Return the validation checks of a message type, for its fields and its sets of mutually exclusive fields.

    Each field comes with its path segment and checker, and each set with the manifest names of its fields.
    """
    shorthand_fields = shorthand_of(descriptor)  # a manifest has their values in place of the message
    fields = {field.name: field for field in fields_of(descriptor)}
    checks = [
        (f.descriptor, f, "" if f.name in shorthand_fields else f".{f.json_name}", _checker_for(f))
        for f in fields.values()
    ]
    unions = [
        ({fields[name].descriptor: fields[name].standard_name for name in names}, required)
        for names, required in exclusive_field_sets(descriptor)
    ]
    return checks, unions


def _checker_for(field: FieldInfo) -> _Checker:
    if field.repeated:
        return _check_map if field.map else _check_list
    return _check_message if field.descriptor.message_type is not None else _check_scalar


def _check_map(value: Any, field: FieldInfo) -> list[Problem]:
    problems = _check_item_count(len(value), field)
    for key in sorted(value):
        problem = field.check_key_format(key) if field.check_key_format else _check_text(key, 256)
        for subpath, error in (*_as_problems(problem), *_check_item(value[key], field)):
            problems.append((f".{key[:60]}{subpath}", error))
    return problems


def _check_list(value: Any, field: FieldInfo) -> list[Problem]:
    problems = _check_item_count(len(value), field)
    for index, item in enumerate(value[: DEFAULT_MAX_ITEMS + 1]):
        for subpath, error in _check_item(item, field):
            problems.append((f"[{index}]{subpath}", error))
    return problems


def _check_item(item: Any, field: FieldInfo) -> list[Problem]:
    if field.message is not None:
        return _rule_violations(item)
    return (
        _as_problems(_check_text(item, DEFAULT_MAX_CHARS) or _check_format(field.check_format, item))
        if isinstance(item, str)
        else []
    )


def _as_problems(error: str) -> list[Problem]:
    return [("", error)] if error else []


def _check_item_count(count: int, field: FieldInfo) -> list[Problem]:
    maximum, minimum = field.max_length or DEFAULT_MAX_ITEMS, max(field.rule.min_items, field.required)
    if count > maximum:
        return _as_problems(msg("field.too_many_items", t"has {count} items: at most {maximum} are allowed"))
    return (
        _as_problems(
            msg(
                "field.too_few_items",
                "must have at least {minimum} item{en_s}",
                minimum=minimum,
                en_s="s" if minimum > 1 else "",
            )
        )
        if count < minimum
        else []
    )


def _check_message(value: Any, field: FieldInfo) -> list[Problem]:
    if value is None:
        return _as_problems(msg("field.missing", "is missing")) if field.required else []
    if field.duration:
        return _check_duration(value, field)
    return _rule_violations(value) if field.message is not None else []


def _check_duration(value: Duration, field: FieldInfo) -> list[Problem]:
    secs, nanos = value.seconds, value.nanos
    total = secs * 1_000_000_000 + nanos
    if total < field.min_duration_ns or (secs > 0 > nanos) or not -1e9 < nanos < 1e9:
        return _as_problems(
            msg(
                "field.duration_too_short",
                "{value} is too short: the minimum is {minimum}",
                value=format_duration(value),
                minimum=field.rule.min_duration or "0s",
            )
        )
    if field.max_duration_ns and total > field.max_duration_ns:
        return _as_problems(
            msg(
                "field.duration_too_long",
                "{value} is too long: the maximum is {maximum}",
                value=format_duration(value),
                maximum=field.rule.max_duration,
            )
        )
    return []


def _check_scalar(value: Any, field: FieldInfo) -> list[Problem]:
    rule = field.rule
    if field.required and not value:
        return _as_problems(msg("field.missing", "is missing"))
    if isinstance(value, str):
        return _as_problems(
            _check_text(value, field.max_length or DEFAULT_MAX_CHARS)
            or (value and _check_format(field.check_format, value))
        )
    if (enum := field.descriptor.enum_type) is not None:
        if value not in enum.values_by_number:
            return _as_problems(
                msg(
                    "field.unknown_value",
                    "{value} is unknown: use one of {names}",
                    value=value,
                    names=", ".join(enum_value.name for enum_value in enum.values),
                )
            )
    elif isinstance(value, int):
        if rule.has_minimum and value < rule.minimum:
            return _as_problems(msg("field.too_small", t"{value} is too small: the minimum is {rule.minimum}"))
        if rule.has_maximum and value > rule.maximum:
            return _as_problems(msg("field.too_large", t"{value} is too large: the maximum is {rule.maximum}"))
    return []


def _check_text(text: str, max_chars: int) -> str:
    if len(text) > max_chars:
        return msg(
            "field.text_too_long",
            "has {count} characters: at most {maximum} are allowed",
            count=len(text),
            maximum=max_chars,
        )
    return msg("field.contains_nul", "contains a NUL character") if "\0" in text else ""


def _check_format(check_format: Callable[[str], str] | None, text: str) -> str:
    return check_format(text) if check_format is not None else ""


def _check_exclusive_fields(present: Sequence[str], members: Iterable[str], required: bool) -> list[Problem]:
    if len(present) > 1:
        return _as_problems(
            msg("field.conflicting_fields", "has more than one of {names}: specify only one", names=", ".join(present))
        )
    return (
        _as_problems(msg("field.one_required", "must have one of {names}", names=", ".join(members)))
        if required and not present
        else []
    )


# ---------------------------------------------------------------- immutable fields


@cache
def _immutable_fields(descriptor: Descriptor) -> tuple[FieldInfo, ...]:
    """Return the fields that are immutable or that hold a single message with such fields."""
    return tuple(
        field
        for field in fields_of(descriptor)
        if field.rule.immutable
        or (field.message is not None and not field.repeated and _immutable_fields(field.message))
    )


def check_immutable_fields(old: Message, new: Message, path: str) -> Iterator[Problem]:
    """Yield a problem for each immutable field that differs between two messages of the same type."""
    for field in _immutable_fields(old.DESCRIPTOR):
        field_path = f"{path}.{field.json_name}"
        if field.rule.immutable:
            if getattr(old, field.name) != getattr(new, field.name):
                yield (
                    field_path,
                    msg(
                        "field.immutable",
                        "cannot be changed: delete the object, wait until it is gone, and create it again",
                    ),
                )
        elif field.message is not None and not field.repeated:
            yield from check_immutable_fields(getattr(old, field.name), getattr(new, field.name), field_path)
