"""Simulate the agents, the guards and the one service of a cluster's servers. They see only the stored objects."""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from hasys.api.schema.farm_expansion import is_run_by_group_itself
from hasys.api.schema.kinds import Ref, copy_object, ref_of, unwrap_resource
from hasys.api.schema.node_steps.base import StepCall, parse_command
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.model.farm_names import is_instance
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.cli.simulated_backups import SimulatedBackups
from tests.support.memory_engine import MemoryEngine
from tests.support.store.controller_harness import FakeLeases

STOP_SECONDS = 2.0
"""A stop is slower than the other steps, so a rollback that does not wait for it overtakes it."""
BOOT_SECONDS = 5.0
_QUERY = re.compile(
    r"^(test|stat) |command -v|is-active|is-enabled|grep -rn|\.service (bind|networking)$"
    r"|^hasys node \w+ (check|sample-files|load|used|state|sockets|manager-check|copied-holds)\b| upgrade check"
    r"|^hasys node service (offer|withdraw-offer|plan-preparation) "
    r"|^hasys node (backups (list|open)|backup-setup (inspect|has-mark|create-key|export-secrets)) "
    r'|^hasys data restore-step \w+ outcome |^hasys node service repair-software .*"dry_run": ?true'
)


CommandHook = Callable[[str, Sequence[str]], Awaitable[pb.RunResult | None]]


def exited(exit_code: int = 0, output: str = "") -> pb.RunResult:
    return pb.RunResult(outcome=f"exit status {exit_code}", exited=True, exit_code=exit_code, output=output)


def reply_to_steps(reply_to: Callable[[str, StepCall[Any]], Awaitable[object]]) -> CommandHook:
    """Return a ``run_command`` for the steps of hasys. ``reply_to`` returns a reply, or None for the usual one."""

    async def run_command(node: str, command: Sequence[str]) -> pb.RunResult | None:
        if (call := parse_command(command)) and (reply := await reply_to(node, call)) is not None:
            return exited(output=call.step.reply.write(reply))
        return None

    return run_command


def is_query(command: Sequence[str]) -> bool:
    return _QUERY.search(" ".join(command)) is not None


@dataclass
class Server:
    """The state of one machine. The flags describe the service as systemd runs it, without hasys."""

    is_enabled: bool = False
    is_active: bool = False
    runs_worker: bool = False
    """Whether systemd runs a second service, worker.service."""
    handback: Any = None
    restore: str = ""
    """The last step of a restore that was carried out."""
    backups: SimulatedBackups = field(default_factory=SimulatedBackups)
    steps: dict[str, asyncio.Task[None]] = field(default_factory=dict)


class _Leases(FakeLeases):
    """Leases whose guards admit the clients of every farm instance that runs."""

    def facts(self, now: float) -> Mapping[str, NodeFacts]:
        return {
            node: replace(
                facts,
                serving=frozenset(
                    group for group, nodes in self.holding.items() if node in nodes and is_instance(group)
                ),
            )
            for node, facts in super().facts(now).items()
        }


class SimulatedNodes:
    """Start and stop the assigned groups, keep their replicas in sync, and execute operations of type Run."""

    def __init__(self, machine: ClusterStateMachine, engine: MemoryEngine, names: Sequence[str]) -> None:
        self.servers = {name: Server() for name in names}
        self.leases = _Leases()
        self.leases.alive = set(names)
        self.on_lease_change: Callable[[], None] = lambda: None
        self.holders: dict[str, tuple[str, int]] = {}
        """The node and the epoch of each running group."""
        self.starts_fail = False
        self.failing_units: set[str] = set()
        self.lagging: set[str] = set()
        """The nodes whose replicas of directories do not get in sync."""
        self.run_command: CommandHook = lambda node, command: asyncio.sleep(0)
        """Returns the result of a command on a node, or None to leave the command to the simulation."""
        self.restores = 0
        self.is_on_volume = False
        self._starts: dict[tuple[str, str], tuple[str, str]] = {}
        self._hangs: Callable[[str], bool] = lambda group: False
        self._machine, self._engine, self._changed = machine, engine, asyncio.Event()
        machine.subscribe(lambda index, changes: self._changed.set())

    def add_server(self, name: str) -> None:
        self.servers[name] = Server()
        self.leases.alive.add(name)
        self.on_lease_change()

    def cut_power(self, name: str, *, boots: bool = True) -> None:
        """Switch a server off, and by default let it boot again."""
        server = self.servers[name]
        server.is_active, server.restore = False, server.restore.replace("restore-prepare", "")
        server.backups.lose_memory()
        for task in server.steps.values():
            task.cancel()
        self.leases.alive.remove(name)
        self._changed.set()
        self.on_lease_change()
        if boots:
            asyncio.get_running_loop().call_later(BOOT_SECONDS, self.boot, name)

    def boot(self, name: str) -> None:
        server = self.servers[name]
        server.is_active = server.is_enabled
        self.leases.alive.add(name)
        for operation in server.steps:
            self._report(operation, pb.RunResult(outcome="the agent exited"))
        self._changed.set()
        self.on_lease_change()

    def hang(self, *groups: str) -> None:
        """Neither start nor stop these groups, or any group, until :meth:`resume`. The guards renew the leases."""
        self._hangs = lambda group: not groups or group in groups

    def resume(self) -> None:
        self._hangs = lambda group: False
        self._changed.set()

    def end_starts(self, resource: str, *nodes: str, state: str, message: str = "") -> None:
        """Make a resource reach ``state`` on these nodes, in place of Running."""
        self._starts |= {(resource, node): (state, message) for node in nodes}
        self._changed.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._changed.wait()
                await asyncio.sleep(0.05)
                self._changed.clear()
                stored = (obj.group.metadata.name for obj in self._machine.list("Group"))
                for name in sorted({*self.holders, *stored}):
                    if not self._hangs(name):
                        self._reconcile(name)
                for operation in (obj.operation for obj in self._machine.list("Operation")):
                    name, spec = operation.metadata.name, operation.spec
                    if (
                        (spec.command or spec.type == spec.RestartProcess)
                        and operation.status.state == "Running"
                        and spec.node in self.leases.alive
                    ):
                        steps = self.servers[spec.node].steps
                        steps[name] = steps.get(name) or tasks.create_task(self._execute(name, spec))

    @contextmanager
    def editing(self, ref: Ref) -> Iterator[Any]:
        stored = self._machine.get(ref)
        assert stored is not None
        obj = copy_object(stored)
        yield getattr(obj, obj.WhichOneof("kind")).status
        if obj != stored:
            result = self._engine.apply_now(store_pb2.Command(mutations=[{"put_status": obj}]).SerializeToString())
            assert (outcome := store_pb2.Outcome.FromString(result.response)).done, outcome.message

    # ------------------------------------------------------------ groups
    def _reconcile(self, name: str) -> None:
        group = self._machine.group(name) or pb.Group()
        assignment, held = group.status.assignment, self.holders.pop(name, None)
        wanted = (assignment.node, assignment.epoch) if assignment.node in self.leases.alive else None
        if held is not None and held != wanted:
            self.leases.released[held[0]] = {**self.leases.released.get(held[0], {}), name: held[1]}
            wanted = None
        elif wanted is not None:
            self.holders[name] = wanted
            for server in () if held else self.servers.values():
                server.backups.on_start(wanted[0], is_database_committed=server.restore == "restore-commit")
        if held != wanted:
            self.leases.holding[name] = frozenset(wanted[:1] if wanted else ())
            self.on_lease_change()
            self._changed.set()
        for obj in list(self._machine.members_of(name).values()):
            if (resource := unwrap_resource(obj)) is None or self._machine.get(ref_of(obj)) is None:
                continue
            if not is_run_by_group_itself(group, obj):
                continue
            state, message = self._find_end_of_start(group, obj, wanted[0]) if wanted else ("Stopped", "")
            if wanted and state == "Running" and obj.WhichOneof("kind") in ("postgresql", "replicated_directory"):
                self._promote(group, obj, *wanted)
            with self.editing(ref_of(obj)) as status:
                if holder := wanted or held:
                    (status.node, status.epoch), status.observed_generation = holder, resource.metadata.generation
                    status.gone = resource.metadata.HasField("deleting")
                    status.state, status.message = ("Stopped", "") if status.gone else (state, message)
                self._describe_replicas(obj, status, wanted[0] if wanted else "")

    def _find_end_of_start(self, group: pb.Group, obj: pb.Object, node: str) -> tuple[str, str]:
        """Return the state that a resource reaches on a node, and its message."""
        if obj.HasField("systemd_unit") and (self.starts_fail or obj.systemd_unit.spec.unit in self.failing_units):
            return "Failed", f"attempt {group.status.assignment.attempt}"
        return self._starts.get((ref_of(obj).name, node), ("Running", ""))

    def _promote(self, group: pb.Group, obj: pb.Object, node: str, epoch: int) -> None:
        names = [item.name for item in group.spec.nodes]
        with self.editing(Ref("Group", "", group.metadata.name)) as status:
            if obj.HasField("replicated_directory"):
                members = {name: "b1.1" for name in names if name == node or name not in self.lagging}
                status.directories.CopyFrom(
                    pb.CopySet(members=members, writer=node, epoch=epoch, begun=epoch, generation=epoch, line="a")
                )
            elif (record := status.copies[ref_of(obj).name]).epoch != epoch:
                if self.servers[node].restore == "restore-commit":
                    # A forced failover has already given up the timeline, and has cleared ``line``.
                    record.given_up, self.restores = record.line or record.given_up, self.restores + 1
                for server in self.servers.values():
                    server.restore = ""
                partner = next(name for name in names if name != node)
                record.MergeFrom(
                    pb.Copies(system="1", primary=node, partner=partner, epoch=epoch, line=epoch, number=epoch)
                )

    def _describe_replicas(self, obj: pb.Object, status: pb.ResourceStatus, primary: str) -> None:
        group = self._machine.group(ref_of(obj).group) or pb.Group()
        for node in (item.name for item in group.spec.nodes):
            if obj.HasField("postgresql"):
                status.copies[node].state = "Primary" if node == primary else "InStep" if primary else "Stopped"
            elif obj.HasField("replicated_directory"):
                status.copies[node].state = "Writing" if node == primary else "Receiving"
                status.copies[node].directory.life = "b1.1"
                if group.status.directories.writer:
                    status.copies[node].directory.notes.copies.CopyFrom(group.status.directories)
                    status.copies[node].directory.notes.line = "a"

    # ------------------------------------------------------------ operations
    async def _execute(self, name: str, spec: pb.OperationSpec) -> None:
        if spec.type == spec.RestartProcess:
            self._report(name, pb.RunResult(outcome="restarted", exited=True))
            return
        if (result := await self.run_command(spec.node, spec.command)) is not None:
            self._report(name, result)
            return
        server, line = self.servers[spec.node], " ".join(spec.command)
        result = pb.RunResult(outcome="exited", exited=True)
        if "worker.service" in line and "service take-over" in line:
            await asyncio.sleep(STOP_SECONDS)
            server.runs_worker = False
        elif "disable --now" in line or "service take-over" in line:
            server.is_enabled = False
            await asyncio.sleep(STOP_SECONDS)
            server.is_active = False
        if (call := parse_command(spec.command)) and (handler := server.backups.handlers.get(call.step)):
            result.output = call.step.reply.write(handler(*call.arguments.values()))
        elif spec.command[0] == "hasys":
            result.output = json.dumps(self._run_step(spec.node, list(spec.command[1:])))
        else:
            server.is_enabled |= "systemctl enable" in line
            server.is_active |= "systemctl start" in line
            result.exit_code = int(
                ("is-enabled" in line and not server.is_enabled) or ("is-active" in line and not server.is_active)
            )
        self._report(name, result)

    def _report(self, name: str, result: pb.RunResult) -> None:
        with self.editing(Ref("Operation", "", name)) as status:
            if status.state == "Running" and not status.run.outcome:
                status.run.CopyFrom(result)

    def _run_step(self, node: str, words: list[str]) -> object:
        """Carry out a step of hasys, and return its reply. Steps that do not affect the service only succeed."""
        server, reply = self.servers[node], _REPLIES.get(" ".join(words[1:3]))
        match words:
            case ["node", "service", "save" | "forget" as step, argument]:
                server.handback = json.loads(argument) if step == "save" else None
            case ["node", "service", "load", _]:
                reply = server.handback
            case ["node", "service", "hand-back", argument] if "worker.service" in argument:
                server.runs_worker = json.loads(argument)["holder"] == node
                if server.runs_worker and "mariadb.service" in (request := json.loads(argument)).get("boot_units", {}):
                    server.is_active, server.is_enabled = True, bool(request["boot_units"]["mariadb.service"])
            case ["node", "service", "hand-back", argument] if json.loads(argument)["holder"] == node:
                server.is_active, server.is_enabled = True, json.loads(argument)["enable"]
            case ["node", "volume", "check", _]:
                reply = {"drbd": 9, "host": node, "minors": [], "ports": [], "size": 2**30}
                reply["unrouted"] = [f"192.0.2.{node[-1]}/29"]
            case ["node", "volume", "commit", _]:
                self.is_on_volume = True
            case ["node", "job", *_]:
                reply = {"is": "JobReport", "exit_status": 0}
            case ["postgresql", "agent-request", group, name, *action]:
                reply = self._run_database_step(server, group, name, action)
        return reply

    def _run_database_step(self, server: Server, group: str, name: str, action: list[str]) -> object:
        if action[0].startswith("restore-"):
            server.restore = action[0]
            return {"is": "RecoveryResult", "backup": "full", "system_id": "1", "timeline": 1, "lsn": "0/1"}
        if action[0] != "upgrade":
            return {"names": ["max_connections"], "lowered": []} if action[0] == "reload" else None
        with self.editing(Ref("Group", "", group)) as status:
            change = status.copies[name].version_change
            if action[1] == "switch":
                change.MergeFrom(type(change)(cluster="17/main", previous_cluster="15/main", previous_nodes=["n2"]))
            elif action[1] in ("rollback", "finish"):
                change.previous_cluster = ""
        return {"is": "StepReport"}


_REPLIES: dict[str, object] = {
    **{f"service {step}": {"is": "Findings"} for step in ("check", "check-paths", "manager-check", "hand-back")},
    **{f"volume {step}": {} for step in ("make", "first", "may_extend", "extend")},
    **{f"service {step}": [] for step in ("sockets", "sample-files", "check-writes")},
    **{f"service {step}": {"is": "Findings"} for step in ("check-replicable", "copied-holds")},
    "service check-settings": {},
    "service plan-preparation": {"node": "n2"},
    "volume reservation": {"risk": ""},
    "volume unreserve": True,
    "volume used": {"bytes": 1},
    "volume stage": True,
    "volume stage_part": {"is_unused": True, "is_complete": True, "resumed": 0, "done": 1, "total": 1},
    "volume state": {"role": "Primary", "disk": "UpToDate", "size": 1, "peers": []},
    "volume grow": {"before": 1, "after": 2},
}
