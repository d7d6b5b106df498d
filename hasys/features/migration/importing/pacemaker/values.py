"""Parse Pacemaker's scores, booleans, durations and roles."""

import math
import re
from collections.abc import Iterable

INFINITY = 1_000_000
"""The score that makes a constraint mandatory."""
PROMOTED, UNPROMOTED, STARTED, STOPPED = "Promoted", "Unpromoted", "Started", "Stopped"

_ROLES = {
    "master": PROMOTED, "promoted": PROMOTED, "slave": UNPROMOTED, "unpromoted": UNPROMOTED, "started": STARTED,
    "stopped": STOPPED,
}  # fmt: skip
_UNITS = {"": 1, "s": 1, "sec": 1, "ms": 1e-3, "msec": 1e-3, "us": 1e-6, "usec": 1e-6, "m": 60, "min": 60, "h": 3600,
          "hr": 3600}  # fmt: skip
_DURATION = re.compile(r"(\d{1,12}(?:\.\d{1,6})?) *([a-z]*)", re.ASCII)
_ISO_DURATION = re.compile(r"p(?:(\d{1,6})d)?(?:t(?:(\d{1,6})h)?(?:(\d{1,6})m)?(?:(\d{1,9})s)?)?", re.ASCII)


def parse_score(text: str) -> int | None:
    """Return a score between ``-INFINITY`` and ``INFINITY``, or None if the text is not one."""
    match = re.fullmatch(r"([+-]?)(inf|infinity|\d{1,18})", text.strip().lower(), re.ASCII)
    if match is None:
        return None
    value = INFINITY if match[2].startswith("inf") else min(int(match[2]), INFINITY)
    return -value if match[1] == "-" else value


def add_scores(scores: Iterable[int]) -> int:
    """Add scores as Pacemaker does: ``-INFINITY`` wins over ``INFINITY``, and that wins over any number."""
    values = list(scores)
    if -INFINITY in values:
        return -INFINITY
    return INFINITY if INFINITY in values else max(-INFINITY, min(INFINITY, sum(values)))


def parse_boolean(text: str, default: bool) -> bool:
    """Return the value of a boolean. Like Pacemaker, use the default for any other text."""
    word = text.strip().lower()
    return word in ("true", "on", "yes", "y", "1") or (default and word not in ("false", "off", "no", "n", "0"))


def parse_seconds(text: str) -> float | None:
    """Return a duration such as ``90``, ``2min`` or ``PT1M`` in seconds, or None if the text is not one."""
    text = text.strip().lower()
    if (match := _DURATION.fullmatch(text)) and match[2] in _UNITS:
        return float(match[1]) * _UNITS[match[2]]
    if (match := _ISO_DURATION.fullmatch(text)) and any(match.groups()):
        return sum(int(part or 0) * unit for part, unit in zip(match.groups(), (86400, 3600, 60, 1), strict=True))
    return None


def format_seconds(seconds: float) -> str:
    """Return a duration in the syntax of a manifest."""
    return f"{int(seconds)}s" if seconds == int(seconds) else f"{math.ceil(round(seconds * 1000, 3))}ms"


def parse_role(text: str) -> str:
    """Return the current name of a role, "" for no role, or the text itself if it is unknown."""
    return _ROLES.get(text.lower(), text)
