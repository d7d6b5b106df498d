"""A running cluster with its workloads, and the test's knowledge of it: active faults and announced losses."""

import json
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from hasys.lab.instruments import Watch
from hasys.lab.shell import LabError
from tests.e2e.randomized.lifecycle.control import Control
from tests.e2e.randomized.lifecycle.topologies import ARBITER, ROUTER, Topology
from tests.e2e.randomized.lifecycle.workloads import VARIANTS, WORKLOADS, Workload, is_supported
from tests.support.lab.arbiter_disk import ArbiterDisk
from tests.support.lab.commands import CommandResult, run_hasys
from tests.support.lab.faults import clocks
from tests.support.lab.faults.machines import FaultLab
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.manager import Manager
from tests.support.lab.router import GATEWAY_OPTIONS, Router

EXPORTS = Path("/run/exports")
"""Where a node exports its quarantine entries. Each machine of the lab has its own /run."""


@dataclass(frozen=True, slots=True)
class AnnouncedLoss:
    """The writes of a group that a command has declared lost: those acknowledged between two wall-clock times."""

    group: str
    after: float
    until: float


@dataclass
class World:
    """The system under test, and the state that the steps and checks share."""

    cluster: Cluster
    topology: Topology
    workloads: Sequence[Workload]
    manager: Manager
    log: Callable[[str], None]
    unsupported: frozenset[str] = frozenset()
    """The steps that these machines cannot run."""
    router: Router | None = None
    arbiter: ArbiterDisk | None = None
    watch: Watch | None = None
    """Observes the addresses of the first site. Only one node can hold those of the DR site."""
    controls: dict[str, Control] = field(default_factory=dict)
    """The unclustered twin of each node."""
    outages: list[str] = field(default_factory=list)
    """The episodes in which hasys was less available than the control."""
    isolated: set[str] = field(default_factory=set)
    """The members that a partition separates from the others."""
    drained: set[str] = field(default_factory=set)
    losses: list[AnnouncedLoss] = field(default_factory=list)
    accepted_losses: list[AnnouncedLoss] = field(default_factory=list)
    """What ``hasys recover`` has announced in the whole run. A repair clears only ``losses``."""
    commands: list[str] = field(default_factory=list)
    """The commands that the administrator has typed."""
    split_brains: list[tuple[float, float]] = field(default_factory=list)
    """The monotonic intervals in which a mistaken command allowed two sites to serve."""
    in_sync_at: float = field(default_factory=time.time)
    """The last wall-clock time at which every replica was known to be in sync."""
    reported_until: float = 0.0
    """The wall-clock time up to which the availability report has been checked."""
    unreadable: set[str] = field(default_factory=set)
    """The nodes with a fault of a disk. Like those that are off, they count with their last known quarantine."""
    unreportable: set[str] = field(default_factory=set)
    """The groups whose downtime since then the manager cannot know, for a reason that the manual gives."""
    unobserved: dict[str, float] = field(default_factory=dict)
    """The seconds of each group that the report had declared as unobserved by then."""
    _quarantined: dict[tuple[str, str], tuple[str, set[int]]] = field(default_factory=dict)

    @property
    def lab(self) -> Lab:
        return self.cluster.lab

    def disconnect(self, names: list[str]) -> None:
        """Take the links of these machines down at one instant, because the power-off of each can take seconds."""
        self.lab.switch.carrier([port for name in names for port in self.cluster.machine(name).ports], up=False)

    def excuse_asynchronous_writes(self, after: float, until: float) -> None:
        """Allow the workloads that are not lossless to lose the writes between two wall-clock times."""
        self.losses += [AnnouncedLoss(w.name, after, until) for w in self.workloads if not w.is_lossless]

    def powered(self, names: Sequence[str] | None = None) -> list[str]:
        """Return those of ``names``, by default of all members, that are switched on."""
        return [name for name in (self.cluster.members if names is None else names) if self.cluster.machine(name).on]

    def workload(self, name: str) -> Workload | None:
        return next((workload for workload in self.workloads if workload.name == name), None)

    def command(self, node: str, *argv: str, timeout: float = 200.0, feed: str | None = None) -> CommandResult:
        """Run a hasys command on a member as its administrator, and log the outcome."""
        self.commands.append(" ".join(argv))
        result = self._run(node, *argv, timeout=timeout, feed=feed)
        self.log(
            f"    {node}# hasys {' '.join(argv)} -> {result.status}:"
            f" {' '.join((result.err + result.out).split())[:500]}"
        )
        return result

    def output(self, node: str, *argv: str) -> str:
        """Return the output of a command or its error, for the records of a violation."""
        try:
            result = self._run(node, *argv, timeout=30)
        except (OSError, LabError) as error:
            return str(error)
        return result.out + result.err

    def config(self, node: str) -> str:
        return str(self.cluster.folder / node / "node.yaml")

    def status(self, node: str) -> Status | None:
        """Return the status that an administrator sees on a member, or None if there is none."""
        with suppress(TimeoutError, LabError, ValueError):
            return json.loads(self._run(node, "status", "-o", "json", timeout=30).out)
        return None

    def statuses(self) -> dict[str, Status]:
        """Return the status on each side of a partition. Without a majority, every member has a view of its own."""
        statuses: dict[str, Status] = {}
        for side in (self.isolated, set(self.cluster.members) - self.isolated):
            for name in self.powered(sorted(side)):
                if status := self.status(name):
                    statuses[name] = status
                    if status["cluster"]["quorum"] and not status["cluster"]["rival"]:
                        break
        return statuses

    def leading_status(self) -> Status | None:
        return next((status for status in self.statuses().values() if status["cluster"]["quorum"]), None)

    def active(self, group: str) -> str:
        """Return the Active of a group, or an empty string if no majority names one."""
        status = self.leading_status()
        return group_of(status, group)["active"] if status else ""

    def list_quarantine(self, node: str) -> list[dict[str, Any]]:
        """Return the complete entries of a node, the oldest first."""
        listing = self._run(node, "data", "quarantine", "list", "-o", "json", "--config", self.config(node))
        if listing.status:
            raise LabError(f"hasys data quarantine list on {node}: {listing.err}")
        return [entry for entry in json.loads(listing.out) if entry["state"] == "Complete"]

    def quarantined(self, workload: Workload) -> set[int]:
        """Return the numbers that an administrator can recover with ``hasys data quarantine``, on all nodes so far."""
        for node in self.powered([name for name in workload.nodes if name not in self.unreadable]):
            listed = {entry["id"]: entry for entry in self.list_quarantine(node)}
            for key in [key for key in self._quarantined if key[0] == node and key[1] not in listed]:
                del self._quarantined[key]
            for entry_id, entry in listed.items():
                if entry["group"] == workload.name and (node, entry_id) not in self._quarantined:
                    numbers = self.export_entry(workload, node, entry_id)
                    self.log(f"    {node} quarantined {len(numbers)} numbers of {workload.name}: {entry['reason']}")
                    self._quarantined[node, entry_id] = workload.name, numbers
        return set().union(*(numbers for group, numbers in self._quarantined.values() if group == workload.name))

    def export_entry(self, workload: Workload, node: str, entry_id: str) -> set[int]:
        """Return the numbers in one quarantine entry."""
        machine, export = self.cluster.machine(node), EXPORTS / entry_id
        machine.run("mkdir", "-p", str(EXPORTS))
        result = self._run(node, "data", "quarantine", "export", entry_id, str(export), "--config", self.config(node))
        if result.status:
            raise LabError(f"hasys data quarantine export on {node}: {result.err}")
        try:
            return workload.read_export(machine, export)
        finally:
            machine.run("rm", "-rf", str(export))

    def _run(self, node: str, *argv: str, timeout: float = 120.0, feed: str | None = None) -> CommandResult:
        context = ("--context", str(self.cluster.client_settings))
        return run_hasys(self.cluster.machine(node), (*context, *argv), feed, timeout)


@contextmanager
def running_world(
    topology: Topology, kinds: Sequence[str], log: Callable[[str], None], *, with_controls: bool = False
) -> Iterator[World]:
    """Start a cluster with one group for each of ``kinds`` that the topology supports, and their clients.

    Episodes of lasting faults need ``with_controls``.
    """
    with FaultLab() if with_controls else Lab() as lab:
        router, arbiter, options = None, None, topology.options
        if topology.device == ROUTER:
            router, options = Router(lab), (*options, *GATEWAY_OPTIONS)
        elif topology.device == ARBITER:
            arbiter = ArbiterDisk(lab.record.data / "arbiter.img")
            lab.on_close(arbiter.close)
            options = (*options, "--policy", "arbiter", "--arbiter", arbiter.device["n1"])
        cluster = Cluster(
            lab, witness=topology.witness, observers=topology.observers, profile=topology.profile, options=options
        )
        if arbiter:
            arbiter.configure_nodes(cluster)
        cluster.start(prefix=clocks.boot_prefix(lab) if with_controls else ())
        supported = (kind for kind in kinds if is_supported(kind, topology, in_episodes=with_controls))
        workloads = [(WORKLOADS | VARIANTS)[kind](cluster, topology) for kind in supported]
        for workload in workloads:
            workload.prepare()
        cluster.wait_ready(90)
        cluster.apply("".join(workload.manifest() for workload in workloads))
        for workload in workloads:
            workload.start_clients()
        controls = {node: Control(cluster, node, workloads) for node in cluster.nodes if with_controls}
        lab.holders.bystanders = lab.machines.keys() - cluster.nodes
        with ThreadPoolExecutor() as pool:
            installations = [pool.submit(control.install) for control in controls.values()]
            manager = Manager(cluster)
        for control, installation in zip(controls.values(), installations, strict=True):
            installation.result()
            control.start_clients()
        world = World(cluster, topology, workloads, manager, log, router=router, arbiter=arbiter, controls=controls)
        if with_controls:
            world.watch = lab.watch([workload.addresses["home"] for workload in workloads], ("n1", "n2"))
        yield world
