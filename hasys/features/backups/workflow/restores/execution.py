"""Restore a group in place: prepare one node, stop the group, and start it there. The agent does the rest."""

import math
import shlex
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.api.schema.config_file_start_order import predecessors
from hasys.api.schema.node_steps import restore_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.api.schema.prose_fields import get_prose
from hasys.features.backups.workflow.restores.planning import (
    COMMAND,
    Plan,
    Subject,
    load_subject,
    plan_restore,
    read_snapshots,
)
from hasys.features.backups.workflow.restores.software import SoftwarePlan, finish_software, request_software
from hasys.model.coded_messages import msg
from hasys.model.data_restore import (
    ACCEPTED,
    INSTALLING,
    Marker,
    Outcome,
    Prepared,
    Progress,
    RestoredFiles,
    Source,
    describe_activity,
    interrupted_message,
    too_late_error,
)
from hasys.model.errors import Refused, TimedOut
from hasys.model.placement_records import Phase
from hasys.model.postgresql_backup_actions import read_only_message
from hasys.model.postgresql_restore import RecoveryResult, describe_skipped_repository
from hasys.model.snapshots import format_time, select_snapshot
from hasys.util.waiting import Attempts, timed_out
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.operations import OperationFailed, run_operation
from hasys.workflows.postgresql.restore import OPERATION_TIMEOUT_SECONDS, POLL_SECONDS, cancel_restores
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.resource_progress import watching_progress
from hasys.workflows.timed_stops import renewing_stop, timed_stop
from hasys.workflows.tracking import dismiss, track_command

if TYPE_CHECKING:
    from hasys.api.client import Client

OPTIONAL_BACKUP_SECONDS = 300.0
"""The time by which a backup of the damaged data may delay a restore that also keeps that data in the quarantine."""
STOP_RETRY_SECONDS = 60.0
LAST_PHASE_SECONDS = 60.0
_Operation = pb.OperationSpec


class GroupRestore:
    """Carries out a plan. Both methods can be repeated, and raise ``HasysError``."""

    def __init__(
        self,
        plan: Plan,
        on_progress: ProgressCallback = ignore_progress,
        software: SoftwarePlan | None = None,
        *,
        is_new_group: bool = False,
    ) -> None:
        self._is_new_group = is_new_group
        """Whether the group was created for this restore, so that it has neither data to keep nor a service to stop."""
        self._software = software or SoftwarePlan(plan.subject.name, plan.source.backup)
        self._plan, self._group, self._on_progress = plan, plan.subject.name, on_progress
        self._needs_exact_backup = False
        self._previous = Source()
        self._recovery: RecoveryResult | None = None

    async def prepare(self, cluster: Client, *, backs_up: bool = True) -> None:
        """Do everything that can fail because of the repository, while the service still runs."""
        _check_start_order(self._plan)
        async with renewing_stop(cluster, self._group, COMMAND):
            await self._prepare(cluster, backs_up=backs_up)

    async def _prepare(self, cluster: Client, *, backs_up: bool) -> None:
        plan = self._plan
        if plan.subject.is_unfinished:  # The service is down, and the attempts to finish would get in the way.
            await self._stop(cluster)
        self._on_progress(
            msg("bare_restore.fetching_data", t"fetching the data of {self._group}")
            if self._is_new_group
            else msg("data_restore.preparing", t"preparing the data on {plan.node}; nothing is changed yet")
        )
        prepared: Prepared = await _request(
            cluster, plan.node, restore_steps.prepare(self._group, plan.source), self._on_fetch
        )
        for note in prepared.notes:
            self._on_progress(note)
        try:
            await self._finish_preparation(cluster, prepared, backs_up=backs_up)
            await request_software(cluster, self._software, plan.id)
        except Refused:
            await self._discard(cluster)
            raise

    async def _finish_preparation(self, cluster: Client, prepared: Prepared, *, backs_up: bool) -> None:
        plan = self._plan
        if plan.database is not None:
            self._recovery = await plan.database.prepare(cluster)
            if self._recovery.repository_error:
                warning = describe_skipped_repository(self._recovery.repository_error)
                self._on_progress(msg("cli_member.warning", "warning: {message}", message=warning))
            if self._recovery.is_copy:
                warning = read_only_message(self._group, plan.database.database.resource.spec.backup.stanza)
                self._on_progress(msg("cli_member.warning", "warning: {message}", message=warning))
        if plan.subject.is_unfinished:
            return
        self._needs_exact_backup = not prepared.can_keep
        if self._needs_exact_backup:  # The one after the stop then takes little time.
            await self._back_up_for_lack_of_space(cluster, "before")
        elif backs_up and plan.subject.group.spec.HasField("backup"):
            try:
                self._previous = replace(await self._back_up(cluster, "before", OPTIONAL_BACKUP_SECONDS), time=0.0)
            except (Refused, TimedOut) as error:
                self._on_progress(
                    msg(
                        "data_restore.only_local_copy",
                        t"warning: only {plan.node} will keep the present data, because its backup failed: {error}",
                    )
                )

    async def install(self, cluster: Client) -> str:
        """Replace the data, and return the node on which the group then runs."""
        plan, subject = self._plan, await load_subject(cluster, self._group)
        if subject.active in subject.reachable and await self._is_done_on(cluster, subject.active):
            return subject.active
        self._on_progress(
            msg("bare_restore.writing_data", t"writing the data of {self._group} to its directories")
            if self._is_new_group
            else msg("cli_restore_database.installing", t"stopping {self._group} and replacing its data")
        )
        tracking, failure = track_command(cluster, self._group, COMMAND, plan.remedy or self._format_command_line()), ""
        async with renewing_stop(cluster, self._group, COMMAND):
            if plan.database is not None and self._recovery is not None:
                async with tracking as tracked:
                    await self._arm(cluster, subject)
                    await plan.database.replace_data(cluster, self._recovery, tracked, subject.active)
            else:
                async with tracking if subject.has_leader else nullcontext():
                    await self._arm(cluster, subject)
                    failure = await self._start(cluster, subject)
        node = await self._confirm(cluster, failure)
        await finish_software(cluster, self._software, plan.id, self._on_progress)
        return node

    async def accept_mixed_data(self, cluster: Client) -> None:
        plan = self._plan
        await self._stop(cluster)
        marker = Marker(plan.id, plan.node, Source(), phase=ACCEPTED)
        await call_step(cluster, plan.node, restore_steps.arm(self._group, marker), COMMAND)
        await self._run(cluster, _Operation(type=_Operation.Start, node=plan.node))

    async def _stop(self, cluster: Client) -> None:
        """Stop the group. If this command dies, it starts again, on either the old or the restored data."""
        await self._run(cluster, timed_stop(self._group, COMMAND))

    def _on_fetch(self, percent: int) -> None:
        self._on_progress(describe_activity("Fetching", percent))

    def _format_command_line(self) -> str:
        source = self._plan.source
        options = ["--undo" if source.copy else f"--backup={source.backup[:8]}"]
        options += [f"--time={format_time(source.until)}"] if source.until else []
        options += (shlex.quote(f"--skip={path}") for path in self._software.skipped)
        return " ".join([COMMAND, self._group, *options, *["--accept-loss"] * self._plan.accept_loss])

    async def _back_up(self, cluster: Client, stage: str, timeout: float) -> Source:
        plan, subject = self._plan, await load_subject(cluster, self._group)
        usual = subject.group.status.backup.node  # It has a clone already.
        call = restore_steps.back_up_present(self._group, f"{plan.id}-{stage}", plan.source)
        self._on_progress(msg("data_restore.backing_up", "backing up the present data"))
        return await _request(cluster, usual if subject.is_in_sync(usual) else plan.node, call, timeout=timeout)

    async def _back_up_for_lack_of_space(self, cluster: Client, stage: str) -> Source:
        try:
            return await self._back_up(cluster, stage, math.inf)
        except Refused as error:
            raise Refused(
                msg(
                    "data_restore.no_room_to_keep",
                    "{node} has no room to keep the present data, and its backup failed: {error}; free some space, or "
                    "mount a spare disk at restores/{group}/copies in the data directory of hasys",
                    group=self._group,
                    node=self._plan.node,
                    error=error,
                )
            ) from None

    async def _arm(self, cluster: Client, before: Subject) -> None:
        plan = self._plan
        await self._stop(cluster)
        try:
            if self._needs_exact_backup:
                self._previous = await self._back_up_for_lack_of_space(
                    cluster, f"stopped-{before.group.status.assignment.epoch}"
                )
            marker = Marker(plan.id, plan.node, plan.source, self._previous, can_undo=plan.can_undo)
            if plan.database is not None:
                marker = replace(
                    marker, database=plan.database.database.key[1], database_time=plan.database.target.time
                )
            await call_step(cluster, plan.node, restore_steps.arm(self._group, marker), COMMAND)
        except Refused as error:
            await self._give_up(cluster, before)
            raise self._not_restored_error(error) from None

    async def _start(self, cluster: Client, before: Subject) -> str:
        """Start the group on the prepared node, and return why it is not running there, if it is not."""
        node, failure = self._plan.node, ""
        forced = _Operation(type=_Operation.Failover, node=node, force=True, accept_loss=True)
        for spec in (_Operation(type=_Operation.Start, node=node), *[forced] * self._plan.accept_loss):
            try:
                await self._run(cluster, spec)
            except OperationFailed as error:
                failure = str(error)
                if not (await load_subject(cluster, self._group)).group.status.assignment.stopped:
                    return failure
            else:
                return ""
        await self._give_up(cluster, before)
        return failure

    async def _discard(self, cluster: Client) -> None:
        with suppress(Refused):
            if self._plan.node in (await load_subject(cluster, self._group)).reachable:
                if self._plan.database and self._recovery:  # First, or it could be restored without the files.
                    await self._plan.database.discard(cluster)
                await call_step(cluster, self._plan.node, restore_steps.cancel(self._group), COMMAND)

    async def _give_up(self, cluster: Client, before: Subject) -> None:
        """Withdraw the restore, and return the group to its earlier state."""
        await self._discard(cluster)
        with suppress(Refused):
            if before.active:
                await self._run(cluster, _Operation(type=_Operation.Start))

    async def _confirm(self, cluster: Client, failure: str) -> str:
        """Follow the group through any failover, and raise ``Refused`` unless it runs with the restored data."""
        attempts = Attempts(OPERATION_TIMEOUT_SECONDS, POLL_SECONDS)
        async with watching_progress(
            cluster,
            OPERATION_TIMEOUT_SECONDS,
            [self._group],
            lambda: attempts.end_in(OPERATION_TIMEOUT_SECONDS),
            on_progress=self._on_progress,
        ):
            async for _ in attempts:
                subject = await load_subject(cluster, self._group)
                if subject.group.status.phase not in (Phase.STARTING, Phase.STOPPING, Phase.FAILING_OVER):
                    break
        failure, problem = failure or get_prose(subject.group.status, "reason"), ""
        for node in (name for name in dict.fromkeys((subject.active, self._plan.node)) if name in subject.reachable):
            outcome = await self._wait_for_outcome(cluster, node, LAST_PHASE_SECONDS if subject.is_serving else 0)
            problem = problem or outcome.problem
            if outcome.has_finished(self._plan.id) and subject.is_serving:
                return subject.active
            if outcome.has_finished(self._plan.id):
                raise Refused(
                    msg(
                        "data_restore.start_failed",
                        "the data is restored, but {group} did not start: {error}",
                        group=self._group,
                        error=failure,
                    )
                )
        raise self._not_restored_error(problem or failure or interrupted_message())

    async def _wait_for_outcome(self, cluster: Client, node: str, timeout: float) -> Outcome:
        """The last phase ends after the database has started, when a group without other programs already runs."""
        async for _ in Attempts(timeout, POLL_SECONDS):
            outcome = await call_step(cluster, node, restore_steps.read_outcome(self._group), COMMAND)
            if outcome.last is None or (outcome.last.id, outcome.last.phase) != (self._plan.id, INSTALLING):
                break
        return outcome

    async def _is_done_on(self, cluster: Client, node: str) -> bool:
        return (await call_step(cluster, node, restore_steps.read_outcome(self._group), COMMAND)).has_finished(
            self._plan.id
        )

    def _not_restored_error(self, error: object) -> Refused:
        return Refused(msg("data_restore.not_restored", t"the restore did not complete: {error}"))

    async def _run(self, cluster: Client, spec: pb.OperationSpec) -> None:
        spec.group, spec.reason = self._group, COMMAND
        # A group that fails on its damaged data keeps moving, and the leader refuses a stop during a move.
        async for _ in Attempts(STOP_RETRY_SECONDS if spec.type == _Operation.Stop else 0, POLL_SECONDS):
            status = (
                await run_operation(cluster, spec, OPERATION_TIMEOUT_SECONDS, on_progress=self._on_progress)
            ).status
            if status.state == "Succeeded":
                return
            if not status.group_was_moving:
                break
        raise OperationFailed(get_prose(status, "message"))


def _check_start_order(plan: Plan) -> None:
    """A database that starts first would be restored before any marker could say that the files must follow."""
    resources = {item.metadata.name: item for item in plan.subject.resources}
    database = plan.database.database.key[1] if plan.database else ""
    for name, item in resources.items():
        if isinstance(item, pb.ReplicatedDirectory) and database in predecessors(name, resources):
            raise Refused(
                msg(
                    "data_restore.database_starts_first",
                    "the directory {directory} starts after the database {name}, so they cannot be restored together; "
                    "change its spec.after",
                    directory=name,
                    name=database,
                )
            )


async def restore_group(
    cluster: Client, group: str, backup: str, on_progress: ProgressCallback = ignore_progress, until: float = 0.0
) -> None:
    """Fill the directories of a new group from a backup, and leave its databases alone. Raises ``HasysError``."""
    subject = await load_subject(cluster, group)
    subject = replace(
        subject, resources=tuple(item for item in subject.resources if not isinstance(item, pb.PostgreSQL))
    )
    snapshot = select_snapshot(await read_snapshots(cluster, subject, subject.choose_node()), backup_id=backup)
    restore = GroupRestore(
        replace(plan_restore(subject, snapshot, until), can_undo=False), on_progress, is_new_group=True
    )
    await restore.prepare(cluster, backs_up=False)
    await restore.install(cluster)


async def restore_files(
    cluster: Client, group: str, node: str, backup: str, paths: tuple[str, ...], out: str
) -> RestoredFiles:
    """Put files back on the Active ``node``, or copy them to its directory ``out``. Raises ``HasysError``."""
    return await _request(cluster, node, restore_steps.restore_files(group, backup, paths, out))


async def cancel_restore(cluster: Client, subject: Subject) -> list[str]:
    """Discard a restore that has changed nothing, and return the nodes that had one. Raises ``HasysError``."""
    if subject.is_unfinished:
        raise too_late_error(subject.name)
    nodes = set[str]()
    for database in (
        subject.databases if subject.has_leader else ()
    ):  # First, or it would be restored without the files.
        nodes.update(await cancel_restores(cluster, "/".join(database.key)))
    for node in subject.reachable if subject.paths else ():
        if await call_step(cluster, node, restore_steps.cancel(subject.name), COMMAND):
            nodes.add(node)
    with suppress(Refused):  # A command that is still running now fails, and ends its record itself.
        if subject.has_leader:
            await dismiss(cluster, subject.name, COMMAND)
    return sorted(nodes)


async def give_up_restore(cluster: Client, subject: Subject, node: str, on_progress: ProgressCallback) -> None:
    """End an unfinished restore, and start the group on the data that ``node`` has. Raises ``HasysError``."""
    await GroupRestore(Plan(subject, node, Source(), ()), on_progress).accept_mixed_data(cluster)


async def _request[Result](
    cluster: Client,
    node: str,
    call: StepCall[Result | Progress],
    on_percent: Callable[[int], None] = lambda _: None,
    timeout: float = math.inf,
) -> Result:
    """Repeat a step until its work has ended. The node ends work that makes no progress."""
    async for _ in Attempts(timeout, 0):
        reply = await call_step(cluster, node, call, COMMAND)
        if not isinstance(reply, Progress):
            return reply
        on_percent(reply.percent)
    raise timed_out(timeout, node)
