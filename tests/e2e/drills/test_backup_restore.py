"""Test restores and drills from a backup on a real cluster, with the commands that an administrator types."""

import json
import re
import subprocess
from functools import partial
from pathlib import Path

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.shell import until
from tests.support.databases.restore import BackedUpDatabase, backed_up_database
from tests.support.lab.instrumented import Cluster, RootDiskLab
from tests.support.lab.sandboxes import change_times, run_client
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
    with backed_up_database("--full-every", "0s", lab_class=RootDiskLab) as db:
        cluster, standby = db.cluster, db.cluster.machine("n2")
        db.sql("insert into t values (1)")
        db.back_up()
        db.sql("insert into t values (2)")  # Only the replicas have this row.
        script = 'test -z "$HASYS_DRILL" || test "$(psql -XtAc "select count(*) from t")" = 1'
        spec = {"script": {"command": ["sh", "-c", script], "user": "postgres"}}
        monitor = {"apiVersion": "hasys/v1", "kind": "Monitor", "metadata": {"name": "rows", "group": "db"}}
        cluster.apply(json.dumps({**monitor, "spec": spec}))

        report = json.loads(cluster.hasys("doctor", "drill", "db", "--from-backup", "-o", "json", timeout=180))
        outcomes = {step["kind"]: step["outcome"] for step in report["steps"]}
        assert outcomes["Backup"] == outcomes["PostgreSQL"] == outcomes["Monitor"] == "Ok"
        assert "hasys-drill" not in standby.run("ls", f"/var/lib/postgresql/{database.version()}")

        for file in (cluster.lab.record.data / "repository").glob("backup/*/*/pg_data/global/pg_control*"):
            file.write_bytes(b"damaged")
        with pytest.raises(CommandFailed):
            cluster.hasys("doctor", "drill", "db", "--from-backup", timeout=180)
        assert has_message(cluster.hasys("status"), "postgresql_backup.pgbackrest_failed")
        assert db.sql("select count(*) from t") == ["2"]


def run_in_sandbox(db: BackedUpDatabase, *argv: str, feed: str = "") -> str:
    result = run_client(db.cluster, "n2", "db", "runuser", "-u", "postgres", "--", *argv, feed=feed)
    result.check_returncode()
    return result.stdout


def query_sandbox(db: BackedUpDatabase, statements: str) -> list[str]:
    return run_in_sandbox(db, "psql", "-qXtA", "-v", "ON_ERROR_STOP=1", feed=statements).split()


def describe_repository(db: BackedUpDatabase, timeline: str) -> dict[Path, int]:
    """Return the change time of everything except the WAL of the timeline that production keeps archiving."""
    archived = re.compile(rf"/{timeline}[0-9A-F]{{8}}(/|$)")
    return {path: time for path, time in change_times(db.repository).items() if not archived.search(str(path))}


@pytest.mark.deep
def test_a_kept_drill_answers_queries_and_changes_neither_production_nor_its_repository() -> None:
    with backed_up_database(
        "--full-every", "0s", create_cluster=partial(Cluster, profile="wan"), lab_class=RootDiskLab
    ) as db:
        cluster, timeline_query = db.cluster, "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"
        db.sql("insert into t values (1)")
        (before,) = db.sql("select now()")
        db.sql("insert into t values (2)")
        db.back_up()
        (timeline,) = db.sql(timeline_query)
        repository = describe_repository(db, timeline)

        for source, rows in ((["--from-backup"], "12"), (["--time", before], "1"), ([], "1233")):
            report = json.loads(
                cluster.hasys("doctor", "drill", "db", *source, "--for", "1h", "-o", "json", timeout=240)
            )
            assert cluster.group("db")["sandbox"] == report
            assert any(step["kind"] == "Backup" for step in report["steps"]) == bool(source)
            db.sql("insert into t values (3)")  # Production keeps serving, and the copy does not follow.
            assert query_sandbox(db, "select n from t order by n") == list(rows)
            assert "COPY public.t" in run_in_sandbox(db, "pg_dump", "--table=t")

            assert query_sandbox(db, timeline_query) != [timeline]
            assert query_sandbox(db, "show archive_mode") == ["off"]
            query_sandbox(db, "drop table t; select pg_switch_wal(); checkpoint")
            run_client(cluster, "n2", "db", "mkdir", "-p", f"{db.repository}/from-the-sandbox").check_returncode()

            cluster.hasys("doctor", "drill", "db", "--cancel", timeout=120)
            assert "sandbox" not in cluster.group("db")
            assert has_message(run_client(cluster, "n2", "db", "true").stderr, "drill_sandbox.none")
            assert not cluster.machine("n2").run("find", "/var/lib/postgresql", "-name", "*drill")
            assert describe_repository(db, timeline) == repository

        cluster.wait_redundant("db", timeout=120)
        cluster.hasys("switchover", "db", timeout=60)
        assert db.sql("select n from t order by n") == list("12333")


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
