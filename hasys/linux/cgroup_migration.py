"""Move running processes between cgroups. The functions raise ``OSError``."""

import errno
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from hasys.linux import cgroup

MAX_PASSES = 100
UNMANAGED_NAME = "unmanaged"
"""The top-level cgroup of processes that no manager owns. In a container, the root cgroup cannot have processes."""


def move(pids: Iterable[int], destination: Path) -> None:
    """Move processes into a cgroup, which is created if necessary. A process that has exited is skipped."""
    destination.mkdir(parents=True, exist_ok=True)
    for pid in pids:
        with suppress(ProcessLookupError):
            (destination / "cgroup.procs").write_text(str(pid))


def move_until_none_left(list_pids: Callable[[], Iterable[int]], destination: Path | None = None) -> None:
    """Move the listed processes until the list is empty, because a process can fork before it is moved.

    Without a ``destination``, they go to a cgroup that neither hasys nor systemd ever kills.
    """
    for _ in range(MAX_PASSES):
        pids = list(list_pids())
        if not pids:
            return
        move(pids, destination or (cgroup.mount_point() or Path("/sys/fs/cgroup")) / UNMANAGED_NAME)
    raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))


def evacuate(path: Path) -> None:
    """Move all processes out of a cgroup and its descendants, so that they survive when it is killed."""
    move_until_none_left(lambda: cgroup.processes(path))
