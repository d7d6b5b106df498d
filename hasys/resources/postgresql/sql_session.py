"""Query the local server through its Unix socket.

The client library is imported when the first replica runs, so an agent without a replica does not pay for it.
"""

from typing import Any

import anyio
lazy import asyncpg

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.settings import DATABASE, FALLBACK_DATABASE, ROLE

QUERY_TIMEOUT_SECONDS = 5.0
"""The default timeout for a query."""
_COMMON_SETTINGS = {
    "default_transaction_isolation": "read committed",  # A hot standby refuses serializable transactions.
    "default_transaction_read_only": "off",
    "exit_on_error": "off",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "search_path": "pg_catalog",
}
_NEWER_TIMEOUTS = {"idle_session_timeout": 14, "transaction_timeout": 17}
"""The first version that has each timeout. An older server refuses a connection that sets it."""
_NO_DATABASE_SQLSTATES = ("3D000", "55000")
"""The SQLSTATEs for a database that does not exist or does not accept connections."""
TOO_MANY_CONNECTIONS = "53300"
_REJECTION_SQLSTATES = (TOO_MANY_CONNECTIONS, "28")
"""The SQLSTATE prefixes for too many connections and for a denied login. Neither means that the server is faulty."""


def session_settings(version: int = 0) -> dict[str, str]:
    """Return the settings with which a session works whatever defaults the user has chosen for applications.

    Without the server's major version, return those that every supported version accepts.
    """
    return _COMMON_SETTINGS | {name: "0" for name, first in _NEWER_TIMEOUTS.items() if version >= first}


def session_options(version: int = 0) -> str:
    """Return :func:`session_settings` as a value for ``PGOPTIONS``."""
    return " ".join(f"-c {name}=" + value.replace(" ", "\\ ") for name, value in session_settings(version).items())


class QueryFailed(HasysError):
    """The server did not answer, or answered with an error."""

    def __init__(self, message: str, sqlstate: str = "") -> None:
        """Create the error. ``sqlstate`` is PostgreSQL's error code, or "" if the server did not answer."""
        super().__init__(message)
        self.sqlstate = sqlstate
        self.may_serve_others = sqlstate.startswith(_REJECTION_SQLSTATES)
        """Whether the server may be serving other clients despite this error."""


def _error_types() -> tuple[type[Exception], ...]:
    """Return the exceptions that a query can raise.

    ``InternalClientError`` occurs when the server announces its shutdown while the next query is in flight.
    """
    return OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError


class Session:
    """A connection that is opened on demand, and reopened after every error."""

    def __init__(
        self, cluster: PostgresCluster, *, synchronous: bool = False, server_defaults: bool = False, database: str = ""
    ) -> None:
        """Create the session without connecting.

        If ``synchronous`` is true, commits wait for the synchronous standby like those of clients. Otherwise they are
        flushed only locally. If ``server_defaults`` is true, the session overrides no settings. ``database`` selects
        another database than the one that hasys normally uses.
        """
        self._cluster, self._database = cluster, database
        self.role = ROLE
        own = {"lc_messages": "C", "application_name": "hasys", "synchronous_commit": "on" if synchronous else "local"}
        self._settings = {} if server_defaults else session_settings(cluster.version) | own
        self._connection: Any = None

    @property
    def pid(self) -> int:
        """The PID of the session's backend, or 0 if it is not connected."""
        return int(self._connection.get_server_pid()) if self._connection is not None else 0

    async def query(self, sql: str, *values: object, timeout: float = QUERY_TIMEOUT_SECONDS) -> list[Any]:
        """Run ``sql`` and return its rows. Raise :class:`QueryFailed` on failure."""
        try:
            with anyio.fail_after(timeout):
                await self.connect()
                return list(await self._connection.fetch(sql, *values))
        except _error_types() as e:
            self.close()
            sqlstate = getattr(e, "sqlstate", None) or ""
            raise QueryFailed(
                msg(
                    "postgresql.query_failed",
                    "query on PostgreSQL {cluster} failed: {output}",
                    cluster=self._cluster.name,
                    output=str(e) or type(e).__name__,
                ),
                sqlstate,
            ) from None
        except BaseException:
            self.close()  # Cancelled in the middle of a response.
            raise

    async def query_value(self, sql: str, *values: object, timeout: float = QUERY_TIMEOUT_SECONDS) -> Any:
        """Run ``sql`` and return the first value of the first row."""
        return (await self.query(sql, *values, timeout=timeout))[0][0]

    async def connect(self) -> None:
        if self._connection is not None and not self._connection.is_closed():
            return
        try:
            self._connection = await self._connect(self._database or DATABASE)
        except asyncpg.PostgresError as e:
            if self._database or e.sqlstate not in _NO_DATABASE_SQLSTATES:
                raise
            self._connection = await self._connect(FALLBACK_DATABASE)

    async def _connect(self, database: str) -> Any:
        return await asyncpg.connect(
            host=str(self._cluster.socket_dir),
            port=self._cluster.port,
            user=self.role,
            database=database,
            server_settings=self._settings,
        )

    def close(self) -> None:
        """Close the connection at once. The last query may continue to run in the server."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.terminate()


class SharedSession(Session):
    """A session for several tasks, whose queries take turns. They must not open a transaction."""

    def __init__(self, cluster: PostgresCluster) -> None:
        super().__init__(cluster)
        self._lock = anyio.Lock()

    async def query(self, sql: str, *values: object, timeout: float = QUERY_TIMEOUT_SECONDS) -> list[Any]:
        async with self._lock:
            return await super().query(sql, *values, timeout=timeout)
