"""PostgreSQL of Debian with its data on both servers, copied by its own replication: nothing confirmed is lost."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.database import install
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.databases.conftest import PROGRESS, VIP, Stage, writing
from tests.databases.test_postgresql import BINARIES, CONNECTION
from tests.lab.stage import lab_or_skip
from tests.lab.watched import Cluster
from tests.proofs import proves

VERSION = BINARIES.parent.name
READ = "10.77.0.101"
FAULTS = ("power", "kill", "switchover", "cut", "freeze", "all off")


@contextmanager
def copied(*, own_disk: bool = False) -> Iterator[Stage]:
    """A database with a copy on each node, and a client that writes. ``own_disk``: the data of n1 have one."""
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        lab.record.data.chmod(0o711)  # the database's user must get there
        if own_disk:
            _mount_own_disk(cluster.machine("n1"))
        for name in cluster.nodes:
            install(cluster.machine(name))
        cluster.wait_ready()
        manifest = lab.record.data / "db.yaml"
        first = cluster.machine("n1")
        words = (
            "new",
            "postgresql",
            "--address",
            f"{VIP}/24",
            "--read-address",
            f"{READ}/24",
            "--out",
            str(manifest),
            "--apply",
        )
        said = first.run("env", f"HOME={first.disk}", *cluster.command(*words), timeout=120)
        assert f"psql -h {VIP} -U postgres" in said
        cluster.apply(manifest.read_text())  # what is there already: from now on it is watched
        cluster.wait_running("db", timeout=60)
        connection = f"{CONNECTION} passfile={first.disk}/.pgpass"
        lab.client.run("psql", "-qX", connection, "-c", "create table t (n int)")
        insert = f'psql -qX "{connection}" -c "insert into t values ($n)"'
        yield writing(cluster, "postgres", insert, ("psql", "-qXtA", connection, "-c", "select n from t"))


def _mount_own_disk(machine: Machine) -> None:
    image, folder = machine.disk / "data.img", machine.disk / "var-lib-postgresql"
    folder.mkdir()
    machine.run("truncate", "-s", "1G", str(image))
    machine.run("mkfs.ext4", "-q", str(image))
    machine.run("mount", "-o", "loop", str(image), str(folder))


@proves("J4")
@pytest.mark.timeout(7200)
@pytest.mark.skipif(not (BINARIES / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_a_copied_postgresql_loses_nothing_that_was_acknowledged() -> None:
    with copied() as made:
        made.torture(FAULTS)
        made.at_random(FAULTS)


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BINARIES / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_readers_are_served_by_the_server_that_follows_and_by_the_other_while_there_is_none() -> None:
    """A switchover, and a switchover back at once: readers move each time."""
    with copied() as made:
        cluster, lab = made.cluster, made.cluster.lab
        readers = CONNECTION.replace(VIP, READ) + f" passfile={cluster.machine('n1').disk}/.pgpass"

        def follows() -> bool:
            try:
                return lab.client.run("psql", "-qXtA", readers, "-c", "select pg_is_in_recovery()").strip() == "t"
            except LabError:  # between two servers
                return False

        for _ in range(3):
            until(follows, PROGRESS, "readers to be on the server that follows")
            cluster.wait_redundant("db", timeout=PROGRESS)
            cluster.hasys("switchover", "db", timeout=PROGRESS)
        until(follows, PROGRESS, "readers to be on the server that follows")
        lab.power_off(group_of(cluster.status(), "db-read")["active"])
        made.progress()
        cluster.wait_running("db-read", timeout=PROGRESS)
        assert int(lab.client.run("psql", "-qXtA", readers, "-c", "select count(*) from t"))


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BINARIES / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_an_older_copy_serves_only_when_an_operator_gives_up_what_it_lacks_and_the_newer_one_is_kept() -> None:
    with copied() as made:
        cluster, lab = made.cluster, made.cluster.lab
        active = cluster.wait_redundant("db", timeout=PROGRESS)
        standby = next(name for name in cluster.nodes if name != active)
        lab.power_off(standby)
        made.progress()
        lab.power_off(active)
        lab.power_on(standby)
        cluster.wait(lambda status: group_of(status, "db")["phase"] == "Blocked", PROGRESS, "the group to be blocked")
        with pytest.raises(CommandFailed, match="--accept-loss"):
            cluster.hasys("failover", "db", "--force", "--to", standby)
        cluster.hasys("failover", "db", "--force", "--accept-loss", "--to", standby, timeout=PROGRESS)
        lost = made.written() - made.rows()
        assert lost, "the claim is about commits that only the other copy has"
        lab.power_on(active)
        cluster.wait_ready()
        cluster.wait_redundant("db", timeout=PROGRESS)
        listed = cluster.on_node(
            active, "quarantine", "list", "-o", "json", "--config", str(cluster.folder / active / "node.yaml")
        )
        assert f"it had commits that {standby} lacks" in listed.stdout, listed


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BINARIES / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_a_deleted_group_leaves_the_database_to_the_distribution_with_all_its_rows() -> None:
    with copied() as made:
        cluster = made.cluster
        active = cluster.wait_redundant("db", timeout=PROGRESS)
        made.progress()
        cluster.hasys("delete", "group", "db")
        machine = cluster.machine(active)
        until(lambda: "auto" in machine.run("cat", f"/etc/postgresql/{VERSION}/main/start.conf"), PROGRESS, "its files")
        machine.run("pg_ctlcluster", VERSION, "main", "start")
        asked = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "psql", "-XAtqc")
        assert made.written() <= {int(line) for line in machine.run(*asked, "select n from t").split()}
        machine.run(*asked, "insert into t values (0)")
        assert machine.run(*asked, "select count(*) from pg_roles where rolname = 'hasys'").strip() == "0"


@proves("J4")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (BINARIES / "initdb").exists(), reason="needs PostgreSQL: make databases")
def test_j4_a_server_whose_data_disk_hangs_is_left_and_follows_when_the_disk_is_back() -> None:
    """Its processes live, and nothing else says that something is wrong."""
    with copied(own_disk=True) as made:
        cluster = made.cluster
        assert cluster.wait_redundant("db", timeout=PROGRESS) == "n1"
        made.progress()
        machine = cluster.machine("n1")
        machine.run("fsfreeze", "-f", "/var/lib/postgresql")
        try:
            made.progress()
            assert cluster.wait_running("db", timeout=PROGRESS) == "n2"
        finally:
            machine.run("fsfreeze", "-u", "/var/lib/postgresql")
        cluster.wait_redundant("db", timeout=PROGRESS)
        assert not made.written() - made.rows()
