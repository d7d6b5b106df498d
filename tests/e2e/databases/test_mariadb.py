"""Test that Debian's MariaDB on a shared disk loses no acknowledged commit over repeated kills and moves."""

import pytest

from tests.proofs import proves
from tests.support.databases.harness import VIP, shared_disk_database
from tests.support.databases.mariadb import MANIFEST, MARIADBD, init_database


@proves("B4")
@pytest.mark.timeout(3600)
@pytest.mark.skipif(not MARIADBD.exists(), reason="needs MariaDB: make databases")
def test_b4_mariadb_on_a_shared_disk_loses_no_acknowledged_commit() -> None:
    connection = f"--no-defaults -h {VIP} -u w --connect-timeout=2 d"
    insert = f'mariadb {connection} -e "insert into t values ($n)"'
    with shared_disk_database(
        init_database, MANIFEST, "mariadbd", insert, ("mariadb", *connection.split(), "-NBe", "select n from t")
    ) as harness:
        harness.run_faults()
