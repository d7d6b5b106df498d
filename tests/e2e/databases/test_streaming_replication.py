"""Test that Debian's PostgreSQL with streaming replication between two nodes loses no acknowledged commit."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.database import install
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.databases.harness import RECOVERY_SECONDS, VIP, DatabaseHarness, start_writer
from tests.support.databases.postgresql import BIN_DIR, CONNINFO
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.messages import has_message

VERSION = BIN_DIR.parent.name
READ_VIP = "10.77.0.101"
FAULTS = ("power", "kill", "switchover", "cut", "freeze", "all off")


@contextmanager
def replicated_database(*, own_disk: bool = False) -> Iterator[DatabaseHarness]:
    """Run a database with a replica on each node and a writing client.

    With ``own_disk``, the data directory of n1 is on a dedicated disk.
    """
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        if own_disk:
            _mount_own_disk(cluster.machine("n1"))
        for name in cluster.nodes:
            install(cluster.machine(name))
        cluster.wait_ready()
        manifest = lab.record.data / "db.yaml"
        first = cluster.machine("n1")
        args = (
            "new",
            "postgresql",
            "--address",
            f"{VIP}/24",
            "--read-address",
            f"{READ_VIP}/24",
            "--save-to",
            str(manifest),
            "--apply",
        )
        output = first.run("env", f"HOME={first.disk}", *cluster.command(*args), timeout=120)
        assert f"psql -h {VIP} -U postgres" in output
        cluster.apply(manifest.read_text())  # A no-op that makes the lab monitor these resources.
        cluster.wait_running("db", timeout=60)
        connection = f"{CONNINFO} passfile={first.disk}/.pgpass"
        lab.client.run("psql", "-qX", connection, "-c", "create table t (n int)")
        insert = f'psql -qX "{connection}" -c "insert into t values ($n)"'
        yield start_writer(cluster, "postgres", insert, ("psql", "-qXtA", connection, "-c", "select n from t"))


def _mount_own_disk(machine: Machine) -> None:
    image, directory = machine.disk / "data.img", machine.disk / "var-lib-postgresql"
    directory.mkdir()
    machine.run("truncate", "-s", "1G", str(image))
    machine.run("mkfs.ext4", "-q", str(image))
    machine.run("mount", "-o", "loop", str(image), str(directory))


@proves("J4")
@pytest.mark.timeout(7200)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_replicated_postgresql_loses_no_acknowledged_commit() -> None:
    with replicated_database() as harness:
        harness.run_faults(FAULTS)
        harness.run_random_faults(FAULTS)
        harness.cluster.settle("db", timeout=RECOVERY_SECONDS)
        assert "divergedWrites" not in harness.cluster.group("db")


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_read_address_follows_the_standby_and_falls_back_to_the_primary() -> None:
    """The test switches over and immediately back, and the readers must move each time."""
    with replicated_database() as harness:
        cluster, lab = harness.cluster, harness.cluster.lab
        readers = CONNINFO.replace(VIP, READ_VIP) + f" passfile={cluster.machine('n1').disk}/.pgpass"

        def is_on_standby() -> bool:
            try:
                return lab.client.run("psql", "-qXtA", readers, "-c", "select pg_is_in_recovery()").strip() == "t"
            except LabError:  # The address is moving between servers.
                return False

        for _ in range(3):
            until(is_on_standby, RECOVERY_SECONDS, "readers to be on the standby server")
            cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
            cluster.hasys("switchover", "db", timeout=RECOVERY_SECONDS)
        until(is_on_standby, RECOVERY_SECONDS, "readers to be on the standby server")
        lab.power_off(group_of(cluster.status(), "db-read")["active"])
        harness.wait_for_writes()
        cluster.wait_running("db-read", timeout=RECOVERY_SECONDS)
        assert int(lab.client.run("psql", "-qXtA", readers, "-c", "select count(*) from t"))


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_stale_replica_needs_accept_loss_and_the_newer_one_is_quarantined() -> None:
    with replicated_database() as harness:
        cluster, lab = harness.cluster, harness.cluster.lab
        active = cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
        standby = next(name for name in cluster.nodes if name != active)
        lab.power_off(standby)
        harness.wait_for_writes()
        lab.power_off(active)
        lab.power_on(standby)
        cluster.wait(
            lambda status: group_of(status, "db")["phase"] == "Blocked", RECOVERY_SECONDS, "the group to be blocked"
        )
        with pytest.raises(CommandFailed, match="--accept-loss"):
            cluster.hasys("failover", "db", "--force", "--to", standby)
        cluster.hasys("failover", "db", "--force", "--accept-loss", "--to", standby, timeout=RECOVERY_SECONDS)
        lost = harness.acknowledged_rows() - harness.read_rows()
        assert lost, "the claim is about commits that only the other copy has"
        lab.power_on(active)
        cluster.wait_ready()
        cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
        listed = cluster.on_node(
            active, "data", "quarantine", "list", "-o", "json", "--config", str(cluster.folder / active / "node.yaml")
        )
        assert has_message(listed.stdout, "postgresql.quarantine_visible_commits", node=standby), listed


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_deleting_the_group_returns_the_database_to_debian_with_all_rows() -> None:
    with replicated_database() as harness:
        cluster = harness.cluster
        active = cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
        harness.wait_for_writes()
        machine = cluster.machine(active)

        def start_mode() -> str:
            return machine.run("cat", f"/etc/postgresql/{VERSION}/main/start.conf").split()[-1]

        assert start_mode() == "disabled"
        cluster.hasys("config", "delete", "group", "db")
        until(lambda: start_mode() == "auto", RECOVERY_SECONDS, "starts to be enabled again")
        machine.run("pg_ctlcluster", VERSION, "main", "start")
        psql = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "psql", "-XAtqc")
        assert harness.acknowledged_rows() <= {int(line) for line in machine.run(*psql, "select n from t").split()}
        machine.run(*psql, "insert into t values (0)")
        assert machine.run(*psql, "select count(*) from pg_roles where rolname = 'hasys'").strip() == "0"


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_primary_with_a_hung_disk_fails_over_and_rejoins_when_it_recovers() -> None:
    """The server's processes stay alive, so the hung disk is the only sign of a fault."""
    with replicated_database(own_disk=True) as harness:
        cluster = harness.cluster
        assert cluster.wait_redundant("db", timeout=RECOVERY_SECONDS) == "n1"
        harness.wait_for_writes()
        machine = cluster.machine("n1")
        machine.run("fsfreeze", "-f", "/var/lib/postgresql")
        try:
            harness.wait_for_writes()
            assert cluster.wait_running("db", timeout=RECOVERY_SECONDS) == "n2"
        finally:
            machine.run("fsfreeze", "-u", "/var/lib/postgresql")
        cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
        assert not harness.acknowledged_rows() - harness.read_rows()


@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BIN_DIR / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_adding_a_client_network_leaves_the_group_running() -> None:
    with replicated_database() as harness:
        cluster = harness.cluster
        active = cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
        interruptions = cluster.hasys("events", "db").count("GroupInterrupted")
        manifest = cluster.lab.record.data / "db.yaml"
        manifest.write_text(manifest.read_text().replace("clients: [", "clients: [198.51.100.0/24, "))
        assert "configured" in cluster.hasys("apply", "-f", str(manifest), "--wait", timeout=RECOVERY_SECONDS)
        harness.wait_for_writes()
        assert cluster.wait_redundant("db", timeout=RECOVERY_SECONDS) == active
        assert group_of(cluster.status(), "db")["phase"] == "Running"
        assert cluster.hasys("events", "db").count("GroupInterrupted") == interruptions
