"""What the primary on another node says of itself.

Asked by ``psql``, as the library of this process cannot bind the password to the server's certificate.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from anyio import to_thread

from hasys.model.errors import HasysError
from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.disk import parse_history
from hasys.postgresql.port import Peer
from hasys.postgresql.settings import ROLE
from hasys.postgresql.sql import SESSION_SETTINGS

QUERY_TIMEOUT_SECONDS = 5.0
"""Seconds that it may take."""
SIZE_TIMEOUT_SECONDS = 300.0
"""The same, when it has to look at each of its files."""
RELEASE_REQUEST_PREFIX = "hasys leaves: "
"""Begins the name under which a copy asks that no commit waits for it any more; its node follows."""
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
"""What a server has beside the data: extensions, and what it sorts text by if not by bytes."""
_STATE_QUERY = """
with here as (
  select case when not pg_is_in_recovery() then substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) end as line,
    {reached}::bigint as reached, (select setting::bigint from pg_settings where name = 'wal_segment_size') as segment
)
select json_build_object(
  'system', (select system_identifier::text from pg_control_system()),
  'version', current_setting('server_version_num')::int / 10000,
  'recovers', pg_is_in_recovery(),
  'settled', (select timeline_id from pg_control_checkpoint()),
  'names', current_setting('synchronous_standby_names'),
  'line', line,
  'oldest', (select min(substr(name, 9)) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'),
  'segment', segment,
  'kept', (select coalesce(json_agg(('x' || substr(name, 1, 8))::bit(32)::int), '[]') from pg_ls_waldir()
    where name ~ '^[0-9A-F]{24}$' and substr(name, 9) = lpad(upper(to_hex(reached >> 32)), 8, '0')
      || lpad(upper(to_hex((reached & 4294967295) / segment)), 8, '0')),
  'history', pg_read_file('pg_wal/' || line || '.history', 0, 1000000, true),
  'spaces', (select coalesce(json_agg(pg_tablespace_location(oid)), '[]') from pg_tablespace
    where pg_tablespace_location(oid) like '/%'),
  'locales', (select json_agg(distinct name) from pg_database, lateral (values (datcollate), (datctype)) as l (name)),
  'asynchronous', exists (select from pg_db_role_setting, unnest(setconfig) as setting
    where setting ~* '^synchronous_commit=(off|local|false|no|0)$'),
  'files', (select json_agg(name) from pg_ls_dir('.') as name),
  'arrived', (select coalesce(max(backup_streamed), 0) from pg_stat_progress_basebackup),
  'size', (select coalesce(max(backup_total), 0) from pg_stat_progress_basebackup))
from here
"""


class UpstreamUnavailable(HasysError):
    """The primary did not answer; the text says how."""


@dataclass(frozen=True, slots=True)
class Upstream:
    """A primary, as a copy sees it that wants to follow."""

    version: int
    system_id: str
    timeline: int
    """That it writes."""
    checkpoint_timeline: int
    """That its control file names: the last checkpoint was on it."""
    standby_names: str
    """For whom its commits wait."""
    oldest_lsn: int
    """The first position whose log it still has."""
    forks: Mapping[int, int]
    """Earlier lines of its history, and the position at which each was left."""
    segment_size: int = 1 << 24
    """Bytes in one file of the log."""
    retained_timelines: frozenset[int] = frozenset()
    """Lines of which it still has the file with the position that was asked for."""
    tablespaces: tuple[str, ...] = ()
    """Directories of its tablespaces: every copy has them at the same place."""
    locales: tuple[str, ...] = ()
    """Of its databases: who does not know them cannot open one."""
    backup_streamed: int = 0
    """Bytes that left it of a copy that is being made."""
    backup_total: int = 0
    has_asynchronous_commits: bool = False
    """A role or a database has a ``synchronous_commit`` setting that does not wait for the standby."""
    files: frozenset[str] = frozenset()
    """The names at the top level of its data directory."""


async def query_state(
    cluster: PostgresCluster, peer: Peer, node: str, password: str, *, position: int = 0, release: bool = False
) -> Upstream:
    """``position``: the position from which on this copy needs the log. ``release``: no commit shall wait for this node,
    whose files are to be changed. Raises :class:`UpstreamUnavailable`."""
    return await to_thread.run_sync(
        _query_state, cluster, peer, node, password, position, release, abandon_on_cancel=True
    )


async def query_size(cluster: PostgresCluster, peer: Peer, password: str) -> int:
    """How large its data are. Raises :class:`UpstreamUnavailable`."""
    sql = "select sum(pg_tablespace_size(oid))::bigint from pg_tablespace"
    return int(await to_thread.run_sync(_psql, cluster, peer, "hasys", password, sql, SIZE_TIMEOUT_SECONDS))


async def compare_libraries(cluster: PostgresCluster, peer: Peer, password: str, local_json: str) -> str:
    """What the primary has beside the data and this server has not, by its answer to :data:`LIBRARIES_QUERY`: clients would
    miss it after a takeover. Raises :class:`UpstreamUnavailable`."""
    remote = json.loads(
        await to_thread.run_sync(_psql, cluster, peer, "hasys", password, LIBRARIES_QUERY, QUERY_TIMEOUT_SECONDS)
    )
    local, warnings = json.loads(local_json), []
    if missing := sorted(set(remote["extensions"]) - set(local["extensions"])):
        warnings.append(f"install the extensions that {peer.name} has: {', '.join(missing)}")
    if remote["sorts"] != local["sorts"]:
        versions = f"by {local['sorts'] or 'bytes'} here, and by {remote['sorts'] or 'bytes'} on {peer.name}"
        warnings.append(f"text is sorted {versions}: after a takeover, REINDEX what has text in it")
    return "; ".join(warnings)


def conninfo(cluster: PostgresCluster, peer: Peer) -> str:
    """To the source, for libpq. Who only waits for an answer hears of a power loss there by the kernel's questions
    alone: after 11 s, and not after two hours."""
    keepalives = "keepalives_idle=5 keepalives_interval=2 keepalives_count=3"
    return f"host={peer.host} port={cluster.port} user={ROLE} {keepalives}"


def _query_state(
    cluster: PostgresCluster, peer: Peer, node: str, password: str, position: int, release: bool
) -> Upstream:
    application_name = f"{RELEASE_REQUEST_PREFIX}{node}" if release else "hasys"
    sql = ("select pg_sleep(0.3);" if release else "") + _STATE_QUERY.replace("{reached}", str(position))
    reply = json.loads(_psql(cluster, peer, application_name, password, sql, QUERY_TIMEOUT_SECONDS))
    if reply["recovers"] or reply["line"] is None:  # it may have been promoted while it answered
        raise UpstreamUnavailable(f"the copy on {peer.name} is no primary yet")
    return _parse_state(reply)


def _psql(cluster: PostgresCluster, peer: Peer, application_name: str, password: str, sql: str, timeout: float) -> str:
    """The last line of the answer. ``application_name``: who asks, as the primary sees it."""
    environment = {**libpq_environment(password), "PGAPPNAME": application_name, "PATH": "/usr/bin:/bin", "LC_ALL": "C"}
    argv = [cluster.program("psql"), "-XAtqw", "-d", f"{conninfo(cluster, peer)} dbname=postgres"]
    try:
        result = subprocess.run(
            [*argv, "-c", sql], capture_output=True, text=True, timeout=timeout, env=environment, cwd="/"
        )
    except subprocess.TimeoutExpired:
        raise UpstreamUnavailable(f"the copy on {peer.name} does not answer within {timeout:g} s") from None
    if result.returncode:
        errors = [line.strip() for line in result.stderr.splitlines() if line.strip()]
        raise UpstreamUnavailable(
            f"the copy on {peer.name} does not answer: {errors[-1] if errors else result.returncode}"
        )
    return result.stdout.splitlines()[-1]


def _parse_state(reply: Mapping[str, Any]) -> Upstream:
    oldest = str(reply["oldest"])
    segment_size = int(str(reply["segment"]))
    return Upstream(
        version=int(reply["version"]),
        system_id=str(reply["system"]),
        timeline=int(str(reply["line"]), 16),
        checkpoint_timeline=int(str(reply["settled"])),
        standby_names=str(reply["names"]),
        oldest_lsn=(int(oldest[:8], 16) << 32) + int(oldest[8:], 16) * segment_size,
        forks=parse_history(str(reply["history"] or "")),
        segment_size=segment_size,
        retained_timelines=frozenset(reply["kept"]),
        tablespaces=tuple(reply["spaces"]),
        locales=tuple(reply["locales"]),
        backup_streamed=int(str(reply["arrived"])),
        backup_total=int(str(reply["size"])),
        has_asynchronous_commits=bool(reply["asynchronous"]),
        files=frozenset(reply["files"]),
    )


def libpq_environment(password: str) -> dict[str, str]:
    """For PostgreSQL's tools: environment variables, which only their user sees."""
    return {
        "PGPASSWORD": password,
        "PGSSLMODE": "require",
        "PGCHANNELBINDING": "require",
        "PGCONNECT_TIMEOUT": "3",
        "PGPASSFILE": os.devnull,
        "PGOPTIONS": " ".join(f"-c {name}=" + value.replace(" ", "\\ ") for name, value in SESSION_SETTINGS.items()),
    }
