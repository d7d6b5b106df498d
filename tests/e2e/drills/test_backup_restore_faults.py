"""Test backups and restores with lost nodes, without a witness, in quorum mode and with a repository that hangs."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests.support.databases.harness import RECOVERY_SECONDS
from tests.support.databases.restore import BackedUpDatabase, backed_up_database
from tests.support.lab.instrumented import Cluster
from tests.support.messages import pattern

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not database.version(), reason="needs Debian's PostgreSQL"),
]

NO_SCHEDULE = ("--full-every", "0s")
MOVE_SECONDS = 60.0
"""The timeout for a move. It is shorter than the 120 s for which hasys waits for a repository."""


def restore(db: BackedUpDatabase, *options: str) -> dict[str, Any]:
    output = db.cluster.hasys("postgresql", "restore", "db", *options, "--yes", "-o", "json", timeout=240)
    return dict(json.loads(output))


def insert(db: BackedUpDatabase, row: int) -> str:
    """Commit a row, and return the time right after that."""
    db.sql(f"insert into t values ({row})")
    return db.sql("select clock_timestamp()")[0]


def rows(db: BackedUpDatabase) -> list[int]:
    return [int(row) for row in db.sql("select n from t order by n")]


def running_backup(db: BackedUpDatabase) -> str:
    return str(json.loads(db.cluster.hasys("postgresql", "backup", "list", "db", "-o", "json"))["running"])


def wait_until_lost(db: BackedUpDatabase, node: str) -> None:
    db.cluster.wait_now(
        lambda status: any((n["name"], n["state"]) == (node, "Lost") for n in status["nodes"]), 60, f"{node} to be lost"
    )


def archive_all_wal(db: BackedUpDatabase) -> None:
    (name,) = db.sql("select pg_walfile_name(pg_switch_wal())")
    until(lambda: any(db.repository.glob(f"archive/*/*/*/{name}-*.zst")), 60, f"{name} to be archived")


@contextmanager
def hanging(repository: Path) -> Iterator[None]:
    """Make every pgBackRest command hang, as on a share whose server is down. Opening a FIFO waits for a writer."""
    files = [next(repository.glob(f"{kind}/*/{kind}.info")) for kind in ("archive", "backup")]
    for file in files:
        shutil.copy(file, file.with_suffix(".saved"))
        os.mkfifo(fifo := file.with_suffix(".fifo"))
        for path in (file.with_suffix(".saved"), fifo):
            shutil.chown(path, "postgres", "postgres")
        fifo.replace(file)
    yield
    for file in files:
        writer = os.open(file, os.O_RDWR)
        file.with_suffix(".saved").replace(file)
        os.close(writer)


def test_a_dry_run_changes_nothing_and_an_outdated_node_needs_accept_loss() -> None:
    with backed_up_database(*NO_SCHEDULE) as db:
        cluster, lab = db.cluster, db.cluster.lab
        first, started = insert(db, 1), db.sql("select pg_postmaster_start_time()")
        insert(db, 2)
        result = restore(db, "--time", first, "--dry-run")
        assert (result["node"], result["restored"], result["complete"]) == ("n1", False, True)
        assert (rows(db), db.sql("select pg_postmaster_start_time()")) == ([1, 2], started)
        assert not [*cluster.machine("n1").disk.glob("var-lib-postgresql/*/main.hasys-restore/*")]

        lab.power_off("n2")
        insert(db, 3)
        archive_all_wal(db)
        insert(db, 4)
        lab.power_off("n1")
        lab.power_on("n2")
        until(lambda: cluster.on_node("n2", "config", "get", "groups").returncode == 0, 90, "a majority")
        wait_until_lost(db, "n1")
        with pytest.raises(CommandFailed, match=pattern("postgresql_restore.needs_accept_loss")):
            restore(db, "--latest")
        result = restore(db, "--latest", "--accept-loss")
        assert (result["node"], result["restored"], result["complete"]) == ("n2", True, False)
        assert rows(db) == [1, 2, 3]

        insert(db, 5)
        lab.power_on("n1")
        db.wait_for_standbys(1)
        assert [*cluster.machine("n1").disk.glob("var-lib-postgresql/*/main.quarantine/*/*/PG_VERSION")]
        cluster.hasys("switchover", "db", "--to", "n1", timeout=MOVE_SECONDS)
        assert rows(db) == [1, 2, 3, 5]


def test_two_nodes_without_a_witness_restore_on_either_node() -> None:
    two_nodes = partial(Cluster, witness=None, options=("--policy", "safe"))
    with backed_up_database(*NO_SCHEDULE, create_cluster=two_nodes) as db:
        first = insert(db, 1)
        insert(db, 2)
        assert restore(db, "--time", first)["node"] == "n1"
        assert rows(db) == [1]
        db.wait_for_standbys(1)
        insert(db, 3)
        assert restore(db, "--latest", "--node", "n2")["complete"]
        assert rows(db) == [1, 3]
        db.wait_for_standbys(1)

        db.cluster.lab.power_off("n1")  # The primary continues without a majority, and so must its archiving.
        insert(db, 4)
        archive_all_wal(db)
        db.cluster.lab.power_on("n1")
        db.wait_for_standbys(1)
        db.back_up()
        db.cluster.hasys("switchover", "db", "--to", "n1", timeout=MOVE_SECONDS)
        assert rows(db) == [1, 3, 4]


def test_three_replicas_in_quorum_mode_restore_across_a_failover() -> None:
    three_nodes = partial(Cluster, nodes=("n1", "n2", "n3"), witness=None, profile="wan")
    with backed_up_database(*NO_SCHEDULE, create_cluster=three_nodes) as db:
        cluster = db.cluster
        cluster.hasys("postgresql", "replication", "db", "--mode", "quorum", timeout=90)
        db.wait_for_standbys(2)
        db.back_up()
        insert(db, 1)
        cluster.lab.power_off("n1")
        until(lambda: cluster.group("db")["active"] not in ("n1", "", None), RECOVERY_SECONDS, "a failover")
        cluster.lab.power_on("n1")
        db.wait_for_standbys(2)
        second = insert(db, 2)
        insert(db, 3)
        with pytest.raises(CommandFailed, match=pattern("postgresql_restore.node_not_in_sync")):
            restore(db, "--latest", "--node", "n1")
        active = restore(db, "--time", second)["node"]
        assert rows(db) == [1, 2]
        db.wait_for_standbys(2)
        insert(db, 4)
        cluster.lab.power_off(active)
        until(lambda: cluster.group("db")["active"] not in (active, "", None), RECOVERY_SECONDS, "a failover")
        cluster.wait_running("db", timeout=RECOVERY_SECONDS)
        assert rows(db) == [1, 2, 4]


def test_a_repository_that_hangs_blocks_no_move_and_leaves_no_gap() -> None:
    with backed_up_database(*NO_SCHEDULE) as db:
        cluster = db.cluster
        with hanging(db.repository):
            insert(db, 1)
            db.sql("select pg_switch_wal()")
            cluster.lab.client.spawn(*cluster.command("postgresql", "backup", "run", "db"))
            until(lambda: running_backup(db), 30, "the backup to begin")
            cluster.hasys("switchover", "db", "--to", "n2", timeout=MOVE_SECONDS)
            cluster.wait_redundant("db", MOVE_SECONDS)
            insert(db, 2)
            db.sql("select pg_switch_wal()")
            insert(db, 3)
            cluster.lab.power_off("n2")
            cluster.wait_running("db", active="n1", timeout=MOVE_SECONDS)
            cluster.lab.power_on("n2")
            cluster.wait_redundant("db", MOVE_SECONDS)
            insert(db, 4)
        assert restore(db, "--latest")["complete"]
        assert rows(db) == [1, 2, 3, 4]
        assert "WalArchiveGap" not in cluster.hasys("events", "db", "-o", "json")
