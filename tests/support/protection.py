"""Run the procedures of ``hasys protect`` on the simulated cluster, without the command line.

At first, systemd runs mariadb.service and worker.service on n1. The group is ``db``, and its Standby is n2.
"""

import asyncio
import shlex
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.node_steps import preparation_steps, service_steps
from hasys.api.schema.node_steps.base import parse_command
from hasys.api.schema.proofs import ProofOutcome
from hasys.features.protect.workflow.procedures.session import Session
from hasys.model.preparation import Progress
from hasys.model.service_protection import DiskView
from hasys.util import grpc_event_loop
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.simulated_cluster import Process, SimulatedCluster, simulated_cluster
from tests.support.cli.simulated_nodes import exited

GROUP, UNIT, WORKER, DIRECTORY = "db", "mariadb.service", "worker.service", "/var/lib/mysql"
TIMEOUT_SECONDS = 60.0
_PREPARATION_REPLIES = {
    preparation_steps.download("", "").step: [],
    preparation_steps.watch("", 0).step: Progress(is_finished=True),
}


class Declined(Exception):
    """The user has not confirmed the plan."""


@dataclass(frozen=True)
class State:
    """Where the service and its data are."""

    in_systemd: tuple[str, ...] = ()
    """The nodes on which systemd runs the service, and would start it at boot."""
    in_group: tuple[str, ...] = ()
    writer: str = ""
    """The node that writes to the replicated directory."""
    replicas: tuple[str, ...] = ()
    remedies: tuple[str, ...] = ()
    """The commands that ``hasys status`` advises."""


UNPROTECTED = State(in_systemd=("n1",))


def protected_on(node: str) -> State:
    return State(in_group=(node,), writer=node, replicas=("n1", "n2"))


@dataclass
class User:
    """The user of one session: the answers, and what the user has seen."""

    confirms: bool = True
    accepts_offer: bool = False
    interrupts_at: Callable[[list[Any]], bool] = lambda changes: False
    """Receives the requests that have changed something so far, and returns whether to press Ctrl-C."""
    has_interrupted: bool = False
    """The user presses it only once, because a second Ctrl-C ends even a rollback."""
    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    defaults: list[bool] = field(default_factory=list)
    """The default answer of each confirmation."""
    offers: list[str] = field(default_factory=list)
    changes: list[Any] = field(default_factory=list)

    def confirm(self, *, default: bool) -> None:
        self.defaults.append(default)
        if not self.confirms:
            raise Declined

    def ask(self, question: str) -> bool:
        self.offers.append(question)
        return self.accepts_offer


class ProtectionCluster:
    """Adds failing steps, preparations, drills and the results of proofs to a simulated cluster."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.machine, self.nodes, self.sleep = cluster.machine, cluster.nodes, cluster.sleep
        self.failing_steps: list[tuple[str, str]] = []
        """A node and a part of a command line. Each entry makes one step fail."""
        self.is_broken: Callable[[str, Sequence[str]], bool] = lambda node, command: False
        """Returns whether a command fails on a node, however often it is repeated."""
        self.broken_nodes: set[str] = set()
        """The nodes on which the service starts, but fails the check of the proof."""
        self.disk_users = {"n1"}
        """The nodes that mount the shared disk outside a group, if the service has one."""
        self._cluster, self.nodes.run_command = cluster, self._run_command
        first = self.nodes.servers["n1"]
        first.is_enabled = first.is_active = first.runs_worker = True
        self._monitors = cluster.loop.create_task(self._run_monitors())

    def open_session(self, user: User, *, dry_run: bool = False, yes: bool = False) -> Session:
        def after_step(process: Process) -> None:
            if not user.has_interrupted and user.interrupts_at(process.steps):
                user.has_interrupted = True
                grpc_event_loop.interrupt()

        def run(task: Callable[[Any], Coroutine[Any, Any, Any]]) -> Any:
            return grpc_event_loop.run(task(client))

        client = Process(self._cluster, after_step)
        client.steps = user.changes
        return Session(
            run, user.lines.append, user.warnings.append, user.confirm, user.ask, TIMEOUT_SECONDS, dry_run, yes
        )

    def watch_requests(self, before: Callable[[Any], None], after: Callable[[Any], None]) -> None:
        """Pass each request of a session to these functions, which can lose it or its response by raising an error."""
        self._cluster.before_request, self._cluster.after_request = before, after

    def find_service(self) -> list[str]:
        """Let every step that was left running end, and return the node of each running instance of the service."""
        self.sleep(5)
        return [*(name for name, server in self.nodes.servers.items() if server.is_active), *self._find_in_group(UNIT)]

    def settle(self) -> State:
        """Let every step that was left running end, and return the state."""
        self.sleep(5)
        assert not self._monitors.done(), self._monitors.exception()
        servers, directories = self.nodes.servers, (self.machine.group(GROUP) or pb.Group()).status.directories
        assert [name for name, server in servers.items() if server.is_active != server.is_enabled] == []
        return State(
            tuple(name for name, server in servers.items() if server.is_active),
            self._find_in_group(UNIT),
            directories.writer,
            tuple(sorted(directories.members)),
            self.list_remedies(),
        )

    def list_remedies(self) -> tuple[str, ...]:
        return tuple(record.remedy for record in self.machine.cluster().status.unfinished_commands)

    def find_worker(self) -> list[str]:
        """Return who runs the second service, and where."""
        outside = [f"systemd on {name}" for name, server in self.nodes.servers.items() if server.runs_worker]
        return outside + [f"hasys on {name}" for name in self._find_in_group(WORKER)]

    def read_proofs(self) -> dict[str, str]:
        """Return the outcome of the proof on each node."""
        return {
            node: item.outcome for monitor in self._list_proofs() for node, item in monitor.status.proof.results.items()
        }

    def _find_in_group(self, name: str) -> tuple[str, ...]:
        units = (obj.systemd_unit for obj in self.machine.list("SystemdUnit"))
        return tuple(unit.status.node for unit in units if (unit.spec.unit, unit.status.state) == (name, "Running"))

    def _list_proofs(self) -> list[pb.Monitor]:
        return [obj.monitor for obj in self.machine.list("Monitor") if obj.monitor.spec.HasField("proof")]

    async def _run_command(self, node: str, command: Sequence[str]) -> pb.RunResult | None:
        line, call = shlex.join(command), parse_command(command)
        if fault := next((item for item in self.failing_steps if item[0] == node and item[1] in line), None):
            self.failing_steps.remove(fault)
            return exited(1, "hasys: the disk is full")
        if self.is_broken(node, command):
            return exited(1, "hasys: the disk is full")
        if call is not None and call.step in _PREPARATION_REPLIES:
            return exited(output=call.step.reply.write(_PREPARATION_REPLIES[call.step]))
        if call is not None and call.step is service_steps.view_disk:
            return exited(output=call.step.reply.write(DiskView("", node in self.disk_users, "")))
        if call is not None and call.step is service_steps.take_disk:
            await asyncio.sleep(3)
            self.disk_users.discard(node)
        if call is not None and call.step is service_steps.hand_back:
            request = call.arguments["request"]
            self.disk_users |= {node} if request.disks and request.holder == node else set()
        if command[:2] == ["hasys", "drill"]:
            await asyncio.sleep(3)
            self._record_proof(node)
            with self.nodes.editing(Ref("Group", "", GROUP)) as status:
                status.drill.began.seconds += 1
            return exited()
        return None

    async def _run_monitors(self) -> None:
        """Check the Active once after each start. On a node other than n1, the result is a proof."""
        while True:
            await asyncio.sleep(1)
            for monitor in self._list_proofs() if GROUP in self.nodes.holders else ():
                node, epoch = self.nodes.holders[GROUP]
                with self.nodes.editing(ref_of(pb.Object(monitor=monitor))) as status:
                    result = status.nodes[node]
                    is_new_start = result.epoch != epoch
                    result.epoch, result.observed_generation = epoch, monitor.metadata.generation
                    result.state, result.message = ("Failed", "status 500") if node in self.broken_nodes else ("Ok", "")
                if is_new_start and node != "n1":
                    self._record_proof(node)

    def _record_proof(self, node: str) -> None:
        outcome = ProofOutcome.FAILED if node in self.broken_nodes else ProofOutcome.PASSED
        for monitor in self._list_proofs():
            with self.nodes.editing(ref_of(pb.Object(monitor=monitor))) as status:
                result = status.proof.results[node]
                result.node, result.outcome = node, outcome.value
                result.time.seconds += 1


@contextmanager
def protection_cluster() -> Iterator[ProtectionCluster]:
    with simulated_cluster() as cluster:
        yield ProtectionCluster(cluster)
