"""Validate the external cgroups that are killed together with a group (``runsIn`` and systemd units)."""

from __future__ import annotations

import re
from fnmatch import fnmatchcase

_COMPONENT = re.compile(r"[\w.@:+*?\\-]{1,255}", re.ASCII)
_STRIP_WILDCARDS = str.maketrans("", "", "*?")
_MIN_LITERAL_CHARS = 3
"""The minimum number of literal characters in a name that contains wildcards."""
_SHARED_CGROUPS = ("system.slice", "user.slice", "machine.slice", "init.scope", "docker", "user.slice/user-0.slice")


def path_error(path: str) -> str:
    """Return why the path cannot be the cgroup of a single program, or "" if it can.

    The path is relative to the root of the cgroup hierarchy.
    """
    path = path.strip("/")
    parts = path.split("/")
    if not all(map(_COMPONENT.fullmatch, parts)) or {".", ".."} & set(parts):
        return "is no control group: write it like machine.slice/machine-qemu*guest1.scope"
    if any(part.startswith("hasys") for part in parts):
        return "belongs to hasys itself"
    literal = parts[-1].translate(_STRIP_WILDCARDS)
    if (literal != parts[-1] and len(literal) < _MIN_LITERAL_CHARS) or any(
        fnmatchcase(shared, path) for shared in _SHARED_CGROUPS
    ):
        return "holds more than one program, and all of it would be killed: name that of the program"
    return ""
