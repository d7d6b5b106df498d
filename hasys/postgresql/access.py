"""Who may speak to this server as hasys: the copies of the group, by its password."""

from __future__ import annotations

from collections.abc import Iterable

import anyio

from hasys.postgresql.here import ReplicaContext
from hasys.postgresql.port import Peer
from hasys.postgresql.settings import DATABASE, ROLE, matches_password, scram_verifier
from hasys.postgresql.sql import QUERY_TIMEOUT_SECONDS, QueryFailed

_ROLE_QUERY = """
select coalesce(rolpassword, '') as password,
  rolsuper and rolcanlogin and rolreplication and rolconnlimit = -1
    and coalesce(rolvaliduntil, 'infinity') = 'infinity' as may_come
from pg_authid where rolname = $1
"""
RETRY_SECONDS = 0.01
"""Seconds between two attempts: the server reads its files when it has time."""
ACCESS_DENIED_SQLSTATES = ("42501", "28")
"""Codes of PostgreSQL for a role that was made an ordinary one, or may not come in, or is gone."""
_DATABASE_REPAIRS = {
    None: f"create database {DATABASE} template template0",  # template1 has sessions of ours
    False: f"alter database {DATABASE} with allow_connections true",
}
"""What to do where the database that hasys asks in was dropped, or lets nobody in."""
_CREATE_TIMEOUT_SECONDS = 60.0
"""Seconds that a new database may take."""
_ROLE_ATTRIBUTES = "login superuser replication connection limit -1 valid until 'infinity'"


async def ensure_login(context: ReplicaContext, hosts: Iterable[str]) -> None:
    """People tidy up roles that they do not know, and a copy hears of it when it replays that: see that this server
    answers us, as its first superuser where our own role may not ask. :func:`repair_access` puts that right on a primary.
    ``hosts``: of the other copies. Raises ``QueryFailed``."""
    server, deadline = context.server, anyio.current_time() + QUERY_TIMEOUT_SECONDS
    while True:
        try:
            return await server.verify_sessions()
        except QueryFailed as e:
            if not e.sqlstate.startswith(ACCESS_DENIED_SQLSTATES):
                raise
            if anyio.current_time() > deadline:
                server.switch_role(ROLE)
                raise QueryFailed(f"role {ROLE} must be a superuser: {e}", e.sqlstate) from None
        if server.role == ROLE:
            await context.cluster.threads.run(context.settings.write_access_rules, hosts, context.cluster.user)
            server.switch_role(context.cluster.user)
        server.reload()
        await anyio.sleep(RETRY_SECONDS)


async def repair_access(context: ReplicaContext, peers: Iterable[Peer]) -> None:
    """Of a primary. Nodes join a group, other tools rewrite pg_hba.conf, people tidy up, and the data may come from
    before the group got its password. Raises ``QueryFailed``."""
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
    if repair or server.role != ROLE:
        server.switch_role(ROLE)
    if await context.cluster.threads.run(context.settings.write_access_rules, hosts):
        server.reload()
