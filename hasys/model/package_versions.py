"""Compare package versions by the rules of deb-version(7), or by those of rpm if both have a distribution tag."""

import re
from itertools import zip_longest

_SEGMENT = re.compile(r"([^0-9]*)([0-9]*)")
_RPM_SEGMENT = re.compile(r"([0-9]+)|([A-Za-z]+)|([~^])")
_DISTRIBUTION_TAG = re.compile(r"[._+](el|rhel|fc|amzn)[0-9]")
"""Such as the ``.el9`` of ``2.0-5.el9``. A version does not say in any other way that it is that of an RPM package."""
BUILD_PREFIX = "build-"
"""Marks the release of an unpackaged program as a digest, which has no order."""
_PRERELEASE = re.compile(r"(?<=[0-9])(-(?=[A-Za-z])(?!post)|[._]?(?=(a|b|rc|dev)[0-9]|alpha|beta))")


def compare_versions(first: str, second: str, *, upstream_only: bool = False) -> int:
    """Return -1, 0 or 1 if ``first`` is older than, equal to or newer than ``second``.

    With ``upstream_only``, the distribution's revision is ignored.
    """
    ones, others = (_split(version)[: 2 if upstream_only else 3] for version in (first, second))
    if _DISTRIBUTION_TAG.search(first) and _DISTRIBUTION_TAG.search(second):
        key, other_key = _rpm_key(ones), _rpm_key(others)
        return (key > other_key) - (key < other_key)
    for one, other in zip(ones, others, strict=True):
        segments = zip_longest(_SEGMENT.findall(one), _SEGMENT.findall(other), fillvalue=("", ""))
        for (text, number), (other_text, other_number) in segments:
            left, right = (_weights(text), int(number or 0)), (_weights(other_text), int(other_number or 0))
            if left != right:
                return -1 if left < right else 1
    return 0


def are_ordered(first: str, second: str) -> bool:
    """Return whether the names of two releases tell which one is older."""
    return not (first.startswith(BUILD_PREFIX) or second.startswith(BUILD_PREFIX))


def is_older_release(first: str, second: str) -> bool:
    """Compare the versions of npm and pip, in which ``2.0-rc1`` precedes ``2.0``."""
    versions = (_PRERELEASE.sub("~", version).replace("-", ".") for version in (first, second))
    return are_ordered(first, second) and compare_versions(*versions) < 0


def first_revision(version: str) -> str:
    """Return a version that precedes every revision of the same upstream version."""
    epoch, upstream, _ = _split(version)
    revision = f"~{tag[0]}" if (tag := _DISTRIBUTION_TAG.search(version)) else "~"  # The tag selects rpm's rules.
    return f"{epoch}:{upstream}-{revision}" if epoch else f"{upstream}-{revision}"


def _split(version: str) -> tuple[str, str, str]:
    """Return the epoch, the upstream version and the revision."""
    epoch, rest = version.split(":", 1) if ":" in version else ("", version)
    upstream, revision = rest.rsplit("-", 1) if "-" in rest else (rest, "")
    return epoch, upstream, revision


def _weights(text: str) -> list[int]:
    """Return the sort key of a text: a tilde sorts before the end, and letters sort before other characters."""
    return [*(-1 if char == "~" else ord(char) if char.isalpha() else ord(char) + 256 for char in text), 0]


def _rpm_key(parts: tuple[str, ...]) -> list[tuple[int, int, str]]:
    """Return the sort key of rpm, which ignores separators. The order is tilde, end, caret, letters and numbers."""
    key = []
    for part in (parts[0] or "0", *parts[1:]):
        for number, letters, sign in _RPM_SEGMENT.findall(part):
            key.append((3 if number else 2 if letters else 1 if sign == "^" else -1, int(number or 0), letters))
        key.append((0, 0, ""))
    return key
