"""The types of module parameters, and a parser for each type."""

from collections.abc import Callable, Mapping

from hasys.api.schema import string_formats
from hasys.api.schema.protobuf_time_conversion import parse_duration
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

type Value = str | int | bool | list[str]
TRUE_WORDS, FALSE_WORDS = ("yes", "true", "on", "y", "예"), ("no", "false", "off", "n", "아니요")


def _parser_from_validator(validate: Callable[[str], str]) -> Callable[[str], Value]:
    """Return a parser that accepts any text for which ``validate`` returns no error."""

    def parse(text: str) -> Value:
        if fault := validate(text):
            raise Refused(fault)
        return text

    return parse


def _parse_text(text: str) -> Value:
    if not text.isprintable():
        raise Refused(msg("module_parameter.not_printable", "expected one line of printable text"))
    return text


def _parse_list(text: str) -> Value:
    _parse_text(text)
    return [item.strip() for item in text.split(",") if item.strip()]


def _check_directory(text: str) -> str:
    """Return the error for a path that can be neither a mount point nor a replicated directory, or ""."""
    return string_formats.check_mount_point(text) and string_formats.check_directory(text)


def _parse_number(text: str) -> int:
    if not text.isascii() or not text.isdecimal() or len(text) > 15:
        raise Refused(
            msg("module_parameter.invalid_integer", "{value!r} is not a non-negative integer", value=text[:40])
        )
    return int(text)


def _parse_port(text: str) -> Value:
    port = _parse_number(text)
    if not 0 < port < 65536:
        raise Refused(msg("module_parameter.invalid_port", "{value} is not a valid port; use 1 to 65535", value=text))
    return port


def _parse_flag(text: str) -> Value:
    if text.lower() in TRUE_WORDS:
        return True
    if text.lower() in FALSE_WORDS:
        return False
    raise Refused(msg("module_parameter.invalid_flag", "invalid value {value!r}; use yes or no", value=text[:40]))


def _parse_duration(text: str) -> Value:
    try:
        parse_duration(text)
    except ValueError as e:
        raise Refused(str(e)) from None
    return text


PARSERS: Mapping[str, Callable[[str], Value]] = {
    "text": _parse_text,
    "list": _parse_list,
    "number": _parse_number,
    "port": _parse_port,
    "flag": _parse_flag,
    "duration": _parse_duration,
    "address": _parser_from_validator(string_formats.check_ip_prefix),
    "network": _parser_from_validator(string_formats.check_network),
    "directory": _parser_from_validator(_check_directory),
    "path": _parser_from_validator(string_formats.check_absolute_path),
    "unit": _parser_from_validator(string_formats.check_service_unit),
    "interface": _parser_from_validator(string_formats.check_interface),
    "name": _parser_from_validator(string_formats.check_label),
}
"""The parser of each type. A parser raises ``Refused`` with the problem and the expected format."""
