"""Maintain the ``hasys`` database role, which the agent and the group's other replicas log in as."""

import math
from collections.abc import Iterable

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.settings import DATABASE, ROLE, matches_password, scram_verifier
from hasys.resources.postgresql.sql_session import QUERY_TIMEOUT_SECONDS, QueryFailed
from hasys.util.waiting import Attempts

_ROLE_QUERY = """
select coalesce(rolpassword, '') as password,
  rolsuper and rolcanlogin and rolreplication and rolconnlimit = -1
    and coalesce(rolvaliduntil, 'infinity') = 'infinity' as may_come
from pg_authid where rolname = $1
"""
RETRY_SECONDS = 0.01
"""The delay between login attempts. The server reloads its files asynchronously."""
ACCESS_DENIED_SQLSTATES = ("42501", "28")
"""The SQLSTATE prefixes for a role that has lost its privileges, may not log in, or was dropped."""
_DATABASE_REPAIRS = {
    None: f"create database {DATABASE} template template0",  # Our own sessions use template1.
    False: f"alter database {DATABASE} with allow_connections true",
}
"""The statements that repair our database if it was dropped (None) or rejects connections (False)."""
_CREATE_TIMEOUT_SECONDS = 60.0
"""The timeout for creating a database."""
_ROLE_ATTRIBUTES = "login superuser replication connection limit -1 valid until 'infinity'"


async def ensure_login(context: ReplicaContext, hosts: Iterable[str]) -> None:
    """Make sure that the agent can query this server, as the bootstrap superuser if our own role does not work.

    Administrators tend to clean up roles that they do not recognize, and a standby replays that change.
    :func:`repair_access` restores the role on a primary. ``hosts`` are the addresses of the other replicas. Raise
    ``QueryFailed`` on failure.
    """
    server = context.server
    async for elapsed in Attempts(math.inf, RETRY_SECONDS):  # Another attempt follows each repair, however slow.
        try:
            await server.reconnect_unprivileged_sessions()
            return
        except QueryFailed as e:
            if not e.sqlstate.startswith(ACCESS_DENIED_SQLSTATES):
                raise
            if elapsed > QUERY_TIMEOUT_SECONDS:
                server.set_login_role(ROLE)
                raise QueryFailed(
                    msg(
                        "postgresql.role_not_superuser", "role {name} must be a superuser: {error}", name=ROLE, error=e
                    ),
                    e.sqlstate,
                ) from None
        if server.login_role == ROLE:
            await context.cluster.threads.run(context.settings.write_access_rules, hosts, context.cluster.user)
            server.set_login_role(context.cluster.user)
        server.reload()


async def repair_access(context: ReplicaContext, peers: Iterable[Peer]) -> None:
    """Restore the ``hasys`` login role, its database and the access rules on a primary.

    Raise ``QueryFailed`` on failure.

    They can become outdated when nodes join the group, other tools rewrite pg_hba.conf, or administrators clean up. The
    data may also predate the group's password.
    """
    server, hosts = context.server, [peer.host for peer in peers]
    await ensure_login(context, hosts)
    roles = await server.session.query(_ROLE_QUERY, ROLE)
    if not roles:
        await server.session.query(f"create role {ROLE}")
    if not (roles and roles[0]["may_come"] and matches_password(roles[0]["password"], context.password)):
        await server.session.query(
            f"alter role {ROLE} {_ROLE_ATTRIBUTES} password '{scram_verifier(context.password)}'"
        )
    databases = await server.session.query("select datallowconn from pg_database where datname = $1", DATABASE)
    if repair := _DATABASE_REPAIRS.get(databases[0][0] if databases else None):
        await server.session.query(repair, timeout=_CREATE_TIMEOUT_SECONDS)
    if repair or server.login_role != ROLE:
        server.set_login_role(ROLE)
    if await context.cluster.threads.run(context.settings.write_access_rules, hosts):
        server.reload()
