"""Get a connection back on a primary whose clients took those of hasys, as they can while the agent restarts.

The server keeps serving without the agent, until its synchronous standby fails. Commits then wait for the agent, and
their sessions never free a connection. Only in that case is a client's session ended.
"""

from __future__ import annotations

import logging
import os
import re
import signal
from collections.abc import Mapping
from contextlib import suppress

import anyio

from hasys.linux.procfs import started_at
from hasys.resources.postgresql.server import PostgresServer
from hasys.resources.postgresql.sql_session import TOO_MANY_CONNECTIONS, QueryFailed
from hasys.util.waiting import Attempts

log = logging.getLogger(__name__)

STALL_SECONDS = 5.0
"""The time for which one commit must wait before a session is ended."""
CONNECT_SECONDS, POLL_SECONDS = 1.0, 0.005
"""The duration and the interval of the attempts to take the freed connection before a client does."""
_CLIENT = r"postgres: (?!(?:.*: )?walsender ).* (?:\[local\]|\S+\(\d+\)) "
_IDLE, _WAITING = re.compile(rf"{_CLIENT}idle"), re.compile(rf"{_CLIENT}.*waiting for [0-9A-F]+/[0-9A-F]+")


class ConnectionReclaimer:
    """Watches the commits of a primary through the titles of its processes."""

    def __init__(self, server: PostgresServer) -> None:
        self._server = server
        self._waiting_since: dict[tuple[int, str], float] = {}

    async def reclaim_if_stalled(self, error: QueryFailed) -> None:
        """After a refused login, replace one session of a client with one of hasys if commits hang."""
        if error.sqlstate != TOO_MANY_CONNECTIONS:
            return
        server = self._server
        own = {server.session.pid, server.sync_session.pid, server.shared_session.pid}
        titles = {pid: title for pid, title in server.read_process_titles().items() if pid not in own}
        if (victim := self.select_session(titles, anyio.current_time())) is None:
            return
        log.warning("commits hang and no connection is free; ending session %d (%s)", victim, titles[victim])
        with suppress(ProcessLookupError):
            os.kill(victim, signal.SIGTERM)
        session = server.sync_session if server.session.pid else server.session
        async for _ in Attempts(CONNECT_SECONDS, POLL_SECONDS):
            with suppress(QueryFailed):
                await session.query("select")
                return
        self._waiting_since.clear()  # A client was faster. Wait again, so that sessions do not end in a burst.

    def select_session(self, titles: Mapping[int, str], now: float) -> int | None:
        """Return the newest idle session, or else the newest waiting one. Return None unless a commit hangs."""
        waiting = [entry for entry in titles.items() if _WAITING.fullmatch(entry[1])]
        self._waiting_since = {entry: self._waiting_since.get(entry, now) for entry in waiting}
        if now < min(self._waiting_since.values(), default=now) + STALL_SECONDS:
            return None
        idle = [pid for pid, title in titles.items() if _IDLE.fullmatch(title)]
        return max(idle or [pid for pid, _ in waiting], key=lambda pid: started_at(pid) or 0)
