"""Make a replica retain the WAL that is not in the archive yet, so that it can archive that WAL after a promotion.

Every replica has its own physical replication slot, which has no consumer. hasys advances it as the archive grows.
``max_slot_wal_keep_size`` limits the WAL that it retains.
"""

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.backup.archive_repair import mark_archived
from hasys.resources.postgresql.control_data import format_lsn
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT
from hasys.resources.postgresql.sql_session import QueryFailed, Session

END_OF_WAL = (1 << 63) - 1
"""A position that PostgreSQL replaces with the current one when it advances a slot."""
_NO_FREE_SLOT_SQLSTATES = ("53400", "55000")
"""The SQLSTATEs for slots that are all in use, and for ``max_replication_slots = 0``."""
_SLOT_QUERY = "select (restart_lsn - '0/0')::bigint, wal_status from pg_replication_slots where slot_name = $1"
_ARCHIVING_QUERY = """
select coalesce(bool_or(name = 'archive_command' and sourcefile = any($1::text[])), false) as has_managed_command,
  bool_or(name = 'archive_mode' and setting <> 'off' and pending_restart) as ends_at_restart,
  bool_and(name = 'archive_mode' or setting = '') as has_no_command
from pg_settings where name in ('archive_mode', 'archive_command', 'archive_library')
"""
_READY_QUERY = "select left(name, -6) from pg_ls_archive_statusdir() where name like '%.ready'"


async def retain_wal_from(context: ReplicaContext, session: Session, position: int) -> None:
    """Create the slot if necessary, and release the WAL before ``position``. Raise ``QueryFailed`` on failure."""
    warning = ""
    try:
        await _update_slot(session, position)
    except QueryFailed as e:
        if e.sqlstate not in _NO_FREE_SLOT_SQLSTATES:
            raise
        warning = msg(
            "postgresql_backup.no_free_slot",
            "a failover could leave a gap in the WAL archive, because no replication slot is free; raise "
            "max_replication_slots",
        )
    context.backups.set_warning("slot", warning)


async def _update_slot(session: Session, position: int) -> None:
    rows = await session.query(_SLOT_QUERY, ARCHIVE_SLOT)
    if rows and (rows[0][0] is None or rows[0][1] == "lost"):  # It has exceeded max_slot_wal_keep_size.
        await session.query("select pg_drop_replication_slot($1)", ARCHIVE_SLOT)
        rows = []
    if not rows:
        await session.query("select pg_create_physical_replication_slot($1, true)", ARCHIVE_SLOT)
    elif position > rows[0][0]:
        await session.query(
            "select pg_replication_slot_advance($1, $2::text::pg_lsn)", ARCHIVE_SLOT, format_lsn(position)
        )


async def release_wal(context: ReplicaContext, session: Session) -> bool:
    """Stop retaining WAL after ``spec.backup`` was removed, and return whether that is complete.

    ``archive_mode`` stays on until the server restarts. Without an ``archive_command``, PostgreSQL would keep all WAL
    until then, so this function empties the archiver's queue. The slot remains as the sign that hasys turned
    ``archive_mode`` on. Raise ``QueryFailed`` on failure.
    """
    if not await session.query(_SLOT_QUERY, ARCHIVE_SLOT):
        return True
    row = (await session.query(_ARCHIVING_QUERY, context.settings.managed_paths))[0]
    if row["ends_at_restart"] and row["has_no_command"]:
        names = [ready[0] for ready in await session.query(_READY_QUERY)]
        await context.cluster.threads.run(mark_archived, context.cluster, names)
    elif not row["has_managed_command"]:
        await session.query("select pg_drop_replication_slot($1)", ARCHIVE_SLOT)
        return True
    await _update_slot(session, END_OF_WAL)
    return False
