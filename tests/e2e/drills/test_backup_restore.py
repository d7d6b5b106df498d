"""Test that one backup serves a drill and a point-in-time restore on a real cluster."""

from __future__ import annotations

import json

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed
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
