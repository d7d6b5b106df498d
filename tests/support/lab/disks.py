"""Lab disks: image files on the host, attached as loop devices. :mod:`tests.support.lab.holders` tracks their users."""

import os
from collections.abc import Sequence
from pathlib import Path

from hasys.lab.disks import SharedDisk
from hasys.lab.machine import Machine
from hasys.lab.shell import run
from tests.support.lab.exclusive_resources import file_system_markers

__all__ = ["SharedDisk", "TwoKernelDisk"]


class TwoKernelDisk:
    """A shared disk that behaves as if separate kernels accessed it.

    Lab machines share one kernel, which refuses operations that two kernels would allow. Each machine therefore gets
    its own loop device on the same image, at the same path, also after a reboot. XFS needs the mount option ``nouuid``
    for this.
    """

    def __init__(self, image: Path, machines: Sequence[Machine], fs: str = "ext4", megabytes: int = 64) -> None:
        with image.open("wb") as f:
            f.truncate(megabytes << 20)
        run(f"mkfs.{fs}", "-q", str(image))
        self._machines = machines
        loops = [run("losetup", "--find", "--show", str(image)).strip() for _ in machines]
        self._fds = [os.open(loop, os.O_RDONLY | os.O_CLOEXEC) for loop in loops]
        self.device = loops[0]
        for machine, loop in zip(machines, loops, strict=True):
            run("losetup", "--detach", loop)  # The device is open, so the kernel detaches it at the last close.
            machine.devices[self.device] = loop
            if loop != self.device:
                machine.run("mount", "--bind", loop, self.device)

    def close(self) -> None:
        for fd in self._fds:
            os.close(fd)

    def users(self) -> tuple[str, ...]:
        """Return the machines whose kernel has the file system in use, in any mount namespace."""
        return tuple(m.name for m in self._machines if m.on and file_system_markers(m.devices[self.device]))
