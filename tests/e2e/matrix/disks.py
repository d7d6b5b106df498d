"""Disks for lab members that fill up, hang, or lose unsynced data at a power loss."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.lab.shell import run
from tests.chaos.powercuts import LossyDisks
from tests.support.lab.instrumented import Cluster

SMALL_DISK_BYTES = 4 * 1024 * 1024
"""The size of a disk that a test fills up."""


def data_dir(cluster: Cluster, member: str) -> Path:
    """Return the directory in which a member stores its log."""
    return cluster.folder / member / "data"


@contextmanager
def small_disk(cluster: Cluster, member: str) -> Iterator[Path]:
    """Mount a small file system at a member's data directory. Enter this before the member is powered on."""
    directory = data_dir(cluster, member)
    directory.mkdir(mode=0o700)
    run("mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_BYTES},mode=700", "tmpfs", str(directory))
    try:
        yield directory
    finally:
        run("umount", "-l", str(directory))


class FlakyDisks(LossyDisks):
    """One disk for each member, all served by one process. Create them before the members are powered on."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster.folder)
        for member, disk in zip(cluster.members, self.mountpoints.values(), strict=True):
            data_dir(cluster, member).symlink_to(disk)

    def hang(self) -> None:
        """Block all disk operations, without success or error, until :meth:`resume` is called."""
        os.kill(self._process.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self._process.pid, signal.SIGCONT)
