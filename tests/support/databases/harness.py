"""Support for database tests: a database on a shared disk, a client that writes continuously, and fault injection.

These tests are not part of CI. ``make databases`` installs the databases and runs the tests, which takes a
long time. ``HASYS_TIMES`` sets the number of faults of each kind. ``HASYS_MINUTES`` and ``HASYS_SEED`` control the
random faults.
"""

import itertools
import os
import random
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import until
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip, pause
from tests.support.lab.instrumented import Cluster, disk_manifest

VIP = "10.77.0.100"
FAULT_REPEATS = int(os.environ.get("HASYS_TIMES", "20"))
RANDOM_MINUTES = float(os.environ.get("HASYS_MINUTES", "2"))
SEED = int(os.environ.get("HASYS_SEED", "1"))
RECOVERY_SECONDS = 60.0
"""The time within which the client must be able to write again after a fault, including database recovery."""
DISK_SETTINGS = {"unmountTimeout": "2s", "killAfter": "1s"}

_WRITER_SCRIPT = """
n=0
while :; do
  n=$((n + 1))
  if timeout 5 {insert}; then echo $n >> {acknowledged}; else sleep 0.1; fi
done
"""
"""Inserts each row over a new connection, and logs its number only after the database has acknowledged the commit."""


@dataclass
class DatabaseHarness:
    """A running database with its cluster and a writing client."""

    cluster: Cluster
    process: str
    """The name of the database process."""
    ack_log: Path
    read_rows: Callable[[], set[int]]
    """Queries the database from the client and returns the row numbers that it holds."""
    fault_counts: dict[str, int] = field(default_factory=dict)

    def acknowledged_rows(self) -> set[int]:
        """Return the numbers of the rows whose commit was acknowledged to the client."""
        return {int(line) for line in self.ack_log.read_text().split()} if self.ack_log.exists() else set()

    def wait_for_writes(self) -> None:
        """Wait until the client has committed more rows."""
        before = len(self.acknowledged_rows())
        until(
            lambda: len(self.acknowledged_rows()) > before + 2, RECOVERY_SECONDS, "the client to write again", every=0.1
        )

    def inject_fault(self, name: str, node: str) -> None:
        """Inject one fault of the named kind on a node."""
        self.fault_counts[name] = self.fault_counts.get(name, 0) + 1
        machine = self.cluster.machine(node)
        match name:
            case "kill":
                machine.kill(self.process)
            case "switchover":
                self.cluster.hasys("switchover", "db", timeout=120)
            case "power":
                self.cluster.lab.power_off(node)
            case "cut":
                machine.drop()
            case "freeze":
                frozen = machine.freeze("hasys", self.process)
                pause(3)
                machine.thaw(frozen)
            case "all off":
                for member in self.cluster.members:
                    self.cluster.lab.power_off(member)
                for member in self.cluster.members:
                    self.cluster.lab.power_on(member)

    def run_faults(self, faults: Sequence[str] = ("kill", "power", "switchover", "cut")) -> None:
        """Inject each fault in turn while the client writes, and assert that no acknowledged row is lost."""
        for number, name in enumerate([*faults] * FAULT_REPEATS):
            active = self.cluster.wait_redundant("db", timeout=RECOVERY_SECONDS)
            self.wait_for_writes()
            self.inject_fault(name, active)
            self.wait_for_writes()
            self.cluster.restore()
            self._assert_nothing_lost(f"fault {number} ({name})")
        print(f"{self.fault_counts}: {len(self.acknowledged_rows())} acknowledged, none lost")

    def run_random_faults(self, faults: Sequence[str]) -> None:
        """Inject random faults on random nodes for :data:`RANDOM_MINUTES`, also while a replica lags behind."""
        rng, deadline = random.Random(SEED), time.monotonic() + 60 * RANDOM_MINUTES
        for number in itertools.count():
            if time.monotonic() >= deadline:
                break
            redundant = rng.random() < 0.7
            active = (
                self.cluster.wait_redundant("db", RECOVERY_SECONDS)
                if redundant
                else self.cluster.wait_running("db", None, 60)
            )
            standby = next(name for name in self.cluster.nodes if name != active)
            name, victim = rng.choice(faults), rng.choice((active, active, standby))
            if name == "switchover" and not redundant:
                continue  # A switchover is refused while there is no target.
            if name == "kill" and not self.cluster.machine(victim).processes(self.process):
                continue  # The node's replica is still being created.
            print(f"{number}: {name} {victim}, {'whole' if redundant else 'not whole'}", flush=True)
            self.inject_fault(name, victim)
            if redundant and name != "all off":
                self.wait_for_writes()  # The remaining nodes must serve.
            self.cluster.restore()
            self.wait_for_writes()
            self._assert_nothing_lost(f"random fault {number} ({name} {victim})")
        print(f"{self.fault_counts}: {len(self.acknowledged_rows())} acknowledged, none lost")

    def _assert_nothing_lost(self, after: str) -> None:
        lost = self.acknowledged_rows() - self.read_rows()
        assert not lost, f"{after}: acknowledged and lost: {sorted(lost)[:10]}"


@contextmanager
def shared_disk_database(
    initialize: Callable[[Path], None], database: str, process: str, insert: str, query: Sequence[str]
) -> Iterator[DatabaseHarness]:
    """Run a database on a shared disk, with a client that writes to it.

    ``initialize`` creates the database in a directory. ``database`` is its manifest, in which ``{point}`` stands for
    that directory. ``insert`` and ``query`` are the client's commands.
    """
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        disk = TwoKernelDisk(lab.record.data / "disk.img", [cluster.machine(n) for n in cluster.nodes], megabytes=512)
        lab.on_close(disk.close)
        mount_point = lab.record.data / "shared"
        mount_point.mkdir()
        lab.record.data.chmod(0o711)  # The database user must be able to traverse it.
        subprocess.run(["mount", disk.device, str(mount_point)], check=True)
        try:
            initialize(mount_point)
        finally:
            subprocess.run(["umount", str(mount_point)], check=True)
        cluster.wait_ready()
        cluster.apply(
            group_manifest("db")
            + address_manifest(f"{VIP}/24", name="db-ip", group="db")
            + disk_manifest(disk.device, str(mount_point), name="disk", group="db", extra=DISK_SETTINGS)
            + database.replace("{point}", str(mount_point))
        )
        cluster.wait_running("db", timeout=60)
        yield start_writer(cluster, process, insert, query)
        lab.holders.assert_never_two()


def start_writer(cluster: Cluster, process: str, insert: str, query: Sequence[str]) -> DatabaseHarness:
    """Start a client that inserts rows continuously, and return the harness."""
    client, ack_log = cluster.lab.client, cluster.lab.record.data / "acknowledged"

    def read_rows() -> set[int]:
        return {int(line) for line in client.run(*query).split()}

    client.spawn("sh", "-c", _WRITER_SCRIPT.format(insert=insert, acknowledged=ack_log))
    return DatabaseHarness(cluster, process, ack_log, read_rows)
