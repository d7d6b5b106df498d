"""Simulate policy changes, yields, freezing and survivors in one history of a pair.

The other simulations each check one of these mechanisms. This one checks how they meet, under every policy that has a
safety argument. No two nodes may serve, no acknowledged write may be lost unless an operator gave it up, and no group
may be thawed after it has run elsewhere.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial, reduce
from types import SimpleNamespace
from typing import Any

from hasys.config import ARBITER, GATEWAY
from hasys.config.policy_mode import Mode
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect
from hasys.lease.leader_view_of_guards import LeadershipProof
from hasys.lease.policy_change import MAJORITY_MODE, SAFE_MODE, PolicyRecord, ThirdMember
from hasys.lease.sole_owner_records import RecordFile
from tests.sim.grants.consensus import Store
from tests.sim.grants.gateway import LONGEST_FAULT_TTLS, GatewayComponents, GatewayProcess, GatewaySimulation
from tests.sim.grants.guard import Guard
from tests.sim.grants.policy_change_data import PAIR, peer_of
from tests.sim.grants.policy_changes import (
    DISK_A,
    WITNESS,
    ChangeComponents,
    FastChangingHolder,
    PolicyChangeSimulation,
    PolicyState,
    ReconfigurableStore,
)
from tests.sim.grants.simulation import FaultProfile, LeaseSimulation
from tests.sim.grants.state import Assign, ClusterState, ConfirmFenced, WithdrawConfirmation
from tests.sim.grants.world import Violation
from tests.sim.grants.yields import Yielding

ROUTER = Mode(GATEWAY)
ROUNDS, ROUND_TTLS = 2, 12.0
GENERATION_JUMP = 1000
"""A survivor advances its term and its epochs by this much."""
PROFILE = FaultProfile((
    "request_change", "request_change", "undo", "restart_store", "reboot", "restart_guard", "freeze", "link", "move",
    "degrade_network", "force_election", "pull_cable", "reboot_switch", "disconnect_disk", "delay_agent",
), 8, (0.0,))  # fmt: skip


@dataclass(frozen=True, slots=True)
class SetOnlyVoter:
    """Make one node the only voter, or with "" both again. The entry takes effect as soon as it is in a log."""

    node: str


@dataclass(frozen=True)
class CombinedState(PolicyState):
    def after(self, command: Any) -> ClusterState:
        return self if isinstance(command, SetOnlyVoter) else super().after(command)


class SurvivorStore(ReconfigurableStore):
    """A store that can be the only voter (docs/development/architecture/recovery.md)."""

    @property
    def only_voter(self) -> str:
        return next((entry.node for _, entry in reversed(self.disk.log) if isinstance(entry, SetOnlyVoter)), "")

    @property
    def majority(self) -> int:
        return 1 if self.only_voter else super().majority

    def votes_count(self, name: str) -> bool:
        return super().votes_count(name) and self.only_voter in ("", name)

    def start_pre_vote(self) -> None:
        if self.only_voter != self.name:
            super().start_pre_vote()
            return
        self.campaign()
        self.on_vote(self.name, self.disk.term, self.time_since_leader())

    def send_round(self) -> None:
        super().send_round()
        if self.only_voter == self.name and self.leading is not None:
            self.on_ack(self.name, self.disk.term, self.leading.next_round - 1)

    def leadership_proof(self) -> LeadershipProof | None:
        proof = super().leadership_proof()
        return proof and replace(proof, is_only_voter=bool(self.only_voter))


class StoppableGatewayProcess(GatewayProcess):
    """A gateway process that ends when its node leaves the policy."""

    @property
    def is_stopped(self) -> bool:
        return self.holder.locks is not self.rights

    def send(self) -> Iterator[None]:
        if not self.is_stopped:
            yield from super().send()

    def step(self, call: Callable[[float], list[Effect]]) -> None:
        super().step(lambda now: [] if self.is_stopped else call(now))

    def finish_step(self, effects: list[Effect]) -> Iterator[None]:
        if not self.is_stopped:
            yield from super().finish_step(effects)


class _Processes(dict[str, GatewayProcess]):
    """The gateway processes by node. A node under another policy drops every heartbeat."""

    def __missing__(self, node: str) -> Any:
        return SimpleNamespace(receive=lambda message: None)


@dataclass
class CombinedComponents(ChangeComponents, GatewayComponents):
    holder: Callable[..., LeaseHolder] = FastChangingHolder
    store: type[Store] = SurvivorStore


class CombinedSimulation(Yielding, PolicyChangeSimulation, GatewaySimulation):
    """One random history. It has several rounds of faults, and in some of them a node is lost and then returns."""

    fault_profiles = {"everything": PROFILE}  # noqa: RUF012  # as in the base classes
    targets = (ROUTER, ROUTER, DISK_A, SAFE_MODE, MAJORITY_MODE)

    def __init__(self, seed: int, components: CombinedComponents | None = None, *, trace: bool = False) -> None:
        self.lost = ""
        """The node that stays off until the end of the round."""
        self.survivor_count = 0
        super().__init__(seed, components or CombinedComponents(), trace=trace)
        self.counters.clear()  # The model of the policy change has the data.
        self.world.freezes_groups = True

    def configure(self) -> None:
        super().configure()
        self.processes = _Processes()

    def initial_state(self) -> ClusterState:
        return CombinedState(timing=self.timing, ttl_max=self.ttl, policy=PolicyRecord(self.initial_mode))

    # ------------------------------------------------------------------ The tiebreaker of the present mode

    def start_tiebreaker(self, guard: Guard, mode: Mode) -> None:
        super().start_tiebreaker(guard, mode)
        if mode.policy == GATEWAY:
            self.processes[guard.node] = StoppableGatewayProcess(self, guard)
        else:
            self.processes.pop(guard.node, None)
            self.record_files[guard.node] = RecordFile()

    def record_write_seconds(self, node: str) -> float:
        return self.world.rng.uniform(0.0, 0.01)  # A write must not outlast the policy that removes its file.

    def policy_of(self, node: str) -> Any:
        policy = self.guard_of(node).holder.policy
        if policy == GATEWAY:
            return self.processes[node].rights
        return self.threads[node].locks if policy == ARBITER else None

    def can_arm(self, node: str) -> bool:
        guard = self.guard_of(node)
        if guard.holder.policy != GATEWAY:
            return super().can_arm(node)
        return guard.holder.is_peer_off or self.processes[node].rights.lease.has_echoes(guard.time())

    def set_standalone(self, node: str, group: str, *, standalone: bool) -> bool:
        if self.guard_of(node).holder.policy == GATEWAY:
            return self.processes[node].set_standalone(group, standalone=standalone)
        return super().set_standalone(node, group, standalone=standalone)

    # ------------------------------------------------------------------ The survivor

    def lose(self, node: str) -> None:
        self.world.log(f"FAULT {node} is lost")
        self.lost = node
        self.set_power(node, on=False)
        self.later(self.world.rng.uniform(0.5, LONGEST_FAULT_TTLS) * self.ttl, partial(self.recover, peer_of(node)))

    def recover(self, survivor: str) -> None:
        """Confirm that the peer is off, as ``hasys recover`` does. A cluster with a witness needs no confirmation."""
        store: Any = self.stores[survivor]
        disk = store.disk
        state = reduce(lambda s, entry: s.after(entry[1]) if entry[1] else s, disk.log, self.initial)
        is_pair = store.witness is ThirdMember.ABSENT and state.policy.target != MAJORITY_MODE
        if not (store.alive and is_pair and disk.log[: len(self.log)] == self.log):
            return
        self.world.log(f"{survivor} continues alone")
        self.survivor_count += 1
        held = {group: each.epoch for group, each in self.guard_of(survivor).holder.held_groups().items()}
        commands: list[Any] = [SetOnlyVoter(survivor), ConfirmFenced(self.lost, self.guard_of(self.lost).holder.boot)]
        for group, assignment in state.groups.items():
            self.data[group].continue_on(survivor)
            if (assignment.node, assignment.epoch) != (survivor, held.get(group)):
                commands.append(Assign(group, assignment.epoch, survivor, True, assignment.epoch + GENERATION_JUMP))
        store.stop()
        disk.term += GENERATION_JUMP
        disk.log = (*disk.log, *((disk.term, command) for command in commands))
        self.start_store(survivor)

    def start_store(self, name: str) -> None:
        if name != self.lost:
            super().start_store(name)
            self.stores[name].grantor.is_store_ready = partial(self.has_caught_up, self.stores[name])

    def start_guard(self, name: str, *, wiped: bool) -> None:
        if name != self.lost:
            super().start_guard(name, wiped=wiped)

    def run_agent(self, node: str) -> None:
        super().run_agent(node)
        self.apply_saved_step(node)

    def has_caught_up(self, leader: Store, node: str) -> bool:
        return self.stores[node].alive and self.stores[node].disk.log == leader.disk.log

    def run_controller(self, store: Any) -> None:
        peer = peer_of(store.name) if store.only_voter else ""
        if peer and store.leadership_proof():
            boot = store.grantor.facts(store.time())[peer].last_seen_boot
            if peer in store.state.fenced and boot not in ("", store.state.fenced[peer]):
                store.propose(WithdrawConfirmation(peer))
            elif peer not in store.state.fenced and self.has_caught_up(store, peer):
                store.propose(SetOnlyVoter(""))
        super().run_controller(store)

    # ------------------------------------------------------------------ Faults

    def aim_at(self, target: Mode) -> None:
        if not (self.lost and target == MAJORITY_MODE):  # A witness joins only a complete pair.
            super().aim_at(target)

    def move(self, name: str) -> None:
        if not self.lost:
            super().move(name)

    def reboot(self, name: str) -> None:
        LeaseSimulation.reboot(self, name)

    def pull_cable(self, name: str) -> None:
        if name != WITNESS:
            super().pull_cable(name)

    def run(self) -> None:
        world, rng = self.world, self.world.rng
        world.run(4.0 * self.ttl)
        for _ in range(ROUNDS):
            for _ in range(rng.randint(1, PROFILE.max_faults)):
                self.later(rng.uniform(0.0, ROUND_TTLS) * self.ttl, self.inject_fault)
            if rng.random() < 0.5:
                self.later(rng.uniform(0.0, ROUND_TTLS / 2) * self.ttl, partial(self.lose, rng.choice(PAIR)))
            world.run(world.now + (ROUND_TTLS + LONGEST_FAULT_TTLS) * self.ttl)
            self.heal()
            self.end_loss()
        self.finish()

    def end_loss(self) -> None:
        """Boot the lost node within the survivor's reach, which is what the operator has confirmed."""
        if self.lost:
            self.world.run(self.world.now + 2.0 * self.ttl)
            node, self.lost = self.lost, ""
            self.world.log(f"{node} returns")
            self.set_power(node, on=True)
        self.world.run(self.world.now + 4.0 * self.ttl)

    def check_settled(self) -> None:
        LeaseSimulation.check_settled(self)
        if self.split_brains:
            raise Violation(f"false alarm: {self.split_brains}")
