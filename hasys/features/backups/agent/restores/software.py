"""Restore this node's settings and programs when its replica has the data that belongs to them, and not before."""

import math
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

import anyio

from hasys.api.schema.node_steps import kit_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.api.schema.node_steps.replies import REPLY_FILE_VARIABLE, read_reply
from hasys.config import CONFIG_VARIABLE
from hasys.directories.clone.location import run_uncovered
from hasys.features.backups.agent.restores.context import RestoreContext
from hasys.model.coded_messages import msg
from hasys.model.data_restore import SoftwareRequest, software_pending_message
from hasys.model.errors import HasysError, Refused
from hasys.resources.replicated_directory.restore_marker import read_stamp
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
_ONLY_CONFIG_FILES = ("/",)
"""The skipped paths of a request that is done, except for ConfigFiles that the store does not have yet."""


@dataclass(frozen=True, slots=True)
class Baseline:
    """What this node had before a restore. The files and the store reach it independently of each other."""

    stamp: str = ""
    """The ID of the last restore that its replica had received."""
    generations: Mapping[str, int] = field(default_factory=dict)
    """The generation of each ConfigFile that the restore replaces."""


@dataclass(frozen=True, slots=True)
class Requests:
    """The oldest comes first. A cancelled restore must not displace one that is still on its way to this replica."""

    items: tuple[SoftwareRequest, ...] = ()
    baselines: Mapping[str, Baseline] = field(default_factory=dict)
    """By the ID of the restore."""

    def find(self, restore_id: str) -> SoftwareRequest | None:
        return next((item for item in reversed(self.items) if item.restore == restore_id), None)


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

    async def has_requests(self) -> bool:
        return bool((await self._read()).items)

    async def add(self, request: SoftwareRequest) -> None:
        request = replace(request, until=time.time() + DAMAGE_SECONDS)
        async with self._lock:
            stored, generations = await self._read(), self._get_generations()
            replaced = {name: generations[name] for name in request.config_files if name in generations}
            baselines = {**stored.baselines, request.restore: Baseline(await self._read_stamp(), replaced)}
            await self._write((*stored.items, request)[-MAX_REQUESTS:], baselines)
            self.may_have_requests, self._has_warned = True, False

    async def restore(self, restore_id: str, epoch: int) -> None:
        """Carry out a request, if there is one, as part of the restore on this node. That includes the ConfigFiles."""
        async with self._lock:
            stored = await self._read()
            if (request := stored.find(restore_id)) is not None:
                report = await self._repair(request)
                if request.config_files and self._context.agent.guard.has_leader:
                    await self._restore_config_files(request, epoch)
                elif request.config_files and report.config_files:
                    raise Refused(
                        msg("local_operation.needs_majority", "this requires a majority; run 'hasys recover'")
                    )
                await self._complete(stored, request)

    async def follow(self, restore_id: str, epoch: int | None = None) -> bool:
        """Carry out the request for a restore that another node has finished, and return whether that changed anything.

        If the store has not received the restored ConfigFiles, a start with the group's ``epoch`` restores them.
        """
        async with self._lock:
            stored = await self._read()
            self.may_have_requests = bool(stored.items)
            if (request := stored.find(restore_id)) is None:
                return False
            if has_work := request.skipped != _ONLY_CONFIG_FILES:
                await self._repair(request)
            changed = self._find_changed_config_files(stored, request)
            missing = tuple(sorted(name for name, has_changed in changed.items() if not has_changed))
            rest = replace(request, skipped=_ONLY_CONFIG_FILES, config_files=missing) if missing else None
            if rest is not None and epoch is not None and self._context.agent.guard.has_leader:
                await self._restore_config_files(rest, epoch)
                has_work, rest = True, None
            if rest != request:
                await self._complete(stored, request, rest)
            return has_work

    async def find_config_files_ahead(self, stamp: str) -> list[str]:
        """Return the ConfigFiles that a restore has replaced, whose files the replica with this stamp lacks."""
        status, stored = self._context.status, await self._read()
        if not stored.items or not (status.unfinished or status.phase in ("Replacing", "Restored")):
            return []
        request = stored.items[-1]
        is_behind = request.restore != stamp == stored.baselines.get(request.restore, Baseline()).stamp
        changed = self._find_changed_config_files(stored, request)
        return sorted(name for name, has_changed in changed.items() if has_changed and is_behind)

    async def finish(self, restore_id: str) -> str:
        """Return the quarantine entry once this node has restored the software."""
        await self._follow_replica()
        if (request := (await self._read()).find(restore_id)) is not None and request.skipped != _ONLY_CONFIG_FILES:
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
        await self.follow(await self._read_stamp() if await self.has_requests() else "")

    async def _read_stamp(self) -> str:
        restored = ""
        for path in self._context.copies().paths:
            with suppress(OSError):  # The replica reports its own faults.
                stamp = await self._context.in_thread(run_uncovered, path, partial(read_stamp, path))
                restored = restored or stamp.restore
        return restored

    async def _repair(self, request: SoftwareRequest) -> kit_steps.RepairReport:
        report = await self._run(
            kit_steps.repair(self._context.name, request.backup, [*request.skipped], dry_run=False, until=request.until)
        )
        self._entries = {request.restore: report.quarantine_entry}
        return report

    async def _complete(self, stored: Requests, request: SoftwareRequest, rest: SoftwareRequest | None = None) -> None:
        """Remove a request and the earlier ones. The later ones must also undo what this one has just changed."""
        until = time.time() + DAMAGE_SECONDS
        later = [item for item in stored.items[stored.items.index(request) :] if item.restore != request.restore]
        baselines = {key: replace(baseline, stamp=request.restore) for key, baseline in stored.baselines.items()}
        kept = [rest] if rest is not None else []
        await self._write([*kept, *(replace(item, until=until) for item in later)], baselines)

    def _get_generations(self) -> dict[str, int]:
        resources = self._context.agent.cache.resources(self._context.name)
        return {name: item.metadata.generation for name, item in resources.items()}

    def _find_changed_config_files(self, stored: Requests, request: SoftwareRequest) -> dict[str, bool]:
        """Return whether each ConfigFile that the restore replaces has changed since the request."""
        before, now = stored.baselines.get(request.restore, Baseline()).generations, self._get_generations()
        return {name: now[name] != generation for name, generation in before.items() if name in now}

    async def _read(self) -> Requests:
        return await self._context.read(_RECORD, Requests) or Requests()

    async def _write(self, items: Sequence[SoftwareRequest], baselines: Mapping[str, Baseline]) -> None:
        kept = {item.restore: baselines[item.restore] for item in items if item.restore in baselines}
        await self._context.write(_RECORD, Requests(tuple(items), kept) if items else None)

    async def _restore_config_files(self, request: SoftwareRequest, epoch: int) -> None:
        group = self._context.name
        stored = await self._run(kit_steps.restore_config_files(group, request.backup, [*request.config_files], epoch))
        async for _ in Attempts(math.inf, CACHE_POLL_SECONDS):  # The drivers write the content that the cache has.
            cached = self._context.agent.cache.resources(group)
            if all(item.metadata.generation >= stored.get(name, 0) for name, item in cached.items()):
                return

    async def _run[Reply](self, call: StepCall[Reply]) -> Reply:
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
