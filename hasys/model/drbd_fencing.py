"""The DRBD settings with which a Primary that has lost its peer waits for hasys. This module performs no I/O.

The *hold* is an empty file that means: the store's record may name the peer, so do not continue without it. DRBD
suspends I/O when it loses the peer, and its ``fence-peer`` handler returns once there is no hold. Without hasys there
is none, and DRBD continues at once. The argument is in docs/development/architecture/writes.md.
"""

import re

from hasys.model.mount_table import HOLD_DIRECTORY, HOLD_PREFIX

POLICY = "resource-and-stonith"
POLICY_LINE = f"fencing {POLICY};"
DRBD_MAJOR = 147
"""The major number of DRBD devices (Linux Documentation/admin-guide/devices.txt)."""


def handler_line(minor: int) -> str:
    """Return the setting for the section ``handlers``. Exit status 4 tells DRBD that the peer is outdated."""
    return f'fence-peer "{_handler(minor)}";'


def list_settings(minor: int, drbd_version: int) -> list[str]:
    """Return each setting inside the section of the resource file to which it belongs."""
    return [f"{policy_section(drbd_version)} {{ {POLICY_LINE} }}", f"handlers {{ {handler_line(minor)} }}"]


def policy_section(drbd_version: int) -> str:
    return "net" if drbd_version >= 9 else "disk"


def add_settings(text: str, minor: int, drbd_version: int) -> str | None:
    """Return a resource file that hasys has written with the settings, and otherwise unchanged.

    Return None if the file has another policy or handler, or if its sections have been rearranged.
    """
    settings = (("fencing", POLICY_LINE, policy_section(drbd_version)), ("fence-peer", handler_line(minor), "handlers"))
    for keyword, line, section in settings:
        uncommented = re.sub(r"#.*", "", text)
        if line in uncommented:
            continue
        if re.search(rf"\b{keyword}\s", uncommented):
            return None
        opening = f"\n  {section} {{\n"
        if not re.search(rf"\b{section}\b", uncommented):  # The last brace closes the resource.
            head, brace, tail = text.rpartition("\n}")
            text = f"{head}{opening}  }}{brace}{tail}"
        if text.count(opening) != 1:
            return None
        text = text.replace(opening, f"{opening}    {line}\n")
    return text


def waits_for_hold(minor: int, dump_output: str, show_output: str) -> bool:
    """Return whether DRBD waits for the hold, given the output of ``drbdadm dump`` and ``drbdsetup show``.

    The handler is read from the resource file each time that it runs, whereas the policy is a setting of the kernel.
    """
    return _handler(minor) in dump_output and POLICY in show_output


def is_suspended_only_by_fencing(status_output: str) -> bool:
    """Return whether ``drbdsetup status`` gives a lost peer as the only reason for suspended I/O."""
    return "suspended:fencing" in status_output.split()


def _handler(minor: int) -> str:
    return f"while test -e {HOLD_DIRECTORY}/{HOLD_PREFIX}{DRBD_MAJOR}:{minor}; do sleep 0.1; done; exit 4"
