"""Validate the external cgroups that are killed together with a group, and recognize the commands that need one."""

import re
from fnmatch import fnmatchcase

from hasys.model.coded_messages import msg
from hasys.model.manager_protection import MANAGER_UNIT

_COMPONENT = re.compile(r"[\w.@:+*?\\-]{1,255}", re.ASCII)
_STRIP_WILDCARDS = str.maketrans("", "", "*?")
_MIN_LITERAL_CHARS = 3
"""The minimum number of literal characters in a name that contains wildcards."""
_SHARED_CGROUPS = ("system.slice", "user.slice", "machine.slice", "init.scope", "docker", "user.slice/user-0.slice")
_COMMENT = re.compile(r"(?m)^[ \t]*#.*")
_GUEST_START = re.compile(
    r"(?<![\w.-])(docker(?:-compose)?|nerdctl|virsh)"
    r"(?:[ \t]+(?:-\S+(?:[ \t]+[^\s;&|-][^\s;&|]*)?|compose|container)){0,8}?"
    r"[ \t]+(start|restart|run|up|(?:(?<=virsh )create))(?![\w-])"
)
_OTHER_START = re.compile(
    r"(?<![\w.-])(systemctl|service|podman|lxc|incus|machinectl)"
    r"[ \t][^\n;&|]{0,200}?(?<![\w-])(start|restart|run)(?![\w-])"
)


def strip_comments(script: str) -> str:
    return _COMMENT.sub("", script)


def find_delegated_start(script: str, *, is_any_manager: bool = False) -> str:
    """Return the command by which a script has Docker or libvirt start a program, such as ``docker start``, or "".

    ``is_any_manager`` adds the commands that are just as likely to start a mere helper, such as ``systemctl start``.
    """
    text = strip_comments(script)
    match = _GUEST_START.search(text) or (_OTHER_START.search(text) if is_any_manager else None)
    return f"{match[1]} {match[2]}" if match else ""


def path_error(path: str) -> str:
    """Return why the path cannot be the cgroup of a single program, or "" if it can.

    The path is relative to the root of the cgroup hierarchy.
    """
    path = path.strip("/")
    parts = path.split("/")
    if not all(map(_COMPONENT.fullmatch, parts)) or {".", ".."} & set(parts):
        return msg(
            "cgroup_path.invalid",
            "is not a valid cgroup path; use a path such as machine.slice/machine-qemu*guest1.scope",
        )
    if any(part.startswith("hasys") and part != MANAGER_UNIT for part in parts):
        return msg("cgroup_path.owned_by_hasys", "is a cgroup of hasys itself")
    literal = parts[-1].translate(_STRIP_WILDCARDS)
    if (literal != parts[-1] and len(literal) < _MIN_LITERAL_CHARS) or any(
        fnmatchcase(shared, path) for shared in _SHARED_CGROUPS
    ):
        return msg(
            "cgroup_path.shared",
            "contains more than one program, and all of them would be killed; specify the program's own cgroup",
        )
    return ""
