"""Carry out the steps of ``hasys postgresql restore`` on this node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import anyio

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import (
    CANCEL_ACTION,
    COMMIT_ACTION,
    PREPARE_ACTION,
    WAIT_SECONDS,
    RecoveryResult,
    RecoveryTarget,
)
from hasys.reconciler.replicas.postgresql.manager import ManagedReplica
from hasys.util import dataclass_json

_Step = Callable[[RecoveryTarget, ReplicaRecord], Awaitable[RecoveryResult]]


async def prepare_restore(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    """Recover to the target in ``arguments``. Return the result as JSON, or "" if the recovery is still running."""
    return await _run_step(replica, PREPARE_ACTION, (await replica.get_replica()).restorer.prepare, arguments)


async def commit_restore(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    """Commit the prepared restore of a stopped group. The output is that of :func:`prepare_restore`."""
    if not await replica.is_group_stopped():
        raise Refused(
            msg("postgresql_restore.group_started", "{group} was started during the restore", group=replica.ref.group)
        )
    return await _run_step(replica, COMMIT_ACTION, (await replica.get_replica()).restorer.commit, arguments)


async def cancel_restore(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    """Cancel a restore that is not being installed yet."""
    await (await replica.get_replica()).restorer.cancel()
    return ""


async def _run_step(replica: ManagedReplica, action: str, step: _Step, arguments: Sequence[str]) -> str:
    target = dataclass_json.decode(RecoveryTarget, "".join(arguments).encode())
    restorer = (await replica.get_replica()).restorer
    with anyio.move_on_after(WAIT_SECONDS):
        result = await restorer.run_job(replica.tasks, (action, target), lambda: step(target, replica.record))
        return dataclass_json.encode(result).decode()
    return ""


HANDLERS = {PREPARE_ACTION: prepare_restore, COMMIT_ACTION: commit_restore, CANCEL_ACTION: cancel_restore}
