"""The pooler's own session on the primary. It reports the pooler's state, and reads hold requests and access rules.

The session runs in ``psql``, because the client library of the agent does not support channel binding. See
:mod:`hasys.resources.postgresql.client_hold` for the meaning of the application names.
"""

import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

import anyio
from anyio.abc import Process
from anyio.streams.buffered import BufferedByteReceiveStream

from hasys.model.coded_messages import msg
from hasys.model.output_decoding import decode_output
from hasys.resources import disk_threads
from hasys.resources.pooler.access_rules import Role, Rule
from hasys.resources.pooler.interfaces import PooledDatabase, Server
from hasys.resources.postgresql.client_hold import FORWARDING_PREFIX, HOLD_REQUEST_NAME, HOLDING_NAME
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable, libpq_environment
from hasys.resources.postgresql.settings import DATABASE, ROLE
from hasys.util import async_commands

QUERY_TIMEOUT_SECONDS = 10.0
"""The timeout for a query. The first one includes the connection attempts to each address."""
MAX_REPLY_BYTES = 64 << 20
_KEEPALIVES = "-c tcp_keepalives_idle=2 -c tcp_keepalives_interval=1 -c tcp_keepalives_count=3"
"""The server ends the session of a pooler whose node is lost, so that a later stop does not wait for that pooler."""
_IDENTITY_QUERY = """
select json_build_object('host', :'HOST', 'source', host(inet_client_addr()), 'timeline', case
  when not pg_is_in_recovery() then ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int end)
"""
_HOLD_QUERY = f"""
select to_json(exists (select from pg_stat_activity
  where usename = '{ROLE}' and application_name = '{HOLD_REQUEST_NAME}'))
"""  # noqa: S608  # Only constants are inserted.
_LOGIN_ROLES = "rolcanlogin and rolpassword is not null and coalesce(rolvaliduntil > now(), true)"
_FINGERPRINT_QUERY = f"""
select json_build_array(pg_conf_load_time(),
  (select sum(hashtextextended(rolname || ' ' || rolpassword, 0)) from pg_authid where {_LOGIN_ROLES}),
  (select sum(hashtextextended(roleid || ' ' || member, 0)) from pg_auth_members))
"""  # noqa: S608
ROLES_QUERY = f"""
with recursive memberships (member, role) as (
  select oid, oid from pg_authid where {_LOGIN_ROLES}
  union select memberships.member, roleid from memberships join pg_auth_members m on m.member = memberships.role)
select coalesce(jsonb_agg(roles order by name), '[]') from (
  select rolname as name, rolpassword as verifier, array_agg(pg_get_userbyid(role) order by role) as member_of
  from pg_authid join memberships on member = oid group by rolname, rolpassword) as roles
"""  # noqa: S608
RULES_QUERY = """
select coalesce(jsonb_agg(case when error is null then jsonb_build_object('type', type, 'databases', database,
  'users', user_name, 'address', address, 'netmask', netmask, 'method', auth_method, 'options', options) end), '[]')
from pg_hba_file_rules
"""


@dataclass(frozen=True, slots=True)
class ServerIdentity:
    """The server that a session has reached."""

    host: str
    """The address of the primary's node that accepted the connection."""
    source: str
    """The address of this node as the server sees it."""
    timeline: int | None
    """The timeline that the server writes, or None if it is in recovery."""


class PrimarySession:
    """An open session. Its methods raise ``UpstreamUnavailable``, after which the session is unusable."""

    def __init__(self, psql: Process, node: str) -> None:
        assert psql.stdout is not None
        self._psql, self._node = psql, node
        self._replies = BufferedByteReceiveStream(psql.stdout)

    async def identify(self) -> ServerIdentity:
        return ServerIdentity(**await self._query(_IDENTITY_QUERY))

    async def is_hold_requested(self) -> bool:
        return bool(await self._query(_HOLD_QUERY))

    async def confirm_hold(self) -> None:
        """Tell the primary that it need not wait for this pooler."""
        await self._query(f"select to_json(set_config('application_name', '{HOLDING_NAME}', false))")

    async def read_access_fingerprint(self) -> object:
        """Return a value that changes with the roles, and whenever the server reloads its files."""
        return await self._query(_FINGERPRINT_QUERY)

    async def read_roles(self) -> Sequence[Role]:
        return [Role(**role) for role in await self._query(ROLES_QUERY)]

    async def read_rules(self) -> Sequence[Rule] | None:
        """Return the rules of pg_hba.conf, or None if the file has an error, so that the server does not load it."""
        rules = await self._query(RULES_QUERY)
        return None if None in rules else [Rule(**rule) for rule in rules]

    async def _query(self, sql: str) -> Any:
        """Run a query that returns one line of JSON."""
        assert self._psql.stdin is not None
        assert self._psql.stderr is not None
        with anyio.move_on_after(QUERY_TIMEOUT_SECONDS):
            with suppress(anyio.BrokenResourceError, anyio.ClosedResourceError, anyio.IncompleteRead, OSError):
                await self._psql.stdin.send(f"{sql};\n".encode())
                reply = await self._replies.receive_until(b"\n", MAX_REPLY_BYTES)
                return json.loads(reply.decode("utf-8", "surrogateescape"))
            errors = decode_output(b"".join([chunk async for chunk in self._psql.stderr]))
            raise UpstreamUnavailable(
                msg(
                    "postgresql.upstream_query_failed",
                    "cannot query the primary {node}: {output}",
                    node=self._node,
                    output=errors.strip().partition("\n")[0],
                )
            )
        raise UpstreamUnavailable(
            msg(
                "postgresql.upstream_timeout",
                "query on the primary {node} timed out after {seconds:g} s",
                node=self._node,
                seconds=QUERY_TIMEOUT_SECONDS,
            )
        )


@asynccontextmanager
async def open_session(database: PooledDatabase, server: Server, pause_timeout: float) -> AsyncIterator[PrimarySession]:
    """Open a session whose name says that this pooler may forward. The first query reports a failure to connect."""
    environment = {**libpq_environment(database.password), "LC_ALL": "C"}
    environment["PGAPPNAME"] = f"{FORWARDING_PREFIX}{pause_timeout:g}"
    environment["PGOPTIONS"] += f" {_KEEPALIVES} -c client_min_messages=error"
    options = "-XAtqw", "-v", "ON_ERROR_STOP=1", "-d", _conninfo(database, server)
    try:
        argv = [*await _find_command(database, "psql"), *options]
        # The session lasts, and each query has a timeout.
        psql = await anyio.open_process(argv, env=environment, cwd="/")  # noqa: TID251
    except OSError as e:
        raise UpstreamUnavailable(f"{e.filename or 'psql'}: {e.strerror}") from None
    try:
        yield PrimarySession(psql, server.node)
    finally:
        with anyio.CancelScope(shield=True):
            with suppress(ProcessLookupError):
                psql.kill()
            await psql.aclose()


async def is_server_up(database: PooledDatabase, addresses: Sequence[str]) -> bool:
    """Return whether a server at one of the addresses is neither starting nor stopping, even if it refuses logins."""
    for address in addresses:
        with suppress(OSError):
            argv = [*await _find_command(database, "pg_isready"), "-q", "-h", address, "-p", str(database.cluster.port)]
            await async_commands.run([*argv, "-U", ROLE, "-t", "1"], timeout=QUERY_TIMEOUT_SECONDS, cwd="/")
            return True
    return False


async def _find_command(database: PooledDatabase, name: str) -> list[str]:
    return await disk_threads.access(database.cluster.bin_dir, database.cluster.command, name)


def _conninfo(database: PooledDatabase, server: Server) -> str:
    return f"host={','.join(server.addresses)} port={database.cluster.port} user={ROLE} dbname={DATABASE}"
