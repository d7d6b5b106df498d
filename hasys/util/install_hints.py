"""The command that installs a package with apt, dnf or zypper.

Callers name Debian's packages. A message about this machine uses :func:`install_command`. A message about another node
contains a :func:`placeholder`, which :func:`resolve_placeholders` replaces once that node has run :data:`PROBE_SCRIPT`.
"""

import os
import re
import shutil
from contextlib import suppress

from hasys.model.coded_messages import transform_keeping_codes

APT, DNF, ZYPPER = "apt", "dnf", "zypper"
PROBE_SCRIPT = (
    'if [ -s "${DPKG_ADMINDIR:-/var/lib/dpkg}/status" ]; then echo apt; '
    "else for m in zypper dnf; do command -v $m >/dev/null && echo $m && break; done; fi"
)
"""Prints the machine's package manager. Debian also offers dnf and Fedora offers apt, so dpkg's database decides."""
_OTHER_NAMES = {
    # Debian: (Red Hat, SUSE). A package that is not listed has the same name everywhere.
    "apache2": ("httpd", "apache2"),
    "bind9-dnsutils": ("bind-utils", "bind-utils"),
    "docker.io": ("docker-ce", "docker"),
    "dovecot-imapd": ("dovecot", "dovecot"),
    "dovecot-lmtpd": ("dovecot", "dovecot"),
    "drbd-utils": ("kmod-drbd9x drbd9x-utils", "drbd drbd-utils"),
    "fence-agents": ("fence-agents-all", "fence-agents"),
    "firebird3.0-server": ("firebird", "firebird-server"),
    "iproute2": ("iproute", "iproute2"),
    "libnftables1": ("nftables", "libnftables1"),
    "libvirt-daemon-system": ("libvirt", "libvirt"),
    "linux-image-amd64": ("kmod-drbd9x", "drbd-kmp-default"),  # The package with DRBD's kernel module.
    "mariadb-server": ("mariadb-server", "mariadb"),
    "nfs-kernel-server": ("nfs-utils", "nfs-kernel-server"),
    "postgresql": ("postgresql-server", "postgresql-server"),
    "qemu-system-x86": ("qemu-kvm", "qemu-x86"),
    "redis-server": ("redis", "redis"),
}
_VERSIONED_POSTGRESQL = re.compile(r"postgresql-(\d+)")
_PLACEHOLDER = re.compile(r"<install:([^<>]*)>")


def format_command(manager: str, *packages: str) -> str:
    """Return the command with which ``manager`` installs the packages. An unknown manager counts as apt."""
    if manager not in (DNF, ZYPPER):
        return " ".join([APT, "install", *packages])
    names = (_OTHER_NAMES[name][manager == ZYPPER] if name in _OTHER_NAMES else _rpm_name(name) for name in packages)
    return " ".join([manager, "install", *dict.fromkeys(names)])


def _rpm_name(package: str) -> str:
    versioned = _VERSIONED_POSTGRESQL.fullmatch(package)
    return f"postgresql{versioned[1]}-server" if versioned else package


def detect_package_manager() -> str:
    """Return the package manager of this machine, or apt if it has none of the three.

    The decision is that of :data:`PROBE_SCRIPT`. It starts no process, because the agent's event loop calls it.
    """
    with suppress(OSError):
        if os.path.getsize(f"{os.environ.get('DPKG_ADMINDIR') or '/var/lib/dpkg'}/status"):
            return APT
    return next((manager for manager in (ZYPPER, DNF) if shutil.which(manager)), APT)


def install_command(*packages: str) -> str:
    """Return the command that installs the packages on this machine."""
    return format_command(detect_package_manager(), *packages)


def placeholder(*packages: str) -> str:
    """Return the text that stands for the installation command of a node that is not known yet."""
    return f"<install:{' '.join(packages)}>"


def has_placeholder(message: str) -> bool:
    return _PLACEHOLDER.search(message) is not None


def resolve_placeholders(message: str, manager: str) -> str:
    """Replace each placeholder with the command of ``manager``. The message keeps its translation codes."""
    return transform_keeping_codes(
        message, lambda text: _PLACEHOLDER.sub(lambda match: format_command(manager, *match[1].split()), text)
    )
