"""Query the state of the primary on another node.

The queries run through ``psql``, because the client library of this process does not support channel binding, which
ties the password to the server's certificate.
"""

import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from anyio import to_thread

from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.resources.postgresql.control_data import parse_history
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.sql_session import session_options
from hasys.util import commands
from hasys.util.async_commands import run_abandonable

QUERY_TIMEOUT_SECONDS = 5.0
"""The timeout for a query."""
SIZE_TIMEOUT_SECONDS = 300.0
"""The timeout for the size query, which examines every file of the primary."""
RELEASE_REQUEST_PREFIX = "hasys leaves: "
"""The prefix of the application name by which a standby asks that commits no longer wait for it.

Its node name follows.
"""
LIBRARIES_QUERY = """
select json_build_object(
  'extensions', (select coalesce(json_agg(name order by name), '[]') from pg_available_extensions),
  'sorts', (select coalesce(string_agg(kind || ' ' || version, ', ' order by kind), '') from (
    select case collprovider when 'c' then 'glibc' else 'ICU' end as kind,
      max(pg_collation_actual_version(oid)) as version
    from pg_collation
    where (collprovider = 'c' or collname = 'und-x-icu') and collprovider::text in (
      select coalesce(to_jsonb(d) ->> 'datlocprovider', 'c') from pg_database d
      where datcollate !~ '^(C|POSIX)([.]|$)' or to_jsonb(d) ->> 'datlocprovider' = 'i')
    group by collprovider) as used))::text
"""
"""A query for what a server has besides its data: extensions, and the versions of the collation libraries in use."""
_DISABLE_TRANSACTION_TIMEOUT = (
    "select set_config('transaction_timeout', '0', false) where current_setting('transaction_timeout', true) <> '0'"
)
"""A connection option cannot do this, because the other server may have a version that lacks the parameter."""
_CONNECTION_FAILED = 2
"""The exit status of ``psql``."""
_SERVER_MESSAGE = re.compile(r"\S: {2}\S")
"""The separator after the severity of a message from the server, which may be in any language."""
_STATE_QUERY = """
with here as (
  select case when not pg_is_in_recovery() then substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) end as line,
    {reached}::bigint as reached, (select setting::bigint from pg_settings where name = 'wal_segment_size') as segment
)
select json_build_object(
  'system', (select system_identifier::text from pg_control_system()),
  'version', current_setting('server_version_num')::int / 10000,
  'full', exists (select from pg_stat_activity where pid = pg_backend_pid() and backend_type = 'walsender'),
  'recovers', pg_is_in_recovery(),
  'settled', (select timeline_id from pg_control_checkpoint()),
  'names', current_setting('synchronous_standby_names'),
  'line', line,
  'flushed', case when line is not null then (pg_current_wal_flush_lsn() - '0/0')::bigint else 0 end,
  'oldest', (select min(substr(name, 9)) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'),
  'segment', segment,
  'kept', (select coalesce(json_agg(('x' || substr(name, 1, 8))::bit(32)::int), '[]') from pg_ls_waldir()
    where name ~ '^[0-9A-F]{24}$' and substr(name, 9) = lpad(upper(to_hex(reached >> 32)), 8, '0')
      || lpad(upper(to_hex((reached & 4294967295) / segment)), 8, '0')),
  'history', pg_read_file('pg_wal/' || line || '.history', 0, 1000000, true),
  'spaces', (select coalesce(json_agg(encode(textsend(pg_tablespace_location(oid)), 'hex')), '[]') from pg_tablespace
    where pg_tablespace_location(oid) like '/%'),
  'locales', (select json_agg(distinct name) from pg_database, lateral (values (datcollate), (datctype)) as l (name)),
  'asynchronous', exists (select from pg_db_role_setting, unnest(setconfig) as setting
    where setting ~* '^synchronous_commit=(off|local|false|no|0)$'),
  'slots', (select coalesce(json_agg(slot_name), '[]') from pg_replication_slots
    where not temporary and wal_status is distinct from 'lost'),
  'files', (select json_agg(encode(textsend(name), 'hex')) from pg_ls_dir('.') as name))
from here
"""
"""Paths are in hexadecimal, because they need not be valid in the encoding of the database."""


class UpstreamUnavailable(HasysError):
    """The primary did not answer. The message gives the details."""


@dataclass(frozen=True, slots=True)
class UpstreamState:
    """The state of a primary, as seen by a replica that wants to follow it."""

    version: int
    system_id: str
    timeline: int
    """The timeline that the primary writes."""
    checkpoint_timeline: int
    """The timeline of the last checkpoint, which the control file names."""
    standby_names: str
    """The value of ``synchronous_standby_names``."""
    oldest_lsn: int
    """The first position for which the primary still has WAL."""
    forks: Mapping[int, int]
    """The position at which each earlier timeline in its history ended."""
    segment_size: int = 1 << 24
    """The size of a WAL segment in bytes."""
    retained_timelines: frozenset[int] = frozenset()
    """The timelines for which the primary still has the segment with the requested position."""
    tablespaces: tuple[str, ...] = ()
    """The tablespace directories, which have the same paths on every replica."""
    locales: tuple[str, ...] = ()
    """The locales of the databases. A node that lacks one cannot open that database."""
    has_asynchronous_commits: bool = False
    """Whether a role or a database has a ``synchronous_commit`` setting that does not wait for the standby."""
    files: frozenset[str] = frozenset()
    """The names at the top level of the primary's data directory."""
    slots: frozenset[str] = frozenset()
    """The names of the primary's valid replication slots."""
    is_full: bool = False
    """Whether the primary had no ordinary connection left for this query."""
    flush_lsn: int = 0
    """The position up to which the primary has flushed its WAL."""


async def query_state(
    cluster: PostgresCluster, peer: Peer, node: str, password: str, *, position: int = 0, release: bool = False
) -> UpstreamState:
    """Return the state of the primary on ``peer``. Raise :class:`UpstreamUnavailable` on failure.

    ``position`` is where this replica needs WAL from. If ``release`` is true, also ask the primary to stop waiting for
    this node, whose files are about to be changed.
    """
    return await run_abandonable(_query_state, cluster, peer, node, password, position, release)


async def query_value(cluster: PostgresCluster, peer: Peer, password: str, sql: str) -> str:
    """Return the result of ``sql`` on the server on ``peer``. Raise :class:`UpstreamUnavailable` on failure."""
    return await run_abandonable(_psql, cluster, peer, "hasys", password, sql, QUERY_TIMEOUT_SECONDS)


async def query_size(cluster: PostgresCluster, peer: Peer, password: str) -> int:
    """Return the size of the primary's data in bytes. Raise :class:`UpstreamUnavailable` on failure."""
    sql = "select sum(pg_tablespace_size(oid))::bigint from pg_tablespace"
    return int(await to_thread.run_sync(_psql, cluster, peer, "hasys", password, sql, SIZE_TIMEOUT_SECONDS))


async def query_auto_conf(cluster: PostgresCluster, peer: Peer, password: str) -> str:
    """Return the primary's ``postgresql.auto.conf``. Raise :class:`UpstreamUnavailable` on failure."""
    sql = "select 'x' || coalesce(encode(pg_read_binary_file('postgresql.auto.conf', 0, 1 << 24, true), 'hex'), '')"
    reply = await query_value(cluster, peer, password, sql)
    return bytes.fromhex(reply[1:]).decode("utf-8", "surrogateescape")


async def compare_extensions_and_collations(
    cluster: PostgresCluster, peer: Peer, password: str, local_json: str
) -> str:
    """Describe the extensions and collations of the primary that clients would miss here after a failover.

    ``local_json`` is this server's result of :data:`LIBRARIES_QUERY`. Raise :class:`UpstreamUnavailable` on failure.
    """
    remote = json.loads(
        await to_thread.run_sync(_psql, cluster, peer, "hasys", password, LIBRARIES_QUERY, QUERY_TIMEOUT_SECONDS)
    )
    local, warnings = json.loads(local_json), []
    if missing := sorted(set(remote["extensions"]) - set(local["extensions"])):
        warnings.append(
            msg(
                "postgresql.extensions_missing",
                "install the extensions that {node} has: {names}",
                node=peer.name,
                names=", ".join(missing),
            )
        )
    if remote["sorts"] != local["sorts"]:
        warnings.append(
            msg(
                "postgresql.collation_mismatch",
                "collation versions differ ({local} here, {remote} on {node}); after a failover or "
                "switchover, REINDEX all indexes on text",
                local=local["sorts"] or "C",
                remote=remote["sorts"] or "C",
                node=peer.name,
            )
        )
    return join_texts("; ", warnings)


def conninfo(cluster: PostgresCluster, peer: Peer) -> str:
    """Return the libpq connection string for the primary.

    A client that only waits for a reply notices a power loss there only through TCP keepalives. These settings make
    that take 11 s instead of two hours.
    """
    keepalives = "keepalives_idle=5 keepalives_interval=2 keepalives_count=3"
    return f"host={peer.host} port={cluster.port} user={ROLE} {keepalives}"


def _query_state(
    cluster: PostgresCluster, peer: Peer, node: str, password: str, position: int, release: bool
) -> UpstreamState:
    application_name = f"{RELEASE_REQUEST_PREFIX}{node}" if release else "hasys"
    sql = ("select pg_sleep(0.3);" if release else "") + _STATE_QUERY.replace("{reached}", str(position))
    reply = json.loads(_psql(cluster, peer, application_name, password, sql, QUERY_TIMEOUT_SECONDS))
    if reply["recovers"] or reply["line"] is None:  # It may have been promoted during the query.
        raise UpstreamUnavailable(
            msg("postgresql.upstream_not_primary", "the replica on {node} is not the primary yet", node=peer.name)
        )
    return _parse_state(reply)


def _psql(cluster: PostgresCluster, peer: Peer, application_name: str, password: str, sql: str, timeout: float) -> str:
    """Run ``sql`` on the primary and return the last line of the result."""
    environment = {**libpq_environment(password), "PGAPPNAME": application_name, "PATH": "/usr/bin:/bin", "LC_ALL": "C"}
    argv = [*cluster.command("psql"), "-XAtqw", "-c", _DISABLE_TRANSACTION_TIMEOUT, "-c", sql, "-d"]
    target = f"{conninfo(cluster, peer)} dbname=postgres"
    run = partial(commands.run, timeout=timeout, check=False, environment=environment, cwd="/")
    try:
        result = run([*argv, target])
        if result.status == _CONNECTION_FAILED and _SERVER_MESSAGE.search(result.stderr):
            # A WAL sender runs SQL too, and does not count against max_connections.
            retried = run([*argv, f"{target} replication=database"])
            result = result if retried.status else retried
    except commands.CommandTimeout:
        raise UpstreamUnavailable(
            msg(
                "postgresql.upstream_timeout",
                "query on the primary {node} timed out after {seconds:g} s",
                node=peer.name,
                seconds=timeout,
            )
        ) from None
    if result.status:
        errors = [line.strip() for line in result.stderr.splitlines() if line.strip()]
        raise UpstreamUnavailable(
            msg(
                "postgresql.upstream_query_failed",
                "cannot query the primary {node}: {output}",
                node=peer.name,
                output=errors[-1] if errors else result.status,
            )
        )
    return result.stdout.splitlines()[-1]


def _parse_state(reply: Mapping[str, Any]) -> UpstreamState:
    oldest = str(reply["oldest"])
    segment_size = int(str(reply["segment"]))
    return UpstreamState(
        version=int(reply["version"]),
        system_id=str(reply["system"]),
        timeline=int(str(reply["line"]), 16),
        checkpoint_timeline=int(str(reply["settled"])),
        standby_names=str(reply["names"]),
        oldest_lsn=(int(oldest[:8], 16) << 32) + int(oldest[8:], 16) * segment_size,
        forks=parse_history(str(reply["history"] or "")),
        segment_size=segment_size,
        retained_timelines=frozenset(reply["kept"]),
        tablespaces=tuple(map(_decode_path, reply["spaces"])),
        locales=tuple(reply["locales"]),
        has_asynchronous_commits=bool(reply["asynchronous"]),
        files=frozenset(map(_decode_path, reply["files"])),
        slots=frozenset(reply["slots"]),
        is_full=bool(reply["full"]),
        flush_lsn=int(reply["flushed"]),
    )


def _decode_path(hexadecimal: str) -> str:
    return os.fsdecode(bytes.fromhex(hexadecimal))


def libpq_environment(password: str, version: int = 0) -> dict[str, str]:
    """Return the connection settings for PostgreSQL's tools as environment variables, which other users cannot see."""
    return {
        "PGPASSWORD": password,
        "PGSSLMODE": "require",
        "PGCHANNELBINDING": "require",
        "PGCONNECT_TIMEOUT": "3",
        "PGPASSFILE": os.devnull,
        "PGOPTIONS": session_options(version),
    }
