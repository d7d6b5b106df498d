"""A simulated Raft cluster whose membership changes."""

from collections.abc import Callable

from hasys.config import Member
from hasys.model.errors import Unavailable
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import open_journal
from tests.sim.raft_world import Machine, RecordingStateMachine, World
from tests.support.memory_engine import voters


class MembershipWorld(World):
    """A cluster of initial members and machines that may join.

    A member communicates only with members that it knows.
    """

    def __init__(self, count: int, joiners: int, seed: int) -> None:
        super().__init__(count, seed)
        self.initial_members = tuple(self.machines)
        for number in range(count, count + joiners):
            name = f"n{number + 1}"
            self.machines[name] = self._make_machine(name)
        self.non_members: set[str] = set(self.machines) - set(self.initial_members)
        """The machines that are not members, as far as the operator knows."""

    def make_core(self, machine: Machine) -> RaftCore:
        machine.recorder = RecordingStateMachine(self.applied_commands)
        own = () if machine.name in self.initial_members else (machine.name,)
        core = RaftCore(
            machine.name, voters(*self.initial_members, *own), timing=self.timing, opened=open_journal(machine.disk),
            machine=machine.recorder, now=machine.to_local(self.now),
        )  # fmt: skip
        core.compactor.threshold_bytes, core.compactor.threshold_entries, core.compactor.keep_entries = 2000, 40, 10
        return core

    def _make_delivery(self, sender: str, to: str, raw: bytes, network: int) -> Callable[[], None]:
        inherited = super()._make_delivery(sender, to, raw, network)

        def arrive() -> None:
            core = self.machines[to].core
            if core is not None and sender in core.members_to_contact().names:
                inherited()

        return arrive

    def change(self, request: Callable[[RaftCore, float], int]) -> None:
        """Request a change from the leader, and propagate its refusal."""
        leader = self.leader()
        if leader is None:
            raise Unavailable("no leader")
        machine = self.machines[leader]
        assert machine.core is not None
        try:
            request(machine.core, machine.to_local(self.now))
        finally:
            self._pump(machine)

    def add(self, name: str) -> None:
        self.change(lambda core, now: core.add_member(now, Member(name, "Voter", ())))
        self.non_members.discard(name)

    def remove(self, name: str) -> None:
        self.change(lambda core, now: core.remove_member(now, name))
        self.non_members.add(name)

    def voters(self) -> tuple[str, ...]:
        leader = self.leader()
        return core_of(self, leader).voters if leader is not None else ()

    def add_voter(self, name: str) -> None:
        """Add a machine and wait until it is a voter."""
        if self.machines[name].core is None:
            self.start(name)
        self.add(name)
        self.run_until(lambda: name in self.voters() and core_of(self, name).is_electable, 5.0)
        commit_write(self)  # This ensures that the change is committed.


def core_of(world: World, name: str) -> RaftCore:
    core = world.machines[name].core
    assert core is not None
    return core


def start_cluster(
    joiners: int = 1, seed: int = 1, world_class: type[MembershipWorld] = MembershipWorld
) -> MembershipWorld:
    world = world_class(3, joiners, seed)
    for name in world.initial_members:
        world.start(name)
    world.run_until(lambda: world.leader() is not None, 3.0)
    world.run_until(lambda: all(core_of(world, n).is_voting for n in world.initial_members), 3.0)
    commit_write(world)
    return world


def commit_write(world: World, limit: float = 3.0) -> None:
    """Write until one write is acknowledged."""
    world._write_with_retries(limit)
