"""Questions to the server of this node, through its socket.

Its library is imported when the first copy runs: an agent without one does not pay for it.
"""

from __future__ import annotations

import functools
import importlib
from typing import Any

import anyio

from hasys.model.errors import HasysError
from hasys.postgresql.cluster import Cluster
from hasys.postgresql.settings import DATABASE, ROLE, SPARE

ANSWER = 5.0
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
_ALWAYS = {**SESSION_SETTINGS, "lc_messages": "C", "application_name": "hasys"}


_NO_DATABASE = ("3D000", "55000")
"""Codes of an error that says so."""
_SERVES = ("53300", "28")
"""Codes of errors (too many connections; who asks is not let in) that say nothing against the server."""


class Unanswered(HasysError):
    """The server did not answer, or answered with an error."""

    def __init__(self, text: str, code: str = "") -> None:
        """``code``: of PostgreSQL, if it answered."""
        super().__init__(text)
        self.code = code
        self.serves = code.startswith(_SERVES)
        """Others may be served all the same."""


@functools.cache
def _library() -> Any:
    return importlib.import_module("asyncpg")


def _troubles() -> tuple[type[Exception], ...]:
    """The last one: the server said that it ends while the next question was on its way."""
    library = _library()
    return OSError, TimeoutError, library.PostgresError, library.InterfaceError, library.InternalClientError


class Session:
    """A connection that is made when it is needed, and anew after each trouble."""

    def __init__(self, cluster: Cluster, *, waits: bool = False, plain: bool = False) -> None:
        """``waits``: its commits wait for a partner as those of clients do; else they are only on this disk.
        ``plain``: with the settings that the server has for everybody."""
        self._cluster = cluster
        self.role = ROLE
        self._settings = {**_ALWAYS, "synchronous_commit": "on" if waits else "local"} if not plain else {}
        self._connection: Any = None

    @property
    def pid(self) -> int:
        """The process that serves it."""
        return int(self._connection.get_server_pid()) if self._connection is not None else 0

    async def ask(self, question: str, *values: object, within: float = ANSWER) -> list[Any]:
        """The rows of the answer. Raises :class:`Unanswered`."""
        try:
            with anyio.fail_after(within):
                await self.connect()
                return list(await self._connection.fetch(question, *values))
        except _troubles() as e:
            self.close()
            code = getattr(e, "sqlstate", None) or ""
            raise Unanswered(f"{self._cluster.name} does not answer: {str(e) or type(e).__name__}", code) from None
        except BaseException:
            self.close()  # cancelled in the middle of an answer
            raise

    async def one(self, question: str, *values: object, within: float = ANSWER) -> Any:
        """The first value of the first row."""
        return (await self.ask(question, *values, within=within))[0][0]

    async def connect(self) -> None:
        if self._connection is not None and not self._connection.is_closed():
            return
        try:
            self._connection = await self._connect(DATABASE)
        except _library().PostgresError as e:
            if e.sqlstate not in _NO_DATABASE:
                raise
            self._connection = await self._connect(SPARE)

    async def _connect(self, database: str) -> Any:
        return await _library().connect(
            host=str(self._cluster.socket),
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
