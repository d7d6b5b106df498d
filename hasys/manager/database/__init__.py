"""The manager's database: a SQLite file in the data directory, or an external PostgreSQL server."""

import asyncio
import logging
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from alembic.util.exc import CommandError
from sqlalchemy.exc import ArgumentError, DBAPIError, NoSuchModuleError

from hasys.manager.database.seal import Seal
from hasys.manager.database.tables import AUDIT_LOG
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable

BUSY_TIMEOUT_SECONDS = 5.0
"""How long a SQLite statement waits for the write lock of another process."""


class Database:
    """Runs transactions in worker threads: ``await database.transact(lambda connection: ...)``."""

    def __init__(self, url: str, busy_timeout: float = BUSY_TIMEOUT_SECONDS, serial_file: Path | None = None) -> None:
        """Open the database and migrate its schema to this version. Raises ``Refused`` if it cannot be used.

        With a ``serial_file``, which only one process may use, a removed or older SQLite file is refused.
        """
        try:
            self._engine = sa.create_engine(url, **_engine_options(url, busy_timeout))
        except (ArgumentError, NoSuchModuleError, ModuleNotFoundError) as error:
            raise Refused(
                msg(
                    "manager_database.url_invalid",
                    "--database: {output}; use sqlite:////PATH or postgresql+psycopg://...",
                    output=error,
                )
            ) from None
        self.warning = ""
        """The damage that this process has found last."""
        self._seal: Seal | None = None
        if self._engine.dialect.name == "sqlite":
            sa.event.listen(self._engine, "connect", _configure_sqlite)
        try:
            self._migrate()
            if self._engine.dialect.name == "sqlite":
                self._seal = Seal(self._engine, serial_file, self.record_damage)
        except Refused:
            self.close()
            raise
        except DBAPIError as error:
            self.close()
            raise Refused(
                msg(
                    "manager_database.open_failed",
                    "cannot open the web manager's database: {output}",
                    output=self._describe(error),
                )
            ) from None

    def _migrate(self) -> None:
        logging.getLogger("alembic").setLevel(logging.WARNING)
        config = Config()
        config.set_main_option("script_location", "hasys.manager.database:migrations")
        config.set_main_option("path_separator", "os")
        with self._engine.begin() as connection:
            config.attributes["connection"] = connection
            try:
                command.upgrade(config, "head")
            except CommandError:
                raise Refused(
                    msg(
                        "manager_database.newer_version",
                        "the web manager's database was written by a newer version; run that version instead",
                    )
                ) from None

    async def transact[Result](self, work: Callable[[sa.Connection], Result]) -> Result:
        """Run ``work`` in one transaction and return its result.

        Raises ``Unavailable`` if the disk is full or if the database is locked or unreachable.
        """
        return await asyncio.to_thread(self._run_transaction, work)

    def _run_transaction[Result](self, work: Callable[[sa.Connection], Result]) -> Result:
        try:
            with self._seal.begin() if self._seal else self._engine.begin() as connection:
                return work(connection)
        except sa.exc.IntegrityError:
            raise
        except DBAPIError as error:
            raise Unavailable(
                msg(
                    "manager_database.unavailable",
                    "the web manager's database is unavailable: {output}",
                    output=self._describe(error),
                )
            ) from None

    def record_damage(self, connection: sa.Connection, text: str) -> None:
        """Report a damaged file in the log, in the audit log and in the web interface."""
        logging.getLogger("hasys.manager").error("%s", text)
        self.warning, row = text, {"person": "hasys manager", "what": str.__str__(text), "address": ""}
        connection.execute(sa.insert(AUDIT_LOG).values(time=sa.extract("epoch", sa.func.now()), **row))

    def _describe(self, error: DBAPIError) -> str:
        summary = str(error.orig).strip().partition("\n")[0]
        if getattr(error.orig, "sqlite_errorcode", 0) & 0xFF not in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
            return summary
        return msg(
            "manager_database.damaged",
            "{path} is damaged ({output}); stop the manager, remove manager.serial, and restore the file from a "
            "backup or move it away to start without users and history",
            path=self._engine.url.database,
            output=summary,
        )

    def close(self) -> None:
        self._engine.dispose()


def _engine_options(url: str, busy_timeout: float) -> dict[str, Any]:
    return {"connect_args": {"timeout": busy_timeout}} if url.startswith("sqlite") else {"pool_pre_ping": True}


def _configure_sqlite(connection: Any, _record: object) -> None:
    """Configure a new connection so that writers do not block readers and commits survive a power failure."""
    cursor = connection.cursor()
    for setting in ("journal_mode=WAL", "synchronous=FULL", "foreign_keys=ON"):
        cursor.execute(f"PRAGMA {setting}")
    cursor.close()
