"""Simulated clients that issue conditional and unconditional writes, retries, reads and group moves."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, copy_object, unwrap
from hasys.store.interfaces import ApplyResult
from hasys.store.raft.log import ProposalFailure
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Command, Mutation

if TYPE_CHECKING:
    from tests.sim.store.world import Member, StoreWorld

GROUP = "web"
OBJECT_COUNT = 6


def read_confirmed(world: StoreWorld, member: Member, on_done: Callable[[int | None], None]) -> None:
    """Read as the API does: take the revision, and then have a majority confirm that this member is still the
    leader.
    """
    revision = member.state.revision
    if member.core is not None:
        member.core.confirm_leadership(
            member.to_local(world.now), lambda is_leader: on_done(revision if is_leader else None)
        )
        world._pump(member)


class Clients:
    """The workload of all clients. ``rate`` is in requests per second."""

    def __init__(self, world: StoreWorld) -> None:
        self.world = world
        self.rate = 4.0
        self.count = 0
        self.reads = self.acknowledged = 0
        self._running = False

    def start(self) -> None:
        group = pb.Object()
        group.group.metadata.name = GROUP
        for name in self.world.initial_members[:3]:
            group.group.spec.nodes.add(name=name)
        leader = self.world.machines[self.world.leader() or "n1"]
        self.send(leader, Mutation(put_spec=group))
        self.world.run_until(lambda: self.acknowledged > 0, 5.0)
        self._running = True
        self._schedule_next()

    def stop(self) -> None:
        self._running = False

    def _schedule_next(self) -> None:
        if self._running:
            self.act()
            self.world.at(self.world.client_rng.expovariate(max(self.rate, 0.2)), self._schedule_next)

    def act(self) -> None:
        """Issue one request or a burst of writes."""
        rng = self.world.client_rng
        member = self.random_member()
        chance = rng.random()
        if chance < 0.12:
            leader = self.world.leader()
            self.read(self.world.machines[leader] if leader is not None and rng.random() < 0.5 else member)
        elif chance < 0.2:
            self.move(member)
        else:
            for _ in range(rng.choice((1, 1, 1, 1, 1, 1, 1, 12)) if self.rate > 1 else 1):
                self.send(member, self.random_mutation(member))

    def random_member(self) -> Member:
        return self.world.machines[self.world.client_rng.choice(sorted(self.world.present))]

    def random_mutation(self, member: Member) -> Mutation:
        """Return a write to one of a few objects, which may be conditional on the version that ``member`` has."""
        rng = self.world.client_rng
        ref = Ref("Delay", GROUP, f"d{rng.randrange(OBJECT_COUNT)}")
        current = member.state.machine.get(ref) if member.core is not None else None
        version = unwrap(current).metadata.resource_version if current is not None and rng.random() < 0.5 else 0
        if current is not None and rng.random() < 0.15:
            return Mutation(delete=ref.key(), purge=True, expect_version=version)
        obj = pb.Object()
        obj.delay.metadata.name, obj.delay.metadata.group = ref.name, ref.group
        obj.delay.metadata.labels["filler"] = "x" * rng.choice((1, 20, 200))
        obj.delay.spec.duration.seconds = rng.randrange(1, 1000)
        return Mutation(put_spec=obj, expect_version=version, expect_absent=current is None and rng.random() < 0.5)

    def send(self, member: Member, mutation: Mutation) -> None:
        self.count += 1
        command = Command(id=f"c{self.count}", mutations=[mutation]).SerializeToString()
        self._propose(member, command, retries=2)

    def _propose(self, member: Member, command: bytes, retries: int) -> None:
        """Propose ``command``. If the outcome is unknown, retry with the same ID, possibly on another member."""

        def on_result(result: ApplyResult | ProposalFailure) -> None:
            if isinstance(result, ApplyResult):
                self.acknowledged += 1
            elif result is ProposalFailure.UNKNOWN and retries:
                other = self.random_member()
                self.world.at(0.1, lambda: self._propose(other, command, retries - 1))

        self.world.propose(member, command, on_result)

    def read(self, member: Member) -> None:
        acknowledged = self.world.checker.acknowledged

        def on_read(revision: int | None) -> None:
            if revision is not None:
                self.reads += 1
                self.world.checker.check_read(revision, acknowledged, member.name)

        if member.core is not None and not self.world.is_frozen(member):
            self.world.components.read(self.world, member, on_read)

    @staticmethod
    def _group(member: Member) -> pb.Object | None:
        return member.state.machine.get(Ref("Group", "", GROUP)) if member.core is not None else None

    def assigned_node(self, member: Member) -> str:
        """Return the node that the group is assigned to, according to ``member``."""
        group = self._group(member)
        return group.group.status.assignment.node if group is not None else ""

    def move(self, member: Member) -> None:
        """Reassign the group as a controller would, with a conditional write and the next epoch."""
        group = self._group(member)
        if group is None:
            return
        rng = self.world.client_rng
        new = copy_object(group)
        assignment = new.group.status.assignment
        if assignment.previous_node and not assignment.revoked and rng.random() < 0.5:
            assignment.revoked = True
        else:
            assignment.previous_node, assignment.previous_epoch = assignment.node, assignment.epoch
            assignment.node = rng.choice(self.world.initial_members[:3])
            assignment.epoch += 1
            assignment.revoked = not assignment.previous_node or rng.random() < 0.5
        self.send(member, Mutation(put_status=new, expect_version=unwrap(group).metadata.resource_version))
