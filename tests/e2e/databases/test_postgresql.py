"""Test that Debian's PostgreSQL on a shared disk loses no acknowledged commit over repeated kills and moves."""

import pytest

from tests.proofs import proves
from tests.support.databases.harness import shared_disk_database
from tests.support.databases.postgresql import BIN_DIR, CONNINFO, MANIFEST, init_database


@proves("B4")
@pytest.mark.timeout(3600)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_b4_postgresql_on_a_shared_disk_loses_no_acknowledged_commit() -> None:
    insert = f'psql -qX "{CONNINFO}" -c "insert into t values ($n)"'
    query = ("psql", "-qXtA", CONNINFO, "-c", "select n from t")
    with shared_disk_database(init_database, MANIFEST, "postgres", insert, query) as harness:
        harness.run_faults()
