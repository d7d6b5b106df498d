"""Test that Debian's databases lose no acknowledged commit in a replicated directory on local disks."""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, group_manifest
from tests.proofs import proves
from tests.support.databases import mariadb, postgresql
from tests.support.databases.harness import VIP, DatabaseHarness, start_writer
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

FAULTS = ("power", "kill", "switchover", "cut", "freeze")


@contextmanager
def directory_database(
    initialize: Callable[[Path], None], database: str, process: str, insert: str, query: Sequence[str], write_mode: str
) -> Iterator[DatabaseHarness]:
    """Like :func:`tests.support.databases.harness.shared_disk_database`, but with a replicated directory."""
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        mount_point = lab.record.data / "shared"
        mount_point.mkdir()
        for name in cluster.nodes:
            machine = cluster.machine(name)
            local = machine.disk / "shared"
            local.mkdir()
            machine.devices[str(mount_point)] = str(local)
            machine.run("mount", "--bind", str(local), str(mount_point))
        subprocess.run(["mount", "--bind", str(cluster.machine("n1").disk / "shared"), str(mount_point)], check=True)
        try:
            initialize(mount_point)
        finally:
            subprocess.run(["umount", str(mount_point)], check=True)
        cluster.wait_ready()
        cluster.apply(
            group_manifest("db")
            + "---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: disk, group: db}\n"
            + f"spec: {{path: {mount_point}, writeMode: {write_mode}}}\n"
            + address_manifest(f"{VIP}/24", name="db-ip", group="db")
            + database.replace("{point}", str(mount_point))
        )
        cluster.wait_running("db", timeout=60)
        yield start_writer(cluster, process, insert, query)
        lab.holders.assert_never_two()


@proves("D2")
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("write_mode", ["WriteThrough", "WriteBack"])
@pytest.mark.skipif(not (postgresql.BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_d2_postgresql_in_a_replicated_directory_loses_no_acknowledged_commit(write_mode: str) -> None:
    connection = postgresql.CONNINFO
    insert = f'psql -qX "{connection}" -c "insert into t values ($n)"'
    query = ("psql", "-qXtA", connection, "-c", "select n from t")
    with directory_database(
        postgresql.init_database, postgresql.MANIFEST, "postgres", insert, query, write_mode
    ) as harness:
        harness.run_faults(FAULTS)


@proves("D2")
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("write_mode", ["WriteThrough", "WriteBack"])
@pytest.mark.skipif(not mariadb.MARIADBD.exists(), reason="needs MariaDB: make databases")
def test_d2_mariadb_in_a_replicated_directory_loses_no_acknowledged_commit(write_mode: str) -> None:
    connection = f"--no-defaults -h {VIP} -u w --connect-timeout=2 d"
    insert = f'mariadb {connection} -e "insert into t values ($n)"'
    query = ("mariadb", *connection.split(), "-NBe", "select n from t")
    with directory_database(mariadb.init_database, mariadb.MANIFEST, "mariadbd", insert, query, write_mode) as harness:
        harness.run_faults(FAULTS)
