"""Test replicated PostgreSQL on two nodes without a witness, while a client commits a row every few milliseconds."""

import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.database import Writer
from hasys.lab.shell import until
from hasys.reconciler.replicas import two_node_record_file
from tests.support.databases import postgresql_versions
from tests.support.databases.harness import VIP
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

WAIT_SECONDS = 90.0
TAKEOVER_SECONDS = 20.0
"""The time within which a node would have taken over: eleven TTLs of 0.5 s, and the promotion."""


class Database:
    """The group ``db`` on n1 and n2, and its client."""

    def __init__(self, cluster: Cluster, writer: Writer) -> None:
        self.cluster, self.lab, self.writer = cluster, cluster.lab, writer

    def wait_for_commits(self) -> None:
        self.writer.wait_answer(WAIT_SECONDS, since=time.monotonic())

    def wait_in_sync(self, primary: str) -> None:
        """Wait until ``primary`` accepts commits and both nodes know that the other one is its synchronous standby."""
        self.cluster.wait_running("db", active=primary, timeout=WAIT_SECONDS)
        self.wait_for_commits()
        (standby,) = set(self.cluster.nodes) - {primary}
        until(lambda: self._known_roles() == {(primary, standby)}, WAIT_SECONDS, f"{standby} to be in sync")

    def _known_roles(self) -> set[tuple[str, str]]:
        """Return the primary and the standby in each node's record. After a reboot, the store's can be outdated."""
        files = [next((self.cluster.folder / name).glob("data/replica-record.*.json")) for name in self.cluster.nodes]
        return {(local.record.primary, local.record.partner) for local in map(two_node_record_file.read, files)}

    def force(self, node: str, *options: str) -> subprocess.CompletedProcess[str]:
        """Fail over manually, once the node has noticed that it has no majority."""
        until(
            lambda: "no quorum" in self.cluster.on_node(node, "status", "-o", "wide").stdout,
            WAIT_SECONDS,
            "the loss of quorum",
        )
        return self.cluster.on_node(node, "failover", "db", "--force", "--to", node, "--yes", *options)

    def assert_no_commits(self, seconds: float) -> None:
        since = time.monotonic()
        pause(seconds)
        assert not any(request.received for request in self.writer.questions(since))

    def run_locally(self, node: str, statement: str) -> str:
        return self.cluster.machine(node).run("runuser", "-u", "postgres", "--", "psql", "-XAtqc", statement).strip()

    def quarantined_databases(self, node: str) -> list[Path]:
        return [*self.cluster.machine(node).disk.glob("var-lib-postgresql/*/main.quarantine/*/*/PG_VERSION")]


@contextmanager
def two_node_database(*options: str, before_start: Callable[[Cluster], None] = lambda _: None) -> Iterator[Database]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, witness=None, profile="fast", options=options)
        before_start(cluster)
        cluster.start()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for name in cluster.nodes:
            postgresql_versions.install(cluster.machine(name), starts=name == "n1")
        cluster.wait_ready()
        first = cluster.machine("n1")
        args = ("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(lab.record.data / "db.yaml"), "--apply")
        first.run("env", f"HOME={first.disk}", *cluster.command(*args), timeout=120)
        database = Database(cluster, Writer(lab, VIP, first.disk / ".pgpass"))
        database.wait_in_sync("n1")
        yield database


def test_primary_continues_alone_and_standby_takes_over_by_hand_without_loss() -> None:
    with two_node_database("--policy", "safe") as db:
        db.lab.partition(["n1"], ["n2"])
        db.wait_for_commits()
        db.lab.heal()
        db.wait_in_sync("n1")
        db.cluster.hasys("switchover", "db", "--to", "n2", timeout=WAIT_SECONDS)
        db.wait_in_sync("n2")
        db.lab.power_off("n2")
        assert (result := db.force("n1")).returncode == 0, result.stderr
        db.wait_for_commits()
        assert db.writer.lost() == 0


@pytest.mark.deep
def test_safe_policy_loses_no_commit_across_reboots_and_an_override() -> None:
    with two_node_database("--policy", "safe") as db:
        lab = db.lab
        lab.power_off("n2")
        db.wait_for_commits()
        lab.power_off("n1")
        lab.power_on("n1")
        db.wait_for_commits()  # The last primary starts alone.
        lab.power_on("n2")
        db.wait_in_sync("n1")

        lab.power_off("n1")
        assert db.force("n2").returncode == 0
        db.wait_for_commits()
        started = db.run_locally("n2", "select pg_postmaster_start_time()")
        lab.power_on("n1")
        db.wait_in_sync("n2")
        assert db.run_locally("n2", "select pg_postmaster_start_time()") == started
        assert db.writer.lost() == 0
        db.wait_in_sync("n2")

        # The override ends with a reboot, so the store still assigns the group to n2, whose replica is outdated.
        lab.power_off("n2")
        assert db.force("n1").returncode == 0
        db.wait_for_commits()
        lab.power_off("n1")
        lab.power_on("n2")
        lab.power_on("n1")
        db.wait_in_sync("n1")
        assert db.writer.lost() == 0


@pytest.mark.deep
@pytest.mark.usefixtures("two_may_run")
def test_safe_policy_quarantines_the_commits_that_a_manual_failover_gives_up() -> None:
    with two_node_database("--policy", "safe") as db:
        lab = db.lab
        lab.partition(["n1"], ["n2"])
        db.wait_for_commits()
        lab.power_off("n1")
        lab.heal()
        assert db.force("n2").returncode == 0
        db.wait_for_commits()
        lab.power_on("n1")
        db.wait_in_sync("n2")
        assert db.quarantined_databases("n1")

        # A split brain: n2 keeps the group, and the commits on n1 are quarantined.
        lab.partition(["n1"], ["n2"])
        assert db.force("n1").returncode == 0
        until(lambda: _is_writable(db, "n1"), 60, "a primary")
        db.run_locally("n2", "create table on_n2 ()")
        before = db.quarantined_databases("n1")
        lab.heal()
        db.wait_in_sync("n2")
        assert len(db.quarantined_databases("n1")) > len(before)
        assert db.run_locally("n1", "select count(*) from on_n2") == "0"

        # A replica that knows that it is outdated needs --accept-loss.
        lab.machines["n1"].run("sh", "-c", "chmod 0 /var/lib/postgresql/*/main && pkill -9 -x postgres")
        until(
            lambda: "only the replica on n2" in db.cluster.hasys("status", "-o", "wide"),
            WAIT_SECONDS,
            "n1 to be dropped",
        )
        lab.power_off("n2")
        lab.machines["n1"].run("sh", "-c", "chmod 700 /var/lib/postgresql/*/main")
        assert "--accept-loss" in db.force("n1").stderr
        assert db.force("n1", "--accept-loss").returncode == 0
        db.wait_for_commits()


def _is_writable(db: Database, node: str) -> bool:
    script = "runuser -u postgres -- timeout 2 psql -XAtqc 'create table if not exists split ()' || echo failed"
    return "failed" not in db.cluster.machine(node).run("sh", "-c", script)


@pytest.mark.deep
def test_arbiter_policy_gives_the_group_only_to_a_replica_with_every_commit(tmp_path: Path) -> None:
    with (
        shared_disk(tmp_path / "image") as disk,
        two_node_database(
            "--policy", "arbiter", "--arbiter", disk.device["n1"], before_start=disk.configure_nodes
        ) as db,
    ):
        lab = db.lab
        db.cluster.wait_redundant("db", WAIT_SECONDS)
        lab.power_off("n1")
        db.wait_for_commits()
        assert db.writer.lost() == 0
        lab.power_off("n2")
        lab.power_on("n1")
        db.assert_no_commits(TAKEOVER_SECONDS)  # n1 lacks the commits since the takeover.
        lab.power_on("n2")
        db.wait_in_sync("n2")
        assert db.writer.lost() == 0
        assert not db.quarantined_databases("n1"), "no commit was acknowledged there alone"

        db.cluster.wait_redundant("db", WAIT_SECONDS)
        lab.partition(["n1"], ["n2"])
        db.wait_for_commits()
        lab.power_off("n2")
        db.assert_no_commits(TAKEOVER_SECONDS)  # n1 lacks the commits since the partition.
        lab.heal()
        lab.power_on("n2")
        db.wait_in_sync("n2")
        assert db.writer.lost() == 0

        db.cluster.hasys("switchover", "db", "--to", "n1", timeout=WAIT_SECONDS)
        db.wait_in_sync("n1")
        db.cluster.wait_redundant("db", WAIT_SECONDS)
        lab.power_off("n1")
        db.wait_for_commits()
        assert db.writer.lost() == 0


@pytest.mark.deep
def test_status_stays_true_after_an_invalid_access_rule_and_a_stop() -> None:
    with two_node_database("--policy", "safe") as db:
        cluster = db.cluster
        rules = f"/etc/postgresql/{db.run_locally('n1', 'show server_version_num')[:2]}/main/pg_hba.conf"
        cluster.machine("n1").run("tee", "-a", rules, feed="nonsense\n")
        db.run_locally("n1", "select pg_reload_conf()")
        until(lambda: cluster.group("db").get("notableDifferences"), 150, "the edit to count as notable")
        assert "pg_hba.conf" in cluster.on_node("n1", "doctor", "diff", "db").stdout
        assert not cluster.group("db").get("differences")

        cluster.hasys("postgresql", "config", "show", "db")
        assert "agent-request" not in cluster.hasys("events")
        assert "agent-request" in cluster.hasys("events", "--all")

        cluster.machine("n1").run("sed", "-i", "/^nonsense$/d", rules)
        cluster.hasys("stop", "db", timeout=WAIT_SECONDS)
        complaint = english("postgresql.primary_not_responding")
        until(
            lambda: complaint in cluster.hasys("config", "get", "postgresql", "-o", "json"), 30, "the standby's report"
        )
        assert complaint not in cluster.hasys("postgresql", "status", "db") + cluster.hasys("status")
