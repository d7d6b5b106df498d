"""Parse and format data rates and sizes, such as ``200MB/s``."""

import re

_RATE = re.compile(r"(\d{1,6}(?:\.\d{1,3})?) ?([kMG]?)(i?)B/s", re.ASCII)
_EXPONENTS = {"": 0, "k": 1, "M": 2, "G": 3}
MIN_RATE = 1000
"""The lowest accepted rate, in bytes per second. A slower replica would never catch up."""


def parse_rate(text: str) -> int:
    """Return the rate in bytes per second, or 0 if the text is malformed or the rate is below :data:`MIN_RATE`."""
    match = _RATE.fullmatch(text)
    if match is None:
        return 0
    number, prefix, binary = match.groups()
    rate = int(float(number) * (1024 if binary else 1000) ** _EXPONENTS[prefix])
    return rate if rate >= MIN_RATE else 0


def format_bytes(count: float) -> str:
    """Format a size such as ``1.4 GB``. For a rate, the caller appends ``/s``."""
    for unit in ("B", "kB", "MB"):
        if count < 999.5:
            return f"{count:.3g} {unit}" if unit != "B" else f"{count:.0f} B"
        count /= 1000
    return f"{count:.3g} GB" if count < 999.5 else f"{count / 1000:.3g} TB"
