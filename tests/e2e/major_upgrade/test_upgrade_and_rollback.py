"""Test that a major upgrade keeps every row and setting, and that a rollback discards no write."""

import shutil
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.databases import pooler
from tests.support.databases.postgresql_versions import DEFAULT_VERSION, bin_dir, install_programs, requires_postgresql
from tests.support.databases.upgradable_database import (
    AS_POSTGRES,
    TIMEOUT_SECONDS,
    run_sql,
    upgradable_database,
)
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]
OLD, HOME = DEFAULT_VERSION, "/var/lib/postgresql"


@requires_postgresql(17)
def test_upgrade_keeps_every_row_and_rollback_quarantines_the_later_ones() -> None:
    with upgradable_database(OLD, 17) as db:
        before = db.writer.confirmed()
        output = db.upgrade("--to", "17")
        assert has_message(output, "cli_upgrade.rehearsed"), output
        assert (db.major_version(), db.writer.lost()) == (17, 0)
        assert db.query("select count(*) from pg_stats where tablename = 't'") == "1"
        status = db.cluster.hasys("postgresql", "status", "db")
        assert has_message(status, "database_status.upgrade_open", old=f"{OLD}/main"), status
        db.query("insert into t values (-1)")

        db.upgrade("--undo")
        assert db.wait_redundant() == "n2"
        rows = db.rows()
        assert (db.major_version(), before - rows, -1 in rows) == (OLD, set(), False)
        confirmed = db.writer.confirmed()
        [entry] = db.quarantine("n1")
        kept = set(map(int, db.query_quarantine("n1", entry, "select n from t").split()))
        assert {-1, *confirmed} - kept - db.rows() == set()


def _customize(machine: Machine) -> None:
    """Replace the default instance with one that differs in everything that the new instance must match."""
    machine.run("pg_dropcluster", "--stop", "13", "main")
    machine.run("install", "-d", "-o", "postgres", *(f"{HOME}/{name}" for name in ("spaces", "spaces/fast", "archive")))
    initdb = ("--data-checksums", "--wal-segsize=4", f"--waldir={HOME}/wal", "--encoding=EUC_KR", "--locale=C")
    machine.run("pg_createcluster", "13", "main", "--", *initdb, timeout=120)
    settings = f"""
    operator_precedence_warning = on
    shared_preload_libraries = 'pg_stat_statements'
    archive_mode = on
    archive_command = 'test ! -f {HOME}/archive/%f && cp %p {HOME}/archive/%f'
    """
    machine.run(*AS_POSTGRES, "tee", "/etc/postgresql/13/main/conf.d/shop.conf", feed=settings)
    machine.run("tee", "-a", "/etc/postgresql/13/main/pg_hba.conf", feed="host all nobody all reject\n")
    machine.run("pg_ctlcluster", "13", "main", "start", timeout=120)
    if machine.name == "n1":
        run_sql(
            machine,
            f"create tablespace fast location '{HOME}/spaces/fast'",
            "create table items tablespace fast as select generate_series(1, 1000) as n",
            "create extension pg_stat_statements",
            "alter system set work_mem = '7MB'",
            "alter system set vacuum_defer_cleanup_age = 1",
        )


@pytest.mark.deep
@requires_postgresql(13, 18)
def test_unusual_instance_survives_upgrade_rollback_second_upgrade_and_finish() -> None:
    facts = """
    select current_setting('work_mem'), current_setting('data_checksums'), current_setting('wal_segment_size'),
      current_setting('server_encoding'), (select count(*) from items), (select count(*) > 0 from pg_stat_statements),
      (select count(*) from pg_hba_file_rules where 'nobody' = any(user_name))
    """
    expected = "7MB|on|4MB|EUC_KR|1000|t|1"
    with upgradable_database(13, 18, customize=_customize) as db:
        for node in db.cluster.nodes:
            overrides = "maintenance_work_mem = 9MB\nold_snapshot_threshold = -1\n"
            db.cluster.machine(node).run(
                *AS_POSTGRES, "tee", f"/etc/postgresql/13/main/node-{node}.conf", feed=overrides
            )
        db.query("create unlogged table cache as select 1 as n")
        output = db.upgrade("--to", "18")
        for name in ("operator_precedence_warning", "vacuum_defer_cleanup_age", "old_snapshot_threshold"):
            assert has_message(output, "major_upgrade.setting_disabled", name=name), output
        assert has_message(output, "major_upgrade.extensions_outdated", names="pg_stat_statements (postgres)"), output
        assert (db.query(facts), db.query("select count(*) from cache")) == (expected, "1")
        assert db.query("show maintenance_work_mem") == "9MB"
        db.query("insert into items values (0)")
        db.wait_redundant()

        db.upgrade("--undo")
        assert (db.wait_redundant(), db.major_version(), db.query(facts)) == ("n2", 13, expected)
        [entry] = db.quarantine("n1")
        assert db.query_quarantine("n1", entry, "select count(*) from items") == "1001"

        db.query("insert into t values (-1)")
        db.upgrade("--to", "18", "--copy", "--skip-rehearsal")
        db.wait_redundant()
        segment = db.query("select pg_walfile_name(pg_switch_wal())")
        until(db.host_path("n2", f"{HOME}/archive/{segment}").exists, TIMEOUT_SECONDS, "the segment to be archived")
        assert db.query("select failed_count from pg_stat_archiver") == "0"

        db.upgrade("--finish")
        for node in db.cluster.nodes:
            left = [*db.host_path(node, HOME).glob("**/PG_13_*"), *db.host_path(node, "/etc/postgresql").glob("13")]
            assert not left
            assert not any(db.host_path(node, f"{HOME}/{name}").exists() for name in ("13/main", "wal"))
            assert db.host_path(node, f"{HOME}/18/main/pg_wal").readlink() == Path(HOME, "wal-18")
        with pytest.raises(CommandFailed, match=pattern("major_upgrade.no_open_upgrade")):
            db.upgrade("--undo")
        db.cluster.hasys("switchover", "db", timeout=TIMEOUT_SECONDS)
        assert (db.wait_redundant(), db.major_version(), db.query(facts)) == ("n1", 18, expected)
        assert -1 in db.rows()


@pytest.mark.deep
@requires_postgresql(17)
def test_shared_and_own_settings_of_the_primary_survive_upgrade_and_rollback() -> None:
    with upgradable_database(OLD, 17, spec="sharedConfig: true") as db:

        def show(node: str, name: str) -> str:
            return run_sql(db.cluster.machine(node), f"show {name}")

        db.cluster.hasys("postgresql", "config", "set", "db", "work_mem=7MB")
        db.cluster.hasys("postgresql", "config", "set", "db", "--node", "n1", "work_mem=5MB")
        db.query("alter system set cluster_name = 'first'")
        db.upgrade("--to", "17", "--skip-rehearsal")
        db.wait_redundant()
        db.cluster.hasys("postgresql", "reload", "db")
        assert (show("n1", "work_mem"), show("n2", "work_mem"), show("n1", "cluster_name")) == ("5MB", "7MB", "first")

        db.upgrade("--undo")
        db.wait_redundant()
        db.cluster.hasys("postgresql", "reload", "db")
        assert (show("n1", "work_mem"), show("n2", "work_mem"), show("n1", "cluster_name")) == ("5MB", "7MB", "first")


def _use_plain_layout(machine: Machine) -> None:
    data, programs = f"{HOME}/shop", bin_dir(OLD)
    machine.run("pg_dropcluster", "--stop", str(OLD), "main")
    machine.run(*AS_POSTGRES, str(programs / "initdb"), "--no-sync", "--auth=peer", data, timeout=120)
    settings = "include 'shop.conf'\nlogging_collector = on\nunix_socket_directories = '/var/run/postgresql'\n"
    machine.run("tee", "-a", f"{data}/postgresql.conf", feed=settings)
    machine.run(*AS_POSTGRES, "tee", f"{data}/shop.conf", feed="work_mem = 7MB\n")
    machine.run(*AS_POSTGRES, str(programs / "pg_ctl"), "-D", data, "-l", f"{HOME}/start.log", "start", timeout=120)


@pytest.mark.deep
@requires_postgresql(18)
def test_plain_data_directory_is_upgraded_and_rolled_back_without_the_upgraded_node() -> None:
    with upgradable_database(OLD, 18, name=f"{HOME}/shop", customize=_use_plain_layout) as db:
        before = db.writer.confirmed()
        db.upgrade("--to", "18")
        settings = db.query("select current_setting('work_mem'), current_setting('data_directory')")
        assert (settings, db.query("show data_checksums"), db.writer.lost()) == (f"7MB|{HOME}/shop-18", "off", 0)
        assert has_message(db.upgrade("--to", "18"), "cli_upgrade.already")
        db.query("insert into t values (-1)")

        db.cluster.hasys("maintenance", "on", "--failover-only", "db")
        db.cluster.lab.power_off("n1")
        db.cluster.wait_now(lambda s: any(n["state"] == "Lost" for n in s["nodes"]), TIMEOUT_SECONDS, "n1 to be lost")
        db.upgrade("--undo")
        db.wait_for_writes()
        assert (db.major_version(), before - db.rows()) == (OLD, set())

        db.cluster.lab.power_on("n1")
        db.cluster.hasys("maintenance", "off", "--failover-only", "db")
        assert db.wait_redundant() == "n2"
        [entry] = [entry for entry in db.quarantine("n1") if "shop-18" in str(entry)]
        assert db.query_quarantine("n1", entry, "select n from t where n < 0") == "-1"
        db.cluster.hasys("switchover", "db", timeout=TIMEOUT_SECONDS)
        assert (db.wait_redundant(), db.query("show work_mem")) == ("n1", "7MB")


@pytest.mark.deep
@requires_postgresql(14)
def test_asynchronous_group_keeps_its_backups_working_across_upgrade_and_rollback() -> None:
    """The versions are those that Debian's pgBackRest supports."""

    def enable_archiving(machine: Machine) -> None:
        machine.run("pg_conftool", "14", "main", "set", "archive_mode", "on")

    with upgradable_database(14, OLD, customize=enable_archiving, spec="replication: Asynchronous") as db:
        repository = db.cluster.lab.record.data / "repository"
        repository.mkdir()
        shutil.chown(repository, "postgres", "postgres")

        def back_up() -> None:
            db.wait_redundant()
            until(lambda: db.query("select archived_count > 0 from pg_stat_archiver") == "t", TIMEOUT_SECONDS, "WAL")
            db.cluster.hasys("postgresql", "backup", "run", "db", timeout=TIMEOUT_SECONDS)

        setup = ("postgresql", "backup", "setup", "db", "--repository", str(repository), "--full-every", "0s")
        db.cluster.hasys(*setup, "--no-encryption", timeout=TIMEOUT_SECONDS)
        back_up()
        before = db.writer.confirmed()
        output = db.upgrade("--to", str(OLD))
        assert has_message(output, "cli_upgrade.rehearsed"), output
        assert (db.major_version(), db.writer.lost()) == (OLD, 0)
        back_up()
        db.upgrade("--undo")
        back_up()
        assert (db.major_version(), before - db.rows()) == (14, set())
        archives = {path.name for path in repository.glob("archive/db/*-*") if any(path.rglob("0000*"))}
        assert archives >= {f"{OLD}-2", "14-3"}


@pytest.mark.deep
@requires_postgresql(17)
@pytest.mark.skipif(not pooler.IS_INSTALLED, reason=pooler.SKIP_REASON)
def test_clients_of_the_pooler_see_no_error() -> None:
    with pooler.pooled_cluster() as pooled:
        for node in pooled.cluster.nodes:
            install_programs(pooled.cluster.machine(node), 17)
        pgbench = pooler.Pgbench(pooled, "upgrade", ["--client=2", "--rate=20"])
        pooled.wait_for_transactions()
        pooled.cluster.hasys("postgresql", "upgrade", "db", "--to", "17", "--yes", timeout=TIMEOUT_SECONDS)
        pooled.wait_for_transactions()
        commits = pgbench.finish()
        assert (pooled.sql("show server_version_num")[:2], pooled.count_transactions()) == ("17", len(commits))
