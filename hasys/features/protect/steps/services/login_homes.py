"""Find the home directories in which the system's users keep files through a file transfer server."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable

from hasys.comparison.later_accounts import read_password_hashes
from hasys.comparison.machine import Machine
from hasys.model.service_protection import FIRST_LOGIN_ID, Listener

MAX_HOMES = 4
"""Each replicated directory lengthens a failover, so more homes than this in one directory are replaced by it."""
_FTP_PORTS = (21, 990)
_ADMINISTRATOR_GROUPS = ("sudo", "wheel", "adm", "admin")


def find_login_homes(machine: Machine, names: Collection[str], listeners: Iterable[Listener]) -> set[str]:
    """Return the homes of the local users who can log in, if the service speaks FTP and has a PAM configuration.

    The homes of administrators are left out, because a replicated directory is read-only on a Standby.
    """
    is_ftp = any(item.protocol == "tcp" and item.port in _FTP_PORTS for item in listeners)
    if not (is_ftp and any(machine.locate(f"/etc/pam.d/{name}").is_file for name in names)):
        return set()
    groups = (line.split(":") for line in machine.read_text("/etc/group").splitlines())
    administrators = {name for row in groups if row[0] in _ADMINISTRATOR_GROUPS for name in row[-1].split(",")}
    passwords, homes = read_password_hashes(machine), set[str]()
    for row in (line.split(":") for line in machine.read_text("/etc/passwd").splitlines()):
        if passwords.get(row[0]) and row[0] not in administrators and len(row) >= 7:
            home = machine.locate(row[5])
            is_own = home.entry is not None and home.entry.uid >= FIRST_LOGIN_ID and str(home.entry.uid) == row[2]
            homes.update([home.path] if is_own and home.is_directory else [])
    parents = set(map(os.path.dirname, homes))
    return parents if len(homes) > MAX_HOMES and parents == {"/home"} else homes
