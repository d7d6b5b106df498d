"""Query a running replica for the properties of its database that matter for an upgrade."""

import json
import os
from dataclasses import dataclass
from typing import Any

from hasys.model.coded_messages import msg
from hasys.model.output_decoding import decode_output
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.sql_session import Session
from hasys.util import async_commands, commands

CLIENT_TIMEOUT = commands.IdleTimeout(24 * 3600.0)
"""It is long, because a client is idle while the server analyzes a table with all its partitions."""

QUERY_TIMEOUT_SECONDS = remote_primary_queries.SIZE_TIMEOUT_SECONDS
_INSTANCE_QUERY = """
select json_build_object(
  'superuser', (select rolname from pg_authid where oid = 10),
  'template', (select to_jsonb(d) || jsonb_build_object('encoding', pg_encoding_to_char(encoding))
    from pg_database d where datname = 'template0'),
  'checksums', current_setting('data_checksums') = 'on',
  'segment', (select setting::bigint from pg_settings where name = 'wal_segment_size'),
  'size', (select sum(pg_tablespace_size(oid))::bigint from pg_tablespace),
  'databases', (select json_agg(encode(replace(datname, chr(92), repeat(chr(92), 2))::bytea, 'hex') order by datname)
    from pg_database where datallowconn),
  'prepared', (select count(*) from pg_prepared_xacts),
  'subscriptions', (select coalesce(json_agg(subname order by subname), '[]') from pg_subscription),
  'slots', (select coalesce(json_agg(json_build_object('name', slot_name, 'logical', slot_type = 'logical',
    'active', active) order by slot_name), '[]') from pg_replication_slots
    where not temporary and not starts_with(slot_name, 'hasys_')))::text
"""
_LIBRARIES_QUERY = """
select coalesce(json_agg(distinct probin), '[]') from pg_proc
where oid >= 16384 and probin is not null and prolang = (select oid from pg_language where lanname = 'c')
"""
_OUTDATED_EXTENSIONS_QUERY = """
select coalesce(json_agg(name), '[]') from pg_available_extensions where installed_version <> default_version
"""


@dataclass(frozen=True, slots=True)
class Slot:
    """A replication slot that a user has created."""

    name: str
    logical: bool
    active: bool


@dataclass(frozen=True, slots=True)
class CatalogFacts:
    """The properties of a database that the new instance must match, or that can prevent an upgrade."""

    superuser: str
    """The role that ``initdb`` created."""
    encoding: str
    collate: str
    ctype: str
    has_checksums: bool
    wal_segment_bytes: int
    size_bytes: int
    databases: tuple[str, ...]
    """The stored bytes of each name, decoded like a file name. The server does not convert the name in a login."""
    prepared_transactions: int
    subscriptions: tuple[str, ...]
    slots: tuple[Slot, ...]


async def query_facts(context: ReplicaContext) -> CatalogFacts:
    """Return the facts of the local server. Raise ``QueryFailed`` on failure."""
    session = Session(context.cluster)
    try:
        reply = json.loads(await session.query_value(_INSTANCE_QUERY, timeout=QUERY_TIMEOUT_SECONDS))
    finally:
        session.close()
    template = reply["template"]
    return CatalogFacts(
        superuser=reply["superuser"],
        encoding=template["encoding"],
        collate=template["datcollate"],
        ctype=template["datctype"],
        has_checksums=reply["checksums"],
        wal_segment_bytes=reply["segment"],
        size_bytes=reply["size"],
        databases=tuple(os.fsdecode(bytes.fromhex(name)) for name in reply["databases"]),
        prepared_transactions=reply["prepared"],
        subscriptions=tuple(reply["subscriptions"]),
        slots=tuple(Slot(**slot) for slot in reply["slots"]),
    )


async def query_libraries(context: ReplicaContext, host: str, facts: CatalogFacts) -> list[str]:
    """Return the shared libraries that functions in any database need."""
    return sorted(
        {name for database in facts.databases for name in await _query(context, host, database, _LIBRARIES_QUERY)}
    )


async def query_outdated_extensions(context: ReplicaContext, host: str, facts: CatalogFacts) -> list[str]:
    """Return the extensions for which a newer version is installed, each as ``name (database)``."""
    return [
        f"{name} ({decode_output(os.fsencode(database))})"
        for database in facts.databases
        for name in await _query(context, host, database, _OUTDATED_EXTENSIONS_QUERY)
    ]


async def run_client(context: ReplicaContext, host: str, program: str, *args: str, database: str = "") -> str:
    """Run a client program against the local server, and return its output. Raise ``HasysError`` on failure.

    It connects to the node's addresses ``host``, because a program that does not run as root cannot use the socket.
    """
    cluster = context.cluster
    environment = remote_primary_queries.libpq_environment(context.password, context.cluster.version)
    environment |= {"PGHOST": host, "PGPORT": str(cluster.port), "PGUSER": ROLE}
    # A program that visits all databases must read their names without a conversion.
    environment |= {"PGDATABASE": database, "PGCLIENTENCODING": "UTF8"} if database else {}
    environment["PGOPTIONS"] += " -c synchronous_commit=local"
    argv = [*await cluster.threads.run(cluster.command, program), "--no-password", *args]
    result = await async_commands.run(argv, timeout=CLIENT_TIMEOUT, check=False, environment=environment, cwd="/")
    if result.status:
        output = " ".join(result.stderr.split())[-300:]
        raise TemporaryError(msg("major_upgrade.client_failed", t"{program} failed: {output}"))
    return result.stdout


async def _query(context: ReplicaContext, host: str, database: str, sql: str) -> Any:
    return json.loads(await run_client(context, host, "psql", "-XAtqc", sql, database=database))
