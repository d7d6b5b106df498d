"""Compare package versions by the rules of deb-version(7), which also order the usual RPM versions correctly."""

from __future__ import annotations

import re
from itertools import zip_longest

_SEGMENT = re.compile(r"([^0-9]*)([0-9]*)")


def compare_versions(first: str, second: str, *, upstream_only: bool = False) -> int:
    """Return -1, 0 or 1 if ``first`` is older than, equal to or newer than ``second``.

    With ``upstream_only``, the distribution's revision is ignored.
    """
    for one, other in list(zip(_split(first), _split(second), strict=True))[: 2 if upstream_only else 3]:
        segments = zip_longest(_SEGMENT.findall(one), _SEGMENT.findall(other), fillvalue=("", ""))
        for (text, number), (other_text, other_number) in segments:
            left, right = (_weights(text), int(number or 0)), (_weights(other_text), int(other_number or 0))
            if left != right:
                return -1 if left < right else 1
    return 0


def first_revision(version: str) -> str:
    """Return a version that precedes every revision of the same upstream version."""
    epoch, upstream, _ = _split(version)
    return f"{epoch}:{upstream}-~" if epoch else f"{upstream}-~"


def _split(version: str) -> tuple[str, str, str]:
    """Return the epoch, the upstream version and the revision."""
    epoch, rest = version.split(":", 1) if ":" in version else ("", version)
    upstream, revision = rest.rsplit("-", 1) if "-" in rest else (rest, "")
    return epoch, upstream, revision


def _weights(text: str) -> list[int]:
    """Return the sort key of a text: a tilde sorts before the end, and letters sort before other characters."""
    return [*(-1 if char == "~" else ord(char) if char.isalpha() else ord(char) + 256 for char in text), 0]
