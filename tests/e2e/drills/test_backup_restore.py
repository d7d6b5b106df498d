"""Test restores and drills from a backup on a real cluster, with the commands that an administrator types."""

from __future__ import annotations

import json
import subprocess

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.shell import until
from tests.support.databases.restore import backed_up_database
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not database.version(), reason="needs Debian's PostgreSQL"),
]


def test_a_restore_undoes_a_mistake_and_the_standby_follows() -> None:
    with backed_up_database("--full-every", "0s") as db:
        db.sql("insert into t values (1)")
        (before,) = db.sql("select now()")
        db.sql("drop table t")
        result = json.loads(
            db.cluster.hasys("postgresql", "restore", "db", "--time", before, "--yes", "-o", "json", timeout=180)
        )
        assert (result["node"], result["restored"], result["complete"]) == ("n1", True, True)
        assert db.sql("select n from t") == ["1"]
        db.cluster.wait_redundant("db", timeout=120)
        db.cluster.hasys("switchover", "db", timeout=60)
        assert db.sql("select n from t") == ["1"]


@pytest.mark.deep
def test_a_drill_starts_the_backup_and_fails_if_it_is_damaged() -> None:
    with backed_up_database("--full-every", "0s") as db:
        cluster, standby = db.cluster, db.cluster.machine("n2")
        db.sql("insert into t values (1)")
        db.back_up()
        db.sql("insert into t values (2)")  # Only the replicas have this row.
        script = 'test -z "$HASYS_DRILL" || test "$(psql -XtAc "select count(*) from t")" = 1'
        spec = {"script": {"command": ["sh", "-c", script], "user": "postgres"}}
        monitor = {"apiVersion": "hasys/v1", "kind": "Monitor", "metadata": {"name": "rows", "group": "db"}}
        cluster.apply(json.dumps({**monitor, "spec": spec}))

        report = json.loads(cluster.hasys("drill", "db", "--from-backup", "-o", "json", timeout=180))
        outcomes = {step["kind"]: step["outcome"] for step in report["steps"]}
        assert outcomes["Backup"] == outcomes["PostgreSQL"] == outcomes["Monitor"] == "Ok"
        assert "hasys-drill" not in standby.run("ls", f"/var/lib/postgresql/{database.version()}")

        for file in (cluster.lab.record.data / "repository").glob("backup/*/*/pg_data/global/pg_control*"):
            file.write_bytes(b"damaged")
        with pytest.raises(CommandFailed):
            cluster.hasys("drill", "db", "--from-backup", timeout=180)
        assert has_message(cluster.hasys("status"), "postgresql_backup.pgbackrest_failed")
        assert db.sql("select count(*) from t") == ["2"]


@pytest.mark.deep
def test_a_group_that_has_lost_its_files_on_all_nodes_is_restored_with_every_commit() -> None:
    """The WAL survives, as it does on a disk of its own."""
    with backed_up_database("--full-every", "0s") as db:
        cluster = db.cluster
        db.sql("insert into t values (1)")
        for name in ("n2", "n1"):
            data = f"/var/lib/postgresql/{database.version()}/main"
            cluster.machine(name).run("rm", "-r", f"{data}/base", f"{data}/global")
            cluster.machine(name).kill("postgres")
        cluster.wait(lambda status: group_of(status, "db")["phase"] in ("Failed", "Blocked"), 120, "the group to fail")
        cluster.hasys("postgresql", "restore", "db", "--latest", "--yes", timeout=300)
        assert db.sql("select n from t") == ["1"]
        cluster.wait_redundant("db", timeout=180)


@pytest.mark.deep
def test_a_restore_survives_a_power_loss_of_all_members_after_the_group_has_stopped() -> None:
    with backed_up_database("--full-every", "0s") as db:
        cluster = db.cluster
        db.sql("insert into t values (1)")
        (before,) = db.sql("select now()")
        db.sql("delete from t")
        arguments = ("postgresql", "restore", "db", "--time", before, "--yes")
        with subprocess.Popen(cluster.lab.client.command(*cluster.command(*arguments))) as command:
            try:
                journal = cluster.machine("n1").disk / f"var-lib-postgresql/{database.version()}/main.hasys-restore"
                until((journal / "journal.json").exists, 180, "the restore to be committed", every=0.005)
                for member in cluster.members:
                    cluster.lab.power_off(member)
            finally:
                command.kill()
        cluster.restore()
        cluster.hasys(*arguments, timeout=300)
        assert db.sql("select n from t") == ["1"]
        cluster.wait_redundant("db", timeout=180)
