"""The image of Debian 11: Linux 5.10, nftables 0.9.8, systemd 247 and glibc 2.31.

Its own Python is too old for hasys. tools/python.sh installs a newer one on the host, which the guests mount.
"""

from __future__ import annotations

import os
from pathlib import Path

from tests.e2e.vm.vmlab import image

DIRECTORY = Path(os.environ.get("HASYS_VM_DIR", "/var/tmp/hasys-vm") + "-bullseye")
PYTHON_PREFIX = Path("/opt/hasys-tests/python/3.11")
RECIPE = image.Recipe(
    suite="bullseye",
    packages=(
        "systemd", "systemd-sysv", "udev", "dbus", "kmod", "python3", "iproute2", "iputils-ping", "iputils-arping",
        "procps", "nftables", "ipvsadm", "e2fsprogs", "xfsprogs", "util-linux", "tcpdump", "psmisc", "strace", "socat",
    ),
)  # fmt: skip


def ensure() -> Path:
    """Build the image unless it exists, and return its directory."""
    image.ensure(DIRECTORY, RECIPE)
    return DIRECTORY
