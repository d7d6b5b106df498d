"""Bytes in a second, as people write them: ``200MB/s``."""

from __future__ import annotations

import re

_RATE = re.compile(r"(\d{1,6}(?:\.\d{1,3})?) ?([kMG]?)(i?)B/s", re.ASCII)
_EXPONENTS = {"": 0, "k": 1, "M": 2, "G": 3}
MIN_RATE = 1000
"""A slower copy would never have caught up."""


def parse_rate(text: str) -> int:
    """Bytes in a second; 0: that is no rate, or hardly any."""
    match = _RATE.fullmatch(text)
    if match is None:
        return 0
    number, prefix, binary = match.groups()
    rate = int(float(number) * (1024 if binary else 1000) ** _EXPONENTS[prefix])
    return rate if rate >= MIN_RATE else 0


def format_bytes(count: float) -> str:
    """``1.4 GB``; a rate gets its ``/s`` from the caller."""
    for unit in ("B", "kB", "MB"):
        if count < 999.5:
            return f"{count:.3g} {unit}" if unit != "B" else f"{count:.0f} B"
        count /= 1000
    return f"{count:.3g} GB" if count < 999.5 else f"{count / 1000:.3g} TB"
