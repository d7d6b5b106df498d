"""What the requests and the gate of one group's restores share: records, copies, and the reported status."""

import logging
from collections.abc import Callable, Sequence
from typing import Any

import anyio
from anyio import to_thread

from hasys.api.schema.kinds import Ref
from hasys.directories.control_protocol import Directory
from hasys.features.backups.agent.restores.copies import Copies
from hasys.features.backups.agent.restores.job import Job
from hasys.features.backups.restic.repository import Repository, open_repository
from hasys.features.backups.restore.entries import summarize_entries
from hasys.features.backups.restore.records import STATE_DIR, Layout, list_kept, read_record, write_record
from hasys.features.backups.restore.workspace import Workspace
from hasys.model.data_restore import BEGUN, Marker, Source, no_backups_error
from hasys.model.errors import HasysError, Refused
from hasys.model.quarantined_data import EntrySummary
from hasys.reconciler.cluster.store_client import set_reported_prose
from hasys.reconciler.state_sender_base import RETRY_SECONDS
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.components import Components

log = logging.getLogger(__name__)

LAST, ARMED = "last", "armed"
"""The names of the records of the last restore, and of one that waits for the restore of its database."""


class RestoreContext:
    """The state of one group's restores on this node."""

    def __init__(self, agent: Components, name: str) -> None:
        self.agent, self.name = agent, name
        self.job: Job[Any] | None = None
        """The work on the copies that a request has started."""
        self.problem = ""
        self.threads = anyio.CapacityLimiter(4)
        """A start must not wait for the shared threads, which the hung disk of another group may occupy."""
        self._state_dir = str(agent.config.data_dir.absolute() / STATE_DIR / name)
        self._unsent: pb.RestoreStatus | None = None

    @property
    def group(self) -> pb.Group:
        return self.agent.cache.groups.get(self.name) or pb.Group()

    @property
    def status(self) -> pb.RestoreStatus:
        return self._unsent or self.group.status.restore

    def copies(self, directories: Sequence[Directory] = ()) -> Copies:
        """Return the copies of these directories, or of those in the manifest."""
        config = self.agent.config
        directories = directories or [
            Directory(name, resource.spec.path, tuple(resource.spec.exclude))
            for name, resource in sorted(self.agent.cache.resources(self.name).items())
            if isinstance(resource, pb.ReplicatedDirectory)
        ]
        index, progress = config.quarantine_index_dir.absolute(), config.run_dir.absolute() / f"restore.{self.name}"
        return Copies(
            Layout(self.name, tuple(directories), self._state_dir, str(index), str(progress)), self._open_repository
        )

    def _open_repository(self) -> Repository:
        spec = self.group.spec.backup
        if not spec.repository:
            raise no_backups_error(self.name)
        return open_repository(self.agent.config, spec.repository, spec.secrets)

    def discard_in_background(self) -> Job[None]:
        """Delete the staged data. The job has no key, so the next request cancels it."""
        self.job = Job(self.agent.tasks, lambda: self.copies().call(Workspace.discard))
        return self.job

    async def in_thread[*Arguments, Result](
        self, function: Callable[[*Arguments], Result], *arguments: *Arguments
    ) -> Result:
        return await run_abandonable(function, *arguments, limiter=self.threads)

    async def read[Result](self, name: str, kind: type[Result]) -> Result | None:
        return await self.in_thread(lambda: read_record(self._state_dir, self._qualify(name), kind))

    async def write(self, name: str, record: object) -> None:
        """Store or remove a record. Raises ``OSError``."""
        await to_thread.run_sync(write_record, self._state_dir, self._qualify(name), record, limiter=self.threads)

    async def list_kept(self) -> tuple[str, ...]:
        return await run_abandonable(list_kept, self._state_dir, self.agent.quarantine)

    async def list_entries(self) -> list[EntrySummary]:
        return await self.in_thread(summarize_entries, self.agent.quarantine, self.name, self._state_dir)

    def _qualify(self, name: str) -> str:
        """Keep a later group of the same name from finding the record."""
        return f"{name}-{self.group.metadata.uid}"

    def record_event(self, reason: str, cause: str) -> None:
        self.agent.reporter.record_event(reason, Ref("Group", "", self.name), 0, cause)

    def report(
        self,
        phase: str,
        source: Source | None = None,
        marker: Marker | None = None,
        *,
        percent: int = 0,
        problem: str = "",
    ) -> None:
        """Send a status in the background. What ``source`` and ``marker`` would say stays as it is without them."""
        status = pb.RestoreStatus()
        status.CopyFrom(self.status)
        status.phase, status.percent, status.node, status.codes = phase, percent, self.agent.node, ""
        set_reported_prose(status, problem=problem)
        self.problem = problem
        if source is not None:
            status.backup = "" if source.copy else source.backup
            status.time.FromSeconds(int(source.until or source.time))
        if marker is not None:
            status.unfinished = marker.phase == BEGUN or marker.is_unfinished
            if marker.phase == BEGUN:
                status.ClearField("undo_time")
            if marker.previous.time and marker.has_changed_files:
                if marker.can_undo:
                    status.undo_time.FromMicroseconds(int(marker.previous.time * 1e6))
                status.undo_backup = marker.previous.backup
        status.updated.GetCurrentTime()
        if self._unsent is None:
            self.agent.tasks.start_soon(self._send)
        self._unsent = status

    async def _send(self) -> None:
        while (status := self._unsent) is not None:
            try:
                await self.agent.store.report_restore(self.name, status)
            except Refused as e:
                log.warning("%s: the status of the restore was refused: %s", self.name, e)
            except HasysError:
                await anyio.sleep(RETRY_SECONDS)
                continue
            if self._unsent is status:
                self._unsent = None
