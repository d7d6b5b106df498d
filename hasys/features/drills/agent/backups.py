"""Restore the backups of the databases in a drill, and record the outcome as steps of its report."""

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from datetime import datetime
from pathlib import Path
from typing import Protocol

import anyio

from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.config.state.quarantine import NoSpace
from hasys.features.drills.sandbox.agent_messages import Outcome
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.model.snapshots import Snapshot
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.resources.kind_registration import ServiceKey
from hasys.v1 import objects_pb2 as pb
lazy from hasys.resources.postgresql.replica import PostgresReplica

STEP_KIND = "Backup"


class SnapshotRestore(Protocol):
    """The restore of one group's directories, which the feature of backups provides."""

    @property
    def snapshot(self) -> Snapshot: ...

    @property
    def step(self) -> pb.DrillStep: ...

    async def run(self, paths: Sequence[str], target: float | None) -> None: ...


type FindSnapshot = Callable[[pb.Group, str, float | None, pb.DrillReport, Path], Awaitable[SnapshotRestore | None]]
FIND_SNAPSHOT: ServiceKey[FindSnapshot] = ServiceKey()
"""The counterpart for directories, which the agent loads with the backup service."""


async def restore_backup(
    database: pb.PostgreSQL,
    replica: PostgresReplica,
    record: pb.Copies,
    target: RecoveryTarget,
    report: pb.DrillReport,
    stack: AsyncExitStack,
) -> Mapping[Path, Path] | None:
    """Restore a backup until ``stack`` is closed, and return the directories that replace the replica's.

    Return None if the backup cannot be restored, which fails the drill. Raise ``NoSpace``, which says nothing about it.
    """
    step = report.steps.add(group=database.metadata.group, kind=STEP_KIND, name=database.metadata.name)
    step.outcome, started = Outcome.FAILED, anyio.current_time()
    try:
        restored = await stack.enter_async_context(replica.drill_restorer.restore(record, target))
    except NoSpace:
        raise
    except (HasysError, OSError) as e:
        set_reported_prose(step, message=str(e))
        return None
    result = restored.result
    step.outcome = Outcome.OK
    step.took.CopyFrom(duration(round(anyio.current_time() - started, 3)))
    message = msg(
        "agent.drill_backup_restored", "backup {label}, recovered to LSN {lsn}", label=result.backup, lsn=result.lsn
    )
    if target.time and not result.is_complete:
        message += "; " + msg(
            "agent.drill_archive_ends",
            "the archive ends before the chosen time (last commit: {time}), so the latest commits may be missing",
            time=result.last_commit or "-",
        )
    set_reported_prose(step, message=message)
    if result.last_commit:
        age = time.time() - datetime.fromisoformat(result.last_commit).timestamp()
        report.data_age.CopyFrom(duration(round(max(age, seconds(report.data_age)), 1)))
    return restored.directories
