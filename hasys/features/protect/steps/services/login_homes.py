"""Find the home directories in which the system's users keep files through a file transfer server."""

import re
from collections.abc import Collection, Iterable

from hasys.comparison.config_text import significant_lines
from hasys.comparison.later_accounts import read_password_hashes
from hasys.comparison.machine import Machine
from hasys.model.service_protection import FIRST_LOGIN_ID, Listener

MAX_HOMES = 4
"""Each replicated directory lengthens a failover, so /home stands for more homes than this if it has no others."""
_FTP_PORTS = (21, 990)
_ADMINISTRATOR_GROUPS = ("sudo", "wheel", "adm", "admin", "cdrom")
"""If root has a password, Debian's installer puts the first user only into groups such as cdrom."""
_USER_LISTS = ("/etc/ftpusers", "/etc/vsftpd/ftpusers", "/etc/sudoers", "/etc/sudoers.d/*")
"""Each line of these files begins with a user who cannot log in by FTP, or with an administrator."""
_SYSTEM_LOGIN = re.compile(r"pam_unix|common-auth|(password|system)-auth")


def find_login_homes(machine: Machine, names: Collection[str], listeners: Iterable[Listener]) -> set[str]:
    """Return the homes of the local users who can log in, if the service speaks FTP and lets PAM check them.

    The homes of administrators are left out, because a replicated directory is read-only on a Standby.
    """
    is_ftp = any(item.protocol == "tcp" and item.port in _FTP_PORTS for item in listeners)
    if not (is_ftp and _admits_local_users(machine, names)):
        return set()
    groups = (line.split(":") for line in machine.read_text("/etc/group").splitlines())
    administrators = {name for row in groups if row[0] in _ADMINISTRATOR_GROUPS for name in row[-1].split(",")}
    lists = (path for pattern in _USER_LISTS for path in machine.expand(pattern))
    administrators.update(line.split()[0] for line in _read_lines(machine, lists))
    passwords, homes = read_password_hashes(machine), set[str]()
    for row in (line.split(":") for line in machine.read_text("/etc/passwd").splitlines()):
        if passwords.get(row[0]) and row[0] not in administrators and len(row) >= 7:
            home = machine.locate(row[5])
            is_own = home.entry is not None and home.entry.uid >= FIRST_LOGIN_ID and str(home.entry.uid) == row[2]
            homes.update([home.path] if is_own and home.is_directory else [])
    entries = {f"/home/{name}" for name in machine.list_directory("/home") if name != "lost+found"}
    return {"/home"} if len(homes) > MAX_HOMES and homes == entries else homes


def _admits_local_users(machine: Machine, names: Collection[str]) -> bool:
    if "vsftpd" in names:
        settings = _read_lines(machine, ("/etc/vsftpd.conf", "/etc/vsftpd/vsftpd.conf"))
        if "local_enable=yes" not in map(str.lower, settings):
            return False
    return any(map(_SYSTEM_LOGIN.search, _read_lines(machine, (f"/etc/pam.d/{name}" for name in names))))


def _read_lines(machine: Machine, paths: Iterable[str]) -> list[str]:
    return [line for path in paths for line in significant_lines(machine.read_text(path))]
