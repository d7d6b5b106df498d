"""A fixture that provides the manager's database on a PostgreSQL server."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.manager.database import Database
from tests.support.databases.postgresql import BIN_DIR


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
