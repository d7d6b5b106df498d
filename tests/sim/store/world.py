"""The simulated store cluster: members with all components of a store process, and the faults that can affect them."""

import random
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.wire import KeepAlive
from hasys.model.errors import Refused, Unavailable
from hasys.model.timing import RHO
from hasys.store.interfaces import ApplyResult
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.store.raft import leader
from hasys.store.raft.core import RaftCore
from hasys.store.raft.journal import OpenedJournal, WriteJob, open_journal
from hasys.store.raft.log import ProposalFailure
from hasys.store.raft.state import OutgoingMessage
from hasys.store.state_machine import ClusterStateMachine
from hasys.store.watch import WatchHub
from tests.sim.raft_world import Machine, RecordingStateMachine, World
from tests.sim.store import leases
from tests.sim.store.checks import LeaseChecker, LogView, RaftChecker, Violation
from tests.sim.store.clients import Clients, read_confirmed
from tests.sim.store.disk import FailingDisk
from tests.sim.store.versions import WireVersion
from tests.sim.store.watchers import VirtualLoop, Watcher
from tests.support.memory_engine import voters

WATCH_HISTORY_SIZE = 60
"""The number of changes that a hub retains. It is so small that slow watchers must list again."""
SIZE_CONSTANTS = ("BATCH_BYTES", "CHUNK_BYTES")
FAST_DISK_SECONDS = (0.0001, 0.004)
FAST_NETWORK_SECONDS = (0.0002, 0.003)

ReadFunction = Callable[["StoreWorld", "Member", Callable[[int | None], None]], None]
"""Answers a read on a member. The callback receives the version of the state that was read, or ``None``."""


@dataclass(frozen=True)
class Components:
    """The classes and functions under test, which a mutation can replace."""

    core: type[RaftCore] = RaftCore
    open_disk: Callable[[FailingDisk], OpenedJournal] = open_journal
    disk: type[FailingDisk] = FailingDisk
    state: type[ClusterStateMachine] = ClusterStateMachine
    hub: type[WatchHub] = WatchHub
    grantor: type[Grantor] = Grantor
    holder: type[LeaseHolder] = LeaseHolder
    read: ReadFunction = read_confirmed


class CheckedStateMachine(RecordingStateMachine):
    """A wrapper around a member's real state machine that compares each result with the reference model."""

    def __init__(self, checker: RaftChecker, machine: ClusterStateMachine) -> None:
        super().__init__({})
        self.machine, self.checker = machine, checker

    @property
    def revision(self) -> int:
        return self.machine.revision

    def apply(self, index: int, command: bytes) -> bytes:
        if index <= self.revision:
            raise Violation(f"state-machine safety: entry {index} was applied after {self.revision}")
        # Update the reference first, so that watchers can be compared with it.
        expected = self.checker.reference.expected_response(index, command)
        response = self.machine.apply(index, command)
        if response != expected:
            raise Violation(f"state-machine safety: entry {index} was answered in two ways")
        return response

    def snapshot(self) -> bytes:
        data = self.machine.snapshot()
        self.checker.reference.check_snapshot(self.revision, data)
        return data

    def snapshot_parts(self) -> Iterator[bytes]:
        expected, parts = self.snapshot(), self.machine.snapshot_parts()

        def checked_parts() -> Iterator[bytes]:
            assembled = b""
            for part in parts:
                assembled += part
                yield part
            if assembled != expected:
                raise Violation("state-machine safety: a snapshot in pieces is not the state that it began with")

        return checked_parts()

    def restore(self, index: int, data: bytes) -> None:
        self.machine.restore(index, data)
        if self.machine.snapshot() != data:
            raise Violation(f"state-machine safety: a snapshot after entry {index} was not restored as it was")


@dataclass
class Member(Machine):
    """One machine, with its guard and the components of its store process while that runs."""

    world: StoreWorld = field(init=False, repr=False)
    disk: FailingDisk
    state: CheckedStateMachine = field(init=False)
    hub: WatchHub | None = None
    assignments: AssignmentCache | None = None
    grantor: Grantor | None = None
    push_at: float = 0.0
    guard: leases.Guard | None = None
    boot_count: int = 0
    loop: VirtualLoop = field(init=False)
    opened: OpenedJournal | None = None
    """The journal that a stopped process would find at startup, or ``None`` while the process runs."""
    wire_version: WireVersion = WireVersion.CURRENT
    wiped: bool = False
    seed_members: tuple[str, ...] = ()
    """The members in its node.yaml, if it joined later."""

    def on_keepalive(self, message: KeepAlive) -> None:
        leases.handle_keepalive(self, message)


class StoreWorld(World):
    """A simulated store cluster.

    ``seed`` determines the behavior of the network, the disks and the clients. The plan (tests/sim/store/schedule.py)
    determines the faults.
    """

    machines: dict[str, Member]  # type: ignore[assignment]

    def __init__(self, count: int, seed: int, components: Components | None = None, *, trace: bool = False) -> None:
        self.components = components or Components()
        self.tracing = trace
        self.trace: list[str] = []
        self.checker = RaftChecker()
        self.leases = LeaseChecker()
        self.client_rng = random.Random(f"clients of {seed}")
        self.slow_links: dict[tuple[str, str], float] = {}
        """The maximum delay of a message, in seconds, for each pair of sender and receiver."""
        self.delay_probability = 0.0
        """The probability that a message is delayed by up to two seconds."""
        self.response_delay_probability = 0.0
        """The same probability for a response to a leader."""
        self.traps: list[tuple[str, float]] = []
        """Pairs of a message kind and a delay. The next sender of that kind loses power after the delay."""
        self._connection_generations: dict[frozenset[str], int] = {}
        self._sequence = 0
        self.crashes = self.elections = self.snapshots = 0
        super().__init__(count, seed)
        self.initial_members = tuple(self.machines)
        self.present = set(self.initial_members)
        """The machines that are powered on, or that will be once they are repaired."""
        joiner = f"n{count + 1}"
        self.machines[joiner] = self._make_machine(joiner)
        self.membership_changes = 0
        self.workload = Clients(self)
        self.watchers: list[Watcher] = []

    def _make_machine(self, name: str) -> Member:
        rate = 1 + self.rng.uniform(-RHO, RHO)
        member = Member(name, self.components.disk(), rate, self.rng.uniform(0, 1e6))
        member.world = self
        member.loop = VirtualLoop(self, lambda: member.to_local(self.now))  # type: ignore[abstract]
        return member

    def members(self) -> Iterable[Member]:
        return self.machines.values()

    def next_number(self) -> int:
        self._sequence += 1
        return self._sequence

    def log(self, text: str) -> None:
        if self.tracing:
            self.trace.append(f"{self.now:9.4f} {text}")

    # ------------------------------------------------------------ Processes
    def bootstrap(self) -> None:
        """Start everything and wait for the first leader. Faults during the first start are out of scope."""
        for member in self.members():
            member.wire_version = self.rng.choice(tuple(WireVersion))
        for name in self.initial_members:
            self.start(name)
        self.run_until(lambda: all(self.is_voting(self.machines[n]) for n in self.initial_members), 30.0)
        self.run_until(lambda: self.leader() is not None, 30.0)
        self.workload.start()
        nodes = list(self.members())[: self.rng.choice((0, 2, 2, 3))]
        for member in nodes:
            self._boot_guard(member)
        self.watchers = [Watcher(self, kinds) for kinds in ((), ("Delay",), ("Group",))]

    def _boot_guard(self, member: Member) -> None:
        member.boot_count += 1
        member.guard = leases.Guard(self, member, member.boot_count)

    def make_core(self, machine: Machine) -> RaftCore:
        member = self.machines[machine.name]
        state_machine = self.components.state()
        member.state = member.recorder = CheckedStateMachine(self.checker, state_machine)
        opened, member.opened = member.opened or self.components.open_disk(member.disk), None
        member.hub = self.components.hub(state_machine, history=WATCH_HISTORY_SIZE)
        member.assignments = AssignmentCache(state_machine)
        member.grantor = self.components.grantor(leases.CLUSTER, member.name, tuple(self.machines), self.timing)
        core = self.components.core(
            member.name,
            voters(*(member.seed_members or self.initial_members)),
            timing=self.timing,
            opened=opened,
            machine=member.state,
            now=member.to_local(self.now),
        )
        core.compactor.threshold_bytes, core.compactor.threshold_entries = self.rng.choice(
            ((4000, 60), (1500, 20), (20_000, 300))
        )
        core.compactor.keep_entries = self.rng.choice((2, 10, 40))
        core.compactor.parts_per_step = 1
        self.log(
            f"{member.name} starts: term {opened.journal.term}, log to {opened.journal.last_index} {opened.loss_reason}"
        )
        return core

    def start(self, name: str) -> None:
        member = self.machines[name]
        if member.core is None and name in self.present:
            member.disk.repair()
            super().start(name)

    def restart_later(self, name: str, seconds: float) -> None:
        """Start the member after ``seconds``, unless it has been started or has crashed in the meantime."""
        incarnation = self.machines[name].incarnation
        self.at(seconds, lambda: self.start(name) if self.machines[name].incarnation == incarnation else None)

    def crash(self, name: str, *, power: bool, wipe: bool = False) -> None:
        member = self.machines[name]
        if member.core is not None:
            self.crashes += 1
            self.log(f"{name} {'loses its power' if power else 'crashes'}{' and its disk' if wipe else ''}")
            member.hub = member.assignments = member.grantor = None
            super().crash(name, power=power, wipe=wipe)
        elif power:
            member.disk.power_cut(self.rng)
        if wipe:
            member.wiped = True
            self.checker.on_wiped(name)
        if power and member.guard is not None:
            member.guard.power_off()
            self._boot_guard(member)
        member.opened = self.components.open_disk(member.disk)
        self.checker.on_restarted(name, member.opened)

    def is_frozen(self, member: Machine) -> bool:
        return member.frozen_until > self.now

    def freeze(self, name: str, seconds: float) -> None:
        self.log(f"{name} is stopped for {seconds:.3f} s")
        super().freeze(name, seconds)

    def _on_written(self, machine: Machine, job: WriteJob, incarnation: int) -> None:
        try:
            super()._on_written(machine, job, incarnation)
        except OSError as e:
            self.log(f"{machine.name}: {e.strerror}: the process ends")
            machine.job = None
            self.crash(machine.name, power=False)
            self.restart_later(machine.name, self.rng.uniform(0.05, 2.0))

    # ------------------------------------------------------------ Membership
    def membership(self) -> tuple[str, ...]:
        """Return the voters and learners according to the leader, or the initial members if there is no leader."""
        leader = self.leader()
        core = self.machines[leader].core if leader is not None else None
        return core.membership.names if core is not None else self.initial_members

    def _is_membership_committed(self) -> bool:
        """Return whether there is a leader and its latest membership change is committed."""
        leader = self.leader()
        core = self.machines[leader].core if leader is not None else None
        return core is not None and core.members.changed_at <= core.commit_index

    @staticmethod
    def is_voting(member: Member) -> bool:
        return member.core is not None and member.core.is_voting

    def change_members(self, change: Callable[[RaftCore, float], int]) -> bool:
        """Request a membership change from the leader. Return ``False`` if it refuses."""
        leader = self.leader()
        core = self.machines[leader].core if leader is not None else None
        if leader is None or core is None:
            return False
        try:
            change(core, self.machines[leader].to_local(self.now))
        except (Refused, Unavailable) as e:
            self.log(f"{leader} refuses: {e}")
            return False
        finally:
            self._pump(self.machines[leader])
        self.membership_changes += 1
        return True

    def retire(self, name: str) -> None:
        """Power a machine off permanently and wipe its disk, unless it is still a member or may become one again."""
        if self._is_membership_committed() and name not in self.membership():
            self.present.discard(name)
            self.crash(name, power=True, wipe=True)
            self.machines[name].wiped = False

    # ------------------------------------------------------------ Network
    def connection_generation(self, a: str, b: str) -> int:
        return self._connection_generations.get(frozenset((a, b)), 0)

    def drop_connections(self, a: str, b: str, seconds: float) -> None:
        """Break all connections between two members, lose the messages in flight, and reconnect after ``seconds``."""
        self._connection_generations[frozenset((a, b))] = self.connection_generation(a, b) + 1
        self.log(f"the connections between {a} and {b} break")
        for name, other in ((a, b), (b, a)):
            core = self.machines[name].core
            if core is not None:
                core.on_disconnected(self.machines[name].to_local(self.now), other)
                self._pump(self.machines[name])
        self.at(seconds, lambda: self._connect(a, b))

    def _connect(self, a: str, b: str) -> None:
        for name, other in ((a, b), (b, a)):
            machine = self.machines[name]
            if machine.core is not None and self.machines[other].core is not None:
                machine.core.on_connected(machine.to_local(self.now), other)
                self._pump(machine)

    def _make_delivery(self, sender: str, to: str, raw: bytes, network: int) -> Callable[[], None]:
        """Return a delivery callback that drops the message unless the receiver knows the sender."""
        inherited = super()._make_delivery(sender, to, raw, network)

        def arrive() -> None:
            core = self.machines[to].core
            if core is not None and sender in core.members_to_contact().names:
                inherited()

        return arrive

    def _transmit(self, sender: str, out: OutgoingMessage) -> None:
        member = self.machines[sender]
        assert member.core is not None
        self.checker.on_sent(sender, member.core.journal, out)
        kind = str(out.message.WhichOneof("body"))
        self._trigger_trap(member, kind)
        raw = member.wire_version.encode(out.message)
        for network in range(2 if out.all_networks else 1):
            for _ in range(2 if self.rng.random() < 0.02 else 1):
                if (sender, out.peer) not in self.cuts and self.rng.random() >= self.loss:
                    self._schedule_delivery(sender, out.peer, raw, network, kind)

    def _schedule_delivery(self, sender: str, to: str, raw: bytes, network: int, kind: str) -> None:
        arrive, generation = self._make_delivery(sender, to, raw, network), self.connection_generation(sender, to)
        self.at(
            self._message_delay(sender, to, kind),
            lambda: arrive() if self.connection_generation(sender, to) == generation else None,
        )

    def _message_delay(self, sender: str, to: str, kind: str = "") -> float:
        if (
            self.response_delay_probability
            and kind.endswith("_answer")
            and self.rng.random() < self.response_delay_probability
        ):
            return self.rng.uniform(0.2, 2.0)
        slow = self.slow_links.get((sender, to))
        if self.delay_probability and self.rng.random() < self.delay_probability:
            return self.rng.uniform(0.05, 2.0)
        return self.rng.uniform(slow / 2, slow) if slow is not None else self.rng.uniform(*self.delay)

    def _trigger_trap(self, member: Member, kind: str) -> None:
        trap = next((t for t in self.traps if t[0] == kind), None)
        if trap is not None:
            self.traps.remove(trap)
            incarnation = member.incarnation
            self.log(f"{member.name} sends a {kind} and is about to lose its power")
            self.at(trap[1], lambda: self._on_trap(member, incarnation))

    def _on_trap(self, member: Member, incarnation: int) -> None:
        if member.incarnation == incarnation and member.core is not None:
            self.crash(member.name, power=True)
            self.restart_later(member.name, self.rng.choice((0.001, 0.05, 0.5)))

    def send_datagram(self, sender: str, to: str, deliver: Callable[[Member], None]) -> None:
        """Send a datagram between a guard and a store. It may be lost or delayed."""
        member = self.machines[to]
        if (sender, to) in self.cuts or self.rng.random() < self.loss:
            return

        def arrive() -> None:
            if not self._defer_if_frozen(member, arrive):
                deliver(member)

        self.at(0.0001 if sender == to else self._message_delay(sender, to), arrive)

    # ------------------------------------------------------------ Checks
    def _check(self, machine: Machine, core: RaftCore) -> None:
        if core.is_leader and core.term not in self.checker.leaders:
            self.elections += 1
            self.log(f"{machine.name} leads term {core.term}")
        if core.commit_index != core.applied_index and not core.is_leader:
            raise Violation(f"{machine.name} has not applied what is committed")
        super()._check(machine, core)
        self.checker.check_member(machine.name, core, self.log_views)
        member = self.machines[machine.name]
        if core.is_leader and member.push_at <= self.now:
            leases.push_grants(member)

    def log_views(self, names: tuple[str, ...]) -> dict[str, LogView]:
        """Return the logs of the voters among ``names``."""
        views = {}
        for member in (self.machines[name] for name in names):
            core, opened = member.core, member.opened
            if core is not None and core.is_voting:
                views[member.name] = LogView(core.journal, running=True)
            elif core is None and opened is not None and opened.journal.voting:
                views[member.name] = LogView(opened.journal, running=False)
        return views

    # ------------------------------------------------------------ Clients
    def propose(self, member: Member, command: bytes, on_done: Callable[[ApplyResult | ProposalFailure], None]) -> bool:
        """Propose ``command`` through a running member and check its response."""
        if member.core is None or self.is_frozen(member):
            return False

        def checked(result: ApplyResult | ProposalFailure) -> None:
            if isinstance(result, ApplyResult):
                self.checker.on_acknowledged(result.index, result.response, command)
            on_done(result)

        member.core.propose(member.to_local(self.now), command, checked)
        self._pump(member)
        return True

    # ------------------------------------------------------------ Final checks
    def settle(self, limit: float = 30.0) -> None:
        """Repair everything, and wait for one leader, identical state on all members, and watchers that have caught
        up.
        """
        self.log("everything is repaired")
        self.heal()
        self.slow_links.clear()
        self.traps.clear()
        self.loss = self.delay_probability = self.response_delay_probability = 0.0
        self.delay = FAST_NETWORK_SECONDS
        for member in self.members():
            member.disk_delay = FAST_DISK_SECONDS
            member.disk.repair()
            self.start(member.name)
        self.run_until(self._is_stable, limit)
        for name in sorted(self.present - set(self.membership())):
            # It could not learn of its removal. Its API would refuse requests, but these watchers use the hub directly.
            self.retire(name)
        self.workload.stop()
        self.run_until(self._has_converged, 10.0)
        self.run_until(lambda: all(w.has_seen_all() for w in self.watchers), 30.0)

    def _is_stable(self) -> bool:
        leader = self.leader()
        core = self.machines[leader].core if leader is not None else None
        if core is None or not self._is_membership_committed() or core.membership.learners & self.present:
            return False
        return all(self._is_following(self.machines[n], leader) for n in core.voters)

    def _is_following(self, member: Member, leader: str | None) -> bool:
        return self.is_voting(member) and member.core is not None and member.core.leader == leader

    def _has_converged(self) -> bool:
        end = self.checker.reference.machine.revision
        members = [self.machines[n] for n in self.membership() if n in self.present]
        if any(m.core is None or m.state.revision < end for m in members):
            return False
        if self.checker.acknowledged > end:
            raise Violation(f"entry {self.checker.acknowledged} was acknowledged and is nowhere")
        if len({m.state.snapshot() for m in members}) > 1:
            raise Violation("state-machine safety: the members' states differ in the end")
        return True


@contextmanager
def small_messages(rng: random.Random) -> Iterator[None]:
    """Limit requests and snapshot chunks to a few hundred bytes in most histories, so that they are often split."""
    sizes = rng.choice(((65536, 262_144), (400, 700), (100, 300)))
    before = [getattr(leader, name) for name in SIZE_CONSTANTS]
    try:
        for name, size in zip(SIZE_CONSTANTS, sizes, strict=True):
            setattr(leader, name, size)
        yield
    finally:
        for name, size in zip(SIZE_CONSTANTS, before, strict=True):
            setattr(leader, name, size)
