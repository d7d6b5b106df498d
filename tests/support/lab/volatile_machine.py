"""A lab machine whose power cut discards unsynced writes, and which has a new boot ID at each start."""

import os
import threading
import uuid
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

from hasys.lab.machine import Machine
from hasys.lab.shell import run
from tests.support.volatile_disk import VolatileDisk


@dataclass
class VolatileMachine(Machine):
    """A machine with one volatile disk at :attr:`disk`, and another one for the state of its cluster member.

    What a test prepares stands for the work of an earlier day, so :meth:`run` syncs the first disk. The second one is
    separate so that nothing but hasys syncs it while the machine runs.
    """

    spared: list[Path] = field(default_factory=list, init=False)
    """The files that keep their unsynced writes."""
    _disks: dict[Path, VolatileDisk] = field(default_factory=dict, init=False)
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)

    @property
    def member_dir(self) -> Path:
        return (self.record.data / "cluster" / self.name).resolve()

    def power_on(self) -> None:
        self.disk.mkdir(exist_ok=True)
        for purpose, path in (("disk", self.disk), ("member", self.member_dir)):
            if path in self._disks:
                self._disks[path].sync()
            elif path.is_dir() and not (path.is_mount() or _has_mounts_below(path)):
                image = self.record.data / f"{self.name}.{purpose}.ext4"
                self._disks[path] = self._create_disk(path, image)
        boot_id = self.record.data / f"{self.name}.boot_id"
        boot_id.write_text(f"{uuid.uuid4()}\n")
        self.devices["/proc/sys/kernel/random/boot_id"] = str(boot_id)
        super().power_on()

    def _create_disk(self, path: Path, image: Path) -> VolatileDisk:
        return VolatileDisk(path, image)

    def has_disk_at(self, path: Path) -> bool:
        return path in self._disks and path.is_mount()

    def run(self, *argv: str, feed: str | None = None, timeout: float = 30.0) -> str:
        try:
            return super().run(*argv, feed=feed, timeout=timeout)
        finally:
            self.sync()

    def sync(self) -> None:
        """Make the files below :attr:`disk` durable."""
        with self._lock:
            if self.disk in self._disks:
                self._disks[self.disk].sync()

    def take_snapshot(self) -> None:
        """Copy all disks, without the memory. The machine must be off or stunned."""
        with self._lock:
            for disk in self._disks.values():
                disk.take_snapshot()

    def revert(self) -> None:
        """Return the disks of a machine that is off to the last snapshot."""
        assert not self.on, f"{self.name} is on"
        for disk in self._disks.values():
            disk.revert()

    def _halt(self) -> None:
        with self._lock, ExitStack() as stack:
            if self.on and not (self.root / "run/halt").exists():  # A graceful shutdown loses nothing.
                (self.cgroup / "cgroup.freeze").write_text("1")  # No process may react to the errors of its disk.
                # Tests edit node.yaml from the host.
                for path in (self.member_dir / "node.yaml", *self.spared):
                    with suppress(OSError), path.open("rb") as file:  # It may be missing, or its disk may have failed.
                        os.fsync(file.fileno())
                for disk in self._disks.values():
                    if not _has_mounts_below(disk.path):
                        stack.enter_context(disk.power_cut())
            super()._halt()


def share_mounts_below(directory: Path) -> None:
    """Let running machines see the disks that are mounted below the directory later."""
    run("mount", "--bind", "--make-shared", str(directory), str(directory))


def _has_mounts_below(directory: Path) -> bool:
    """Return whether the test has mounted a disk of its own there."""
    return f" {directory}/" in Path("/proc/thread-self/mounts").read_text(errors="replace")
