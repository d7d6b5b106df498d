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
from hasys.postgresql.cluster import Cluster
from hasys.postgresql.disk import forks
from hasys.postgresql.port import Peer
from hasys.postgresql.settings import ROLE
from hasys.postgresql.sql import SESSION_SETTINGS

ANSWER = 5.0
"""Seconds that it may take."""
MEASURE = 300.0
"""The same, when it has to look at each of its files."""
LEAVES = "hasys leaves: "
"""Begins the name under which a copy asks that no commit waits for it any more; its node follows."""
LIBRARIES = """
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
_QUESTION = """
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


class NoAnswer(HasysError):
    """The primary did not answer; the text says how."""


@dataclass(frozen=True, slots=True)
class Source:
    """A primary, as a copy sees it that wants to follow."""

    version: int
    system: str
    line: int
    """That it writes."""
    settled: int
    """That its control file names: the last checkpoint was on it."""
    names: str
    """For whom its commits wait."""
    oldest: int
    """The first position whose log it still has."""
    forks: Mapping[int, int]
    """Earlier lines of its history, and the position at which each was left."""
    segment: int = 1 << 24
    """Bytes in one file of the log."""
    kept: frozenset[int] = frozenset()
    """Lines of which it still has the file with the position that was asked for."""
    spaces: tuple[str, ...] = ()
    """Directories of its tablespaces: every copy has them at the same place."""
    locales: tuple[str, ...] = ()
    """Of its databases: who does not know them cannot open one."""
    arrived: int = 0
    """Bytes that left it of a copy that is being made."""
    size: int = 0
    has_asynchronous_commits: bool = False
    """A role or a database has a ``synchronous_commit`` setting that does not wait for the standby."""
    files: frozenset[str] = frozenset()
    """The names at the top level of its data directory."""


async def ask(
    cluster: Cluster, peer: Peer, node: str, password: str, *, reached: int = 0, leaves: bool = False
) -> Source:
    """``reached``: the position from which on this copy needs the log. ``leaves``: no commit shall wait for this node,
    whose files are to be changed. Raises :class:`NoAnswer`."""
    return await to_thread.run_sync(_ask, cluster, peer, node, password, reached, leaves, abandon_on_cancel=True)


async def bytes_of(cluster: Cluster, peer: Peer, password: str) -> int:
    """How large its data are. Raises :class:`NoAnswer`."""
    question = "select sum(pg_tablespace_size(oid))::bigint from pg_tablespace"
    return int(await to_thread.run_sync(_psql, cluster, peer, "hasys", password, question, MEASURE))


async def lacks(cluster: Cluster, peer: Peer, password: str, own: str) -> str:
    """What the primary has beside the data and this server has not, by its answer to :data:`LIBRARIES`: clients would
    miss it after a takeover. Raises :class:`NoAnswer`."""
    there = json.loads(await to_thread.run_sync(_psql, cluster, peer, "hasys", password, LIBRARIES, ANSWER))
    here, said = json.loads(own), []
    if missing := sorted(set(there["extensions"]) - set(here["extensions"])):
        said.append(f"install the extensions that {peer.name} has: {', '.join(missing)}")
    if there["sorts"] != here["sorts"]:
        by = f"by {here['sorts'] or 'bytes'} here, and by {there['sorts'] or 'bytes'} on {peer.name}"
        said.append(f"text is sorted {by}: after a takeover, REINDEX what has text in it")
    return "; ".join(said)


def way(cluster: Cluster, peer: Peer) -> str:
    """To the source, for libpq. Who only waits for an answer hears of a power loss there by the kernel's questions
    alone: after 11 s, and not after two hours."""
    asks = "keepalives_idle=5 keepalives_interval=2 keepalives_count=3"
    return f"host={peer.host} port={cluster.port} user={ROLE} {asks}"


def _ask(cluster: Cluster, peer: Peer, node: str, password: str, reached: int, leaves: bool) -> Source:
    name = f"{LEAVES}{node}" if leaves else "hasys"
    question = ("select pg_sleep(0.3);" if leaves else "") + _QUESTION.replace("{reached}", str(reached))
    found = json.loads(_psql(cluster, peer, name, password, question, ANSWER))
    if found["recovers"] or found["line"] is None:  # it may have been promoted while it answered
        raise NoAnswer(f"the copy on {peer.name} is no primary yet")
    return _read(found)


def _psql(cluster: Cluster, peer: Peer, name: str, password: str, question: str, within: float) -> str:
    """The last line of the answer. ``name``: who asks, as the primary sees it."""
    environment = {**access(password), "PGAPPNAME": name, "PATH": "/usr/bin:/bin", "LC_ALL": "C"}
    words = [cluster.program("psql"), "-XAtqw", "-d", f"{way(cluster, peer)} dbname=postgres"]
    try:
        asked = subprocess.run(
            [*words, "-c", question], capture_output=True, text=True, timeout=within, env=environment, cwd="/"
        )
    except subprocess.TimeoutExpired:
        raise NoAnswer(f"the copy on {peer.name} does not answer within {within:g} s") from None
    if asked.returncode:
        said = [line.strip() for line in asked.stderr.splitlines() if line.strip()]
        raise NoAnswer(f"the copy on {peer.name} does not answer: {said[-1] if said else asked.returncode}")
    return asked.stdout.splitlines()[-1]


def _read(found: Mapping[str, Any]) -> Source:
    oldest = str(found["oldest"])
    per_file = int(str(found["segment"]))
    return Source(
        version=int(found["version"]),
        system=str(found["system"]),
        line=int(str(found["line"]), 16),
        settled=int(str(found["settled"])),
        names=str(found["names"]),
        oldest=(int(oldest[:8], 16) << 32) + int(oldest[8:], 16) * per_file,
        forks=forks(str(found["history"] or "")),
        segment=per_file,
        kept=frozenset(found["kept"]),
        spaces=tuple(found["spaces"]),
        locales=tuple(found["locales"]),
        arrived=int(str(found["arrived"])),
        size=int(str(found["size"])),
        has_asynchronous_commits=bool(found["asynchronous"]),
        files=frozenset(found["files"]),
    )


def access(password: str) -> dict[str, str]:
    """For PostgreSQL's tools: environment variables, which only their user sees."""
    return {
        "PGPASSWORD": password,
        "PGSSLMODE": "require",
        "PGCHANNELBINDING": "require",
        "PGCONNECT_TIMEOUT": "3",
        "PGPASSFILE": os.devnull,
        "PGOPTIONS": " ".join(f"-c {name}=" + value.replace(" ", "\\ ") for name, value in SESSION_SETTINGS.items()),
    }
