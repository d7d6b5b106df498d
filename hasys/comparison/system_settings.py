"""Read the settings of the whole machine that affect every service."""

import os
import re
from collections.abc import Callable, Mapping

from hasys.comparison.config_text import significant_lines
from hasys.comparison.machine import Machine, read_virtual_file

SYSCTLS: Mapping[str, bool] = {
    "net.ipv4.ip_nonlocal_bind": True,
    "net.ipv6.ip_nonlocal_bind": True,
    "net.ipv4.ip_unprivileged_port_start": True,
    "net.ipv6.conf.all.disable_ipv6": True,
    "net.ipv4.ip_forward": False,
    "net.core.somaxconn": False,
    "vm.overcommit_memory": False,
    "vm.swappiness": False,
    "kernel.sem": False,
}
"""The kernel parameters that are compared, and whether a difference is likely to break a service."""
SYSCTL_LIMITS = ("vm.max_map_count", "vm.nr_hugepages", "fs.aio-max-nr", "kernel.shmmax")
"""The kernel parameters for which a lower value can break a service."""


def read_sysctl(machine: Machine, name: str) -> str:
    """Return the value of one of the kernel parameters in this module, or "" for any other name."""
    if name not in SYSCTLS and name not in SYSCTL_LIMITS:
        return ""
    return " ".join(machine.read_volatile("/proc/sys/" + name.replace(".", "/")).split())


def _first_match(pattern: str, text: str) -> str:
    match = re.search(pattern, text, re.MULTILINE)
    return match[1] if match else ""


def _read_timezone(machine: Machine) -> str:
    """Return the name of the time zone, or its POSIX rule if /etc/localtime is a copy."""
    location = machine.locate("/etc/localtime")
    name = location.path.partition("/zoneinfo/")[2] or machine.read_text("/etc/localtime").strip().rpartition("\n")[2]
    return "UTC" if name in ("", "Etc/UTC", "UTC0") else name if name.isprintable() else "unknown"


def _read_memory(machine: Machine) -> str:
    kibibytes = _first_match(r"^MemTotal:\s+(\d+)", read_virtual_file(machine.root + "/proc/meminfo"))
    return f"{int(kibibytes or 0) / 1024 / 1024:.1f}G"


def _read_default_locale(machine: Machine) -> str:
    text = machine.read_text("/etc/default/locale") or machine.read_text("/etc/locale.conf")
    return _first_match(r'^LANG="?([\w.@-]+)', text)


def _read_name_servers(machine: Machine) -> str:
    return " ".join(sorted(re.findall(r"^nameserver\s+(\S+)", machine.read_text("/etc/resolv.conf"), re.MULTILINE)))


SYSTEM_SETTINGS: Mapping[str, tuple[Callable[[Machine], str], bool]] = {
    "timezone": (_read_timezone, True),
    "locale": (_read_default_locale, False),
    "architecture": (lambda machine: os.uname().machine, False),
    "kernel": (lambda machine: os.uname().release, False),
    "os": (lambda machine: _first_match(r'^PRETTY_NAME="?([^"\n]*)', machine.read_text("/etc/os-release")), False),
    "memory": (_read_memory, False),
    "nameservers": (_read_name_servers, False),
    "selinux-enforcing": (lambda machine: machine.read_volatile("/sys/fs/selinux/enforce"), False),
}
"""For each setting, the function that reads it, and whether a difference is likely to break a service."""


def list_locales(machine: Machine) -> frozenset[str]:
    """Return the installed locales, such as ``ko_KR.utf8``."""
    archive = "/usr/lib/locale/locale-archive"
    pattern = re.compile(rb"(?<=\0)[a-z]{2,3}_[A-Z]{2}(?:\.[a-z0-9]+)?(?:@[a-z]+)?(?=\0)")
    # The table of names lies near the beginning of the archive.
    names = machine.derive("locales", archive, lambda: pattern.findall(machine.read_bytes(archive, 128 * 1024)))
    return frozenset([*(name.decode() for name in names), *machine.list_directory("/usr/lib/locale")])


def normalize_locale(name: str) -> str:
    """Return a locale's name as it is installed, such as ``ko_KR.utf8`` for ``ko_KR.UTF-8``."""
    language, dot, encoding = name.partition(".")
    return language + dot + encoding.lower().replace("-", "")


def read_hosts(machine: Machine) -> dict[str, str]:
    """Return the addresses of the names in /etc/hosts, except for those of the loopback interface."""

    def parse() -> dict[str, str]:
        rows = (line.split() for line in reversed(significant_lines(machine.read_text("/etc/hosts"))))
        return {name: row[0] for row in rows if not row[0].startswith(("127.", "::1", "ff0")) for name in row[1:]}

    return machine.memoize("hosts", parse)


def read_fstab(machine: Machine) -> frozenset[str]:
    """Return the mount points that /etc/fstab mounts at boot."""

    def parse() -> frozenset[str]:
        rows = (line.split() for line in significant_lines(machine.read_text("/etc/fstab")))
        return frozenset(row[1].rstrip("/") for row in rows if len(row) > 3 and "noauto" not in row[3].split(","))

    return machine.memoize("fstab", parse)
