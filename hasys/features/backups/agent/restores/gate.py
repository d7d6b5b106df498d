"""Carry out a restore between the mount of a group's directories and the start of its service."""

import logging
import math
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import NoReturn

import anyio

from hasys.api.schema.config_file_start_order import predecessors
from hasys.api.schema.group_backups import owner_of
from hasys.directories.control_protocol import Directory
from hasys.directories.fuse import mount
from hasys.features.backups.agent.restores.context import ARMED, LAST, RestoreContext
from hasys.features.backups.agent.restores.job import Job
from hasys.features.backups.agent.restores.software import Software
from hasys.features.backups.agent.restores.stamps import Stamps
from hasys.features.backups.restore.procedure import ForeignMarker, carry_out, choose_marker
from hasys.features.backups.restore.records import Copy
from hasys.features.backups.restore.workspace import Workspace
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import (
    ABANDONED,
    ACCEPTED,
    BEGUN,
    CHANGING,
    DONE,
    Marker,
    Source,
    Stamp,
    describe_activity,
    describe_way_out,
    interrupted_message,
)
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS
from hasys.resources.driver import State
from hasys.resources.replicated_directory.restore_marker import read_marker, read_stamp, write_marker
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.replicas.postgresql.manager import ManagedReplica

log = logging.getLogger(__name__)

POLL_SECONDS, PROGRESS_SECONDS = 0.2, 5.0


class Gate:
    """Implements :class:`hasys.resources.replicated_directory.driver.RestoreGate` for all directories of one group."""

    def __init__(self, context: RestoreContext) -> None:
        self._context, self.software = context, Software(context)
        self._armed: Marker | None = None
        self._armed_epoch = 0
        self._job: Job[None] | None = None
        self._installation: Installation | None = None
        """The restore that the last check has found, until it has ended."""

    @property
    def is_busy(self) -> bool:
        return self._installation is not None and self._job is not None and self._job.is_running

    async def arm(self, marker: Marker | None) -> None:
        """Set or withdraw the restore for the next start. Raises ``OSError``.

        A request must not outlive a start elsewhere, because it would then discard new data. One with a database is
        valid for exactly as long as the committed restore of that database, which survives a reboot.
        """
        if marker is not None:
            marker = replace(marker, owner=owner_of(self._context.group))
        has_database = marker is not None and bool(marker.database)
        await self._context.write(ARMED, marker if has_database else None)
        self._armed, self._armed_epoch = None if has_database else marker, self._context.group.status.assignment.epoch

    def list_held(self, *, is_checked: bool) -> Collection[str]:
        context, installation = self._context, self._installation
        # A restore from the quarantine needs no backups. Its preparation has reported a phase.
        has_restores = context.group.spec.HasField("backup") or context.status.phase
        may_be_marked = has_restores or context.status.unfinished or self._armed
        if installation is None and (is_checked or not may_be_marked):
            return ()
        resources = context.agent.cache.resources(context.name)
        needed = {name for name, item in resources.items() if isinstance(item, pb.ReplicatedDirectory)}
        if installation is not None and installation.awaits_database:
            needed.add(installation.marker.database)
        needed = needed.union(*(predecessors(name, resources) for name in needed))
        return {name for name, item in resources.items() if name not in needed and not isinstance(item, pb.VirtualIP)}

    async def pass_through(
        self,
        directories: Sequence[Directory],
        epoch: int,
        on_progress: Callable[[str], None],
        on_files_ready: Callable[[], None],
    ) -> None:
        if self._job is None or not self._job.is_running:
            self._job = Job(self._context.agent.tasks, partial(self._check, directories, epoch))
        job, report_at = self._job, anyio.current_time()
        while not await job.wait(POLL_SECONDS):
            if (installation := self._installation) is None and not self.software.is_busy:
                continue
            if installation is not None and installation.awaits_database:
                on_files_ready()
            elif anyio.current_time() >= report_at:  # Each of the processes ends by itself if it makes no progress.
                report_at = anyio.current_time() + PROGRESS_SECONDS
                if installation is None or self.software.is_busy:
                    node = self._context.agent.node
                    on_progress(msg("software_restore.restoring", t"restoring settings and programs on {node}"))
                else:
                    on_progress(installation.report_progress())
        job.result()

    async def interrupt(self) -> None:
        if self._job is not None:
            await self._job.cancel_and_wait()

    async def _check(self, directories: Sequence[Directory], epoch: int) -> None:
        context, paths = self._context, [directory.path for directory in directories]
        found, found_stamps = await context.in_thread(_read_roots, paths)
        stamps = Stamps(context, paths, found_stamps)
        try:
            marker = choose_marker(found, await self._take_armed(epoch), owner_of(context.group))
        except ForeignMarker:
            self._refuse(
                msg(
                    "data_restore.former_group",
                    "a former group did not finish restoring these files; run 'hasys data restore {group}', or if "
                    "you have repaired them, 'hasys data restore {group} --cancel --accept-loss'",
                    group=context.name,
                )
            )
        ahead = await self.software.find_config_files_ahead(stamps.files.restore)
        if marker is not None:
            restore_software = partial(self.software.restore, marker.id, epoch)
            self._installation = installation = Installation(context, directories, marker, stamps, restore_software)
            if context.job is not None:
                await context.job.cancel_and_wait()
            await installation.run()
            context.discard_in_background()
            ahead = ahead if installation.marker.phase == ABANDONED else []
        if ahead:
            self._refuse(
                msg(
                    "data_restore.config_file_restored",
                    "{group} does not start, because {node} has received the ConfigFile {names} of a restore, but not "
                    "its files; run 'hasys data restore {group}'; if no backup is left, "
                    "'hasys data restore {group} --cancel --accept-loss' starts it as it is",
                    group=context.name,
                    node=context.agent.node,
                    names=", ".join(ahead),
                )
            )
        await self._check_stamps(stamps, epoch)
        self._installation = None

    async def _check_stamps(self, stamps: Stamps, epoch: int) -> None:
        """Make sure that this node has the database and the software of a restore that another node has finished."""
        context = self._context
        try:
            await stamps.check()
        except Refused as error:
            self._refuse(str(error))
        try:
            if stamps.files.restore and await self.software.follow(stamps.files.restore, epoch):
                context.report("Restored", marker=Marker("", "", Source(), phase=DONE))
        except (HasysError, OSError) as error:
            self._refuse(describe_way_out(context.name, error))

    def _refuse(self, problem: str) -> NoReturn:
        self._context.record_event("RestoreFailed", problem)
        self._context.report("Failed", marker=Marker("", "", Source(), phase=CHANGING), problem=problem)
        raise Refused(problem) from None

    async def _take_armed(self, epoch: int) -> Marker | None:
        armed, self._armed = self._armed, None
        if armed is not None and epoch <= self._armed_epoch + 1:
            return armed
        resources = self._context.agent.cache.resources(self._context.name).values()
        has_database = any(isinstance(item, pb.PostgreSQL) for item in resources)
        stored = await self._context.read(ARMED, Marker) if has_database else None
        return stored if stored and await _is_database_committed(self._context, stored) else None


class Installation:
    """One attempt of this node to finish a restore.

    Implements :class:`hasys.features.backups.restore.procedure.Steps`.
    """

    def __init__(
        self,
        context: RestoreContext,
        directories: Sequence[Directory],
        marker: Marker,
        stamps: Stamps,
        restore_software: Callable[[], Awaitable[object]],
    ) -> None:
        self._stamps, self._restore_software = stamps, restore_software
        self.marker, self.awaits_database = marker, False
        self._context, self._copies = context, context.copies(directories)
        self._copy = Copy(())
        self._activity, self._problem = "Fetching", ""

    async def run(self) -> None:
        """Return when the service may start. Raises ``Refused`` with the way out."""
        context = self._context
        try:
            await carry_out(self.marker, self._copies.paths, self)
        except (HasysError, OSError) as error:
            self._fail(problem := describe_way_out(context.name, error))
            context.job = Job(context.agent.tasks, lambda: self._copies.call(Workspace.discard_incomplete))
            raise Refused(problem) from None
        if self.marker.phase == ABANDONED:
            self._fail(self._problem or interrupted_message())
        elif self.marker.phase == ACCEPTED:
            context.report("Cancelled", marker=self.marker)
        else:
            context.report("Restored", self.marker.source, self.marker)
            context.record_event("DataRestored", self.marker.source.describe())

    def _fail(self, problem: str) -> None:
        self._context.record_event("RestoreFailed", problem)
        self._context.report("Failed", self.marker.source, self.marker, problem=problem)

    def report_progress(self) -> str:
        """Report the status, and return it as a message for the directory."""
        percent = self._copies.percent
        if self.marker.phase not in (DONE, ABANDONED, ACCEPTED):
            self._context.report(self._activity, self.marker.source, self.marker, percent=percent)
        return describe_activity(self._activity, percent)

    def _begin(self, activity: str) -> None:
        self._activity = activity
        self.report_progress()

    async def write_marker(self, path: str, marker: Marker | None) -> None:
        await self._context.in_thread(write_marker, path, marker)

    async def enter(self, marker: Marker) -> None:
        self.marker = marker
        if marker.phase == ACCEPTED:
            await self._stamps.note_restore("")
            await self._stamps.check(accepts=True)
        # Until then, another node may abandon the restore while the database's stays committed here.
        if marker.database and marker.phase != BEGUN:
            await self._context.write(ARMED, None)
        try:
            if marker.has_changed_files:
                await self._context.write(LAST, marker)
        except OSError as e:  # The service matters more than the record for an undo.
            log.warning("%s: cannot record the restore: %s", self._context.name, e)

    async def obtain(self, marker: Marker) -> Sequence[str]:
        self._begin("Fetching")
        if marker.database and not await _is_database_committed(self._context, marker):
            raise _no_database_error(marker)
        self._copy = await self._copies.obtain(marker.source, time.time() if marker.phase == BEGUN else None)
        return [tree.path for tree in self._copy.trees]

    async def keep_previous(self, marker: Marker) -> Source:
        self._begin("Keeping")
        previous = replace(marker.previous, time=time.time(), node=self._context.agent.node, copy=marker.id)
        await self._copies.call(Workspace.keep, self._copy, previous)
        return previous

    async def replace_files(self, *, is_repeated: bool) -> None:
        self._begin("Replacing")
        await self._copies.call(Workspace.install, self._copy, is_repeated)
        await self._restore_software()
        await self._stamps.note_restore(self.marker.id)

    async def wait_for_database(self, marker: Marker) -> None:
        """Let the database start, provided that it has installed its restored data or will do so now."""
        agent, name = self._context.agent, self._context.name
        database = _find_database(self._context, marker)
        if database is not None and await _is_database_committed(self._context, marker):
            await self._stamps.pair(database)
        elif database is None or not await self._stamps.is_installed(database):
            raise _no_database_error(marker)
        self.awaits_database = True
        try:
            async for _ in Attempts(math.inf, POLL_SECONDS):
                condition = agent.groups[name].conditions.get(marker.database)
                if condition is not None and condition.state is State.RUNNING:
                    return
        finally:
            self.awaits_database = False

    async def abandon(self, marker: Marker, error: HasysError) -> None:
        self._problem = str(error)
        if marker.node == self._context.agent.node and (database := _find_database(self._context, marker)):
            await (await database.get_replica()).restorer.cancel()


def _read_roots(paths: Sequence[str]) -> tuple[list[Marker | None], list[Stamp]]:
    found = [*map(read_marker, paths)], [*map(read_stamp, paths)]
    for path in paths:
        if path not in mount.mount_points(path):  # The empty view of a Standby has no marker.
            raise Refused(concat(path, ": ", msg("agent_directory.worker_exited", "the directory worker exited")))
    return found


def _find_database(context: RestoreContext, marker: Marker) -> ManagedReplica | None:
    resource = context.agent.cache.resources(context.name).get(marker.database)
    if not isinstance(resource, pb.PostgreSQL):
        return None
    return context.agent.services[DATABASE_REPLICAS].get_or_create_replica(resource)


async def _is_database_committed(context: RestoreContext, marker: Marker) -> bool:
    if (database := _find_database(context, marker)) is None or marker.node != context.agent.node:
        return False
    target = await (await database.get_replica()).restorer.read_committed_target(database.record)
    return target is not None and target.time == marker.database_time


def _no_database_error(marker: Marker) -> Refused:
    return Refused(
        msg(
            "data_restore.database_missing",
            "this node lacks the restored database {name}, which was prepared on {node}",
            name=marker.database,
            node=marker.node,
        )
    )
