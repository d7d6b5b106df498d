"""Test that an obstacle or a power loss during a major upgrade loses no row and leaves a database that serves."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.support.databases.harness import VIP
from tests.support.databases.postgresql_versions import DEFAULT_VERSION, bin_dir, requires_postgresql
from tests.support.databases.upgradable_database import (
    PASSWORD,
    TIMEOUT_SECONDS,
    UpgradableDatabase,
    upgradable_database,
)
from tests.support.files import read_if_exists
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]
OLD = DEFAULT_VERSION
OLD_DATA = f"/var/lib/postgresql/{OLD}/main"


def _leftovers(db: UpgradableDatabase) -> list[str]:
    """Return the files of an upgrade to PostgreSQL 17 that exist on any node, except for the log."""
    paths = ("/etc/postgresql/17", "/var/lib/postgresql/17/main", f"{OLD_DATA}.upgrade", f"{OLD_DATA}.upgrade.tmp")
    return [f"{node}:{path}" for node in db.cluster.nodes for path in paths if db.host_path(node, path).exists()]


@requires_postgresql(17)
def test_each_obstacle_is_explained_and_leaves_the_old_version_serving() -> None:
    with upgradable_database(OLD, 17) as db:
        standby, started_at = db.cluster.machine("n2"), db.query("select pg_postmaster_start_time()")

        def assert_refused(expected: str, *options: str) -> None:
            with pytest.raises(CommandFailed, match=expected):
                db.upgrade(*options)

        assert_refused(pattern("major_upgrade.not_newer"), "--to", "14")
        assert_refused(pattern("postgresql.not_installed"), "--to", "19")
        assert_refused(pattern("major_upgrade.no_open_upgrade"), "--finish")
        assert_refused(pattern("major_upgrade.other_file_system"), "--to", "17", "--data-directory", "/run/data")
        standby.run("pg_createcluster", "17", "main", timeout=120)
        assert_refused("n2: " + pattern("major_upgrade.instance_exists"), "--to", "17")
        standby.run("pg_dropcluster", "--stop", "17", "main")
        db.query("create extension adminpack")  # PostgreSQL 17 no longer has it.
        assert_refused("adminpack", "--to", "17")
        db.query("drop extension adminpack; create table calls (target regproc)")
        assert_refused(r"reg\* data types.*public\.calls\.target", "--to", "17")
        assert (db.query("select pg_postmaster_start_time()"), _leftovers(db)) == (started_at, [])

        assert_refused(pattern("major_upgrade.failed_before_switch"), "--to", "17", "--skip-rehearsal")
        assert (db.wait_redundant(), db.major_version(), db.writer.lost(), _leftovers(db)) == ("n1", OLD, 0, [])
        assert "MajorUpgradeFailed" in db.cluster.hasys("events", "db")
        db.query("drop table calls")
        db.upgrade("--to", "17", "--rehearse")
        assert (db.major_version(), _leftovers(db)) == (OLD, [])


def _interrupt_upgrade(db: UpgradableDatabase, moment: Callable[[], bool], fault: Callable[[], object]) -> None:
    """Start an upgrade, and inject the fault when ``moment`` holds. Undo it once the command has ended."""

    def upgrade() -> None:
        with suppress(CommandFailed):
            db.upgrade("--to", "17", "--skip-rehearsal")

    with ThreadPoolExecutor(1) as pool:
        command = pool.submit(upgrade)
        until(moment, TIMEOUT_SECONDS, "the moment for the fault", every=0.002)
        fault()
        command.result()
    db.cluster.restore()


@requires_postgresql(17)
def test_faults_at_each_stage_lose_no_row() -> None:
    with upgradable_database(OLD, 17) as db:
        lab = db.cluster.lab

        def is_linking(node: str) -> bool:
            return db.host_path(node, f"{OLD_DATA}/global/pg_control.old").exists()

        def is_retired(node: str) -> bool:
            marker = db.host_path(node, f"{OLD_DATA}.upgrade")
            return '"retired"' in read_if_exists(marker)

        _interrupt_upgrade(db, lambda: is_linking("n1"), lambda: db.cluster.machine("n1").kill("agent"))
        active = db.wait_redundant()
        assert (db.major_version(), db.writer.lost()) == (OLD, 0)

        _interrupt_upgrade(db, lambda: is_linking(active), lambda: lab.power_off(active))
        assert db.wait_redundant() != active
        assert (db.major_version(), db.writer.lost(), db.quarantine(active)) == (OLD, 0, [])

        active = db.wait_redundant()
        _interrupt_upgrade(db, lambda: is_retired(active), lambda: lab.power_off(active))
        assert db.wait_redundant() == active
        assert (db.major_version(), db.writer.lost()) == (17, 0)
        db.upgrade("--to", "17")
        assert db.query("select count(*) from pg_stats where tablename = 't'") == "1"

        lab.power_off(active)
        db.wait_for_writes()
        assert (db.major_version(), db.writer.lost()) == (17, 0)


def _enable_logical_decoding(machine: Machine) -> None:
    version = machine.run("ls", "/etc/postgresql").strip()
    machine.run("pg_conftool", version, "main", "set", "wal_level", "logical")
    machine.run("pg_ctlcluster", version, "main", "restart", timeout=120)


@requires_postgresql(17)
def test_logical_slots_before_version_17_need_consent() -> None:
    with upgradable_database(OLD, 17, customize=_enable_logical_decoding) as db:
        db.query("select pg_create_logical_replication_slot('feed', 'test_decoding')")
        db.wait_for_slot_on_standby("feed")
        with pytest.raises(CommandFailed, match=r"feed.*--accept-slot-loss"):
            db.upgrade("--to", "17")
        db.wait_redundant()
        db.upgrade("--to", "17", "--accept-slot-loss")
        assert (db.major_version(), db.writer.lost()) == (17, 0)


@requires_postgresql(17, 18)
def test_logical_consumer_misses_no_change_from_version_17_on() -> None:
    with upgradable_database(17, 18, customize=_enable_logical_decoding) as db:
        db.query("select pg_create_logical_replication_slot('feed', 'test_decoding')")
        db.wait_for_slot_on_standby("feed")
        earlier, changes = db.rows(), db.cluster.lab.record.data / "changes"
        with pytest.raises(CommandFailed, match=pattern("major_upgrade.idle_slots")):
            db.upgrade("--to", "18")
        connection = f"host={VIP} user=postgres password={PASSWORD} dbname=postgres"
        consumer = (str(bin_dir(18) / "pg_recvlogical"), "-d", connection, "--slot=feed", "--start", "-s1", "-F1")
        db.cluster.lab.client.spawn(*consumer, f"--file={changes}")
        until(lambda: changes.exists() and changes.stat().st_size, TIMEOUT_SECONDS, "the first change")
        db.wait_redundant()

        db.upgrade("--to", "18")
        db.writer.wait_answer(TIMEOUT_SECONDS, time.monotonic())
        expected = {f"n[integer]:{number}" for number in db.writer.confirmed() - earlier}
        until(lambda: expected <= set(changes.read_text().split()), TIMEOUT_SECONDS, "every change", every=0.5)

        db.upgrade("--undo")
        db.wait_redundant()
        assert db.query("select count(*) from pg_replication_slots where slot_name = 'feed'") == "0"
        until(lambda: "SlotsLost" in db.cluster.hasys("events", "db"), TIMEOUT_SECONDS, "the loss to be reported")
