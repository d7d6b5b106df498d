"""Rebuild this node's secondary replica of a group's directories at an administrator's request."""

from __future__ import annotations

from collections.abc import Callable

import anyio
from anyio import to_thread

from hasys.directories.storage.replica_reset import reset_replica
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.replica_rebuild import no_other_primary_message
from hasys.reconciler.replicas.directory import message_conversion
from hasys.reconciler.replicas.directory.message_conversion import DirectoryContext
from hasys.reconciler.replicas.directory.worker_supervisor import WorkerSupervisor
from hasys.reconciler.replicas.sites import find_async_nodes

POLL_SECONDS = 0.2
"""The interval between checks whether the resync has ended."""


async def rebuild_replica(context: DirectoryContext, worker: WorkerSupervisor, is_wanted: Callable[[], bool]) -> None:
    """Restart the worker with a full resync, and return when the replica is complete. Raises ``HasysError``.

    ``is_wanted`` returns whether this node should still keep the replica. The resync continues if the caller is
    cancelled.
    """
    node, group = context.local.node, context.cache.groups.get(worker.group)
    primary = group.status.directories.writer if group is not None else ""
    if not worker.is_secondary or group is None or primary in ("", node) or group.status.assignment.node != primary:
        raise Refused(no_other_primary_message(worker.group, node))
    settings = message_conversion.build_worker_settings(
        context.local, context.cache, worker.group, worker.directories()
    )
    try:
        with anyio.CancelScope(shield=True):
            async with worker.hold_stopped():
                await to_thread.run_sync(reset_replica, settings, context.local.run_dir)
    except OSError as e:
        raise Refused(concat(settings.directories[0].path, ": ", e.strerror)) from None
    finally:
        if is_wanted():
            worker.ensure_running()
    while not _is_complete(context, worker):
        if not is_wanted() or not worker.is_secondary:
            raise Refused(msg("replica_rebuild.interrupted", "the group moved to this node or was removed"))
        if worker.error and (worker.state is None or not worker.state.life):
            raise Refused(worker.error)
        await anyio.sleep(POLL_SECONDS)


def _is_complete(context: DirectoryContext, worker: WorkerSupervisor) -> bool:
    """Return whether the replica is in sync or, at another site, consistent again."""
    state, group = worker.state, context.cache.groups.get(worker.group)
    if state is None or state.notes is None or state.notes.joining or not state.notes.line or group is None:
        return False
    primary = group.status.directories.writer
    is_remote = primary in find_async_nodes(context.local.node, context.cache, worker.group)
    return is_remote or group.status.directories.members.get(context.local.node) == state.life
