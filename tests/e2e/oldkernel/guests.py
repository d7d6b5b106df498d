"""Debian 11 guests that boot systemd in one of its three cgroup modes."""

import ctypes
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.e2e.vm.guests import BOOT_TIMEOUT
from tests.e2e.vm.systemd_guests import PERSISTENCE_SCRIPT, install_systemd_init
from tests.e2e.vm.vmlab import bullseye, qemu

CGROUP_MODES = {
    "legacy": ("systemd.unified_cgroup_hierarchy=0", "systemd.legacy_systemd_cgroup_controller=1"),
    "hybrid": ("systemd.unified_cgroup_hierarchy=0",),
    "unified": ("systemd.unified_cgroup_hierarchy=1",),
}
"""The kernel options for each mode. The legacy mode mounts no cgroup2."""
PYTHON = "/cluster/venv/bin/python"
HASYS = f"{PYTHON} -P -m hasys"
TIMEOUT = max(300.0, BOOT_TIMEOUT)
_INIT_PROGRAM = "/vml/old-systemd-init"
_PR_SET_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None)


def prepare_image() -> None:
    """Build the image and add the init script. That leaves /sys/fs/cgroup to systemd."""
    install_systemd_init(bullseye.ensure() / "root", _INIT_PROGRAM, f"umount /sys/fs/cgroup\n{PERSISTENCE_SCRIPT}")


def create_guest(
    name: str, mode: str, directory: Path, taps: Mapping[str, str] | None = None, disks: Sequence[str] = ()
) -> qemu.Guest:
    """Create a guest that is powered off, and that mounts the subdirectory ``cluster`` at /cluster."""
    shares = [*bullseye.create_python(directory / "cluster/venv"), (str(directory / "cluster"), "/cluster")]
    return qemu.Guest(
        bullseye.DIRECTORY, name, directory / "run", accelerator=_accelerator(), taps=taps, disks=disks, shares=shares,
        memory=768, init=_INIT_PROGRAM, preexec=_exit_with_parent, kernel_options=CGROUP_MODES[mode],
    )  # fmt: skip


def _accelerator() -> str:
    cache_file = bullseye.DIRECTORY / "accel"
    if not cache_file.exists():
        cache_file.write_text(qemu.probe(bullseye.DIRECTORY))
    return cache_file.read_text()


def _exit_with_parent() -> None:
    os.setsid()
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
