"""Run a short form of ``make databases``: one power loss of a PostgreSQL server on a shared disk."""

import pytest

from tests.proofs import proves
from tests.support.databases.harness import RECOVERY_SECONDS, shared_disk_database
from tests.support.databases.postgresql import BIN_DIR, CONNINFO, MANIFEST, init_database

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@proves("B4")
def test_database_starts_on_the_standby_with_every_acknowledged_row() -> None:
    insert = f'{BIN_DIR}/psql -qX "{CONNINFO}" -c "insert into t values ($n)" && sleep 0.1'
    query = (f"{BIN_DIR}/psql", "-qXtA", CONNINFO, "-c", "select n from t")
    with shared_disk_database(init_database, MANIFEST, "postgres", insert, query) as database:
        active = database.cluster.wait_redundant("db", RECOVERY_SECONDS)
        database.wait_for_writes()
        database.inject_fault("power", active)
        database.wait_for_writes()
        assert database.cluster.wait_running("db") != active
        assert database.acknowledged_rows() - database.read_rows() == set()
