"""Keep the WAL archive of a primary complete, and report its state and the backups in the repository."""

import math
from collections.abc import Collection, Sequence
from contextlib import suppress

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.postgresql_backup_actions import copy_message, read_only_message
from hasys.resources.postgresql.backup import archive_repair, archive_slot, role_loop
from hasys.resources.postgresql.backup.archive_repair import PrimaryWal
from hasys.resources.postgresql.backup.pgbackrest import PgBackRest
from hasys.resources.postgresql.backup.repository import Backup, Stanza, list_archived_files, read_stanza
from hasys.resources.postgresql.backup.setup_checks import check_supported
from hasys.resources.postgresql.backup.stanza import ensure_stanza
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.v1 import objects_pb2 as pb

MAX_REPORTED_BACKUPS = 30
"""The number of backups in a report, which is written to the store at every change."""
ALERT_SECONDS = 30.0
"""The time for which the archiver must fail until an event is recorded. PostgreSQL retries in the meantime."""
_SERVER_QUERY = """
select (pg_current_wal_flush_lsn() - '0/0')::bigint as position,
  ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int as timeline,
  (select setting::bigint from pg_settings where name = 'wal_segment_size') as segment_size,
  (select system_identifier::text from pg_control_system()) as system_id,
  current_setting('archive_mode') <> 'off' as is_enabled, current_setting('archive_command') as command
"""


class ArchiveMonitor:
    """The view that a primary has of its repository."""

    def __init__(self, context: ReplicaContext, tool: PgBackRest) -> None:
        self._context, self._tool, self._state = context, tool, context.backups
        self.backups: Sequence[Backup] = ()
        """The backups from which a recovery can reach the present state of the database, oldest first."""
        self.has_gap = False
        """Whether the archive lacks WAL that was written after the latest backup."""
        self.obstacle: str | None = None
        """Why no backup can be taken, "" if one can, or None until that is known."""
        self._started_at = anyio.current_time()
        self._lock = anyio.Lock()
        self._refresh_at = -math.inf
        self._verified_until: int | None = None
        """The position before which all WAL is archived or waits for the archiver, or None before the first check."""
        self._failing_since = math.inf
        self._is_withheld = False
        """Whether the stanza belongs to the group from which the data was copied."""

    async def run(self) -> None:
        """Check the archive until cancelled."""
        while True:
            with suppress(QueryFailed):  # The role reports why the server does not answer.
                await self.check()
            await anyio.sleep(role_loop.POLL_SECONDS if self.obstacle is None else role_loop.CHECK_SECONDS)

    async def check(self, *, refresh: bool = False) -> None:
        """Update the slot and the report, and read the repository if that is due or ``refresh`` is true.

        Raise ``QueryFailed`` if the server does not answer.
        """
        cluster = self._context.cluster
        async with self._lock:
            is_withheld = await cluster.threads.run(self._context.stanza_ownership.is_withheld, self._tool.spec)
            if is_withheld != self._is_withheld:
                self._is_withheld, self._started_at, self._refresh_at = is_withheld, anyio.current_time(), -math.inf
            session = self._context.server.shared_session
            row = (await session.query(_SERVER_QUERY))[0]
            wal = await cluster.threads.run(
                archive_repair.read_primary_wal, cluster, row["timeline"], row["position"], row["segment_size"]
            )
            if not row["is_enabled"] or self._tool.spec.read_only or self._verified_until is not None:
                self._state.report.archived_position = wal.first_unarchived_position
            self._state.set_warning("restart", "" if row["is_enabled"] else _restart_message(self._context))
            await archive_slot.retain_wal_from(self._context, session, self._state.report.archived_position)
            if row["is_enabled"] and row["command"] != ("" if is_withheld else self._tool.archive_command()):
                if anyio.current_time() > self._started_at + ALERT_SECONDS:
                    self.obstacle, self._refresh_at = _command_not_loaded_message(), -math.inf
                    self._state.set_warning("repository", self.obstacle)
                return
            self._watch_archiver()
            if refresh or anyio.current_time() >= self._refresh_at:
                await self._refresh(wal, row["system_id"], is_enabled=row["is_enabled"])

    def _watch_archiver(self) -> None:
        """Record an event when the archiver has failed or hung for a while, and when it works again."""
        archiver, now = self._context.details.merged().archiver, anyio.current_time()
        if archiver.state in ("Failing", "Stalled"):
            self._failing_since = min(self._failing_since, now)
            self._refresh_at = min(self._refresh_at, now + role_loop.RETRY_SECONDS)  # This may find the cause.
            if now >= self._failing_since + ALERT_SECONDS:
                text = self.obstacle or msg(
                    "postgresql_backup.archiver_fails",
                    "pgBackRest fails or hangs while it archives WAL; see the PostgreSQL log",
                )
                if self._state.set_warning("archiver", text):
                    self._context.record_event("WalArchiveFailing", text)
        elif archiver.state == "Working":
            self._failing_since = math.inf
            if self._state.set_warning("archiver", ""):
                self._context.record_event("WalArchiveResumed", archiver.last_wal)

    async def _refresh(self, wal: PrimaryWal, system_id: str, *, is_enabled: bool) -> None:
        """Read the repository, report its backups, and repair the archive."""
        state, delay, error = self._state, role_loop.REFRESH_SECONDS, ""
        try:
            await check_supported(self._context.cluster, self._context.cluster.version)  # A manifest skips the set-up.
            if self._tool.spec.read_only:
                _report_backups(state.report, (await read_stanza(self._tool)).backups, ())
                raise Refused(read_only_message(self._context.quarantine_writer.group, self._tool.spec.stanza))
            if self._is_withheld:
                await self._claim_unused_stanza()
                return
            stanza = await ensure_stanza(self._tool, system_id, state.known_systems())
            state.report.system = system_id
            self.backups = [b for b in stanza.backups if b.archive in stanza.archives and wal.has_in_history(b)]
            _report_backups(state.report, stanza.backups, self.backups)
            if is_enabled and not await self._repair(wal, stanza):
                delay = role_loop.RETRY_SECONDS if self.has_gap else 0
        except QueryFailed:
            raise
        except (HasysError, OSError) as e:
            delay, error = role_loop.RETRY_SECONDS, str(e)
        self.obstacle = error or ("" if is_enabled else _restart_message(self._context))
        self._refresh_at = anyio.current_time() + delay
        role_loop.report_repository_problem(self._context, "repository", error)
        # What looks like a copy can be production on new hardware, whose archiver then has no command that could fail.
        if state.set_warning("withheld", error if self._is_withheld else ""):
            reason = "WalArchiveFailing" if self._is_withheld else "WalArchiveResumed"
            self._context.record_event(reason, error if self._is_withheld else self._tool.spec.stanza)
        if not error and state.report.highest_timeline <= wal.timeline:
            role_loop.report_repository_usable(self._context)

    async def _claim_unused_stanza(self) -> None:
        """Raise ``Refused`` unless the stanza turns out to be in another repository than that of the original."""
        context, spec, stanza = self._context, self._tool.spec, await read_stanza(self._tool)
        _report_backups(self._state.report, stanza.backups, ())
        if not await context.cluster.threads.run(context.stanza_ownership.claim_if_unused, spec, stanza):
            raise Refused(copy_message(context.quarantine_writer.group, spec.stanza))
        await role_loop.load_settings(context)

    async def _repair(self, wal: PrimaryWal, stanza: Stanza) -> bool:
        """Queue the files that the archive lacks since the latest backup, and return whether that completes it."""
        cluster, is_first_check = self._context.cluster, self._verified_until is None
        start = self.backups[-1].start_lsn if self.backups else wal.position
        segments = wal.complete_segments(max(start, self._verified_until or 0))
        first_timeline = min((backup.timeline for backup in self.backups), default=wal.timeline)
        plans, names = [], set[str]()
        for archive in stanza.archives:
            archived = await list_archived_files(self._tool, archive, [*segments, *wal.ready])
            names |= archived
            plans.append(archive_repair.plan_repair(wal, segments, first_timeline, archived))
            await cluster.threads.run(archive_repair.apply_plan, cluster, plans[-1])
        self._report_timelines(wal, names)
        if is_first_check or any(plan.to_archive or plan.to_skip for plan in plans):
            # A switch wakes the archiver, and completes the segment with the last commits of the former primary. It has
            # no effect on an empty segment, so a record is written first.
            session = self._context.server.shared_session
            await session.query("select pg_create_restore_point('hasys archive check'), pg_switch_wal()")
        lost = sorted({name for plan in plans for name in plan.lost})
        self.has_gap = bool(lost)
        self._verified_until = (self._verified_until or 0) if lost else wal.position
        text = _gap_message(lost) if lost else ""
        if self._state.set_warning("gap", text) and lost:
            self._context.record_event("WalArchiveGap", text)
        return not lost and all(plan.is_final for plan in plans)

    def _report_timelines(self, wal: PrimaryWal, archived: Collection[str]) -> None:
        """Report the archive's highest timeline, and warn if a copy of the database has written it."""
        highest = max((int(name[:8], 16) for name in archived), default=0)
        self._state.report.highest_timeline = highest
        text = msg(
            "postgresql_backup.foreign_timeline",
            "another server has archived timeline {timeline} into stanza {stanza}, and a restore onto new servers "
            "could follow it; turn off archiving there, then switch over and take a full backup here",
            timeline=highest,
            stanza=self._tool.spec.stanza,
        )
        role_loop.report_repository_problem(self._context, "timeline", text if highest > wal.timeline else "")


def _report_backups(report: pb.PostgreSQLBackupStatus, backups: Sequence[Backup], usable: Sequence[Backup]) -> None:
    report.backup_count, report.has_read_repository = len(backups), True
    del report.backups[:]
    # The oldest backup is always included, because it shows how far back a restore can go.
    for backup in (*backups[:1], *backups[1:][1 - MAX_REPORTED_BACKUPS :]):
        item = report.backups.add(
            label=backup.label,
            type=backup.type,
            timeline=backup.timeline,
            database_bytes=backup.database_bytes,
            stored_bytes=backup.stored_bytes,
            in_history=backup in usable,
            has_page_errors=backup.has_page_errors,
        )
        item.started.FromSeconds(backup.started)
        item.finished.FromSeconds(backup.finished)


def _restart_message(context: ReplicaContext) -> str:
    return msg(
        "postgresql_backup.group_restart_needed",
        "archiving and backups begin after a restart of PostgreSQL; run 'hasys postgresql restart {group}'",
        group=context.quarantine_writer.group,
    )


def _command_not_loaded_message() -> str:
    return msg(
        "postgresql_backup.command_not_loaded",
        "PostgreSQL does not use the archive_command of hasys; check its configuration with 'hasys postgresql config'",
    )


def _gap_message(lost: Sequence[str]) -> str:
    return msg(
        "postgresql_backup.gap",
        "the WAL archive lacks {files}, so a restore stops there until the former primary returns or a new backup "
        "exists",
        files=lost[0] if len(lost) == 1 else concat(lost[0], " .. ", lost[-1]),
    )
