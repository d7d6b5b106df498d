"""A short form of ``make databases``: one power loss under a PostgreSQL on a shared disk."""

from __future__ import annotations

import pytest

from tests.databases.conftest import PROGRESS, stage
from tests.databases.test_postgresql import BINARIES, CONNECTION, DATABASE, fill
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@proves("B4")
def test_database_starts_on_the_standby_with_every_acknowledged_row() -> None:
    insert = f'{BINARIES}/psql -qX "{CONNECTION}" -c "insert into t values ($n)" && sleep 0.1'
    query = (f"{BINARIES}/psql", "-qXtA", CONNECTION, "-c", "select n from t")
    with stage(fill, DATABASE, "postgres", insert, query) as database:
        active = database.cluster.wait_redundant("db", PROGRESS)
        database.progress()
        database.fault("power", active)
        database.progress()
        assert database.cluster.wait_running("db") != active
        assert database.written() - database.rows() == set()
