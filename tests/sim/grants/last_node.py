"""Simulate two nodes and a witness that enter and leave the last-node mode (docs/development/architecture/pairs.md).

In random histories the detection of absent and lost members lies at will, because safety must not depend on it.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import cast

from hasys.config.policy_mode import Mode
from hasys.lease import last_node
from hasys.lease.assignments import GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.policy_change import MAJORITY_MODE, TOKENS_MODE, PolicyRecord
from tests.sim.grants.consensus import Store
from tests.sim.grants.policy_change_data import PAIR
from tests.sim.grants.policy_changes import (
    WITNESS,
    ChangeComponents,
    PolicyChangeSimulation,
    PolicyState,
    ReconfigurableStore,
    SetPolicy,
    SetWitness,
    policy_of,
)
from tests.sim.grants.state import Assign, ClusterState, Command, ConfirmFenced
from tests.sim.grants.world import Violation

GROUP = "web"


@dataclass(frozen=True, slots=True)
class ForgetHolders:
    """Remove former holders from an assignment, provided that it has not changed."""

    group: str
    expected: GroupAssignment
    assignment: GroupAssignment


@dataclass(frozen=True)
class HolderRecordingState(PolicyState):
    """A state that records every former holder until the leader forgets it, as placement does."""

    def after(self, command: Command | SetPolicy | SetWitness | ForgetHolders) -> ClusterState:
        if isinstance(command, ForgetHolders):
            is_current = self.groups[command.group] == command.expected
            return replace(self, groups={**self.groups, command.group: command.assignment}) if is_current else self
        state = super().after(command)
        if isinstance(command, Assign) and state is not self and (old := self.groups.get(command.group)):
            earlier = old.move_to(command.node, "", revoke=True).earlier
            moved = replace(state.groups[command.group], earlier=earlier)
            return replace(state, groups={**state.groups, command.group: moved})
        return state


class LastNodeStore(ReconfigurableStore):
    def apply_policy(self) -> None:
        self.grantor.follow(policy_of(self.state), policy_of(self.state).pair)


class LastNodeSimulation(PolicyChangeSimulation):
    """One random history."""

    def __init__(
        self,
        seed: int,
        grantor: type[Grantor] = Grantor,
        next_record: Callable[..., PolicyRecord] = last_node.next_record,
    ) -> None:
        self.absent: set[str] = set()
        """The members that every leader takes for absent."""
        self.has_used_tokens = False
        self._next_record = next_record
        super().__init__(seed, ChangeComponents(store=LastNodeStore, grantor=grantor))

    def choose_initial_mode(self) -> Mode:
        return MAJORITY_MODE

    def initial_state(self) -> ClusterState:
        return HolderRecordingState(timing=self.timing, ttl_max=self.ttl, policy=PolicyRecord(MAJORITY_MODE))

    def run_agent(self, node: str) -> None:
        super().run_agent(node)
        self.apply_saved_step(node)

    def read_state(self, node: str) -> ClusterState | None:
        state = super().read_state(node)
        if state is not None and policy_of(state).excludes(node):
            return replace(cast(PolicyState, state), policy=PolicyRecord(MAJORITY_MODE, policy_of(state).step))
        return state

    def next_command(self, store: Store, group: str) -> Command | None:
        command, old = super().next_command(store, group), store.state.groups.get(group)
        if command is not None or old is None:
            return command
        new = old.without_released_holders(store.grantor.possible_holders(group, store.time()))
        return cast(Command, ForgetHolders(group, old, cast(GroupAssignment, new))) if new != old else None

    def run_controller(self, store: Store) -> None:
        super().run_controller(store)
        record = policy_of(store.state)
        self.has_used_tokens |= record.mode == TOKENS_MODE
        if record.target is None and store.leadership_proof() and (command := self.next_step(store, record)):
            store.propose(cast(Command, command))

    def next_step(self, store: Store, record: PolicyRecord) -> SetPolicy | None:
        if not store.grantor.have_earlier_grants_expired(store.time()):
            return None
        if not record.absent:
            result = last_node.begin(record, min(self.absent), set(PAIR)) if len(self.absent) == 1 else record
        elif off := record.pair.intersection(store.state.fenced):
            result = last_node.exclude(record, off)
        else:
            result = self._next_record(record, self.absent, is_wanted=record.absent in self.absent)
        return SetPolicy(record, result) if result != record else None

    def request_change(self, name: str) -> None:
        self.absent = {member := self.world.rng.choice(self.voters)}
        if self.world.rng.random() < 0.4:
            self.isolate(member)

    def undo(self, name: str) -> None:
        self.absent = set()

    def heal(self) -> None:
        super().heal()
        self.absent = set()

    def finish(self) -> None:
        self.wait(4)
        super().finish()
        if self.record.absent:
            raise Violation(f"L1: the cluster did not return to the majority: {self.record}")

    def wait(self, ttls: float) -> None:
        self.world.run(self.world.now + ttls * self.ttl)


class ScriptedFailures(LastNodeSimulation):
    """A history of failures that are far apart. The only group begins on n1."""

    def configure(self) -> None:
        super().configure()
        self.groups, self.lag_probability, self.freeze_probability, self.slow_disks = (GROUP,), 0.0, 0.0, False

    def next_command(self, store: Store, group: str) -> Command | None:
        return super().next_command(store, group) if group in store.state.groups else Assign(group, 0, "n1", True)

    def play(self, script: str) -> str:
        """Run the steps, and return the node that then has the address, or "".

        ``-x`` powers a member off, ``+x`` powers it on, and ``|x`` cuts it off. ``!x`` confirms that it is off, ``>x``
        assigns the group to it, and ``~x`` keeps its agent from following the steps.
        """
        self.wait(4)
        for sign, name in ((step[0], step[1:]) for step in script.split()):
            self._run_step(sign, name)
            self.wait(3)
            if sign in "+-|":
                self.absent = self.absent - {name} if sign == "+" else self.absent | {name}
                self.wait(5)
        return self.world.active_node(GROUP) or ""

    def _run_step(self, sign: str, name: str) -> None:
        if sign == "|":
            others = set(self.voters) - {name}
            self.world.cuts |= {link for other in others for link in ((name, other), (other, name))}
        elif sign == "~":
            self.delayed_agents.add(name)
        elif sign == "!":
            self.leaders()[-1].propose(ConfirmFenced(name, self.guard_of(name).holder.boot))
        elif sign == ">":
            self.leaders()[-1].propose(Assign(GROUP, self.final.groups[GROUP].epoch, name, True))
        elif name != WITNESS:
            self.set_power(name, on=sign == "+")
        elif sign == "+":
            self.start_store(WITNESS)
        else:
            self.stores[WITNESS].stop()
