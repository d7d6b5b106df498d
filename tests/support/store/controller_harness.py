"""Run the leader's controllers on an in-memory engine. Use virtual time: they take a slow host for a stall."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

from hasys.api.schema.kinds import wrap
from hasys.config import Member, NodeConfig
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.lease.wire import GuardHealth
from hasys.store.leader.controllers import Controllers
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.memory_engine import MemoryEngine

MEMBERS = (
    Member("n1", "Voter", ("10.0.0.1",)),
    Member("n2", "Voter", ("10.0.0.2",)),
    Member("w", "Witness", ("10.0.0.3",)),
)


def config() -> NodeConfig:
    placeholder = Path("/nowhere")
    return NodeConfig(
        path=placeholder, cluster="demo", cluster_id="id-1", name="n1", members=MEMBERS, profile="default",
        ca=placeholder, certificate=placeholder, key=placeholder, lease_secret=placeholder, node_secret=placeholder,
        data_dir=placeholder, run_dir=placeholder,
    )  # fmt: skip


class FakeLeases:
    """A lease server whose guards are either always up to date (those in ``alive``) or unreachable."""

    def __init__(self) -> None:
        self.alive = {"n1", "n2"}
        self.holding: dict[str, frozenset[str]] = {}
        self.released: dict[str, dict[str, int]] = {}
        self.granted: list[tuple[str, str, int, float]] = []
        self.grantor = self
        self.heard_without_leader: set[str] = set()
        self.failed_disks: set[str] = set()

    def has_failed_disk(self, node: str) -> bool:
        return node in self.failed_disks

    def is_guard_heard(self, node: str) -> bool:
        return node in self.heard_without_leader

    def facts(self, now: float) -> Mapping[str, NodeFacts]:
        return {
            name: NodeFacts(
                0.0, last_seen=now, confirmed_at=now, boot="b1", confirming=True, lease_valid=True, remaining=0.9,
                released=self.released.get(name, {}), health=GuardHealth(agent_connected=True, version="0.1.0"),
            )
            for name in self.alive
        }  # fmt: skip

    def possible_holders(self, group: str, now: float) -> frozenset[str]:
        return self.holding.get(group, frozenset())

    def is_timing_settled(self, now: float) -> bool:
        return True

    def take_new_grants(self) -> list[tuple[str, str, int, float]]:
        grants, self.granted = self.granted, []
        return grants


class ObservableControllers(Controllers):
    """Controllers that show when they have nothing to decide until the next change or deadline."""

    waiting = False

    async def _wait_for_change(self, deadline: float) -> float:
        self.waiting = True
        try:
            return await super()._wait_for_change(deadline)
        finally:
            self.waiting = False

    @property
    def is_idle(self) -> bool:
        return self.waiting and not self._pending.is_set()


class ControllerHarness:
    """A state machine, an in-memory engine and running controllers."""

    def __init__(self) -> None:
        self.machine = ClusterStateMachine()
        self.engine = MemoryEngine(self.machine)
        self.leases = FakeLeases()
        self.controllers = ObservableControllers(config(), self.machine, self.engine, self.leases)
        self.task = asyncio.create_task(self.controllers.run())

    async def write(self, *mutations: store_pb2.Mutation) -> None:
        command = store_pb2.Command(mutations=mutations)
        applied = await self.engine.propose(command.SerializeToString(), timeout=1)
        assert store_pb2.Outcome.FromString(applied.response).done

    async def apply_group(self, name: str = "web", nodes: tuple[str, ...] = ("n1", "n2")) -> None:
        spec = pb.GroupSpec(nodes=[pb.GroupNode(name=n, priority=100 - i) for i, n in enumerate(nodes)])
        await self.write(store_pb2.Mutation(put_spec=wrap(pb.Group(metadata=pb.Metadata(name=name), spec=spec))))

    async def create_operation(self, name: str, kind: pb.OperationSpec.Type.ValueType, **spec: str) -> None:
        operation = pb.Operation(metadata=pb.Metadata(name=name), spec=pb.OperationSpec(type=kind, **spec))  # type: ignore[arg-type]
        await self.write(store_pb2.Mutation(put_spec=wrap(operation)))

    async def settle(self) -> None:
        """Wait until the controllers have nothing left to decide."""
        await asyncio.sleep(0)
        while not self.controllers.is_idle:
            assert not self.task.done(), self.task.exception()
            await asyncio.sleep(0.001)

    def status(self, name: str = "web") -> pb.GroupStatus:
        group = self.machine.group(name)
        assert group is not None
        return group.status

    def operation(self, name: str) -> pb.OperationStatus:
        return next(o.operation for o in self.machine.list("Operation") if o.operation.metadata.name == name).status

    def event_reasons(self) -> list[str]:
        return [o.event.reason for o in self.machine.list("Event")]


@asynccontextmanager
async def running_controllers() -> AsyncIterator[ControllerHarness]:
    env = ControllerHarness()
    await env.settle()
    try:
        yield env
        assert not env.task.done(), env.task.exception()
    finally:
        env.task.cancel()
