"""Run the unit tests of the manager's event store against an external PostgreSQL instead of the local file."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import sqlalchemy as sa

from hasys.manager.database import Database
from hasys.manager.database.tables import EVENT_TERMS, EVENT_WATERMARKS, EVENTS
from hasys.manager.history.event_store import EventStore
from tests.databases.test_postgresql import BIN_DIR
from tests.unit.manager import test_event_store as unit_tests

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases"),
]
globals().update(
    {name: value for name, value in vars(unit_tests).items() if name.startswith("test_") or name == "events"}
)


@pytest.fixture(scope="module")
def server() -> Iterator[Database]:
    """Yield a PostgreSQL database that listens only on a Unix socket in its own directory.

    The directory is not one of pytest's, because those are inaccessible to other users.
    """
    with tempfile.TemporaryDirectory(prefix="hasys-postgresql-") as name:
        directory, as_postgres = Path(name), list[str]()
        if os.geteuid() == 0:
            as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--"]
            shutil.chown(directory, "postgres", "postgres")
        data = directory / "data"
        initdb = [*as_postgres, BIN_DIR / "initdb", "-D", data, "-A", "trust", "-U", "hasys", "-E", "UTF8"]
        subprocess.run(initdb, check=True, capture_output=True, cwd=directory)
        settings = f"-c listen_addresses= -c unix_socket_directories={directory} -c fsync=off"
        pg_ctl = [*as_postgres, BIN_DIR / "pg_ctl", "-D", data, "-w"]
        start = [*pg_ctl, "-l", directory / "log", "-o", settings, "start"]
        subprocess.run(start, check=True, capture_output=True, cwd=directory)
        try:
            database = Database(f"postgresql+psycopg://hasys@/postgres?host={directory}")
            yield database
            database.close()
        finally:
            subprocess.run([*pg_ctl, "-m", "immediate", "stop"], check=True, capture_output=True, cwd=directory)


@pytest.fixture
async def database(server: Database) -> Database:
    """Return the database with empty event tables."""

    def clear(connection: sa.Connection) -> None:
        for table in (EVENTS, EVENT_TERMS, EVENT_WATERMARKS):
            connection.execute(sa.delete(table))

    await server.transact(clear)
    return server


async def test_statistics_report_the_size_on_disk(database: Database) -> None:
    count, size, first = await EventStore(database).statistics()
    assert (count, first) == (0, None)
    assert size > 0
