"""Recover a backup for a drill, using only what the repository holds."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.conversion.records import replica_record_of
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.resources.deadline import DiskProbe, ProgressProbe, probe_counter
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.postgresql import config_preservation
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.local_instance_discovery import MANAGED_CONFIG_NAME
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore.recovery import AUTO_CONF, CurrentHistory, Recovery, recovery_paths
from hasys.resources.postgresql.restore.staging_area import StagingArea
from hasys.util.files import is_regular_file
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class RestoredBackup:
    """A recovered backup that a drill can start."""

    result: RecoveryResult
    directories: Mapping[Path, Path]
    """For each directory of the replica, the one that takes its place in the sandbox."""


class DrillRestorer:
    """The restores of one replica for drills."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._area = StagingArea(context.cluster, "drill")
        self._threads = DiskThreadPool()
        self._lock = anyio.Lock()
        self._recovery: Recovery | None = None

    @asynccontextmanager
    async def restore(self, stored: pb.Copies, target: RecoveryTarget) -> AsyncIterator[RestoredBackup]:
        """Yield a backup, recovered to the target or the end of the archive. Raise ``HasysError`` or ``OSError``."""
        record = replica_record_of(stored)
        async with self._lock:
            try:
                await self._remove()
                recovery = self._recovery = Recovery(self._context, self._area, self._threads)
                history = CurrentHistory(record.known_system, record.line, accepts_early_end=True)
                result = await recovery.run(target, history)
                await self._threads.run(self._copy_node_settings)
                tablespaces = await self._threads.run(self._area.tablespaces)
                yield RestoredBackup(result, {self._context.cluster.data: self._area.data, **tablespaces})
            finally:
                self._recovery = None
                with anyio.CancelScope(shield=True):
                    await self._remove()

    def create_probe(self) -> ProgressProbe:
        """Return a probe for the progress of the next restore."""
        disk = DiskProbe(recovery_paths(self._context, self._area).cgroup)
        search = probe_counter(lambda: self._recovery.fetched_segments if self._recovery else 0)

        async def probe() -> str:
            return await disk() or await search()

        return probe

    async def remove_leftovers(self) -> None:
        """Delete what a drill of an earlier agent has left."""
        async with self._lock:
            await self._remove()

    async def _remove(self) -> None:
        await recovery_paths(self._context, self._area).cgroup.destroy()
        await self._threads.run(self._area.remove)

    def _copy_node_settings(self) -> None:
        """Give the data the configuration that it would have after a real restore on this node."""
        cluster = self._context.cluster
        config_preservation.copy_config(cluster, self._area.data)
        for name in (AUTO_CONF, MANAGED_CONFIG_NAME):
            if is_regular_file(cluster.data / name) and not (cluster.data / name).is_symlink():
                write_file(self._area.data / name, read_file(cluster.data / name), cluster.user, durable=False)
