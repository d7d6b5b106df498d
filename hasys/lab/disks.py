"""A disk that every machine of a lab can reach, and a watcher that records which machines have it mounted.

The disk is a loop device on the host. All machines share one kernel, so a second mount does not damage the file system,
and only the watcher reveals it.
"""

import os
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.shell import run
from hasys.model import mount_table

PERIOD = 0.003
"""Seconds between two checks of the mount tables."""


class SharedDisk:
    """A loop device with a new ext4 file system. The kernel detaches it when its last user closes it."""

    def __init__(self, image: Path, megabytes: int = 64) -> None:
        self.image = image
        with image.open("wb") as f:
            f.truncate(megabytes << 20)
        run("mkfs.ext4", "-q", str(image))
        self.device = run("losetup", "--find", "--show", str(image)).strip()
        self._fd = os.open(self.device, os.O_RDONLY | os.O_CLOEXEC)
        run("losetup", "--detach", self.device)  # deferred by the kernel until the last close

    def close(self) -> None:
        os.close(self._fd)


@dataclass
class MountWatch:
    """Polls the mount tables of lab machines to record which of them have a shared disk mounted.

    ``held`` lists each change with its monotonic time; ``looks`` counts polls.
    """

    machines: Sequence[Machine]
    device: str
    held: list[tuple[float, frozenset[str]]] = field(default_factory=list)
    looks: int = 0

    def __post_init__(self) -> None:
        rdev = os.stat(self.device).st_rdev
        self._device_number = f"{os.major(rdev)}:{os.minor(rdev)}"
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._poll, name="mount-watch", daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        self._thread.join()

    @property
    def now(self) -> frozenset[str]:
        """The machines that have the disk mounted."""
        return frozenset(m.name for m in self.machines if self._has_mounted(m))

    def twice(self) -> list[tuple[float, frozenset[str]]]:
        """Return every moment at which more than one machine had the disk mounted."""
        return [(timestamp, machines) for timestamp, machines in self.held if len(machines) > 1]

    def _poll(self) -> None:
        previous: Mapping[str, bool] = {}
        while not self._stop.wait(PERIOD):
            current = {m.name: self._has_mounted(m) for m in self.machines}
            self.looks += 1
            if current != previous:
                previous = current
                self.held.append(
                    (time.monotonic(), frozenset(name for name, is_mounted in current.items() if is_mounted))
                )

    def _has_mounted(self, machine: Machine) -> bool:
        if not machine.on or not machine.init:
            return False
        try:
            table = mount_table.parse_mountinfo(Path(f"/proc/{machine.init}/mountinfo").read_text())
        except OSError:
            return False  # the machine lost power
        return any(m.device == self._device_number for m in table)
