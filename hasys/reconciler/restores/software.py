"""Restore this node's settings and programs when its replica has the data that belongs to them, and not before."""

from __future__ import annotations

import math
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

import anyio

from hasys.api.schema.node_steps import kit_steps
from hasys.api.schema.node_steps.base import Reply, StepCall
from hasys.api.schema.node_steps.replies import REPLY_FILE_VARIABLE, read_reply
from hasys.config import CONFIG_VARIABLE
from hasys.directories.clone.location import run_uncovered
from hasys.model.coded_messages import msg
from hasys.model.data_restore import SoftwareRequest, software_pending_message
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.restores.context import RestoreContext
from hasys.restore.marker import read_stamp
from hasys.util import async_commands
from hasys.util.commands import UNTIL_STALLED, untranslated_environment
from hasys.util.files import read_or_empty
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

MAX_REQUESTS = 8
DAMAGE_SECONDS = 600.0
"""The time after a request for which the service, which has yet to stop, may go on damaging files."""
CACHE_POLL_SECONDS = 0.05
_RECORD = "software"


@dataclass(frozen=True, slots=True)
class Requests:
    """The oldest comes first. A cancelled restore must not displace one that is still on its way to this replica."""

    items: tuple[SoftwareRequest, ...] = ()


class Software:
    """The requests for one group on this node. The methods raise ``HasysError`` and ``OSError``."""

    def __init__(self, context: RestoreContext) -> None:
        self._context, self._lock = context, anyio.Lock()
        self.may_have_requests = True
        self._entries: dict[str, str] = {}
        """The quarantine entry of the last restore, by its ID."""
        self._has_warned = False

    @property
    def is_busy(self) -> bool:
        return self._lock.locked()

    async def add(self, request: SoftwareRequest) -> None:
        request = replace(request, until=time.time() + DAMAGE_SECONDS)
        async with self._lock:
            await self._context.write(_RECORD, Requests((*await self._read(), request)[-MAX_REQUESTS:]))
            self.may_have_requests, self._has_warned = True, False

    async def restore(self, restore_id: str, epoch: int | None = None) -> bool:
        """Carry out a request, if there is one. With the group's ``epoch``, that includes the shared ConfigFiles."""
        async with self._lock:
            requests, group = await self._read(), self._context.name
            self.may_have_requests = bool(requests)
            if (request := next((item for item in reversed(requests) if item.restore == restore_id), None)) is None:
                return False
            report = await self._run(
                kit_steps.repair(group, request.backup, [*request.skipped], dry_run=False, until=request.until)
            )
            self._entries = {restore_id: report.quarantine_entry}
            if request.config_files and epoch is not None:
                if self._context.agent.guard.has_leader:
                    await self._restore_config_files(request, epoch)
                elif report.config_files:
                    raise Refused(
                        msg("local_operation.needs_majority", "this requires a majority; run 'hasys recover'")
                    )
            later = tuple(item for item in requests[requests.index(request) :] if item.restore != restore_id)
            await self._context.write(_RECORD, Requests(later) if later else None)
            return True

    async def finish(self, restore_id: str) -> str:
        """Return the quarantine entry once this node has restored the software."""
        await self._follow_replica()
        if any(request.restore == restore_id for request in await self._read()):
            raise Refused(msg("software_restore.replica_behind", "its replica has not received the restored data"))
        return self._entries.get(restore_id, "")

    async def catch_up(self) -> None:
        """Prepare a Standby, so that a failover needs neither the time nor the repository."""
        context = self._context
        try:
            await self._follow_replica()
        except (HasysError, OSError) as error:
            if not self._has_warned:
                context.record_event("RestoreFailed", software_pending_message(context.name, context.agent.node, error))
            self._has_warned = True

    async def _follow_replica(self) -> None:
        restored = ""
        for path in self._context.copies().paths if await self._read() else ():
            with suppress(OSError):  # The replica reports its own faults.
                stamp = await self._context.in_thread(run_uncovered, path, partial(read_stamp, path))
                restored = restored or stamp.restore
        await self.restore(restored)

    async def _read(self) -> tuple[SoftwareRequest, ...]:
        return (await self._context.read(_RECORD, Requests) or Requests()).items

    async def _restore_config_files(self, request: SoftwareRequest, epoch: int) -> None:
        group = self._context.name
        stored = await self._run(kit_steps.restore_config_files(group, request.backup, [*request.config_files], epoch))
        async for _ in Attempts(math.inf, CACHE_POLL_SECONDS):  # The drivers write the content that the cache has.
            cached = self._context.agent.cache.resources(group)
            if all(item.metadata.generation >= stored.get(name, 0) for name, item in cached.items()):
                return

    async def _run(self, call: StepCall[Reply]) -> Reply:
        config = self._context.agent.config
        file = config.run_dir.absolute() / f"restore.{self._context.name}.reply"
        variables = {CONFIG_VARIABLE: str(config.path.absolute()), REPLY_FILE_VARIABLE: str(file)}
        file.unlink(missing_ok=True)
        result = await async_commands.run(
            (sys.executable, "-P", "-m", *call.command),
            timeout=UNTIL_STALLED,
            check=False,
            environment=untranslated_environment() | variables,
            cwd="/",
        )
        if not (reply := read_or_empty(file).decode()):
            result.check()
        return read_reply(call.step, pb.RunResult(reply=reply))
