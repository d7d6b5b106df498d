"""Check on one node that archiving would work, before ``spec.backup`` is set and afterward."""

import re
from contextlib import closing

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.postgresql_backup_actions import StanzaFacts
from hasys.resources.postgresql.backup.archive_repair import read_primary_wal
from hasys.resources.postgresql.backup.archive_settings import can_replace_archive_command
from hasys.resources.postgresql.backup.pgbackrest import PROGRAM, QUERY_TIMEOUT_SECONDS, PgBackRest, run_as_server_user
from hasys.resources.postgresql.backup.role_loop import load_settings
from hasys.resources.postgresql.backup.stanza import ForeignStanza, check_stanza_exists, ensure_stanza
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.sql_session import Session
from hasys.v1 import objects_pb2 as pb

_ARCHIVING_QUERY = """
select current_setting('archive_mode') <> 'off' as is_enabled, current_setting('archive_command') as command,
  coalesce(current_setting('archive_library', true), '') as library,
  (pg_current_wal_flush_lsn() - '0/0')::bigint as position,
  ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int as timeline,
  (select setting::bigint from pg_settings where name = 'wal_segment_size') as segment_size,
  (select system_identifier::text from pg_control_system()) as system_id
"""
_FIRST_SUPPORT: dict[int, tuple[int, ...]] = {16: (2, 46), 17: (2, 53, 1), 18: (2, 55)}
"""The first version of pgBackRest that supports each newer major version of PostgreSQL."""


async def check_supported(cluster: PostgresCluster, version: int) -> None:
    """Raise ``HasysError`` unless this node's pgBackRest supports PostgreSQL ``version``."""
    output = await run_as_server_user(cluster, [PROGRAM, "version"], QUERY_TIMEOUT_SECONDS)
    installed, required = tuple(map(int, re.findall(r"\d+", output)[:3])), _FIRST_SUPPORT.get(version, ())
    if installed < required:
        raise Refused(
            msg(
                "postgresql_backup.too_old",
                "PostgreSQL {version} needs pgBackRest {required} or later, but {installed} is installed; upgrade "
                "pgBackRest on all nodes",
                version=version,
                required=".".join(map(str, required)),
                installed=".".join(map(str, installed)),
            )
        )


async def check_standby(cluster: PostgresCluster, spec: pb.PostgreSQLBackup) -> None:
    """Raise ``HasysError`` if this node could not archive after a failover."""
    await check_supported(cluster, cluster.version)
    await check_stanza_exists(PgBackRest(cluster, spec))


async def prepare_primary(
    context: ReplicaContext, spec: pb.PostgreSQLBackup, *, replace_archiving: bool, take_over: bool = False
) -> StanzaFacts:
    """Create the stanza, and return what the administrator must know. Raise ``HasysError`` if archiving cannot work."""
    await check_supported(context.cluster, context.cluster.version)
    with closing(Session(context.cluster)) as session:
        row = (await session.query(_ARCHIVING_QUERY))[0]
    archives_elsewhere = row["library"] or not can_replace_archive_command(row["command"], spec)
    if row["is_enabled"] and archives_elsewhere and not (replace_archiving or context.get_spec().HasField("backup")):
        raise Refused(
            msg(
                "postgresql_backup.archives_elsewhere",
                "PostgreSQL already archives its WAL in another way, which would stop; name the stanza of your "
                "archive_command with --stanza, or add --replace-archive-command",
            )
        )
    result: StanzaFacts = {"needs_restart": not row["is_enabled"], "is_foreign": False, "backups": 0}
    tool = PgBackRest(context.cluster, spec)
    try:
        stanza = await ensure_stanza(tool, row["system_id"], ())
    except ForeignStanza:
        result["is_foreign"] = True
    else:
        result["backups"] = len(stanza.backups)
        wal = await context.cluster.threads.run(
            read_primary_wal, context.cluster, row["timeline"], row["position"], row["segment_size"]
        )
        archives_here = PROGRAM in row["command"] and not archives_elsewhere
        if stanza.last_segment and not archives_here and not wal.continues_archive(stanza.last_segment):
            result["has_other_writer"] = True
        ownership, threads = context.stanza_ownership, context.cluster.threads
        if await threads.run(ownership.is_withheld, spec):
            if take_over:
                await threads.run(ownership.claim, spec)
                await load_settings(context)
            elif not await threads.run(ownership.claim_if_unused, spec, stanza):
                result["is_copy"] = True
    return result
