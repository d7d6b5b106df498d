"""Periodically refresh the configuration of a running server."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NoReturn

import anyio

from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.sql import QueryFailed, Session

log = logging.getLogger(__name__)

REFRESH_SECONDS = 10.0
"""The interval between refreshes on a primary."""
_USER_SSL_QUERY = """
select setting from pg_file_settings where name = 'ssl' and sourcefile <> all($1::text[]) order by seqno desc limit 1
"""
_TRUE_VALUES = ("on", "true", "yes", "1")


async def maintain_primary(context: ReplicaContext) -> NoReturn:
    """Refresh the settings until cancelled. This is a separate task because it reads the WAL disk, which may hang."""
    while True:
        await anyio.sleep(REFRESH_SECONDS)
        session = Session(context.cluster)
        try:
            with suppress(QueryFailed):  # Other tasks decide whether the server has failed.
                await _refresh(context, session)
        finally:
            session.close()


async def refresh_standby(context: ReplicaContext) -> None:
    """Refresh the settings and the access rules once. Raise ``QueryFailed`` on failure."""
    await _refresh(context, context.server.session, access=True)


async def _refresh(context: ReplicaContext, session: Session, *, access: bool = False) -> None:
    """Adapt WAL retention to the free space, and yield to a certificate that the user has configured."""
    rows = await session.query(_USER_SSL_QUERY, context.settings.managed_paths)
    has_certificate = bool(rows) and rows[0]["setting"].lower() in _TRUE_VALUES
    try:
        if await context.cluster.threads.run(context.settings.refresh, has_certificate):
            context.server.reload()
        if access and await context.cluster.threads.run(context.settings.write_access_rules, ()):
            context.server.reload()
    except OSError as e:  # The server keeps its current settings, and the next call retries.
        log.warning("cannot refresh the settings of %s: %s", context.cluster.name, e)
