"""Get a connection back on a primary whose clients took those of hasys, as they can while the agent restarts.

The server keeps serving without the agent, until its synchronous standby fails. Commits then wait for the agent, and
their sessions never free a connection. Only in that case is a client's session ended.
"""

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

_LOCKED_OUT = re.compile(rf"{_CLIENT}.* waiting")
"""The title of a session that waits for a lock, such as that of a row whose commit hangs."""


class ConnectionReclaimer:
    """Watches the commits of a primary through the titles of its processes."""

    def __init__(self, server: PostgresServer) -> None:
        self._server = server
        self._waiting_since: dict[tuple[int, str], float] = {}
        self._count = 1
        """The number of sessions to end at once. It doubles whenever clients take all the freed connections."""

    async def reclaim_if_stalled(self, error: QueryFailed) -> None:
        """After a refused login, end sessions of clients to make room for one of hasys if commits hang."""
        if error.sqlstate != TOO_MANY_CONNECTIONS:
            return
        server = self._server
        own = {server.session.pid, server.sync_session.pid, server.shared_session.pid}
        titles = {pid: title for pid, title in server.read_process_titles().items() if pid not in own}
        if not (victims := self.select_sessions(titles, anyio.current_time())):
            self._count = 1
            return
        for victim in victims:
            log.warning("commits hang and no connection is free; ending session %d (%s)", victim, titles[victim])
            with suppress(ProcessLookupError):
                os.kill(victim, signal.SIGTERM)
        session = server.sync_session if server.session.pid else server.session
        async for _ in Attempts(CONNECT_SECONDS, POLL_SECONDS):
            try:
                await session.query("select")
                self._count = 1
                return
            except QueryFailed as e:
                error = e
        if error.sqlstate == TOO_MANY_CONNECTIONS:
            self._count = 2 * len(victims)
        else:  # Further connections would not help.
            self._waiting_since.clear()

    def select_sessions(self, titles: Mapping[int, str], now: float) -> list[int]:
        """If a commit hangs, choose among idle sessions, then lock waiters, then commits, each the newest first."""
        waiting = [entry for entry in titles.items() if _WAITING.fullmatch(entry[1])]
        self._waiting_since = {entry: self._waiting_since.get(entry, now) for entry in waiting}
        if now < min(self._waiting_since.values(), default=now) + STALL_SECONDS:
            return []
        newest = sorted(titles, key=lambda pid: started_at(pid) or 0, reverse=True)
        candidates = [pid for kind in (_IDLE, _LOCKED_OUT, _WAITING) for pid in newest if kind.fullmatch(titles[pid])]
        return candidates[: self._count]
