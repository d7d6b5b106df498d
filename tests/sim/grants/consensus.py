"""Model the stores: a minimal Raft that sends whole logs in its messages, combined with the real ``Grantor``.

The term, the vote and the log survive a restart, and the times of received messages do not. Timeouts only decide when
elections happen. Safety must not depend on them, so the simulation also forces elections at random.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field

from hasys.lease.grantor import Grantor
from hasys.lease.wire import DatagramRefused, Grant, KeepAlive
from hasys.model.timing import Timing
from hasys.store.interfaces import LeadershipProof
from tests.sim.grants.state import ClusterState, Command
from tests.sim.grants.world import Clock, World

Log = tuple[tuple[int, Command | None], ...]


@dataclass(slots=True)
class DurableState:
    """The Raft state of a voter that survives a restart."""

    term: int = 0
    voted_for: str = ""
    log: Log = ()


@dataclass(slots=True)
class LeaderState:
    """The volatile state of a leader, which is lost when it steps down."""

    silent_since: float
    t_q: float = float("-inf")
    rounds: dict[int, tuple[float, int, set[str]]] = field(default_factory=dict)
    """For each round: the local send time, the length of the log that it carried, and the voters that acknowledged
    it.
    """
    next_round: int = 0


class Store:
    """One simulated voter."""

    def __init__(self, world: World, name: str, clock: Clock, disk: DurableState, setup: StoreEnvironment) -> None:
        self.world, self.name, self.clock, self.disk, self.setup = world, name, clock, disk, setup
        self.timing = setup.timing
        self.alive = True
        self.frozen_until = 0.0
        self.inbox: list[Callable[[], None]] = []
        self.started = self.clock.to_local(world.now)
        self.last_ack = self.started
        """The local time at which this voter last acknowledged a round, or sent one as leader.

        It is never before its start.
        """
        self.last_leader_contact = self.last_election_activity = self.started
        self.pre_votes: set[str] = set()
        """The voters that have granted a pre-vote."""
        self.votes: dict[str, float] = {}
        """For a candidate, the local time at which each vote arrived, minus that voter's time since its last leader
        contact.
        """
        self.leading: LeaderState | None = None
        self.commit = self.applied = 0
        self.state = setup.initial
        self.grantor = setup.make_grantor(name)
        self.world.at(world.now + world.rng.uniform(0.0, 0.02), self.tick)

    # ------------------------------------------------------------------ Process model

    def time(self) -> float:
        return self.clock.to_local(self.world.now)

    def execute(self, call: Callable[[], None]) -> None:
        """Run ``call`` now, or when the process thaws. Drop it if the process is dead."""
        if not self.alive:
            return
        if self.world.now < self.frozen_until:
            self.inbox.append(call)
        else:
            call()

    def freeze(self, seconds: float) -> None:
        self.frozen_until = max(self.frozen_until, self.world.now + seconds)
        self.world.at(self.frozen_until + 1e-6, self.thaw)

    def thaw(self) -> None:
        """Run the queued calls in arbitrary order, so that datagrams may be handled before or after timers."""
        if not self.alive or self.world.now < self.frozen_until:
            return
        waiting, self.inbox = self.inbox, []
        if self.world.rng.random() < 0.5:
            self.world.rng.shuffle(waiting)
        for call in waiting:
            self.execute(call)

    def send(self, target: str, message: Callable[[Store], None]) -> None:
        stores = self.setup.stores
        self.world.send(self.name, target, lambda: stores[target].execute(lambda: message(stores[target])))

    @property
    def others(self) -> list[str]:
        return [s for s in self.setup.voters if s != self.name]

    @property
    def majority(self) -> int:
        return len(self.setup.voters) // 2 + 1

    # ------------------------------------------------------------------ Timers

    def tick(self) -> None:
        """Send heartbeats as a leader, or check the election timeout as a follower."""
        if not self.alive:
            return
        if self.world.now < self.frozen_until:
            self.inbox.append(self.tick)
            return
        now, t = self.time(), self.timing
        self.world.at(self.world.now + self.clock.true_duration(t.heartbeat), self.tick)
        if self.leading is not None:
            if now - self.leading.t_q > t.leader_fallback and now - self.last_leader_contact > t.leader_fallback:
                self.become_follower(self.disk.term)
                return
            self.setup.run_controller(self)
            self.send_round()
        else:
            slot = self.setup.voters.index(self.name)
            span = (t.election_max - t.election_min) / len(self.setup.voters)
            if now - max(self.last_leader_contact, self.last_election_activity) > t.election_min + slot * span:
                self.start_pre_vote()

    # ------------------------------------------------------------------ Elections

    def start_pre_vote(self) -> None:
        """Request pre-votes, so that the term is raised only if a majority would vote for this store."""
        self.last_election_activity = self.time()
        self.pre_votes = {self.name}
        position = self.log_position()
        for other in self.others:
            self.send(other, lambda s: s.on_pre_vote_request(self.name, position))

    def on_pre_vote_request(self, candidate: str, position: tuple[int, int]) -> None:
        has_leader = self.leading is not None or self.time() - self.last_leader_contact < self.timing.election_min
        if not has_leader and position >= self.log_position():
            self.send(candidate, lambda s: s.on_pre_vote(self.name))

    def on_pre_vote(self, voter: str) -> None:
        self.pre_votes.add(voter)
        if len(self.pre_votes) >= self.majority and self.leading is None:
            self.pre_votes = set()
            self.campaign()

    def log_position(self) -> tuple[int, int]:
        return (self.disk.log[-1][0] if self.disk.log else 0, len(self.disk.log))

    def campaign(self) -> None:
        """Request votes.

        Voters do not refuse because a leader is alive. That rule serves stability, and safety must not depend on it.
        """
        self.leading = None
        self.grantor.step_down()
        self.disk.term += 1
        self.disk.voted_for = self.name
        self.last_election_activity = self.time()
        self.votes = {self.name: self.time() - self.time_since_leader()}
        term, position = self.disk.term, self.log_position()
        for other in self.others:
            self.send(other, lambda s: s.on_vote_request(self.name, term, position))
        self.world.log(f"{self.name} campaigns in term {term}")

    def time_since_leader(self) -> float:
        """Return the time since this voter last acknowledged any leader, which never exceeds its uptime."""
        return self.time() - self.last_ack

    def on_vote_request(self, candidate: str, term: int, position: tuple[int, int]) -> None:
        if term < self.disk.term:
            own_term = self.disk.term
            self.send(candidate, lambda s: s.become_follower(own_term) if own_term > s.disk.term else None)
            return
        if term > self.disk.term:
            self.become_follower(term)
        if position < self.log_position() or self.disk.voted_for not in ("", candidate):
            return
        self.disk.voted_for = candidate
        self.last_election_activity = self.time()
        silence = self.time_since_leader()
        self.send(candidate, lambda s: s.on_vote(self.name, term, silence))

    def on_vote(self, voter: str, term: int, silence: float) -> None:
        if term != self.disk.term or not self.votes or self.leading is not None:
            return
        self.votes[voter] = max(self.votes.get(voter, float("-inf")), self.time() - silence)
        if len(self.votes) >= self.majority:
            self.leading = LeaderState(max(self.votes.values()))
            self.votes = {}
            self.last_leader_contact = self.time()
            self.disk.log = (*self.disk.log, (term, None))
            self.world.log(f"{self.name} leads term {term}")
            self.send_round()

    def become_follower(self, term: int) -> None:
        """Step down after seeing a higher term or losing contact with the majority."""
        self.leading, self.votes = None, {}
        if term > self.disk.term:
            self.disk.term, self.disk.voted_for = term, ""
        self.grantor.step_down()

    # ------------------------------------------------------------------ Replication rounds

    def send_round(self) -> None:
        leader_state = self.leading
        assert leader_state is not None
        now = self.time()
        number, leader_state.next_round = leader_state.next_round, leader_state.next_round + 1
        leader_state.rounds[number] = (now, len(self.disk.log), {self.name})
        leader_state.rounds.pop(number - 64, None)
        self.last_ack = now
        term, log, commit = self.disk.term, self.disk.log, self.commit
        for other in self.others:
            self.send(other, lambda s: s.on_append(self.name, term, number, log, commit))

    def on_append(self, leader: str, term: int, number: int, log: Log, commit: int) -> None:
        if term < self.disk.term:
            newer = self.disk.term
            self.send(leader, lambda s: s.become_follower(newer) if newer > s.disk.term else None)
            return
        if term > self.disk.term:
            self.become_follower(term)
        if self.leading is not None:
            return
        self.votes = {}
        own_log = self.disk.log
        # A late round of this term carries a prefix of the log.
        if not (len(log) <= len(own_log) and own_log[: len(log)] == log):
            self.disk.log = log
        self.last_leader_contact = self.last_ack = self.time()
        self.commit_to(min(commit, len(log)))
        self.send(leader, lambda s: s.on_ack(self.name, term, number))

    def on_ack(self, voter: str, term: int, number: int) -> None:
        leader_state = self.leading
        if leader_state is None or term != self.disk.term or number not in leader_state.rounds:
            return
        sent, length, acks = leader_state.rounds[number]
        acks.add(voter)
        if len(acks) < self.majority:
            return
        leader_state.t_q = max(leader_state.t_q, sent)
        self.last_leader_contact = self.time()
        if length > self.commit and self.disk.log[length - 1][0] == term:
            self.commit_to(length)

    def commit_to(self, index: int) -> None:
        if index <= self.commit:
            return
        self.commit = index
        rng = self.world.rng
        lag = rng.uniform(0.0, 0.3) * self.timing.ttl if rng.random() < self.setup.lag_probability else 0.0
        if lag:
            self.world.at(self.world.now + lag, lambda: self.execute(self.apply))
        else:
            self.apply()

    def apply(self) -> None:
        if self.applied >= self.commit:
            return
        for _, command in self.disk.log[self.applied : self.commit]:
            if command is not None:
                self.state = self.state.after(command)
        self.applied = self.commit
        self.setup.on_applied(self.disk.log[: self.applied])
        if self.state.timing is not None and self.state.timing != self.timing:
            self.timing = self.state.timing
        self.grantor.set_timing(self.timing, self.state.ttl_max)
        if self.leading is not None:
            self.push()

    def propose(self, command: Command) -> None:
        """Propose ``command`` only if nothing is in flight, so that every decision is based on the committed state."""
        if self.leading is not None and self.applied == len(self.disk.log):
            self.disk.log = (*self.disk.log, (self.disk.term, command))
            self.world.log(f"{self.name} proposes {command}")
            self.send_round()

    # ------------------------------------------------------------------ Grants

    def leadership_proof(self) -> LeadershipProof | None:
        leader_state = self.leading
        if leader_state is None or not self.applied or self.disk.log[self.applied - 1][0] != self.disk.term:
            return None
        if leader_state.t_q == float("-inf"):
            return None
        return LeadershipProof(self.disk.term, self.applied, leader_state.t_q, leader_state.silent_since)

    def on_keepalive(self, message: KeepAlive) -> None:
        try:
            grant = self.grantor.on_keepalive(message, self.time(), self.leadership_proof(), self.state.assignments)
        except DatagramRefused:
            return
        if grant is not None:
            self.setup.deliver(self.name, grant)
        if self.leading is not None and self.grantor.pop_guard_state_changed():
            self.setup.run_controller(self)
            self.push()
        if freed := self.grantor.pop_nodes_with_freed_buckets():
            self.push_to(freed)

    def push_to(self, nodes: Collection[str] | None) -> None:
        for grant in self.grantor.due_grants(self.time(), self.leadership_proof(), self.state.assignments, nodes):
            self.setup.deliver(self.name, grant)

    def push(self) -> None:
        if not self.alive or self.leading is None:
            return
        self.push_to(None)
        due = self.grantor.next_grantable_at(self.time(), self.state.assignments)
        if due is not None:
            wait = max(self.clock.true_duration(due - self.time()), 0.0) + 1e-6
            self.world.at(self.world.now + wait, lambda: self.execute(self.push))

    def stop(self) -> None:
        self.alive = False


class StoreEnvironment:
    """The environment that all stores share: names, settings, delivery to the guards, and the controller.

    ``tests/sim/grants/simulation.py`` implements it.
    """

    timing: Timing
    initial: ClusterState
    voters: Sequence[str]
    stores: dict[str, Store]
    lag_probability: float

    def make_grantor(self, leader: str) -> Grantor:
        raise NotImplementedError

    def deliver(self, leader: str, grant: Grant) -> None:
        raise NotImplementedError

    def run_controller(self, store: Store) -> None:
        raise NotImplementedError

    def on_applied(self, log: Log) -> None:
        raise NotImplementedError
