"""Parse and validate lines of JSON from another process.

The length of a line is checked before it is parsed. Every field is validated, and an error names the field.
"""

import json
import re
from collections.abc import Mapping
from typing import Any, TypeGuard

from hasys.model.coded_messages import encode_codes, restore_codes

MAX_LINE_BYTES = 64 * 1024
"""The maximum length of a request, including the newline."""
MAX_ENTRIES = 1024
"""The maximum length of any list, such as the entries of a plan or the filtered addresses."""
MAX_NUMBER = 2**63 - 1
MAX_TEXT_CHARS = 512
"""The maximum length of free text."""
_LABEL = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_NAME = re.compile(f"^{_LABEL}(@{_LABEL})?$")


class BadMessage(ValueError):
    """The line is not a valid message. The error text is one line, and ``id`` is the request's ID if it had one."""

    def __init__(self, reason: str, id: int = 0) -> None:
        super().__init__(reason)
        self.id = id


def parse_object(line: bytes, limit: int = MAX_LINE_BYTES) -> dict[str, Any]:
    """Parse one JSON object from a line of at most ``limit`` bytes. Raise :class:`BadMessage` for anything else."""
    if len(line) > limit:
        raise BadMessage(f"line longer than {limit} bytes")
    try:
        raw = json.loads(line)
    except ValueError, RecursionError:
        raise BadMessage("line is not valid JSON") from None
    if not isinstance(raw, dict):
        raise BadMessage("expected a JSON object")
    return raw


def encode(message: Mapping[str, Any], limit: int = MAX_LINE_BYTES) -> bytes:
    """Encode a message as one line with a trailing newline. Raise :class:`BadMessage` if it exceeds ``limit``."""
    line = json.dumps(message, separators=(",", ":")).encode() + b"\n"
    if len(line) > limit:
        raise BadMessage(f"message of {len(line)} bytes exceeds the limit of {limit}")
    return line


def get_list(raw: Mapping[str, Any], field: str) -> list[Any]:
    """Return a field that is a list of bounded length.

    Like all the ``get_`` functions, raise :class:`BadMessage` if the field is missing or invalid.
    """
    value = raw.get(field)
    if not isinstance(value, list) or len(value) > MAX_ENTRIES:
        raise BadMessage(f"{field}: expected a list of at most {MAX_ENTRIES} items")
    return value


def get_objects(raw: Mapping[str, Any], field: str) -> list[Mapping[str, Any]]:
    """Return a field that is a list of JSON objects."""
    elements = get_list(raw, field)
    for i, element in enumerate(elements):
        if not isinstance(element, dict):
            raise BadMessage(f"{field}[{i}]: expected a JSON object")
    return elements


def get_name(raw: Mapping[str, Any], field: str, where: str = "") -> str:
    """Return a field that is a DNS label. A name that belongs to a farm instance ends with ``@`` and its node."""
    value = raw.get(field)
    if not isinstance(value, str) or not _NAME.match(value) or value.endswith("\n"):
        raise BadMessage(f"{where}{field}: {safe_repr(value)} is not a valid DNS label")
    return value


def get_text(raw: Mapping[str, Any], field: str) -> str:
    """Return a field that is one printable line of bounded length."""
    value = raw.get(field)
    if not isinstance(value, str) or not value.isprintable() or len(value) > MAX_TEXT_CHARS:
        raise BadMessage(f"{field}: {safe_repr(value)} is not a single line of at most {MAX_TEXT_CHARS} characters")
    return restore_message_codes(value, raw)


def message_codes_field(*texts: str) -> dict[str, str]:
    """Return the optional member ``codes`` for a JSON object with these messages."""
    codes = encode_codes(*texts)
    return {"codes": codes} if codes else {}


def restore_message_codes(text: str, raw: Mapping[str, Any]) -> str:
    """Return a text of a JSON object with its codes. A missing or invalid member ``codes`` is not an error."""
    codes = raw.get("codes")
    return restore_codes(text, codes) if isinstance(codes, str) else text


def get_number(raw: Mapping[str, Any], field: str) -> int:
    """Return a field that satisfies :func:`is_bounded_integer`."""
    value = raw.get(field)
    if not is_bounded_integer(value):
        raise BadMessage(f"{field}: expected a number from 0 to 2^63 - 1")
    return value


def is_bounded_integer(value: object) -> TypeGuard[int]:
    """Return whether the value is an integer from 0 to ``MAX_NUMBER``."""
    return isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= MAX_NUMBER


def get_path(raw: Mapping[str, Any], field: str, where: str) -> str:
    """Return a field that is an absolute path without empty, ``.`` or ``..`` components."""
    value = raw.get(field)
    plain = isinstance(value, str) and value.isprintable() and 1 < len(value) <= 1024 and value[0] == "/"
    if not isinstance(value, str) or not plain or {"", ".", ".."} & set(value[1:].split("/")):
        raise BadMessage(f"{where}: {safe_repr(value)} is not a normalized absolute path")
    return value


def safe_repr(value: object) -> str:
    """Return a printable representation of any value, with a bounded length."""
    return ascii(value)[:80]
