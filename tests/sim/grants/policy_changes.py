"""Simulate two nodes whose policy changes, and a witness that joins and leaves.

The real lease holder, grantor, arbiter locks and step sequence run while an operator requests, redirects and undoes
changes. The agents learn of each step late, and reach the stores independently of their guards. S1a must hold at every
step, and no acknowledged write may be lost. Once the faults have stopped, the change must complete and every group must
be served.

See docs/development/architecture/pairs.md.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, cast

from hasys.config import ARBITER
from hasys.config.policy_mode import DISARMED, Mode
from hasys.lease.disk_lock import ClaimBlock, DiskRound
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_state import HolderState
from hasys.lease.policy_change import MAJORITY_MODE, SAFE_MODE, PolicyRecord, ThirdMember, Wait, advance
from hasys.lease.wire import Grant
from hasys.model.errors import Refused
from tests.sim.grants.arbiter import ArbiterSimulation, ArbiterThread, FastArbiterHolder
from tests.sim.grants.consensus import Store
from tests.sim.grants.guard import Guard
from tests.sim.grants.policy_change_data import PAIR, ReplicaRules, Replicas
from tests.sim.grants.simulation import Components, FaultProfile, LeaseSimulation
from tests.sim.grants.state import ClusterState, Command
from tests.sim.grants.tokens import TwoNodeSimulation
from tests.sim.grants.world import Violation

WITNESS = "w"
DISK_A, DISK_B = (Mode(ARBITER, settings={"arbiter": name}) for name in "ab")
TARGETS = (SAFE_MODE, MAJORITY_MODE, MAJORITY_MODE, DISK_A, DISK_B)
FAULT_PHASE_TTLS, RECOVERY_TTLS = 12.0, 25.0
_CHANGES = ("request_change",) * 3
CHANGE_PROFILES: Mapping[str, FaultProfile] = {
    "everything": FaultProfile((
        *_CHANGES, "undo", "restart_store", "reboot", "reboot", "restart_guard", "freeze", "cut", "link", "move",
        "degrade_network", "force_election", "blackout", "disconnect_disk", "isolate", "delay_agent", "deafen_guard",
    ), 14),
    "partitions": FaultProfile(
        (*_CHANGES, "undo", "isolate", "isolate", "link", "delay_agent", "deafen_guard", "move"), 14, (0.0,)
    ),
    "power": FaultProfile((*_CHANGES, "reboot", "reboot", "restart_guard", "link", "delay_agent", "move"), 14, (0.0,)),
    "elections": FaultProfile(
        (*_CHANGES, "force_election", "force_election", "cut", "move", "move", "restart_guard"), 16, (0.0, 0.003)
    ),
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class SetPolicy:
    """Replace the policy record, provided that it is still the expected one."""

    expected: PolicyRecord = field(repr=False)
    record: PolicyRecord


@dataclass(frozen=True, slots=True)
class SetWitness:
    """Change the log's membership. The entry takes effect on a store as soon as it is in its log."""

    state: ThirdMember


@dataclass(frozen=True)
class PolicyState(ClusterState):
    """The replicated state with the policy record."""

    policy: PolicyRecord = field(default_factory=lambda: PolicyRecord(SAFE_MODE))

    def after(self, command: Command | SetPolicy | SetWitness) -> ClusterState:
        if isinstance(command, SetPolicy):
            return replace(self, policy=command.record) if self.policy == command.expected else self
        return self if isinstance(command, SetWitness) else super().after(command)


def policy_of(state: ClusterState) -> PolicyRecord:
    return cast(PolicyState, state).policy


class ReconfigurableStore(Store):
    """A store whose witness is absent, a learner or a voter, according to its own log."""

    @property
    def witness(self) -> ThirdMember:
        log: Sequence[tuple[int, object]] = self.disk.log
        changes = (command.state for _, command in reversed(log) if isinstance(command, SetWitness))
        return next(changes, cast(PolicyChangeSimulation, self.setup).initial_witness)

    @property
    def others(self) -> list[str]:
        return [name for name in super().others if name != WITNESS or self.witness is not ThirdMember.ABSENT]

    def votes_count(self, name: str) -> bool:
        return name != WITNESS or self.witness is ThirdMember.VOTING

    def campaign(self) -> None:
        if self.votes_count(self.name):
            super().campaign()

    def on_pre_vote(self, voter: str) -> None:
        if self.votes_count(voter):
            super().on_pre_vote(voter)

    def on_vote(self, voter: str, term: int, silence: float) -> None:
        if self.votes_count(voter):
            super().on_vote(voter, term, silence)

    def on_ack(self, voter: str, term: int, number: int) -> None:
        if self.votes_count(voter):
            super().on_ack(voter, term, number)

    def apply_policy(self) -> None:
        self.grantor.follow(policy_of(self.state), PAIR)

    def push(self) -> None:
        self.apply_policy()
        super().push()

    def apply(self) -> None:
        super().apply()
        self.apply_policy()


class FastChangingHolder(FastArbiterHolder):
    """A lease holder whose isolation timeout stays short in every mode."""

    def _set_rules(self, policy: str, stage: str, seed_ttl: float) -> None:
        super()._set_rules(policy, stage, seed_ttl)
        self.isolation_timeout = 0.6 * seed_ttl


@dataclass
class ChangeComponents(Components):
    """The classes and functions under test, which a mutation can replace."""

    holder: Callable[..., LeaseHolder] = FastChangingHolder
    store: type[Store] = ReconfigurableStore
    advance: Callable[..., PolicyRecord | Wait] = advance
    replica_rules: ReplicaRules = field(default_factory=ReplicaRules)
    saves_mode: bool = True


class _OneDisk:
    """The simulation as the thread of an arbiter sees it, with the blocks of that arbiter's disk."""

    def __init__(self, simulation: PolicyChangeSimulation, blocks: dict[str, ClaimBlock]) -> None:
        self.__dict__.update(_simulation=simulation, blocks=blocks)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._simulation, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._simulation, name, value)


class StoppableArbiterThread(ArbiterThread):
    """An arbiter thread that ends when its node leaves the policy. Its claims then stay on the disk."""

    @property
    def is_stopped(self) -> bool:
        return self.locks.claim_table is not self.holder.claim_table

    def start_round(self) -> Iterator[None]:
        if not self.is_stopped:
            yield from super().start_round()

    def finish_round(self, disk_round: DiskRound) -> Iterator[None]:
        if not self.is_stopped:
            yield from super().finish_round(disk_round)


class PolicyChangeSimulation(ArbiterSimulation):
    """One random history. The seed also selects the mode in which the cluster begins."""

    fault_profiles = CHANGE_PROFILES
    targets: Sequence[Mode] = TARGETS
    agent_interval = 0.15
    """The longest time between two steps of an agent, in TTLs."""

    def __init__(
        self, seed: int, components: ChangeComponents | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self.parts = components or ChangeComponents()
        self.arbiter_disks: dict[str, dict[str, ClaimBlock]] = {"a": {}, "b": {}}
        self.threads: dict[str, ArbiterThread] = {}
        self.delayed_agents: set[str] = set()
        self.deaf_guards: set[str] = set()
        """The guards that receive no grant, although their agents reach the stores."""
        self.data: dict[str, Replicas] = {}
        super().__init__(seed, self.parts, focus, trace=trace)
        self.data = {group: Replicas(self, group, self.parts.replica_rules) for group in self.groups}
        for node in PAIR:
            self.run_agent(node)

    def configure(self) -> None:
        super().configure()
        self.voters, self.initial_mode = (*PAIR, WITNESS), self.choose_initial_mode()
        self.initial_witness = ThirdMember.ABSENT if self.initial_mode.policy else ThirdMember.VOTING
        self.saved = dict.fromkeys(PAIR, (0, self.initial_mode))
        """The step and the mode that each agent follows."""
        self.mode_files = dict(self.saved)

    def choose_initial_mode(self) -> Mode:
        return self.world.rng.choice(self.targets)

    def initial_state(self) -> ClusterState:
        return PolicyState(timing=self.timing, ttl_max=self.ttl, policy=PolicyRecord(self.initial_mode))

    @property
    def record(self) -> PolicyRecord:
        """The committed policy record."""
        return policy_of(self.final)

    # ------------------------------------------------------------------ Components

    def make_grantor(self, leader: str) -> Grantor:
        return self.components.grantor("sim", leader, self.nodes, self.timing, policy=self.initial_mode.policy)

    def make_holder(self, node: str, boot: str, restored: HolderState, remaining: dict[str, float]) -> LeaseHolder:
        rng, run, mode = self.world.rng, self.machines[node].run_dir, self.mode_files[node][1]
        assert run is not None
        return self.components.holder(
            "sim", node, self.voters, self.timing, boot, lambda: rng.getrandbits(64), restored, remaining,
            tokens={**self.disks[node], **run.tokens}, taken_over=run.taken_over, policy=mode.policy, stage=mode.stage,
            policy_ttl=mode.ttl,
        )  # fmt: skip

    def start_guard(self, name: str, *, wiped: bool) -> None:
        if wiped:
            self.saved[name] = self.mode_files[name]
        TwoNodeSimulation.start_guard(self, name, wiped=wiped)
        self.start_tiebreaker(self.guard_of(name), self.mode_files[name][1])

    def start_tiebreaker(self, guard: Guard, mode: Mode) -> None:
        if mode.policy == ARBITER:
            view = _OneDisk(self, self.arbiter_disks[mode.settings["arbiter"]])
            self.threads[guard.node] = StoppableArbiterThread(cast(ArbiterSimulation, view), guard)

    def can_arm(self, node: str) -> bool:
        return self.threads[node].locks.up_to_date

    def set_standalone(self, node: str, group: str, *, standalone: bool) -> bool:
        """Return whether the peer can no longer take the group over, as the guard answers its agent."""
        holder = self.guard_of(node).holder
        return holder.policy != ARBITER or holder.claim_table.set_standalone(group, standalone)

    def guard_of(self, node: str) -> Guard:
        guard = self.machines[node].guard
        assert guard is not None
        return guard

    def deliver(self, leader: str, grant: Grant) -> None:
        if grant.node not in self.deaf_guards:
            super().deliver(leader, grant)

    def standby_groups(self, node: str) -> Mapping[str, float]:
        if self.guard_of(node).holder.is_disarmed:
            return {}
        return {g: wait for g, wait in super().standby_groups(node).items() if self.data[g].may_take_over(node)}

    def leader_for(self, node: str) -> Store | None:
        """Return a leader with which the node's agent can commit a write now."""

        def is_linked(a: str, b: str) -> bool:
            return self.stores[b].alive and not {(a, b), (b, a)} & self.world.cuts

        for store in cast(list[ReconfigurableStore], self.leaders()):
            followers = [name for name in store.others if store.votes_count(name) and is_linked(store.name, name)]
            is_newest = store.disk.term == max(self.stores[name].disk.term for name in (store.name, *followers))
            has_majority = len(followers) + 1 >= store.majority
            if has_majority and is_newest and store.leadership_proof() and is_linked(node, store.name):
                return store
        return None

    # ------------------------------------------------------------------ The agents

    def run_agent(self, node: str) -> None:
        """Follow the steps as :class:`hasys.reconciler.guard.policy_follower.PolicyFollower` does, and write data."""
        self.later(self.world.rng.uniform(0.1, 1.0) * self.agent_interval * self.ttl, partial(self.run_agent, node))
        guard = self.guard_of(node)
        if not guard.alive:
            return
        for replicas in self.data.values():
            replicas.step(node)
        state = None if node in self.delayed_agents else self.read_state(node)
        if state is None or (record := policy_of(state)).step < self.saved[node][0]:
            return
        if record.step > self.saved[node][0]:
            self.world.log(f"{node} saves step {record.step}")
            for replicas in self.data.values():
                replicas.refresh_cache(node)  # The step follows every earlier change in the log.
            self.saved[node] = record.step, record.mode
            if self.parts.saves_mode:
                self.mode_files[node] = self.saved[node]
        elif record.previous is not None and node not in record.confirmed:
            guard.execute(lambda: self.apply_step(guard, record))

    def apply_saved_step(self, node: str) -> None:
        """Make the guard follow its agent's step, even if no leader awaits the confirmation."""
        guard, (step, mode) = self.guard_of(node), self.saved[node]
        if guard.alive and (guard.holder.policy, guard.holder.stage) != (mode.policy, mode.stage):
            guard.execute(lambda: self.apply_step(guard, PolicyRecord(mode, step)))

    def apply_step(self, guard: Guard, record: PolicyRecord) -> Iterator[None]:
        holder, node, previous_policy = guard.holder, guard.node, guard.holder.policy
        if self.saved[node][0] != record.step:
            return
        try:
            effects = holder.set_mode(record.mode, guard.time())
        except Refused:
            return
        if holder.policy != previous_policy:
            guard.run_dir.up_to_date = False
            self.start_tiebreaker(guard, record.mode)
        yield from guard.apply_effects(effects)
        is_arming = record.mode.stage == DISARMED and record.target == replace(record.mode, stage="")
        if holder.find_mode_obstacle(guard.time()) or (is_arming and not self.can_arm(node)):
            return
        if all(replicas.is_known_to_store(node) for replicas in self.data.values()):
            self.write_policy(self.leader_for(node), lambda stored: stored.with_report(node, record.step, ""))

    def write_policy(self, store: Store | None, change: Callable[[PolicyRecord], PolicyRecord]) -> None:
        def propose(leader: Store) -> None:
            if (updated := change(stored := policy_of(leader.state))) != stored:
                leader.propose(cast(Command, SetPolicy(stored, updated)))

        if store is not None:
            store.execute(partial(propose, store))

    # ------------------------------------------------------------------ The leader

    def next_command(self, store: Store, group: str) -> Command | None:
        if policy_of(store.state).mode.may_have_tokens:
            return super().next_command(store, group)
        return LeaseSimulation.next_command(self, store, group)

    def run_controller(self, store: Store) -> None:
        super().run_controller(store)
        record = policy_of(store.state)
        if store.leadership_proof() is None or store.applied != len(store.disk.log) or record.target is None:
            return
        if record == self.record:
            for group, replicas in self.data.items():
                assignment = store.state.groups.get(group)
                replicas.transfer_ownership(record, assignment.node if assignment else "")
        if (command := self.next_step(cast(ReconfigurableStore, store), record)) is not None:
            store.propose(cast(Command, command))

    def next_step(self, store: ReconfigurableStore, record: PolicyRecord) -> SetPolicy | SetWitness | None:
        third, witness = store.witness, self.stores[WITNESS]
        if third is ThirdMember.ABSENT and record.target == MAJORITY_MODE:
            return SetWitness(ThirdMember.JOINING)
        if third is ThirdMember.JOINING and witness.alive and witness.disk.log == store.disk.log:
            if record.admits_third_voter:
                return SetWitness(ThirdMember.VOTING)
            third = ThirdMember.READY
        expired = store.grantor.have_earlier_grants_expired(store.time())
        result = self.parts.advance(record, set(filter(store.votes_count, PAIR)), third, earlier_grants_expired=expired)
        if result is Wait.REMOVAL and store.name == WITNESS:
            successor = self.stores[self.world.rng.choice(PAIR)]
            successor.execute(successor.campaign)
        elif result is Wait.REMOVAL:
            return SetWitness(ThirdMember.ABSENT)
        return SetPolicy(record, result) if isinstance(result, PolicyRecord) else None

    # ------------------------------------------------------------------ The operator and the faults

    def aim_at(self, target: Mode) -> None:
        for store in cast(list[ReconfigurableStore], self.leaders()):
            member = WITNESS if target == MAJORITY_MODE or store.witness is not ThirdMember.ABSENT else ""
            self.write_policy(store, partial(PolicyRecord.aim_at, target=target, member=member))

    def request_change(self, name: str) -> None:
        self.aim_at(self.world.rng.choice([mode for mode in self.targets if mode != self.record.mode]))

    def undo(self, name: str) -> None:
        if self.record.origin is not None:
            self.aim_at(self.record.origin)

    def temporarily(self, text: str, members: set[Any], added: set[Any]) -> None:
        self.world.log(f"FAULT {text}")
        members |= added
        self.later(self.world.rng.uniform(0.3, 5.0) * self.ttl, lambda: members.difference_update(added))

    def isolate(self, name: str) -> None:
        pairs = {pair for other in self.voters if other != name for pair in ((name, other), (other, name))}
        self.temporarily(f"{name} isolated", self.world.cuts, pairs)

    def delay_agent(self, name: str) -> None:
        self.temporarily(f"the agent of {name} lags", self.delayed_agents, {name})

    def deafen_guard(self, name: str) -> None:
        self.temporarily(f"the guard of {name} receives nothing", self.deaf_guards, {name})

    def run(self) -> None:
        world, rng = self.world, self.world.rng
        start = rng.uniform(2.0, 3.0) * self.ttl
        world.at(start, partial(self.request_change, ""))
        for _ in range(rng.randint(1, self.fault_profile.max_faults)):
            world.at(start + rng.uniform(0.0, FAULT_PHASE_TTLS) * self.ttl, self.inject_fault)
        world.run(start + (FAULT_PHASE_TTLS + 7.0) * self.ttl)
        self.heal()
        self.finish()

    def heal(self) -> None:
        self.slow_disks = False
        self.delayed_agents.clear()
        self.deaf_guards.clear()
        super().heal()

    def finish(self) -> None:
        """Run until the change is complete, and check that the cluster then serves in its new mode."""
        deadline = self.world.now + RECOVERY_TTLS * self.ttl
        while self.record.target is not None and self.world.now < deadline:
            self.world.run(self.world.now + 0.1 * self.ttl)
        if self.record.target is not None:
            raise Violation(f"L1: the change did not complete: {self.record}")
        self.world.run(self.world.now + 5.0 * self.ttl)
        self.check_settled()
        for node in PAIR:
            holder = self.guard_of(node).holder
            if (holder.policy, holder.stage) != (self.record.mode.policy, ""):
                raise Violation(f"{node} follows {holder.policy!r} in a cluster with {self.record.mode}")
