"""Simulate stores that elect their leader through an etcd key.

The election rules of ``hasys.store.etcd.election``, the ``Grantor`` and the ``LeaseHolder`` are real. The model of etcd
provides what its documentation guarantees: a total order of transactions, and watches that deliver every event in that
order, however late. It can be unreachable, stall with requests pending, or be full. Requests and responses can be lost
or delayed.
"""

from collections.abc import Callable

from hasys.store.etcd.election import NO_LEADER, Election, ElectionTxn, LeaderRecord, TxnKind
from hasys.store.interfaces import LeadershipProof
from tests.sim.grants.consensus import DurableState, Store, StoreEnvironment
from tests.sim.grants.simulation import FAULT_PROFILES, Components, FaultProfile, LeaseSimulation
from tests.sim.grants.state import Command
from tests.sim.grants.world import Clock, Violation, World

ETCD = "etcd"
ALL_FAULTS = FaultProfile(
    ("restart_store", "reboot", "restart_guard", "freeze", "cut", "cut", "cut_off", "cut_off", "degrade_network",
     "stall_etcd", "stall_etcd", "fill", "force_election", "force_election", "move", "move", "change_timing"), 12,
)  # fmt: skip
ETCD_PROFILES = {
    "everything": ALL_FAULTS,
    "elections": FaultProfile(
        ("force_election", "force_election", "cut_off", "move", "stall_etcd", "reboot"), 14, (0.0,)
    ),
    "full": FaultProfile(
        ("fill", "fill", "force_election", "force_election", "cut_off", "move", "freeze", "stall_etcd"), 14
    ),
    "stalls": FaultProfile(
        ("stall_etcd", "stall_etcd", "freeze", "force_election", "move", "move", "degrade_network"), 14, (0.0,)
    ),
    "timings": FaultProfile(("change_timing", "force_election", "cut_off", "move", "stall_etcd"), 10, (0.0,)),
}


class FakeEtcd:
    """A model of a whole etcd cluster. Each call of :meth:`transact` is one transaction."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.revision = 1
        self.key: tuple[int, LeaderRecord] = (0, NO_LEADER)
        self.mark = self.full = False
        self.marked_at = 0
        """The revision that created the mark."""
        self.stalled_until = 0.0
        self.stream: list[tuple[int, LeaderRecord | Command]] = []

    def execute(self, call: Callable[[], None]) -> None:
        """Run ``call`` now, or when the stall has ended."""
        if self.world.now < self.stalled_until:
            self.world.at(self.stalled_until + self.world.rng.uniform(0.0, 0.01), lambda: self.execute(call))
        else:
            call()

    def write(self, event: LeaderRecord | Command) -> int:
        self.revision += 1
        self.stream.append((self.revision, event))
        if isinstance(event, LeaderRecord):
            self.key = (self.revision, event)
        return self.revision

    def commands_before(self, term: int) -> int:
        """Return the number of commands that were written before the first leader of ``term``."""
        start = next(
            i for i, (_, event) in enumerate(self.stream) if isinstance(event, LeaderRecord) and event.term == term
        )
        return sum(not isinstance(event, LeaderRecord) for _, event in self.stream[:start])

    def append(self, command: Command) -> None:
        if not self.full:
            self.write(command)

    def transact(self, txn: ElectionTxn) -> tuple[str, int, bool]:
        """Execute ``txn`` and return its outcome, the revision, and whether the mark existed.

        The outcome is ``done``, ``not`` or ``full``. For a duplicate of a claim that has already succeeded, return the
        result of the original.
        """
        revision, value = self.key
        is_owner = revision > 0 and value == (txn.expected if txn.kind is TxnKind.RESIGN else txn.leader)
        condition_holds = {
            TxnKind.POLL: True,
            TxnKind.CLAIM: revision == txn.revision,
            TxnKind.READ: is_owner and not self.mark,
        }.get(txn.kind, is_owner)
        writes = txn.kind in (TxnKind.CLAIM, TxnKind.WRITE, TxnKind.MARK, TxnKind.RESIGN)
        if self.full and writes:
            return "full", revision, False
        if txn.kind is TxnKind.CLAIM and not condition_holds and value == txn.leader:
            return "done", revision, self.mark and self.marked_at < revision
        if not condition_holds:
            return "not", revision, False
        marked = self.mark
        if writes:
            written = self.write(txn.leader)
            if txn.kind in (TxnKind.CLAIM, TxnKind.MARK) and not marked:
                self.mark, self.marked_at = True, written
            return "done", written, marked
        if txn.kind is TxnKind.UNMARK:
            self.mark = False
        return "done", self.revision, marked


class ProofChecker:
    """Checks the guarantees of leadership proofs in true time. They fail long before two nodes are active at once."""

    def __init__(self, server: FakeEtcd) -> None:
        self._server = server
        self._proofs: dict[int, tuple[str, float, float]] = {}
        """For each term: its leader, the latest ``t_q``, and ``silent_since``."""

    def check(self, store: Store, proof: LeadershipProof) -> None:
        t_q, silent_since = (store.clock.to_true(local_time) for local_time in (proof.t_q, proof.silent_since))
        for term, (name, latest, since) in self._proofs.items():
            if term == proof.term and name != store.name:
                raise Violation(f"{name} and {store.name} lead term {term}")
            if term < proof.term and latest > silent_since + 1e-6:
                raise Violation(
                    f"term {proof.term} counts from {silent_since:.6f}, term {term} had proof of {latest:.6f}"
                )
            if term > proof.term and t_q > since + 1e-6:
                raise Violation(f"term {term} counts from {since:.6f}, term {proof.term} has proof of {t_q:.6f}")
        if proof.term not in self._proofs and proof.applied < self._server.commands_before(proof.term):
            raise Violation(f"term {proof.term} begins with {proof.applied} commands: there were more")
        self._proofs[proof.term] = (store.name, t_q, silent_since)


class EtcdStore(Store):
    """A store member that keeps its state in etcd and has no disk of its own."""

    leadership_class = Election

    def __init__(self, world: World, name: str, clock: Clock, disk: DurableState, setup: StoreEnvironment) -> None:
        assert isinstance(setup, EtcdSimulation)
        self.server = setup.server
        tokens = world.rng
        self.leadership = self.leadership_class(name, setup.timing, lambda: f"{tokens.getrandbits(64):x}")
        self.leadership.is_unreachable = lambda name: world.rng.random() < 0.5
        self.watched_revision = self.position = 0
        """The revision that the watch has reached, and its position in the event stream."""
        self.applied_log: list[tuple[int, Command | None]] = []
        self.last_proposal_at = float("-inf")
        self.had_proof = False
        self.last_proof_term, self.ended_terms = 0, {-1}
        """The term of the most recent leadership proof, and the terms whose proof has ended."""
        self.proof_checker = setup.proof_checker
        super().__init__(world, name, clock, disk, setup)

    @property  # type: ignore[override]
    def leading(self) -> object:
        return True if self.leadership.is_leader else None

    @leading.setter
    def leading(self, value: object) -> None:
        """Ignore the assignment, because the etcd key determines the leader."""

    # ------------------------------------------------------------------ Requests
    def tick(self) -> None:
        if not self.alive:
            return
        if self.world.now < self.frozen_until:
            self.inbox.append(self.tick)
            return
        self.world.at(self.world.now + self.clock.true_duration(self.timing.heartbeat / 2), self.tick)
        if self.leadership.revision < 0:
            self.send_txn(ElectionTxn(TxnKind.POLL, self.time(), NO_LEADER))
        self.world.send(self.name, ETCD, lambda: self.server.execute(self.send_watch_events))
        for txn in self.leadership.due_txns(self.time()):
            self.send_txn(txn)
        self.update_leadership()
        if self.leadership.is_leader:
            self.setup.run_controller(self)

    def send_txn(self, txn: ElectionTxn) -> None:
        answered: list[bool] = []
        self.world.send(self.name, ETCD, lambda: self.server.execute(lambda: self.handle_txn(txn, answered)))

        def on_timeout() -> None:
            if not answered:
                answered.append(True)
                self.leadership.on_txn_failure(self.time(), txn)

        self.world.at(self.world.now + self.clock.true_duration(self.timing.ttl), lambda: self.execute(on_timeout))

    def handle_txn(self, txn: ElectionTxn, answered: list[bool]) -> None:
        outcome, revision, marked = self.server.transact(txn)
        key = self.server.key

        def receive() -> None:
            if answered:
                return
            answered.append(True)
            now = self.time()
            if outcome == "not" or txn.kind is TxnKind.POLL:
                self.leadership.on_leader_key(now, *key)
            if outcome == "done":
                self.leadership.on_success(now, txn, revision, marked=marked)
            else:
                self.leadership.on_txn_failure(now, txn, full=outcome == "full")
            self.update_leadership()

        self.world.send(ETCD, self.name, lambda: self.execute(receive))

    def campaign(self) -> None:
        if self.leadership.revision >= 0:
            self.world.log(f"{self.name} claims the key")
            self.send_txn(self.leadership.build_claim_txn(self.time()))

    # ------------------------------------------------------------------ The watch
    def send_watch_events(self) -> None:
        """Send the events that this member has not seen, in order, possibly after a random delay."""
        position = self.position
        events = self.server.stream[position:]
        if not events:
            return
        delay = (
            self.world.rng.uniform(0.0, 0.3) * self.timing.ttl
            if self.world.rng.random() < self.setup.lag_probability
            else 0.0
        )

        def deliver() -> None:
            for event_position, event in enumerate(events, position):
                if event_position == self.position:
                    self.on_watch_event(*event)
            self.update_leadership()

        self.world.at(self.world.now + delay, lambda: self.world.send(ETCD, self.name, lambda: self.execute(deliver)))

    def on_watch_event(self, revision: int, event: LeaderRecord | Command) -> None:
        self.position, self.watched_revision = self.position + 1, revision
        if isinstance(event, LeaderRecord):
            self.leadership.on_leader_key(self.time(), revision, event)
        else:
            self.state = self.state.after(event)
            self.applied_log.append((0, event))
            self.applied = len(self.applied_log)
            self.setup.on_applied(tuple(self.applied_log))
            if self.state.timing is not None and self.state.timing != self.timing:
                self.timing = self.state.timing
                self.leadership.set_timing(self.time(), self.timing)
            self.grantor.set_timing(self.timing, self.state.ttl_max)
            if self.had_proof:
                self.push()
        self.leadership.on_watch_progress(revision)

    def update_leadership(self) -> None:
        """React to a gained or lost leadership proof, as the real engine does."""
        has_proof = self.leadership_proof() is not None
        if has_proof != self.had_proof:
            self.had_proof = has_proof
            if has_proof:
                self.world.log(f"{self.name} leads term {self.leadership.term}")
                self.push()
            else:
                self.grantor.step_down()

    def propose(self, command: Command) -> None:
        if self.leadership_proof() is None or self.time() < self.last_proposal_at + self.timing.heartbeat:
            return
        self.last_proposal_at = self.time()
        self.world.log(f"{self.name} proposes {command}")
        self.world.send(self.name, ETCD, lambda: self.server.execute(lambda: self.server.append(command)))

    # ------------------------------------------------------------------ Grants
    def leadership_proof(self) -> LeadershipProof | None:
        leadership = self.leadership
        if not leadership.has_proof(self.time(), self.watched_revision):
            self.ended_terms.add(self.last_proof_term)
            return None
        if leadership.term in self.ended_terms:
            raise Violation(f"authority of {self.name} in term {leadership.term} came back")
        self.last_proof_term = leadership.term
        proof = LeadershipProof(leadership.term, self.applied, leadership.t_q, leadership.silent_since)
        self.proof_checker.check(self, proof)
        return proof


class EtcdSimulation(LeaseSimulation):
    """One random history of a cluster that uses etcd, including etcd's own faults."""

    def __init__(
        self, seed: int, components: Components | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self._profile = ETCD_PROFILES[focus or [*ETCD_PROFILES][seed % len(ETCD_PROFILES)]]
        super().__init__(seed, components or Components(store=EtcdStore), next(iter(FAULT_PROFILES)), trace=trace)

    def configure(self) -> None:
        self.fault_profile = self._profile
        super().configure()
        self.server = FakeEtcd(self.world)
        self.proof_checker = ProofChecker(self.server)

    def cut_off(self, name: str) -> None:
        """Cut the path from a member to etcd, the path from etcd to the member, or both."""
        pairs = set(self.world.rng.choice((((name, ETCD),), ((ETCD, name),), ((name, ETCD), (ETCD, name)))))
        self.world.log(f"FAULT cut {sorted(pairs)}")
        self.world.cuts |= pairs
        wait = self.world.rng.uniform(0.2, 3.0) * self.ttl
        self.world.at(self.world.now + wait, lambda: self.world.cuts.difference_update(pairs))

    def stall_etcd(self, name: str) -> None:
        """Stall etcd, as a slow disk or an internal election would. It executes the pending requests afterwards."""
        self.server.stalled_until = self.world.now + self.world.rng.uniform(0.1, 1.5) * self.ttl
        self.world.log(f"FAULT etcd stands until {self.server.stalled_until:.3f}")

    def fill(self, name: str) -> None:
        self.server.full = True
        self.world.log("FAULT etcd is full")

        def free_space() -> None:
            self.server.full = False

        self.world.at(self.world.now + self.world.rng.uniform(0.3, 3.0) * self.ttl, free_space)

    def heal(self) -> None:
        self.server.full, self.server.stalled_until = False, 0.0
        super().heal()
