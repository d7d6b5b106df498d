"""Run the clone processes that give backups and drills a consistent state of replicated directories."""

import logging
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass

import anyio
from anyio.abc import Process
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.directories.clone import location, messages, spare_disk
from hasys.directories.clone.messages import CloneFailed, CloneReady, CloneRequest
from hasys.directories.control_protocol import MAX_LINE_BYTES, Role
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.reconciler.replicas.directory.message_conversion import DirectoryContext
from hasys.reconciler.replicas.directory.worker_supervisor import WorkerSupervisor
from hasys.util import dataclass_json

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class BackupClone:
    """The clones of a group."""

    trees: Mapping[str, str]
    """The clone of each replicated directory."""
    time: float
    """When the service had this data, in seconds since the epoch."""
    excluded: Mapping[str, tuple[str, ...]]
    """The exclusions of each path, which the clones leave out."""


@asynccontextmanager
async def clone_for_backup(
    context: DirectoryContext, worker: WorkerSupervisor, quiescence: AbstractAsyncContextManager[None] | None = None
) -> AsyncIterator[BackupClone]:
    """Update the clones that backups keep, and leave them unchanged during the block. Raises ``Refused``.

    If the replica needs their space, the block is cancelled, and ``Refused`` is raised as well. The moment of the
    clones lies within ``quiescence``.
    """
    state = worker.state
    if state is None or state.role != Role.WRITING:
        state = await worker.require_consistent_secondary()
    if not state.records_changes:
        raise Refused(
            msg(
                "directory_clone.older_primary",
                "{group} has been running on {node} since before hasys was upgraded; restart or move it once to allow "
                "backups there",
                group=worker.group,
                node=context.local.node,
            )
        )
    paths = tuple(directory.spec.path for directory in worker.directories())
    disk = spare_disk.find_spare_disk()
    homes = {path: spare_disk.home_of(disk, context.local.cluster, path) for path in paths if disk}
    trees = {path: f"{homes.get(path, path)}/{location.BACKUP_SUBDIR}" for path in sorted(paths)}
    request = CloneRequest(str(context.local.run_dir), {worker.group: paths}, True, homes, bool(quiescence))
    async with _start(request) as clone:
        if quiescence:
            await clone.receive()
            async with quiescence:
                await clone.acknowledge()
                await clone.receive()
        ready = await clone.receive()
        assert ready is not None
        log.debug("%s: %s", worker.group, ready)
        data_time = ready.frozen_at if state.role == Role.WRITING else await _find_data_time(worker, ready)
        with anyio.CancelScope() as scope:
            context.tasks.start_soon(clone.cancel_on_failure, scope)
            yield BackupClone(trees, data_time, ready.workers[worker.group].exclusions)
        if scope.cancelled_caught:
            raise Refused(clone.failure)


async def clone_for_drill(
    context: DirectoryContext, workers: Sequence[WorkerSupervisor], directories: Mapping[str, str]
) -> float | None:
    """Clone the directories, each given with its group, and return the age of the data in seconds.

    Return None if the changes to some of them cannot be recorded. Raises ``Refused``.
    """
    groups = {}
    for worker in workers:
        state = await worker.require_consistent_secondary()
        paths = groups[worker.group] = tuple(path for path, group in directories.items() if group == worker.group)
        if not state.records_changes or set(paths) - {directory.path for directory in state.directories}:
            return None
    async with _start(CloneRequest(str(context.local.run_dir), groups, False)) as clone:
        ready = await clone.receive()
    assert ready is not None
    return max(0.0, *[ready.frozen_at - await _find_data_time(worker, ready) for worker in workers])


async def _find_data_time(worker: WorkerSupervisor, ready: CloneReady) -> float:
    """Return when the primary had a secondary's cloned state. Raises ``Refused`` if it was dropped meanwhile."""
    if (until := ready.workers[worker.group].until) and not worker.is_member:
        return until / 1e9
    await worker.require_consistent_secondary()
    return ready.frozen_at


class _CloneProcess:
    def __init__(self, process: Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._input, self._output = process.stdin, BufferedByteReceiveStream(process.stdout)
        self.failure: str = msg("agent.drill_clone_failed", "cannot clone the directories")

    async def acknowledge(self) -> None:
        with suppress(anyio.BrokenResourceError, OSError):  # The next receive reports it.
            await self._input.send(b"\n")

    async def receive(self) -> CloneReady | None:
        """Return the result, or None for a request to freeze or thaw. Raises ``Refused``."""
        with suppress(anyio.IncompleteRead, anyio.ClosedResourceError, anyio.BrokenResourceError):
            message = dataclass_json.decode(messages.ToAgent, await self._output.receive_until(b"\n", MAX_LINE_BYTES))
            if not isinstance(message, CloneFailed):
                return message if isinstance(message, CloneReady) else None
            self.failure = message.text
        raise Refused(self.failure)

    async def cancel_on_failure(self, scope: anyio.CancelScope) -> None:
        """Cancel the scope when the process gives up its finished clones, or ends."""
        with suppress(Refused):
            await self.receive()
        scope.cancel()


@asynccontextmanager
async def _start(request: CloneRequest) -> AsyncIterator[_CloneProcess]:
    with anyio.CancelScope(shield=True):
        # The process must have exited before its clones are removed, so it is never abandoned.
        process = await anyio.open_process(request.command(), stdin=subprocess.PIPE, stderr=None)  # noqa: TID251
    try:
        yield _CloneProcess(process)
    finally:
        with anyio.CancelScope(shield=True):
            with suppress(ProcessLookupError):
                process.kill()
            await process.aclose()
