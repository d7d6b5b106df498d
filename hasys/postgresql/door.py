"""Does a primary let new clients in? The sessions that it has, ours too, may go on when it does not."""

from __future__ import annotations

import anyio

from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.sql import QueryFailed, Session

CHECK_SECONDS = 10.0
"""Seconds between two looks."""
FAILURE_TIMEOUT_SECONDS = 45.0
"""Seconds in which every attempt fails before the server is of no use: a busy one may let clients wait for long."""


async def wait_until_unreachable(cluster: PostgresCluster) -> str:
    """Returns when nobody was let in for so long: why. One that has no room, or refuses us alone, serves others."""
    failing_since: float | None = None
    while True:
        session, started_at = Session(cluster), anyio.current_time()
        try:
            await session.query("select", timeout=FAILURE_TIMEOUT_SECONDS)
            failing_since = None
        except QueryFailed as e:
            failing_since = None if e.may_serve_others else started_at if failing_since is None else failing_since
            if failing_since is not None and anyio.current_time() >= failing_since + FAILURE_TIMEOUT_SECONDS:
                return f"nobody could connect for {FAILURE_TIMEOUT_SECONDS:g} s: {e}"
        finally:
            session.close()
        await anyio.sleep(CHECK_SECONDS if failing_since is None else CHECK_SECONDS / 10)
