"""Restore the backups of the replicated directories in a drill, in place of their clones."""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import anyio

from hasys.api.schema.data_holders import has_latest_files
from hasys.api.schema.group_backups import owner_of
from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.config import NodeConfig
from hasys.features.backups.restic.mariadb_replay import roll_forward
from hasys.features.backups.restic.repository import Repository, open_repository
from hasys.features.drills.agent.backups import STEP_KIND
from hasys.features.drills.sandbox.agent_messages import Outcome
from hasys.features.drills.sandbox.clone import CLONE_SUBDIR
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.snapshots import Snapshot, format_time, select_snapshot
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.v1 import objects_pb2 as pb


@dataclass(frozen=True, slots=True)
class SnapshotRestore:
    """The restore of one group's directories, which is one step of the drill's report."""

    group: pb.Group
    repository: Repository
    snapshot: Snapshot
    report: pb.DrillReport
    step: pb.DrillStep
    cgroup: Path
    cache: ObjectCache

    async def run(self, paths: Sequence[str], target: float | None) -> None:
        """Fill the empty clones of the directories, and record the outcome in the step."""
        trees, started = {path: f"{path}/{CLONE_SUBDIR}" for path in paths}, anyio.current_time()
        resources = self.cache.stored_resources(self.group.metadata.name).values()
        has_files = has_latest_files(self.group, resources, self.cache.nodes, self.report.node)
        is_current = has_files and not self.group.status.restore.unfinished
        live_until = time.time() if is_current else None
        notes: list[str] = []
        try:
            await self.repository.restore_directories(self.snapshot.id, trees, uncover=trees)
            if target is not None:
                notes = await roll_forward(
                    trees, self.repository, self.snapshot, target, live_until=live_until, cgroup=self.cgroup
                )
        except (HasysError, OSError) as e:
            set_reported_prose(self.step, message=str(e))
            return
        self.step.outcome = Outcome.OK
        self.step.took.CopyFrom(duration(round(anyio.current_time() - started, 3)))
        restored = msg(
            "agent.drill_snapshot_restored",
            "backup {id} of {time}",
            id=self.snapshot.short_id,
            time=format_time(self.snapshot.time),
        )
        set_reported_prose(self.step, message=join_texts("; ", (restored, *notes)))
        age = max(time.time() - self.snapshot.time, seconds(self.report.data_age))
        self.report.data_age.CopyFrom(duration(round(age, 1)))


async def find_snapshot(
    config: NodeConfig,
    cache: ObjectCache,
    group: pb.Group,
    backup_id: str,
    target: float | None,
    report: pb.DrillReport,
    cgroup: Path,
) -> SnapshotRestore | None:
    """Add the group's step to the report. Return None if the step has already failed."""
    name, settings = group.metadata.name, group.spec.backup
    step = report.steps.add(group=name, kind=STEP_KIND, name=name, outcome=Outcome.FAILED)
    repository = open_repository(config, settings.repository, settings.secrets, cgroup)
    try:
        snapshots = await repository.snapshots(name)
        snapshot = select_snapshot(snapshots, backup_id=backup_id, time=target, owner=owner_of(group))
        _check_order(snapshot, target)
    except HasysError as e:
        set_reported_prose(step, message=str(e))
        return None
    return SnapshotRestore(group, repository, snapshot, report, step, cgroup, cache)


def _check_order(snapshot: Snapshot, target: float | None) -> None:
    if target is not None and int(snapshot.time) > target:
        raise Refused(
            msg(
                "agent.drill_backup_too_new",
                "backup {id} was taken after the chosen time, at {time}",
                id=snapshot.short_id,
                time=format_time(snapshot.time),
            )
        )
