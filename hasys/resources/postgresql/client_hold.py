"""Ask the poolers of a primary to hold their clients, and wait until they do.

Each pooler keeps a session on the primary (:mod:`hasys.resources.pooler.primary_session`). The two sides communicate
through the application names of their sessions, which only the role ``hasys`` can set for that role. A request thus
ends with the process that made it, and nothing has to be cleaned up after a failure.

Each side sets its own name before it reads the names of the other. A pooler that begins to forward during a request
therefore either sees the request or is waited for.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from hasys.resources.postgresql.settings import ROLE
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.util.waiting import Attempts

HOLD_REQUEST_NAME = "hasys holds clients"
"""The application name of a session that asks the poolers to hold their clients."""
FORWARDING_PREFIX = "hasys pooler forwards: "
"""The prefix of the application name of a pooler that may forward. Its pause timeout in seconds follows."""
HOLDING_NAME = "hasys pooler holds"
"""The application name of a pooler that has paused."""
REACTION_SECONDS = 1.0
"""The time that a pooler gets to notice a request, in addition to its pause timeout."""
QUERY_TIMEOUT_SECONDS = 2.0
"""The timeout for a query. A server that does not answer must not delay its own stop for long."""
POLL_SECONDS = 0.005
"""The interval between checks while a pooler finishes its transactions."""
_PAUSE_TIMEOUT_QUERY = f"""
select max(substr(application_name, {len(FORWARDING_PREFIX) + 1})::float8) from pg_stat_activity
where usename = '{ROLE}' and starts_with(application_name, '{FORWARDING_PREFIX}')
"""  # noqa: S608  # Only constants are inserted.


@asynccontextmanager
async def hold_clients(session: Session) -> AsyncIterator[None]:
    """Make the poolers hold new transactions during the block, which begins once the running ones have ended.

    The block also begins if a pooler's pause timeout passes or the server does not answer, and at once if there is no
    pooler. The request lasts as long as the connection of ``session``, which is closed after the block. If the server
    is shutting down by then, the poolers continue to hold their clients until there is a primary again.
    """
    try:
        with suppress(QueryFailed):
            await session.query(f"set application_name = '{HOLD_REQUEST_NAME}'", timeout=QUERY_TIMEOUT_SECONDS)
            await _wait_for_poolers(session)
        yield
    finally:
        session.close()


async def _wait_for_poolers(session: Session) -> None:
    async for _ in (attempts := Attempts(REACTION_SECONDS, POLL_SECONDS)):
        if (timeout := await session.query_value(_PAUSE_TIMEOUT_QUERY, timeout=QUERY_TIMEOUT_SECONDS)) is None:
            return
        attempts.timeout = timeout + REACTION_SECONDS
