"""Simulated agents whose reports and programs a test can change."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from hasys.api.schema.farm_expansion import is_run_by_group_itself
from hasys.api.schema.kinds import RESOURCE_KINDS, Ref, ref_of
from hasys.api.schema.node_steps.base import StepCall, parse_command
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.simulated_nodes import SimulatedNodes
from tests.support.memory_engine import MemoryEngine

WITNESS = "w"


def exited(exit_code: int = 0, output: str = "") -> pb.RunResult:
    return pb.RunResult(outcome="exited", exited=True, exit_code=exit_code, output=output)


class Agents(SimulatedNodes):
    """The simulated nodes. The witness is among them, because it runs jobs."""

    def __init__(self, machine: ClusterStateMachine, engine: MemoryEngine, names: Sequence[str]) -> None:
        super().__init__(machine, engine, [*names, WITNESS])
        self.run_program: Callable[[str, Sequence[str]], pb.RunResult | None] = lambda node, command: None
        """Returns the result of a command on a node, or None for the usual result."""
        self.run_step: Callable[[str, StepCall[Any]], Awaitable[object]] = lambda node, call: asyncio.sleep(0)
        """Returns the reply to a step of hasys on a node, or None for the usual reply."""
        self.lagging: set[str] = set()
        """The nodes whose replicas of directories do not get in sync."""
        self._starts: dict[tuple[str, str], tuple[str, str]] = {}
        self._hangs: Callable[[str], bool] = lambda group: False

    def hang(self, *groups: str) -> None:
        """Neither start nor stop these groups, or any group, until :meth:`resume`. The guards renew the leases."""
        self._hangs = lambda group: not groups or group in groups

    def resume(self) -> None:
        self._hangs = lambda group: False
        self._changed.set()

    def boot(self, node: str) -> None:
        """Switch on a server that has stayed off."""
        self.leases.alive.add(node)
        self._changed.set()
        self.on_lease_change()

    def end_starts(self, resource: str, *nodes: str, state: str, message: str = "") -> None:
        """Make a resource reach ``state`` on these nodes, in place of Running."""
        self._starts |= {(resource, node): (state, message) for node in nodes}
        self._changed.set()

    @contextmanager
    def editing(self, ref: Ref) -> Iterator[Any]:
        with super().editing(ref) as status:
            yield status
            if ref.kind == "Group":
                for node in self.lagging - {status.directories.writer}:
                    status.directories.members.pop(node, None)
            elif ref.kind not in RESOURCE_KINDS:
                return
            elif not is_run_by_group_itself(self._machine.group(ref.group), self._machine.get(ref)):
                status.Clear()
            elif status.state == "Running":
                status.state, status.message = self._starts.get((ref.name, status.node), ("Running", ""))

    def _reconcile(self, name: str) -> None:
        if not self._hangs(name):
            super()._reconcile(name)

    def _promote(self, group: pb.Group, obj: pb.Object, node: str, epoch: int) -> None:
        name = ref_of(obj).name
        if not group.status.copies.get(name, pb.Copies(line=1)).line:  # A forced failover has given up the timeline.
            self.servers[node].restore = ""
        if (name, node) not in self._starts:
            super()._promote(group, obj, node, epoch)

    async def _execute(self, name: str, spec: pb.OperationSpec) -> None:
        if (call := parse_command(spec.command)) and (reply := await self.run_step(spec.node, call)) is not None:
            self._report(name, exited(output=call.step.reply.write(reply)))
        elif (result := self.run_program(spec.node, spec.command)) is not None:
            self._report(name, result)
        else:
            await super()._execute(name, spec)
