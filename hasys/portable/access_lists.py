"""The rules by which Windows access control lists (ACLs) replace file modes. This module does no I/O."""

from collections.abc import Iterable
from dataclasses import dataclass

SYSTEM, ADMINISTRATORS = "S-1-5-18", "S-1-5-32-544"
READ_RIGHTS = 0x1 | 0x8000_0000 | 0x1000_0000
"""FILE_READ_DATA, GENERIC_READ and GENERIC_ALL."""
WRITE_RIGHTS = 0x2 | 0x4 | 0x40 | 0x4_0000 | 0x8_0000 | 0x4000_0000 | 0x1000_0000
"""The rights to write, append, delete children, change the ACL and take ownership, GENERIC_WRITE and GENERIC_ALL."""

_BROAD_GROUPS = {
    "S-1-1-0": "Everyone",
    "S-1-5-2": "NETWORK",
    "S-1-5-4": "INTERACTIVE",
    "S-1-5-7": "ANONYMOUS LOGON",
    "S-1-5-11": "Authenticated Users",
    "S-1-5-32-545": "Users",
    "S-1-5-32-546": "Guests",
}


@dataclass(frozen=True, slots=True)
class Permission:
    """One entry of an ACL that allows access."""

    sid: str
    rights: int


def private_descriptor(user: str | None) -> str:
    """Return the SDDL of an ACL that inherits nothing, and admits only the system, administrators and ``user``."""
    return "D:P" + "".join(f"(A;OICI;FA;;;{sid})" for sid in dict.fromkeys((SYSTEM, ADMINISTRATORS, user)) if sid)


def find_broad_group(permissions: Iterable[Permission], rights: int) -> str | None:
    """Return the name of a group of ordinary users that has one of ``rights``, or None.

    Single accounts are accepted, because a service and the administrator who set it up are different accounts.
    """
    for permission in permissions:
        if permission.rights & rights:
            if permission.sid.startswith("S-1-5-21-") and permission.sid.endswith("-513"):
                return "Domain Users"
            if permission.sid in _BROAD_GROUPS:
                return _BROAD_GROUPS[permission.sid]
    return None
