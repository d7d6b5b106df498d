"""Read how this machine looks up users in a directory service. Only files are read, so a dead server delays nothing."""

from __future__ import annotations

import re
from collections.abc import Collection

from hasys.comparison.config_text import significant_lines
from hasys.comparison.machine import Machine

NSSWITCH_FILE, NSLCD_FILE = "/etc/nsswitch.conf", "/etc/nslcd.conf"
DATABASES = ("passwd", "group", "shadow")
DAEMONS = {"ldap": "nslcd.service", "sss": "sssd.service", "winbind": "winbind.service", "nis": "ypbind.service"}
"""The sources in nsswitch.conf that are directory services, each with the unit that connects to it."""
_PAM_FILES = ("/etc/pam.d/common-auth", "/etc/pam.d/password-auth")
_LOOPBACK_URI = re.compile(r"ldapi:|//(127\.|localhost\b|\[::1\]|/|$)")


def list_sources(machine: Machine) -> list[tuple[str, str]]:
    """Return each database in nsswitch.conf with each of its directory services."""
    rows = (line.partition(":") for line in _read_lines(machine, NSSWITCH_FILE))
    return [(name, word) for name, _, words in rows if name in DATABASES for word in words.split() if word in DAEMONS]


def find_directories(machine: Machine) -> set[str]:
    """Return the sources that are in use. Distributions list sss and winbind as soon as their modules are installed."""

    def is_used(source: str) -> bool:
        if source == "sss":
            return bool(set(_read_values(machine, source, "id_provider")) - {"files"})
        return source != "winbind" or _is_enabled(machine, DAEMONS[source]) or machine.is_managed("/etc/samba")

    return machine.memoize("directories", lambda: set(filter(is_used, {source for _, source in list_sources(machine)})))


def describe(machine: Machine) -> list[str]:
    """Return the settings that another node needs in order to find the same users. It may ask another server."""
    parts = [format_source(name, source) for name, source in list_sources(machine)]
    pam = " ".join(line for path in _PAM_FILES for line in _read_lines(machine, path))
    for source in sorted({source for _, source in list_sources(machine)}):
        name = "base" if source == "ldap" else "domains"
        parts += (f"{name} {value.lower().replace(', ', ',')}" for value in _read_values(machine, source, name))
        parts += [DAEMONS[source]] if _is_enabled(machine, DAEMONS[source]) else []
        parts += [module] if (module := f"pam_{source}.so") in pam else []
    return list(dict.fromkeys(parts))


def format_source(database: str, source: str) -> str:
    return f"{database}: {source}"


def is_served_here(machine: Machine, units: Collection[str]) -> bool:
    """Return whether a Standby cannot ask the directory, because its server or its client moves with ``units``."""
    return any(
        DAEMONS[source] in units
        or any(map(_LOOPBACK_URI.search, _read_values(machine, source, "uri" if source == "ldap" else "ldap_uri")))
        for source in find_directories(machine)
    )


def is_directory_account(machine: Machine, database: str, name: str) -> bool:
    """Return whether an existing user (``passwd``) or ``group`` comes from a directory service."""

    def read_names() -> set[str]:
        return {line.partition(":")[0] for line in machine.read_text(f"/etc/{database}").splitlines()}

    return bool(find_directories(machine)) and name not in machine.memoize(("local names", database), read_names)


def _read_lines(machine: Machine, path: str) -> list[str]:
    return machine.memoize(("lines", path), lambda: list(map(str.strip, significant_lines(machine.read_text(path)))))


def _read_values(machine: Machine, source: str, name: str) -> list[str]:
    paths = [NSLCD_FILE] if source == "ldap" else []
    paths += ("/etc/sssd/sssd.conf", *machine.expand("/etc/sssd/conf.d/*.conf")) if source == "sss" else ()
    lines = (line for path in paths for line in _read_lines(machine, path))
    return [line[len(name) :].lstrip(" =") for line in lines if line.startswith((f"{name} ", f"{name}="))]


def _is_enabled(machine: Machine, unit: str) -> bool:
    script = unit.removesuffix(".service")
    return unit in machine.list_directory("/etc/systemd/system/multi-user.target.wants") or any(
        name[0] == "S" and name[3:] == script for name in machine.list_directory("/etc/rc3.d")
    )
