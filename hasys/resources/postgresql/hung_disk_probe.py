"""Detect a hung disk below a primary. The server stays alive in that case, but its clients wait forever.

A disk that is merely slow still completes a write now and then. Any completed write counts, whichever process issued
it.
"""

import os
from collections.abc import Callable
from contextlib import suppress

import anyio

from hasys.linux.disks.device import SYS
from hasys.linux.procfs import read_value
from hasys.model.coded_messages import msg
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util.async_commands import CommandRunner, run_abandonable
from hasys.util.commands import UNTIL_STALLED, CommandHung

PROBE_SECONDS = 3.0
"""The interval between probes of a responsive disk."""
HUNG_AFTER_SECONDS = 15.0
"""The time without any completed write after which a disk counts as hung.

It is doubled for a disk without a counter, which may be completing other writes.
"""
_PROBE_SCRIPT = 'touch -- "$1"; exec sync -- "$1"'
"""The probe updates the timestamp of a directory, so it creates no file among the data.

An I/O error counts as a response too. The server deals with its consequences.
"""


class WriteProbe:
    """A write probe for the disks of one replica. A hung probe is abandoned, and no other is started until it ends."""

    def __init__(self, cluster: PostgresCluster) -> None:
        self._cluster = cluster
        self._runner = CommandRunner()
        self._hung_dirs: set[str] = set()

    @property
    def error(self) -> str:
        """A message that names the hung disk, or "" if there is none."""
        return (
            msg("postgresql.disk_hung", "writes to the disk that holds {path} are hanging", path=min(self._hung_dirs))
            if self._hung_dirs
            else ""
        )

    def reset(self) -> None:
        """Forget the results after the server has stopped."""
        self._hung_dirs.clear()

    async def watch(self, on_change: Callable[[], None]) -> None:
        """Probe the disks until cancelled. ``on_change`` is called when :attr:`error` changes."""
        directories = await run_abandonable(_directories_by_device, self._cluster)
        self._hung_dirs.intersection_update(directories.values())
        async with anyio.create_task_group() as tasks:
            for device, directory in directories.items():
                tasks.start_soon(self._watch_device, device, directory, on_change)

    async def _watch_device(self, device: str, directory: str, on_change: Callable[[], None]) -> None:
        while True:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._detect_hang, device, directory, on_change)
                await self._write_to_disk(directory)
                tasks.cancel_scope.cancel()
            if directory in self._hung_dirs:
                self._hung_dirs.remove(directory)
                on_change()
            await anyio.sleep(PROBE_SECONDS)

    async def _write_to_disk(self, directory: str) -> None:
        """Write to ``directory`` and return once the disk has responded."""
        argv = ("sh", "-c", _PROBE_SCRIPT, "hasys-write", directory)
        while True:
            try:
                status, _ = await self._runner.run(argv, UNTIL_STALLED, key=directory)
                if status is not None:
                    return
            except CommandHung:  # An earlier probe still hangs.
                await anyio.sleep(PROBE_SECONDS / 5)
            except OSError:  # No process can be started, which says nothing about the disk.
                return

    async def _detect_hang(self, device: str, directory: str, on_change: Callable[[], None]) -> None:
        """Mark the disk as hung if it completes no write at all while a probe is pending."""
        since, before = anyio.current_time(), completed_writes(device)
        limit = HUNG_AFTER_SECONDS if before else 2 * HUNG_AFTER_SECONDS
        while True:
            await anyio.sleep(HUNG_AFTER_SECONDS / 30)
            if (count := completed_writes(device)) != before:
                since, before = anyio.current_time(), count
            elif anyio.current_time() >= since + limit and directory not in self._hung_dirs:
                self._hung_dirs.add(directory)
                on_change()


def completed_writes(device: str) -> str:
    """Return the device's counter of completed writes, or "" if the kernel has none, as for NFS."""
    return "".join(read_value(SYS / "dev/block" / device / "stat").split()[4:5])


def _directories_by_device(cluster: PostgresCluster) -> dict[str, str]:
    """Return one directory on each disk that holds part of the data, by device number."""
    directories: dict[str, str] = {}
    for path in (cluster.data, cluster.data / "pg_wal", *sorted((cluster.data / "pg_tblspc").glob("*"))):
        with suppress(OSError):  # The tablespace was just removed.
            number = path.stat().st_dev
            directories.setdefault(f"{os.major(number)}:{os.minor(number)}", str(path))
    return directories
