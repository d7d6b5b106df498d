"""Parse the durations of manifests and options. Offline commands use this module, so it imports no protobuf."""

import re
from decimal import Decimal

from hasys.model.coded_messages import msg

UNITS = {"ms": 1_000_000, "s": 1_000_000_000, "m": 60_000_000_000, "h": 3_600_000_000_000}
"""The number of nanoseconds in each unit."""
_DURATION_TERM = re.compile(r"(\d{1,12}(?:\.\d{1,9})?)(ms|s|m|h)")
_DURATION = re.compile(rf"(?:{_DURATION_TERM.pattern})+", re.ASCII)
_MAX_DURATION_NS = 315_576_000_000 * 1_000_000_000
"""The largest value that google.protobuf.Duration allows."""


def parse_nanoseconds(text: str) -> int:
    """Parse a duration such as ``1m30s``. Raise ``ValueError`` with the problem and the fix if it is invalid."""
    if not _DURATION.fullmatch(text):
        if re.fullmatch(r"\d+(\.\d+)?", text, re.ASCII):
            raise ValueError(
                msg(
                    "format.duration_without_unit",
                    "{quoted} has no unit: use {text}s or {text}ms",
                    quoted=repr(text),
                    text=text,
                )
            )
        raise ValueError(
            msg("format.duration", "{text!r} is not a duration such as 500ms, 1.5s, 2m or 1h", text=text[:40])
        )
    total = int(sum(Decimal(number) * UNITS[unit] for number, unit in _DURATION_TERM.findall(text)))
    if total > _MAX_DURATION_NS:
        raise ValueError(msg("format.duration_too_long", t"{text!r} is too long"))
    return total
