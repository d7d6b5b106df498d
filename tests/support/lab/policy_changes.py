"""A two-node cluster with an address, a program, a replicated directory and a database, for changes of its policy."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.lab.cluster import group_of, hasys_command
from hasys.lab.database import Writer
from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests.support.databases import postgresql_versions
from tests.support.lab.environment import pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.replicated_directory import SERVER_SCRIPT, VIP, DirectoryWorkload, manifest, mount_node_disks

DATABASE_VIP = "10.77.0.101"
WAIT_SECONDS = 90.0
THIRD_HOST = 9


class ChangingCluster:
    """The groups ``shop`` and, if requested, ``db`` on n1 and n2, each with a client that writes."""

    def __init__(
        self,
        lab: Lab,
        *options: str,
        database: bool = False,
        patient_writer: bool = False,
        witness: str | None = None,
        before_start: Callable[[Cluster], None] = lambda _: None,
    ) -> None:
        self.lab, self.cluster = lab, Cluster(lab, witness=witness, options=options)
        before_start(self.cluster)
        self.cluster.start()
        mount_node_disks(self.cluster)
        self.cluster.wait_ready()
        self.cluster.apply(manifest(exclude=["local"]))
        self.files = DirectoryWorkload(self.cluster, lab.record.data / "answered", "safe")
        self.writer = self._create_database(patient_writer) if database else None
        self.groups = ("shop", "db") if database else ("shop",)
        self.wait_in_sync()
        self.files.start_client()
        self.probe = lab.probe(VIP)
        self.probe.wait_answer(10)
        self.watch = lab.watch([VIP, DATABASE_VIP], self.cluster.nodes)

    def _create_database(self, patient_writer: bool) -> Writer:
        self.lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        for name in self.cluster.nodes:
            postgresql_versions.install(self.cluster.machine(name), starts=name == "n1")
        first, out = self.cluster.machine("n1"), str(self.lab.record.data / "db.yaml")
        command = self.cluster.command(
            "new", "postgresql", "--address", f"{DATABASE_VIP}/24", "--save-to", out, "--apply"
        )
        first.run("env", f"HOME={first.disk}", *command, timeout=120)
        return Writer(self.lab, DATABASE_VIP, first.disk / ".pgpass", patient=patient_writer)

    # ------------------------------------------------------------------ changes
    def add(self, name: str, role: str) -> None:
        """Register a third member, and write its directory."""
        options = ("--role", role, "--address", f"10.77.0.{THIRD_HOST},10.78.0.{THIRD_HOST}")
        folder = self.cluster.folder
        self.cluster.hasys("node", "add", name, *options, "--ca", str(folder / "ca"), "--save-to", str(folder))

    def start_third(self, name: str, role: str) -> None:
        config = str(self.cluster.folder / name / "node.yaml")
        command = "witness" if role == "Witness" else "node"
        self.lab.machine(name, THIRD_HOST, (*hasys_command(), command, "run", "--config", config))

    def wait_policy(self, policy: str) -> None:
        """Wait until no change is in progress and the cluster has this policy, or "" for a majority."""
        self.cluster.wait_now(
            lambda s: s["cluster"]["quorum"] and (s["cluster"]["policy"], s["cluster"]["policyChange"]) == (policy, ""),
            WAIT_SECONDS,
            f"the policy to be {policy or 'a majority'}",
        )

    def saved_stage(self, node: str) -> str:
        """Return the stage in a node's mode file, or "" if there is none."""
        path = self.cluster.folder / node / "data" / "policy"
        return str(json.loads(path.read_bytes())["stage"]) if path.exists() else ""

    # ------------------------------------------------------------------ checks
    def fail_over(self, active: str, to: str) -> None:
        """Power the Active off, assert that ``to`` takes over without loss, and bring the failed node back."""
        for group in self.groups:
            assert self.cluster.wait_redundant(group, WAIT_SECONDS) == active
        self.lab.power_off(active)
        pause(1)  # Answers may still be on their way to the clients.
        self.assert_nothing_lost(to)
        self.lab.power_on(active)
        self.cluster.wait_ready()
        assert self.wait_in_sync() == to

    def wait_in_sync(self) -> str:
        """Wait until all replicas are in sync, and return the Active of ``shop``."""
        active = self.files.wait_in_sync(WAIT_SECONDS)
        if self.writer is not None:
            self.cluster.wait_now(_is_database_in_sync, WAIT_SECONDS, "the standby to be in sync")
        return active

    def wait_for_writes(self) -> None:
        before = len(self.files.acknowledged())
        until(lambda: len(self.files.acknowledged()) > before + 20, WAIT_SECONDS, "the client to continue")
        if self.writer is not None:
            self.writer.wait_answer(WAIT_SECONDS)

    def assert_nothing_lost(self, active: str) -> None:
        """Assert that ``active`` serves with every acknowledged write, and that no address ever had two holders."""
        self.wait_for_writes()
        assert not self.files.missing(active)
        assert self.writer is None or self.writer.lost() == 0
        self.watch.assert_never_two()

    @contextmanager
    def uninterrupted(self, label: str) -> Iterator[None]:
        """Assert that the block restarts nothing and that the clients are served throughout, and print their gaps."""
        before, began = self._epochs_and_servers(), time.monotonic()
        yield
        ended = time.monotonic()
        self.wait_for_writes()
        gaps = {"address": self.probe.outage(began, ended)}
        gaps |= {"commits": self.writer.outage(began, ended)} if self.writer else {}
        print(f"{label}: {ended - began:.1f} s; " + "; ".join(f"{name} {gap}" for name, gap in gaps.items()))
        assert self._epochs_and_servers() == before, self.cluster.hasys("events", "--limit", "40")
        assert not [q for q in self.probe.questions(began) if q.sent < ended and not q.received], "a lost request"

    def _epochs_and_servers(self) -> object:
        pids = [pid for machine in self.lab.machines.values() if machine.on for pid in machine.processes("python3")]
        servers = [pid for pid in pids if _is_application(pid)]
        assert servers
        return [self.cluster.group(group)["epoch"] for group in self.groups], servers


def _is_application(pid: int) -> bool:
    try:
        return SERVER_SCRIPT in Path(f"/proc/{pid}/cmdline").read_text()
    except OSError:
        return False


def _is_database_in_sync(status: Status) -> bool:
    group = group_of(status, "db")
    database = next(entry for entry in group["resources"] if entry["kind"] == "PostgreSQL")["database"]
    is_running = status["cluster"]["quorum"] and group["phase"] == "Running"
    return is_running and any(replica["canTakeOver"] for replica in database["replicas"])
