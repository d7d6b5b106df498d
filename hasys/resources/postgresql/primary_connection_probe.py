"""Detect a primary that no longer accepts connections. Existing sessions, including ours, may still work."""

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.sql_session import QueryFailed, Session

CHECK_SECONDS = 10.0
"""The interval between connection attempts."""
FAILURE_TIMEOUT_SECONDS = 45.0
"""The time for which all attempts must fail before the server counts as failed. A busy server may be very slow."""


async def wait_until_unreachable(cluster: PostgresCluster) -> str:
    """Wait until connections have failed for the whole timeout, and return the reason.

    A server that has no free connection slots, or rejects only us, still serves others and does not count as failed.
    """
    failing_since: float | None = None
    while True:
        session, started_at = Session(cluster), anyio.current_time()
        try:
            await session.query("select", timeout=FAILURE_TIMEOUT_SECONDS)
            failing_since = None
        except QueryFailed as e:
            failing_since = None if e.may_serve_others else started_at if failing_since is None else failing_since
            if failing_since is not None and anyio.current_time() >= failing_since + FAILURE_TIMEOUT_SECONDS:
                return msg(
                    "postgresql.connections_failing",
                    "the server has accepted no connections for {seconds:g} s: {error}",
                    seconds=FAILURE_TIMEOUT_SECONDS,
                    error=e,
                )
        finally:
            session.close()
        await anyio.sleep(CHECK_SECONDS if failing_since is None else CHECK_SECONDS / 10)
