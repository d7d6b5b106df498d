"""Answer the steps of ``hasys data restore``, and clean up after restores that were left unfinished."""

import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import anyio

from hasys.api.schema.data_holders import has_latest_files
from hasys.api.schema.node_steps import restore_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.directories.fuse import mount
from hasys.features.backups.agent.backups.interfaces import BACKUPS
from hasys.features.backups.agent.restores.context import LAST, RestoreContext
from hasys.features.backups.agent.restores.gate import POLL_SECONDS, PROGRESS_SECONDS, Gate
from hasys.features.backups.agent.restores.job import Job
from hasys.features.backups.restore.records import STATE_DIR
from hasys.features.backups.restore.workspace import Workspace
from hasys.model.coded_messages import msg
from hasys.model.data_restore import (
    ABANDONED,
    ACCEPTED,
    WAIT_SECONDS,
    Marker,
    Outcome,
    Prepared,
    Progress,
    RestoredFiles,
    SoftwareRequest,
    Source,
    interrupted_message,
    not_mounted_error,
    too_late_error,
)
from hasys.model.errors import HasysError, Refused
from hasys.model.placement_records import NodeState, Phase
from hasys.model.quarantined_data import EntrySummary
from hasys.model.snapshots import UNDO
from hasys.resources.replicated_directory.kind_registration import GET_RESTORE_GATE
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.components import Components

CLEANUP_SECONDS = 30.0
UNUSED_SECONDS = 3600.0
"""The time without a request after which prepared data is deleted."""
STOP_WAIT_SECONDS = 10.0
"""The time that this agent may take to learn of a stop that the leader has confirmed."""
_LISTED_ENTRIES = 12
_FINAL_PHASES = ("", "Restored", "Failed", "Cancelled")


class RestoreService:
    """The restores of all groups on this node."""

    def __init__(self, agent: Components) -> None:
        self._agent = agent
        self._groups: dict[str, GroupRestores] = {}

    def _get(self, group: str) -> GroupRestores:
        if group not in self._groups:
            self._groups[group] = GroupRestores(RestoreContext(self._agent, group))
        return self._groups[group]

    def get_gate(self, group: str) -> Gate:
        return self._get(group).gate

    @property
    def handlers(self) -> Handlers:
        methods: Handlers = {
            restore_steps.prepare: GroupRestores.prepare,
            restore_steps.back_up_present: GroupRestores.back_up_present,
            restore_steps.arm: GroupRestores.arm,
            restore_steps.request_software: GroupRestores.request_software,
            restore_steps.finish_software: GroupRestores.finish_software,
            restore_steps.restore_files: GroupRestores.restore_files,
            restore_steps.cancel: GroupRestores.cancel,
            restore_steps.read_outcome: GroupRestores.read_outcome,
            restore_steps.list_entries: GroupRestores.list_entries,
        }
        return {step: partial(self._handle, method) for step, method in methods.items()}

    async def _handle(self, method: Callable[..., Awaitable[object]], group: str, *arguments: object) -> object:
        if group not in self._agent.cache.groups:
            raise Refused(msg("placement.group_not_found", t"group {group} does not exist"))
        try:
            return await method(self._get(group), *arguments)
        except OSError as e:
            raise Refused(str(e)) from None

    async def run(self) -> None:
        with suppress(OSError):
            async for directory in anyio.Path(self._agent.config.data_dir, STATE_DIR).iterdir():
                self._get(directory.name).discard_at = 0.0  # An earlier agent may have left staged data.
        while True:
            await anyio.sleep(CLEANUP_SECONDS)
            for name, restores in list(self._groups.items()):
                if name in self._agent.cache.groups:
                    restores.clean_up()
                    restores.catch_up()
                elif self._agent.cache.synced:
                    del self._groups[name]


class GroupRestores:
    """The handlers of :mod:`hasys.api.schema.node_steps.restore_steps` for one group."""

    def __init__(self, context: RestoreContext) -> None:
        self._context, self.gate = context, Gate(context)
        self.discard_at = math.inf
        """The time at which the staged data counts as unused."""
        self._prepared: Source | None = None
        self._outdated: pb.RestoreStatus | None = None
        self._backup: Job[Source] | None = None
        self._catch_up: Job[None] | None = None

    async def prepare(self, source: Source) -> Prepared | Progress:
        return await self._request(source, partial(self._prepare, source))

    async def _prepare(self, source: Source) -> Prepared:
        context, copies = self._context, self._context.copies()
        resources, nodes = context.agent.cache.stored_resources(context.name).values(), context.agent.cache.nodes
        has_files = has_latest_files(context.group, resources, nodes, context.agent.node)
        is_current = has_files and not context.status.unfinished
        context.report("Fetching", source)
        try:
            copy = await copies.obtain(source, time.time() if is_current else None)
            prepared = Prepared(await copies.call(Workspace.can_keep, copy), copy.notes)
        except HasysError as error:
            context.report("Failed", source, problem=str(error))
            await copies.call(Workspace.discard)
            raise
        self._prepared = source
        context.report("Prepared", source)
        return prepared

    async def back_up_present(self, restore_id: str, source: Source) -> Source | Progress:
        async def back_up() -> Source:
            backups = self._context.agent.services[BACKUPS]
            labels = {"restores": source.backup} if source.backup else {}
            snapshot = await backups.back_up(self._context.name, reason=UNDO, labels=labels)
            return Source(snapshot.time, snapshot.id)

        if self._backup is None or self._backup.key != restore_id:
            self._backup = Job(self._context.agent.tasks, back_up, restore_id)
        job = self._backup
        return job.result() if await job.wait(WAIT_SECONDS) else Progress(0)

    async def arm(self, marker: Marker) -> None:
        await self._require_stopped()
        if marker.phase == ACCEPTED:  # A group that cannot even mount its files can then be deleted.
            self._context.report("Cancelled", marker=marker)
        elif self._prepared != marker.source:
            raise Refused(
                msg("postgresql_restore.not_prepared", "the recovered data was discarded; repeat the restore")
            )
        await self.gate.arm(marker)

    async def request_software(self, request: SoftwareRequest) -> None:
        await self.gate.software.add(request)

    async def finish_software(self, restore_id: str) -> str:
        return await self.gate.software.finish(restore_id)

    def catch_up(self) -> None:
        if self.gate.software.may_have_requests and not (self._catch_up and self._catch_up.is_running):
            self._catch_up = Job(self._context.agent.tasks, self.gate.software.catch_up)

    async def _require_stopped(self) -> None:
        name = self._context.name
        async for _ in Attempts(STOP_WAIT_SECONDS, POLL_SECONDS):
            if (group := self._context.agent.groups.get(name)) is not None and group.is_stopped:
                return
        raise Refused(msg("postgresql_restore.group_started", "{group} was started during the restore", group=name))

    async def restore_files(self, backup: str, paths: tuple[str, ...], out: str) -> RestoredFiles | Progress:
        copies = self._context.copies()
        work = partial(copies.export, backup, paths, out) if out else partial(self._put_back, backup, paths)
        return await self._request((backup, paths, out), work)

    async def _put_back(self, backup: str, paths: tuple[str, ...]) -> RestoredFiles:
        context, copies = self._context, self._context.copies()
        if not all(path in mount.mount_points(path) for path in copies.paths):
            raise not_mounted_error(context.name, context.agent.node)
        try:
            result = await copies.put_back(backup, paths)
        finally:
            await copies.call(Workspace.discard)
        cause = msg("data_restore.files_cause", "files from backup {id}: {count}", id=backup[:8], count=result.restored)
        context.record_event("FilesRestored", cause)
        return result

    async def cancel(self) -> bool:
        context, job = self._context, self._context.job
        if self.gate.is_busy:
            raise too_late_error(context.name)
        is_pending = context.status.node == context.agent.node and context.status.phase not in _FINAL_PHASES
        was_working = job is not None and job.is_running and job.key is not None
        await self.gate.arm(None)
        if job is not None:
            await job.cancel_and_wait()
        if is_pending:
            context.report("Cancelled")
        if self.discard_at < math.inf and not self.gate.is_busy:
            await self._discard().wait(WAIT_SECONDS)
        return is_pending or was_working

    async def read_outcome(self) -> Outcome:
        last, copies = await self._context.read(LAST, Marker), await self._context.list_kept()
        return Outcome(last, self._context.problem, copies, await self.gate.software.has_requests())

    async def list_entries(self, ids: tuple[str, ...]) -> tuple[EntrySummary, ...]:
        entries = await self._context.list_entries()
        newest = [entry for entry in entries if entry.is_whole][-_LISTED_ENTRIES:]
        return tuple(entry for entry in entries if entry.id in ids or entry in newest)

    async def _request[Result](self, key: object, work: Callable[[], Awaitable[Result]]) -> Result | Progress:
        """Start the work unless an earlier request with the same key has, and wait a while for its result."""
        context = self._context
        if context.job is not None and context.job.key is None:
            await context.job.cancel_and_wait()
        is_recent = anyio.current_time() < self.discard_at - UNUSED_SECONDS + 2 * WAIT_SECONDS
        if context.job is None or context.job.key != key or not (context.job.is_running or is_recent):
            if self.gate.is_busy or (context.job is not None and context.job.is_running):
                raise Refused(
                    msg(
                        "data_restore.busy",
                        "another restore is running; wait for it, or run 'hasys data restore {group} --cancel'",
                        group=context.name,
                    )
                )
            self._prepared, context.job = None, Job(context.agent.tasks, work, key)
        job: Job[Result] = context.job
        self.discard_at = anyio.current_time() + UNUSED_SECONDS
        for _ in range(round(WAIT_SECONDS / PROGRESS_SECONDS)):
            if await job.wait(PROGRESS_SECONDS):
                job.key = None
                return job.result()
            if isinstance(key, Source) and not context.problem:
                context.report("Fetching", key, percent=context.copies().percent)
        return Progress(context.copies().percent)

    def clean_up(self) -> None:
        """Delete unused data and end an outdated status, once the running service shows that no marker is left."""
        context, agent, status = self._context, self._context.agent, self._context.status
        if context.job is not None and context.job.is_running:
            return
        local = agent.groups.get(context.name)
        is_serving_here = local is not None and local.local_phase is Phase.RUNNING
        is_serving = is_serving_here or (context.group.status.phase == Phase.RUNNING and not agent.cache.stale)
        if self.gate.is_busy or not is_serving:
            return
        if anyio.current_time() >= self.discard_at:
            self._discard()
        is_orphaned = (
            self._prepared is None
            if status.node == agent.node
            else is_serving_here and agent.cache.nodes.get(status.node, pb.Node()).status.state == NodeState.LOST
        )
        is_outdated = (status.unfinished and is_serving_here) or (status.phase not in _FINAL_PHASES and is_orphaned)
        earlier, self._outdated = self._outdated, status if is_outdated else None
        if is_outdated and status == earlier:  # The first time, the cache may only lag behind the last report.
            context.report("Failed", marker=Marker("", "", Source(), phase=ABANDONED), problem=interrupted_message())

    def _discard(self) -> Job[None]:
        self._prepared, self.discard_at = None, math.inf
        return self._context.discard_in_background()


def wire(agent: Components) -> None:
    """Add restores to the node service of replicated directories."""
    restores = RestoreService(agent)
    agent.services[GET_RESTORE_GATE] = restores.get_gate
    agent.step_handlers.update(restores.handlers)
    agent.start(restores)
