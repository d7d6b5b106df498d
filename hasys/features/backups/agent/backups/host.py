"""Take a snapshot of a group on this node: collect its metadata, clone its directories, survey them, and upload."""

import copy
import logging
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.api.schema.data_holders import has_latest_files
from hasys.api.schema.group_backups import backup_nodes, label_restore, owner_of
from hasys.api.schema.kinds import Ref
from hasys.features.backups.agent.backups import hooks
from hasys.features.backups.agent.backups.interfaces import BackupRequest, Duty
from hasys.features.backups.agent.backups.quiescence import Quiescence
from hasys.features.backups.restic import jobs
from hasys.features.backups.restic.errors import RepositoryDamaged, RepositoryLocked
from hasys.features.backups.restic.jobs import Summary, SurveyJob, View
from hasys.features.backups.restic.mounts import shares_disk
from hasys.features.backups.restic.repository import open_repository, run_helper
from hasys.features.backups.restic.retention import find_latest
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.placement_records import NodeState, Phase
from hasys.model.snapshots import EXCLUDE_LABEL, INTACT_LABEL, METADATA_PATH, SCHEDULED, UNDO, Snapshot
from hasys.reconciler.components import Components
from hasys.reconciler.replicas.interfaces import DIRECTORY_REPLICAS
from hasys.util import dataclass_json
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

SURVEY_FILE = "survey.json"
METADATA_TIMEOUT_SECONDS = 1800.0
LOCK_POLL_SECONDS, REQUESTED_LOCK_WAIT_SECONDS, SCHEDULED_LOCK_WAIT_SECONDS = 15.0, 45.0, 600.0
"""The check of another group in the same repository locks it for a while, which is no reason for an alert."""


def state_directory(agent: Components) -> Path:
    return agent.config.data_dir.absolute() / "backups"


def list_directories(agent: Components, group: str) -> list[str]:
    resources = agent.cache.stored_resources(group).values()
    return [resource.spec.path for resource in resources if isinstance(resource, pb.ReplicatedDirectory)]


class AgentHost:
    """The :class:`BackupHost` of the agent."""

    def __init__(self, agent: Components, group: pb.Group) -> None:
        self._agent, self._last_seen, self._name = agent, group, group.metadata.name
        self._directory = state_directory(agent) / "groups" / self._name
        self._cgroup = agent.cgroup.path / "backups"
        self.node = agent.node
        spec = group.spec.backup
        self.repository = open_repository(agent.config, spec.repository, spec.secrets, self._cgroup)

    @property
    def group(self) -> pb.Group:
        """The group as it is now, unless its settings are no longer those of this repository."""
        group = self._agent.cache.groups.get(self._name, self._last_seen)
        if identify_settings(group) == identify_settings(self._last_seen):
            self._last_seen = group
        return self._last_seen

    def find_duty(self) -> Duty:
        group, nodes = self.group, self._agent.cache.nodes
        if not self.has_store():  # A Standby cannot know whether its replica is still in sync.
            return Duty.FIRST if self._holds_group() and not self._is_stopped_here() else Duty.NONE
        if group.status.assignment.stopped:
            return Duty.NONE
        if not group.status.assignment.node:
            ready = (n.name for n in group.spec.nodes if nodes.get(n.name, pb.Node()).status.state == NodeState.READY)
            return Duty.WATCH if next(ready, "") == self.node else Duty.NONE
        if backup_nodes(group, self._agent.cache.stored_resources(self._name).values(), nodes)[0] == self.node:
            return Duty.FIRST
        return Duty.FALLBACK if self._holds_group() else Duty.NONE

    def find_obstacle(self) -> str:
        return next(filter(None, (explain(self._agent, self._name) for explain in hooks.OBSTACLES)), "")

    def list_pinned(self) -> Collection[str]:
        return [snapshot for list_ids in hooks.PINNED for snapshot in list_ids(self._agent, self._name)]

    def record_event(self, reason: str, cause: str) -> None:
        log.warning("%s: %s: %s", self._name, reason, cause)  # Without a leader, the event has to wait.
        self._agent.reporter.record_event(
            reason, Ref("Group", "", self._name), self.group.status.assignment.epoch, cause
        )

    async def report(self, status: pb.GroupBackupStatus) -> None:
        if not self.has_store():
            self._agent.reporter.unsent_backups[self._name] = unsent = copy.deepcopy(status)
            unsent.node = self.node
        await self._agent.store.report_backups(self._name, status)
        withdraw_local_status(self._agent, self._name)

    async def take_snapshot(
        self, request: BackupRequest, earlier: Sequence[Snapshot], on_mass_change: Callable[[Snapshot, str], None]
    ) -> tuple[Snapshot, Sequence[str]]:
        self._require_current_replica(request)
        warnings = await self._collect_metadata()
        async with AsyncExitStack() as stack:
            view = View({})
            data_time, labels = time.time(), {**request.labels, **label_restore(self.group)}
            if self._has_directories():
                replicas = self._agent.services[DIRECTORY_REPLICAS]
                # A restore must not wait for a program that the damage has broken.
                is_wanted = request.reason != UNDO and not self._is_stopped()
                quiescence = Quiescence(self._agent, self._name, is_wanted=is_wanted)
                hold = quiescence.hold() if quiescence.applications else None
                clone = await stack.enter_async_context(replicas.clone_for_backup(self._name, hold))
                labels, warnings = labels | quiescence.labels, warnings + quiescence.warnings
                view, data_time = View(clone.trees, uncover=tuple(clone.trees)), clone.time
                labels |= {EXCLUDE_LABEL + path: "\n".join(names) for path, names in clone.excluded.items() if names}
                self._require_current_replica(request)
            paths = tuple(view.trees)
            previous = find_latest(earlier, data_time)
            reference = await self._fetch_surveys([previous.id] if previous else [], "previous")
            if previous and not reference:
                reference = await self._fetch_surveys([previous.previous], "previous")
            summary = await self._survey(view, data_time, reference)
            if previous and summary.mass_changes and (restored := self._list_restorable(previous, earlier)):
                summary = await self._survey(view, data_time, reference + await self._fetch_surveys(restored, "older"))
            if previous and summary.mass_changes and request.reason != UNDO:
                shares = [f"{path} ({share:.0%})" for path, share in summary.mass_changes.items()]
                intact = min(earlier, key=lambda item: abs(item.time - summary.intact_time))
                labels[INTACT_LABEL] = intact.id
                on_mass_change(intact, ", ".join(shares[:5]))
            description = Snapshot(
                "", data_time, self._agent.config.cluster, self._name, owner_of(self.group), self.node, paths,
                request.reason, sum(summary.files.values()), sum(summary.sizes.values()), summary.changed_share,
                tuple(summary.mass_changes)[:20], previous.id if previous else "", labels, summary.files,
                summary.sizes,
            )  # fmt: skip
            return await self._upload(description, view, earlier), [*warnings, *summary.notes]

    def has_store(self) -> bool:
        return self._agent.guard.has_leader and not self._agent.cache.stale

    def _holds_group(self) -> bool:
        return self._name in self._agent.groups and self._agent.groups[self._name].local_phase is not None

    def _is_stopped_here(self) -> bool:
        return self._agent.groups[self._name].local_phase is Phase.STOPPED

    def _is_stopped(self) -> bool:
        return self._is_stopped_here() if self._holds_group() else self.group.status.assignment.stopped

    def _has_directories(self) -> bool:
        return bool(list_directories(self._agent, self._name))

    def _require_current_replica(self, request: BackupRequest) -> None:
        if request.reason != UNDO and (obstacle := self.find_obstacle()):
            raise Refused(obstacle)
        resources, nodes = self._agent.cache.stored_resources(self._name).values(), self._agent.cache.nodes
        is_in_sync = self.has_store() and has_latest_files(self.group, resources, nodes, self.node)
        if self._has_directories() and not (is_in_sync or self._holds_group()):
            raise Refused(
                msg(
                    "group_backup.replica_not_current",
                    t"the replica on {self.node} is not known to be in sync; see 'hasys data status'",
                )
            )

    async def _collect_metadata(self) -> list[str]:
        """Return warnings instead of failing, because a backup of the data alone is far better than none."""
        directory, warnings = self._directory / "metadata", list[str]()
        for path in (self._directory, directory):
            await anyio.Path(path).mkdir(0o700, parents=True, exist_ok=True)
        for source in hooks.METADATA_SOURCES:
            try:
                with anyio.fail_after(METADATA_TIMEOUT_SECONDS):
                    warnings += await source(self._agent, self._name, directory)
            except (HasysError, OSError) as e:
                cause = str(e) or msg(
                    "agent.drill_timeout", "timed out after {seconds:g} s", seconds=METADATA_TIMEOUT_SECONDS
                )
                warnings.append(msg("group_backup.no_metadata", t"the backup lacks the settings and software: {cause}"))
        return warnings

    def _list_restorable(self, previous: Snapshot, earlier: Sequence[Snapshot]) -> list[str]:
        """Return the snapshots to which someone may have returned the files on purpose since ``previous``."""
        restore = self.group.status.restore
        ids = [
            previous.labels.get("restores", ""),
            restore.backup if restore.updated.seconds + 1 > previous.time else "",
        ]
        ids += [item.last_intact for item in earlier[-24:] if item.mass_changes][-2:]
        return list(dict.fromkeys(filter(None, ids)))

    async def _fetch_surveys(self, snapshots: Sequence[str], name: str) -> list[str]:
        """Return a file with the survey of each snapshot that can be read."""
        files: list[str] = []
        for snapshot in snapshots:
            with suppress(NotFound, RepositoryDamaged):  # The next check reports the damage.
                file = anyio.Path(self._directory / f"{name}-{len(files)}.json")
                await file.write_bytes(await self.repository.read_metadata(snapshot, SURVEY_FILE))
                files.append(str(file))
        return files

    async def _survey(self, view: View, data_time: float, files: Sequence[str]) -> Summary:
        job = SurveyJob(view, data_time, str(self._directory / "metadata" / SURVEY_FILE), tuple(files))
        result = await run_helper(job, self._name, self._cgroup)
        if result.status == jobs.MIXED_DATA:
            raise Refused(hooks.unfinished_restore_message())
        if result.status:
            output = best_error_line(result.stderr) or result.status
            raise Refused(msg("group_backup.survey_failed", t"cannot examine the files: {output}"))
        summary: Summary = dataclass_json.decode(Summary, result.stdout_bytes)
        return summary

    async def _upload(self, description: Snapshot, view: View, earlier: Sequence[Snapshot]) -> Snapshot:
        view = replace(view, trees={**view.trees, METADATA_PATH: str(self._directory / "metadata")})
        # On the disks of the group, a backup leaves space free anyway.
        is_on_own_disk = shares_disk(self.repository.location, (*view.uncover, *view.trees.values()))
        if not (self.group.spec.backup.append_only or is_on_own_disk):
            await self.repository.reserve_space()
        # Only this node's snapshots have the inodes of its clone.
        parent = next((item.id for item in reversed(earlier) if item.node == self.node), "")
        wait = SCHEDULED_LOCK_WAIT_SECONDS if description.reason == SCHEDULED else REQUESTED_LOCK_WAIT_SECONDS
        async for _ in Attempts(wait, LOCK_POLL_SECONDS):
            with suppress(RepositoryLocked):
                return await self.repository.back_up(description, view, parent)
        return await self.repository.back_up(description, view, parent)


def withdraw_local_status(agent: Components, group: str) -> None:
    agent.reporter.unsent_backups.pop(group, None)


def identify_settings(group: pb.Group) -> tuple[str, str, str]:
    """Return the values whose change ends all work on the group's repository."""
    return owner_of(group), group.spec.backup.repository, group.spec.backup.secrets
