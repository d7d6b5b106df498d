"""Fetch, keep and install copies of a group's directories. Other processes do the work, and cancellation kills them."""

import math
import os
import sys
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Concatenate, cast, get_type_hints

import anyio
from anyio import to_thread

from hasys.features.backups.restic.mariadb_replay import roll_forward
from hasys.features.backups.restic.repository import Repository
from hasys.features.backups.restore import export
from hasys.features.backups.restore.records import Call, Copy, Layout, Reply
from hasys.features.backups.restore.workspace import WATCH_SECONDS, Workspace
from hasys.model.coded_messages import msg
from hasys.model.data_restore import RestoredFiles, Source, no_common_directory_error
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.model.snapshots import select_snapshot
from hasys.util import async_commands, dataclass_json
from hasys.util.altered_names import note_restore
from hasys.util.async_commands import run_abandonable
from hasys.util.commands import UNTIL_STALLED
from hasys.util.files import read_or_empty
from hasys.util.waiting import Attempts


class Copies:
    """The methods raise ``HasysError``. Only one of them may run at a time."""

    def __init__(self, layout: Layout, open_repository: Callable[[], Repository]) -> None:
        self._layout, self._open_repository = layout, open_repository
        self.paths = [directory.path for directory in layout.directories]

    @property
    def percent(self) -> int:
        """The progress of the present call."""
        return int(read_or_empty(Path(self._layout.progress_file)) or 0)

    async def call[**Arguments, Result](
        self,
        method: Callable[Concatenate[Workspace, Arguments], Result],
        *args: Arguments.args,
        **kwargs: Arguments.kwargs,
    ) -> Result:
        """Run a method of :class:`Workspace` in the helper process. All arguments are positional."""
        arguments = tuple(dataclass_json.encode(value).decode() for value in args)
        request = dataclass_json.encode(Call(self._layout, method.__name__, arguments, os.getpid()))
        argv = (sys.executable, "-P", "-m", "hasys.features.backups.restore", self._layout.group)
        try:
            result = await async_commands.run(argv, timeout=UNTIL_STALLED, stdin=request, cwd="/")
        finally:
            Path(self._layout.progress_file).unlink(missing_ok=True)  # noqa: ASYNC240  # It is in memory.
        reply: Reply = dataclass_json.decode(Reply, result.stdout_bytes)
        if reply.error:
            raise Refused(reply.error)
        return cast(Result, dataclass_json.decode(get_type_hints(method)["return"], reply.value.encode()))

    async def obtain(self, source: Source, live_until: float | None = None) -> Copy:
        """Return a complete local copy of ``source``. The replica's binary logs are valid up to ``live_until``."""
        if copy := await self.call(Workspace.find, source):
            return copy
        if source.copy:
            raise Refused(
                msg("data_restore.copy_missing", "this node has no complete copy of {source}", source=source.describe())
            )
        if not source.backup:
            raise Refused(msg("data_restore.marker_damaged", "the record of the restore is unreadable"))
        repository = self._open_repository()
        snapshot = select_snapshot(await repository.snapshots(), backup_id=source.backup)
        sizes = {path: snapshot.directory_bytes.get(path, 0) for path in snapshot.directories if path in self.paths}
        if not sizes:
            raise no_common_directory_error(self._layout.group)

        async def fetch(targets: Mapping[str, str]) -> Sequence[str]:
            await repository.restore_directories(snapshot.id, targets, uncover=self.paths)
            return await roll_forward(targets, repository, snapshot, source.until or None, live_until=live_until)

        copy = await self._stage(sizes, fetch)
        trees = tuple(replace(tree, exclude=tuple(snapshot.exclusions(tree.path))) for tree in copy.trees)
        return await self.call(Workspace.seal, replace(copy, trees=trees, source=source))

    async def put_back(self, backup: str, selected: tuple[str, ...]) -> RestoredFiles:
        """Restore single files through the mounts."""

        async def fetch(targets: Mapping[str, str]) -> Sequence[str]:
            await self._open_repository().restore_directories(backup, targets, selected, self.paths)
            return ()

        paths = (path for path in self.paths if any(is_within(item, path) for item in selected))
        return await self.call(Workspace.put_back, await self._stage(dict.fromkeys(paths, 0), fetch), selected)

    async def export(self, backup: str, selected: tuple[str, ...], out: str) -> RestoredFiles:
        """Copy files, or else all directories, to their real paths below ``out``."""
        repository = self._open_repository()
        snapshot = select_snapshot(await repository.snapshots(), backup_id=backup)
        size = 0 if selected else snapshot.size_bytes
        target = await run_abandonable(export.Target, out, size)
        try:
            await _run_watched(
                lambda: repository.restore(snapshot.id, target.partial, selected or snapshot.directories),
                lambda: _watch_target(target),
            )
            notes = await to_thread.run_sync(note_restore, {out: str(target.partial)})
            return RestoredFiles(
                await to_thread.run_sync(target.finish, 0 if selected else snapshot.files), notes=notes
            )
        finally:
            with anyio.CancelScope(shield=True):
                await to_thread.run_sync(target.close)

    async def _stage(
        self, sizes: Mapping[str, int], fetch: Callable[[Mapping[str, str]], Awaitable[Sequence[str]]]
    ) -> Copy:
        copy = await self.call(Workspace.allocate, sizes)
        notes = await _run_watched(
            lambda: fetch({tree.path: tree.location for tree in copy.trees}),
            lambda: self.call(Workspace.watch_disks, copy, sum(sizes.values())),
        )
        return replace(copy, notes=tuple(notes))


async def _watch_target(target: export.Target) -> None:
    async for _ in Attempts(math.inf, WATCH_SECONDS):
        await run_abandonable(target.check_space)


async def _run_watched[Result](
    work: Callable[[], Awaitable[Result]], watch: Callable[[], Coroutine[None, None, None]]
) -> Result:
    """Return the result of ``work``, unless ``watch`` raises an error first."""
    try:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(watch)
            result = await work()
            tasks.cancel_scope.cancel()
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return result
