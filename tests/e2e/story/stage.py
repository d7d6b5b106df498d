"""A cluster with one service, its client and a manager, and the record of what the test has done to them."""

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.e2e.story.comparison import State
from tests.e2e.story.receivers import Inbox, ManagerWithPage, SyslogServer
from tests.support.backups.lab import LabBackups, set_up_backups
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.commands import CommandResult, run_hasys
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DirectoryService
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.pair import start_pair

GROUP, PROGRAM = DirectoryService.group, "shop-app"
ALERT_MONITOR, HANG_MONITOR = "mailqueue", "deadlock"
FAULT_FILE = "/run/mailqueue-full"
"""The alert monitor fails on a machine that has this file."""
_ALERT_SPEC = {"script": {"command": ["test", "!", "-e", FAULT_FILE]}, "interval": "500ms", "failures": 1}
_HANG_SPEC = {
    # A request to the program would also fail while the writes pause after the loss of the Standby.
    "script": {"command": ["sh", "-c", "! ps -e -o stat= | grep -q ^T"]},
    "interval": "1s",
    "failures": 2,
    "action": "Restart",
    "restart": {"resource": PROGRAM, "startTime": "2s"},
}


class Stage:
    """``is_full`` adds what only some steps need: backups, and a monitor that restarts a program that hangs.

    The manager runs on the client's machine, unless ``has_own_manager`` puts it on the Active with a fallback notifier
    on the Standby.
    """

    def __init__(self, cluster: Cluster, policy: str, *, is_full: bool, has_own_manager: bool) -> None:
        self.cluster, self.lab, self.policy = cluster, cluster.lab, policy
        self.down: set[str] = set()
        self.failing_monitors: set[str] = set()
        self.faults = ExitStack()
        """The faults of the Active that last until a later step ends them."""
        self.has_fault = False

        self.client = DirectoryService(cluster).client
        self.watch = self.lab.watch([DirectoryService.address], cluster.nodes)
        self._add_monitor(ALERT_MONITOR, _ALERT_SPEC)
        self.backups: LabBackups | None = None
        if is_full:
            self._add_monitor(HANG_MONITOR, _HANG_SPEC)
            self.backups = set_up_backups(cluster, GROUP)
        self.active = self.wait_whole()
        """The node that serves, or is empty if none should."""
        self.client.wait_answer(WAIT_SECONDS)

        self.inbox, self.syslog = Inbox(self.lab), SyslogServer(self.lab)
        self.manager = ManagerWithPage(cluster, self.machine if has_own_manager else None)
        self.manager.call("Notifications/PutContact", name="mail", language="en", mail=self.inbox.contact)
        self.manager.call("Notifications/PutContact", name="syslog", language="en", syslog=self.syslog.contact)
        if has_own_manager:
            self.manager.add_notifier(self.standby)
            self.manager.wait_notifiers(self.standby)

    @property
    def machine(self) -> Machine:
        """The Active, or else a node that is up. The administrator types the commands there."""
        return self.cluster.machine(self.active or next(name for name in self.cluster.nodes if name not in self.down))

    @property
    def standby(self) -> str:
        (name,) = set(self.cluster.nodes) - {self.active}
        return name

    def run(self, *argv: str, timeout: float = 30.0) -> CommandResult:
        return run_hasys(self.machine, ("--context", str(self.cluster.client_settings), *argv), timeout=timeout)

    def wait_whole(self) -> str:
        """Bring every member back, wait until the Standby has all the data, and return the Active."""

        def is_in_sync(status: Status) -> bool:
            states = [copy["state"] for row in group_of(status, GROUP)["resources"] for copy in row.get("copies", ())]
            return sorted(states) == ["InStep", "Writing"]

        active = self.cluster.settle(GROUP, redundant=self.policy != "safe", timeout=WAIT_SECONDS)
        self.cluster.wait_now(is_in_sync, WAIT_SECONDS, "both replicas to be in sync")
        self.down.clear()
        return active

    def observe_state(self) -> State:
        """Return the true state, once the address is where the last step should have left it."""
        holders = [self.active] if self.active else []
        until(lambda: self.watch.holders(DirectoryService.address) == holders, WAIT_SECONDS, f"the holders {holders}")
        is_node_down = not self.down.isdisjoint(self.cluster.nodes)
        return State(
            GROUP,
            self.active,
            frozenset(self.down),
            frozenset(self.failing_monitors),
            is_redundant=False if is_node_down or self.policy == "safe" else None if self.down else True,
            has_fault=self.has_fault,
            is_lone_survivor=bool(self.policy and self.active and self.down),
        )

    def _add_monitor(self, name: str, spec: Mapping[str, object]) -> None:
        metadata, spec = {"name": name, "group": GROUP}, {"timeout": "20s", **spec}  # A busy machine is no failure.
        self.cluster.apply(
            json.dumps({"apiVersion": "hasys/v1", "kind": "Monitor", "metadata": metadata, "spec": spec})
        )


@contextmanager
def open_stage(policy: str, folder: Path, *, is_full: bool = False, has_own_manager: bool = False) -> Iterator[Stage]:
    """Yield the stage of two nodes under a policy, or with a witness if ``policy`` is empty."""
    with ExitStack() as disks, lab_or_skip() as lab:
        if policy == "gateway":
            cluster: Cluster = start_pair(lab, before_start=_export_metrics)
        else:
            cluster = _create_cluster(lab, policy, folder, disks)
            _export_metrics(cluster)
            cluster.start()
            cluster.wait_ready(WAIT_SECONDS)
        stage = Stage(cluster, policy, is_full=is_full, has_own_manager=has_own_manager)
        with stage.faults:
            yield stage


def _create_cluster(lab: Lab, policy: str, folder: Path, disks: ExitStack) -> Cluster:
    if policy != "arbiter":
        return Cluster(lab, witness=None, options=("--policy", policy)) if policy else Cluster(lab)
    disk = disks.enter_context(shared_disk(folder / "arbiter"))
    cluster = Cluster(lab, witness=None, options=("--policy", policy, "--arbiter", disk.device["n1"]))
    disk.configure_nodes(cluster)
    return cluster


def _export_metrics(cluster: Cluster) -> None:
    for node in cluster.nodes:
        with (cluster.folder / node / "node.yaml").open("a") as file:
            file.write("telemetry: {prometheus: {}}\n")
