"""Periodic maintenance of the configuration of a running server."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NoReturn

import anyio

from hasys.postgresql.here import Here
from hasys.postgresql.sql import Session, Unanswered

log = logging.getLogger(__name__)

INTERVAL = 10.0
"""Seconds between two refreshes on a primary."""
_USERS_SSL = """
select setting from pg_file_settings where name = 'ssl' and sourcefile <> all($1::text[]) order by seqno desc limit 1
"""
_TRUE = ("on", "true", "yes", "1")


async def maintain_primary(here: Here) -> NoReturn:
    """Refresh the settings until cancelled. This is a separate task because it reads the WAL disk, which may hang."""
    while True:
        await anyio.sleep(INTERVAL)
        session = Session(here.cluster)
        try:
            with suppress(Unanswered):  # other tasks decide whether the server has failed
                await _refresh(here, session)
        finally:
            session.close()


async def refresh_standby(here: Here) -> None:
    """Refresh the settings and the access rules once. Raises ``Unanswered``."""
    await _refresh(here, here.server.session, access=True)


async def _refresh(here: Here, session: Session, *, access: bool = False) -> None:
    """Adapt WAL retention to the free space, and yield to a certificate that the user has configured."""
    found = await session.ask(_USERS_SSL, here.settings.files)
    has_certificate = bool(found) and found[0]["setting"].lower() in _TRUE
    try:
        if await here.cluster.threads.run(here.settings.refresh, has_certificate):
            here.server.tell()
        if access and await here.cluster.threads.run(here.settings.admit, ()):
            here.server.tell()
    except OSError as e:  # the server runs on with its current settings, and the next call tries again
        log.warning("cannot refresh the settings of %s: %s", here.cluster.name, e)
