"""Read how this machine looks up users in a directory service. Only files are read, so a dead server delays nothing."""

import re
from collections.abc import Collection

from hasys.comparison.config_text import significant_lines
from hasys.comparison.machine import Machine
from hasys.model.difference_rules import DIRECTORY_SERVER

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
        return source != "winbind" or DAEMONS[source] in _list_enabled(machine) or machine.is_managed("/etc/samba")

    return machine.memoize("directories", lambda: set(filter(is_used, {source for _, source in list_sources(machine)})))


def describe(machine: Machine) -> list[str]:
    """Return the settings that another node needs in order to find the same users. It may ask another server."""
    used = find_directories(machine)
    parts = [format_source(name, source) for name, source in list_sources(machine) if source in used]
    pam = " ".join(line for path in _PAM_FILES for line in _read_lines(machine, path))
    enabled = _list_enabled(machine)
    for source in sorted(used):
        parts += (f"base {value.lower().replace(', ', ',')}" for value in _read_values(machine, source, "base"))
        domains = " ".join(_read_values(machine, source, "domains")).lower().replace(",", " ")
        parts += (f"domain {name}" for name in sorted(domains.split()))
        parts += [DAEMONS[source]] if DAEMONS[source] in enabled else []
        parts += [module] if (module := f"pam_{source}.so") in pam else []
        if asks_only_loopback(machine, source):  # The same settings find nobody on a node without the server.
            parts += sorted(filter(DIRECTORY_SERVER.fullmatch, enabled))
    return list(dict.fromkeys(parts))


def format_source(database: str, source: str) -> str:
    return f"{database}: {source}"


def is_served_here(machine: Machine, units: Collection[str]) -> bool:
    """Return whether a Standby cannot ask the directory, because its server or its client moves with ``units``."""
    has_server, sources = any(map(DIRECTORY_SERVER.fullmatch, units)), find_directories(machine)
    return bool(sources) and all(
        has_server if asks_only_loopback(machine, source) else DAEMONS[source] in units for source in sources
    )


def delays_local_users(machine: Machine, units: Collection[str]) -> bool:
    """Return whether nslcd asks a server among ``units`` for the groups of local users, even where it is stopped."""
    return (
        ("group", "ldap") in list_sources(machine)
        and asks_only_loopback(machine, "ldap")
        and any(map(DIRECTORY_SERVER.fullmatch, units))
        and not _read_values(machine, "ldap", "nss_initgroups_ignoreusers")
    )


def asks_only_loopback(machine: Machine, source: str) -> bool:
    values = _read_values(machine, source, "uri" if source == "ldap" else "ldap_uri")
    uris = " ".join(values).replace(",", " ").split()
    return bool(uris) and all(map(_LOOPBACK_URI.search, uris))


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


def _list_enabled(machine: Machine) -> set[str]:
    scripts = (f"{name[3:]}.service" for name in machine.list_directory("/etc/rc3.d") if name[0] == "S")
    return {*machine.list_directory("/etc/systemd/system/multi-user.target.wants"), *scripts}
