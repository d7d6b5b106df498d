"""Does the disk below a primary still write? The server of one that hangs lives on, and its clients wait for ever.

A disk that is merely slow ends some write now and then, whoever asked for it: that is enough.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress

import anyio
from anyio import to_thread

from hasys.disks.device import SYS
from hasys.postgresql.cluster import PostgresCluster
from hasys.procfs import read_value
from hasys.resources.programs import CommandHung, CommandRunner

PROBE_SECONDS = 5.0
"""Seconds between two looks at a disk that answers."""
HUNG_AFTER_SECONDS = 30.0
"""Seconds without any write that ended."""
_PROBE_SCRIPT = 'touch -- "$1"; exec sync -- "$1"'
"""The time of a folder, and no file of ours among the data. An error is an answer too: what follows from it, the server
knows."""


class WriteProbe:
    """To the disks of one copy. A look that hangs is left behind, and none is sent after it."""

    def __init__(self, cluster: PostgresCluster) -> None:
        self._cluster = cluster
        self._runner = CommandRunner()
        self._hung_dirs: set[str] = set()

    @property
    def error(self) -> str:
        """Which disk hangs, in words; "" none."""
        return f"the disk with {min(self._hung_dirs)} does not write any more" if self._hung_dirs else ""

    def reset(self) -> None:
        """The server has ended: nothing is known of its disks any more."""
        self._hung_dirs.clear()

    async def watch(self, on_change: Callable[[], None]) -> None:
        """Until cancelled. ``on_change``: :attr:`error` is different."""
        directories = await to_thread.run_sync(_directories_by_device, self._cluster, abandon_on_cancel=True)
        self._hung_dirs.intersection_update(directories.values())
        async with anyio.create_task_group() as tasks:
            for device, directory in directories.items():
                tasks.start_soon(self._watch_device, device, directory, on_change)

    async def _watch_device(self, device: str, directory: str, on_change: Callable[[], None]) -> None:
        while True:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._detect_hang, device, directory, on_change)
                await self._probe(directory)
                tasks.cancel_scope.cancel()
            if directory in self._hung_dirs:
                self._hung_dirs.remove(directory)
                on_change()
            await anyio.sleep(PROBE_SECONDS)

    async def _probe(self, directory: str) -> None:
        """Returns when the disk has answered."""
        while True:
            try:
                await self._runner.run(("sh", "-c", _PROBE_SCRIPT, "hasys-write", directory), key=directory)
                return
            except CommandHung:  # one from before this watch
                await anyio.sleep(PROBE_SECONDS / 5)
            except OSError:  # no program can be started now, which says nothing of the disk
                return

    async def _detect_hang(self, device: str, directory: str, on_change: Callable[[], None]) -> None:
        """For an answer: does the disk end other writes meanwhile?"""
        since, before = anyio.current_time(), completed_writes(device)
        while True:
            await anyio.sleep(HUNG_AFTER_SECONDS / 30)
            if (count := completed_writes(device)) != before:
                since, before = anyio.current_time(), count
            elif anyio.current_time() >= since + HUNG_AFTER_SECONDS and directory not in self._hung_dirs:
                self._hung_dirs.add(directory)
                on_change()


def completed_writes(device: str) -> str:
    """How many writes the device has ended; "" where the kernel does not count them, as for NFS."""
    return "".join(read_value(SYS / "dev/block" / device / "stat").split()[4:5])


def _directories_by_device(cluster: PostgresCluster) -> dict[str, str]:
    """One folder on each disk with a part of the data, by the number of its device."""
    directories: dict[str, str] = {}
    for path in (cluster.data, cluster.data / "pg_wal", *sorted((cluster.data / "pg_tblspc").glob("*"))):
        with suppress(OSError):  # a tablespace that was removed a moment ago
            number = path.stat().st_dev
            directories.setdefault(f"{os.major(number)}:{os.minor(number)}", str(path))
    return directories
