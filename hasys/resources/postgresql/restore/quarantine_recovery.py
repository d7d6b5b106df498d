"""Stage a quarantined database in place of a backup, and replay its WAL to the end. The entry is only read."""

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.config.state.quarantine import NoSpace, QuarantineEntry, disk_usage, has_space
from hasys.model.coded_messages import concat, msg, program_output
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.postgresql import control_data, data_copy_for_admin_inspection, divergence, partial_copy
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_setting
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore import archive_reader
from hasys.resources.postgresql.restore.recovery import (
    AUTO_CONF,
    SEGMENT_SIZE_FIELD,
    CurrentHistory,
    Recovery,
    ReplayListener,
)
from hasys.resources.postgresql.restore.recovery_server import target_settings
from hasys.resources.postgresql.restore.staging_area import StagingArea
from hasys.resources.postgresql.restore.stamp import STAMP_NAME, read_wal_timeline
from hasys.resources.postgresql.restore.wal_truncation import truncate_wal
from hasys.resources.postgresql.server import TOOL_TIMEOUT_SECONDS, find_postmasters
from hasys.util.files import is_directory

_NOT_DATA = ("postmaster.pid", "server.log", "pg_replslot/*", f".{STAMP_NAME}.copy", STAMP_NAME)
"""What belongs to the earlier life of the copy. A backup has no slots either."""


class QuarantineRecovery(Recovery):
    """The recovery of the entry ``target.entry``. It needs no backup repository."""

    def __init__(
        self, context: ReplicaContext, area: StagingArea, threads: DiskThreadPool, on_progress: ReplayListener
    ) -> None:
        super().__init__(context, area, threads, on_progress)
        self._writer = context.quarantine_writer

    async def run(self, target: RecoveryTarget, current: CurrentHistory) -> RecoveryResult:
        self._on_progress(target.entry, None)
        entry = await self._threads.run(check_entry, self._writer, target.entry, current)
        await self._stage(entry)
        fields = await self._threads.run(control_data.read_control_fields, self._staged)
        tip, forks, highest = await self._threads.run(_read_history, self._staged)
        libraries = await self._threads.run(lambda: query_setting(self._live, "shared_preload_libraries"))
        settings = {**target_settings(RecoveryTarget(), tip), "shared_preload_libraries": libraries}
        state = await self._server.replay(self._tool, [], settings, lambda now: self._on_progress(entry.id, now))
        segment_size = int(fields[SEGMENT_SIZE_FIELD])
        timeline = await self._threads.run(truncate_wal, self._staged, state.position, tip, forks, segment_size)
        await self._threads.run(self._sync_files)
        return RecoveryResult(
            backup=entry.id,
            system_id=fields["Database system identifier"],
            timeline=timeline,
            lsn=control_data.format_lsn(state.position),
            last_commit=state.last_commit.isoformat() if state.last_commit else "",
            highest_timeline=highest,
        )

    async def _stage(self, entry: QuarantineEntry) -> None:
        area, tablespaces = self._area, await self._threads.run(_find_tablespaces, self._live, entry)
        await self._threads.run(self._create_area, entry, tablespaces)
        await self._copy(entry.location / "data", area.data)
        if await self._threads.run(self._adapt_copy, tablespaces):
            await self._copy(entry.location / "wal", area.data / "pg_wal")
        binds = await self._threads.run(area.tablespaces)
        for name, location in tablespaces.items():
            await self._copy(entry.location / f"tablespace-{name}", binds[location])
        self._server.binds = binds

    async def _copy(self, source: Path, target: Path) -> None:
        """Copy as the server's user and in the recovery's cgroup, so that a cancellation ends the copy."""
        argv = ("cp", "--archive", "--reflink=auto", "--no-target-directory", "--", str(source), str(target))
        if await self._server.run_tool("/usr/bin/env", *argv, timeout=TOOL_TIMEOUT_SECONDS):
            raise Refused(concat(source, ": ", program_output(self._server.tool_output)))

    def _create_area(self, entry: QuarantineEntry, tablespaces: Mapping[str, Path]) -> None:
        area = self._area
        area.create()
        area.add_tablespaces(tablespaces.values())
        if not has_space(area.root, size := disk_usage(entry.location)):
            raise NoSpace(
                msg(
                    "quarantine_restore.no_space",
                    "entry {id} needs {size} of free space in {path}; free some space, or replace that directory with "
                    "a symbolic link to another disk",
                    id=entry.id,
                    size=format_bytes(size),
                    path=area.root,
                )
            )

    def _adapt_copy(self, tablespaces: Mapping[str, Path]) -> bool:
        """Undo what has made the data standalone, and return whether its WAL has yet to be copied."""
        area, data = self._area, self._area.data
        if has_separate_wal := (data / "pg_wal").is_symlink():
            (data / "pg_wal").unlink()
        for name, location in tablespaces.items():
            (data / "pg_tblspc" / name).unlink()
            (data / "pg_tblspc" / name).symlink_to(location)
        for path in [path for pattern in _NOT_DATA for path in data.glob(pattern)]:
            if is_directory(path) and not path.is_symlink() and not path.parent.is_symlink():
                shutil.rmtree(path)
            elif not path.parent.is_symlink():
                path.unlink()
        data_copy_for_admin_inspection.restore_original_config(data)
        write_file(area.work / AUTO_CONF, read_file(data / AUTO_CONF), self._live.user, durable=False)
        write_file(data / AUTO_CONF, "", self._live.user, durable=False)
        return has_separate_wal


def check_entry(writer: QuarantineWriter, entry_id: str, current: CurrentHistory) -> QuarantineEntry:
    """Return an entry that can replace the database, or raise ``HasysError`` with the way to its rows. It blocks."""
    live, entry = writer.cluster, writer.quarantine.get(entry_id)
    copy = replace(live, data=entry.location / "data")
    is_own = entry.complete and (entry.origin.group, entry.origin.resource) == (writer.group, writer.resource)
    if is_own and (version := read_file(copy.data / "PG_VERSION").strip()) not in ("", str(live.version)):
        raise _unusable_error(entry, msg("quarantine_restore.other_version", t"it belongs to PostgreSQL {version}"))
    if not is_own or (control := control_data.read_control(copy)) is None or partial_copy.is_partial(entry.location):
        raise _unusable_error(entry, msg("quarantine_restore.not_whole", "it does not hold the whole database"))
    if find_postmasters(copy.data):
        raise Refused(
            msg(
                "quarantine_restore.server_running",
                "a server is running in {path}; stop it as the README there describes",
                path=entry.location,
            )
        )
    # A running standby would take the restored data for the continuation of its own.
    if (control.system_id, read_wal_timeline(copy)) == (current.system_id, current.timeline):
        raise Refused(
            msg(
                "quarantine_restore.same_timeline",
                t"entry {entry.id} has the same timeline as the present database; begin a new one with "
                t"'hasys switchover {writer.group}', and repeat this command",
            )
        )
    _find_tablespaces(live, entry)
    return entry


def read_last_change(live: PostgresCluster, entry: QuarantineEntry) -> float:
    """Return the time of the last commit in an entry that has passed :func:`check_entry`. It blocks."""
    copy = replace(live, data=entry.location / "data")
    segment_size = int(control_data.read_control_fields(copy)[SEGMENT_SIZE_FIELD])
    for segment in reversed(divergence.list_segments(copy, segment_size)):
        if time := archive_reader.read_last_time(copy, copy.data / "pg_wal" / segment.name):
            return time.timestamp()
    # A checkpoint writes these files if a transaction has ended since the previous one. Reading the entry does too.
    return min(max((file.lstat().st_mtime for file in copy.data.glob("pg_xact/*")), default=0.0), entry.created)


def _read_history(cluster: PostgresCluster) -> tuple[int, dict[int, int], int]:
    """Return the timeline on which the WAL ends, its history, and the highest timeline number in use."""
    tip, files, forks = read_wal_timeline(cluster), control_data.history_files(cluster), dict[int, int]()
    with suppress(KeyError):  # The first timeline has no history.
        forks = control_data.parse_history(read_file(files[tip]))
    return tip, forks, max([tip, *files])


def _find_tablespaces(live: PostgresCluster, entry: QuarantineEntry) -> dict[str, Path]:
    """Return the location of each of the entry's tablespaces by its OID. Only the present database still knows it."""
    names = [link.name for link in entry.location.glob("data/pg_tblspc/*") if link.is_symlink()]
    links = {name: live.data / "pg_tblspc" / name for name in names}
    if missing := sorted(name for name, link in links.items() if not link.is_symlink()):
        problem = msg(
            "quarantine_restore.tablespace_unknown",
            "the present database lacks its tablespace {names}",
            names=", ".join(missing),
        )
        raise _unusable_error(entry, problem)
    return {name: Path(os.path.realpath(link)) for name, link in links.items()}


def _unusable_error(entry: QuarantineEntry, problem: str) -> Refused:
    return Refused(
        msg(
            "quarantine_restore.database_unusable",
            "entry {id} cannot replace the database, because {problem}; read its rows as {path}/README describes, "
            "and insert those that you need into the running database",
            id=entry.id,
            problem=problem,
            path=entry.location,
        )
    )
