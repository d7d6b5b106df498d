"""Questions to the server of this node, through its socket.

Its library is imported when the first copy runs: an agent without one does not pay for it.
"""

from __future__ import annotations

import functools
import importlib
from typing import Any

import anyio

from hasys.model.errors import HasysError
from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.settings import DATABASE, FALLBACK_DATABASE, ROLE

QUERY_TIMEOUT_SECONDS = 5.0
"""Seconds that an answer may take."""
SESSION_SETTINGS = {
    "default_transaction_isolation": "read committed",  # a hot standby refuses serializable transactions
    "default_transaction_read_only": "off",
    "exit_on_error": "off",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "search_path": "pg_catalog",
}
"""Settings for every session of hasys, which must work whatever defaults the user has chosen for applications."""
_BASE_SETTINGS = {**SESSION_SETTINGS, "lc_messages": "C", "application_name": "hasys"}


_NO_DATABASE_SQLSTATES = ("3D000", "55000")
"""Codes of an error that says so."""
_REJECTION_SQLSTATES = ("53300", "28")
"""Codes of errors (too many connections; who asks is not let in) that say nothing against the server."""


class QueryFailed(HasysError):
    """The server did not answer, or answered with an error."""

    def __init__(self, message: str, sqlstate: str = "") -> None:
        """``sqlstate``: of PostgreSQL, if it answered."""
        super().__init__(message)
        self.sqlstate = sqlstate
        self.may_serve_others = sqlstate.startswith(_REJECTION_SQLSTATES)
        """Others may be served all the same."""


@functools.cache
def _asyncpg() -> Any:
    return importlib.import_module("asyncpg")


def _error_types() -> tuple[type[Exception], ...]:
    """The last one: the server said that it ends while the next question was on its way."""
    library = _asyncpg()
    return OSError, TimeoutError, library.PostgresError, library.InterfaceError, library.InternalClientError


class Session:
    """A connection that is made when it is needed, and anew after each trouble."""

    def __init__(self, cluster: PostgresCluster, *, synchronous: bool = False, server_defaults: bool = False) -> None:
        """``synchronous``: its commits wait for a partner as those of clients do; else they are only on this disk.
        ``server_defaults``: with the settings that the server has for everybody."""
        self._cluster = cluster
        self.role = ROLE
        self._settings = (
            {**_BASE_SETTINGS, "synchronous_commit": "on" if synchronous else "local"} if not server_defaults else {}
        )
        self._connection: Any = None

    @property
    def pid(self) -> int:
        """The process that serves it."""
        return int(self._connection.get_server_pid()) if self._connection is not None else 0

    async def query(self, sql: str, *values: object, timeout: float = QUERY_TIMEOUT_SECONDS) -> list[Any]:
        """The rows of the answer. Raises :class:`QueryFailed`."""
        try:
            with anyio.fail_after(timeout):
                await self.connect()
                return list(await self._connection.fetch(sql, *values))
        except _error_types() as e:
            self.close()
            sqlstate = getattr(e, "sqlstate", None) or ""
            raise QueryFailed(f"{self._cluster.name} does not answer: {str(e) or type(e).__name__}", sqlstate) from None
        except BaseException:
            self.close()  # cancelled in the middle of an answer
            raise

    async def query_value(self, sql: str, *values: object, timeout: float = QUERY_TIMEOUT_SECONDS) -> Any:
        """The first value of the first row."""
        return (await self.query(sql, *values, timeout=timeout))[0][0]

    async def connect(self) -> None:
        if self._connection is not None and not self._connection.is_closed():
            return
        try:
            self._connection = await self._connect(DATABASE)
        except _asyncpg().PostgresError as e:
            if e.sqlstate not in _NO_DATABASE_SQLSTATES:
                raise
            self._connection = await self._connect(FALLBACK_DATABASE)

    async def _connect(self, database: str) -> Any:
        return await _asyncpg().connect(
            host=str(self._cluster.socket_dir),
            port=self._cluster.port,
            user=self.role,
            database=database,
            server_settings=self._settings,
        )

    def close(self) -> None:
        """At once; what it asked last may go on in the server."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.terminate()
