"""One member of the Raft group, without any I/O.

Whoever drives it (the engine, a simulation) calls an entry point with the present time, then sends what
:meth:`RaftCore.take_outgoing` gives, runs the disk job that :meth:`RaftCore.take_job` gives, and comes back at
:meth:`RaftCore.next_deadline` at the latest. Several inputs may be handed in before one :meth:`RaftCore.advance`.

The core changes the role and hands each message to the part whose affair it is. The parts are objects that it holds;
they share its :class:`RaftState`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from hasys.config import Member
from hasys.model.timing import Timing
from hasys.store.port import ApplyResult, LeadershipProof, StateMachine
from hasys.store.raft.admission import Admission
from hasys.store.raft.changing import MembershipChanger
from hasys.store.raft.elections import Elections
from hasys.store.raft.following import Follower, ProposalForwarder
from hasys.store.raft.journal import FIRST_INDEX, OpenedJournal, WriteJob
from hasys.store.raft.leading import ConfirmCallback, Heartbeats, LeadershipTransfer, LogReplicator
from hasys.store.raft.log import (
    ENTRY_ADMISSION,
    ENTRY_COMMAND,
    ENTRY_END,
    LogCompactor,
    ProposalCallback,
    ProposalFailure,
    SafetyViolation,
)
from hasys.store.raft.membership import Membership
from hasys.store.raft.progress import Progress, ProgressTracker
from hasys.store.raft.rivals import CompetingSites
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb


class RaftCore(RaftState):
    """After a :class:`SafetyViolation` or any other exception it must not be used any more."""

    def __init__(
        self, name: str, seed: Membership, *, timing: Timing, opened: OpenedJournal, machine: StateMachine, now: float
    ) -> None:
        """``seed``: the members until the log says otherwise."""
        super().__init__(name, seed, timing, opened.journal, machine, now, self._apply)
        self._machine = machine
        self.elections = Elections(self)
        self.admission = Admission(self, opened.loss_reason, self._on_admitted)
        self.follower = Follower(self)
        self.forwarder = ProposalForwarder(self)
        self.tracker = ProgressTracker(self.members, self.journal)
        self.heartbeats = Heartbeats(self, self.tracker)
        self.replication = LogReplicator(self, self.tracker)
        self.transfer = LeadershipTransfer(self, self.tracker, self.heartbeats)
        self.competitors = CompetingSites(self, self.tracker, self.heartbeats, self.elections, self._append)
        self.changer = MembershipChanger(self, self.tracker, self.heartbeats, self._append)
        self.compactor = LogCompactor(self.journal, self.members, machine)
        self._job_started_at: float | None = None
        self.get_report: Callable[[], pb.Sight] | None = None
        """What to tell the leader of our ways to the others."""

    def _on_admitted(self) -> None:
        self.elections.restart_timer()
        if self.journal.last_index == FIRST_INDEX:  # the cluster begins
            self.competitors.record_no_takeover()

    # ------------------------------------------------------------ role
    def become_follower(self, term: int) -> None:
        """Of nobody yet, in a term that is not behind our own."""
        if self.is_leader:
            self.tracker.progress = {}
            self.heartbeats.reads.fail_all()
            self.transfer.deadline = None
        self._forget_leader()
        self.raft.become_follower(term)
        self.elections.postpone()

    def become_candidate(self, *, handed_over: bool = False) -> None:
        """Of the next term."""
        self._forget_leader()
        self.raft.become_candidate()
        if self.elections.request_votes(handed_over=handed_over):
            self.become_leader()

    def become_leader(self) -> None:
        """A majority has voted for us."""
        self.tracker.start_term(self.now)
        self.raft.become_leader()
        self.heartbeats.start_term(self.elections.silent_since)
        self.replication.uncommitted_bytes = 0

    def _forget_leader(self) -> None:
        """Nobody is known to lead."""
        self.raft.leader = None
        self.follower.on_leader_lost()
        self.forwarder.on_leader_lost()

    def _update_time(self, now: float) -> None:
        """Runs before anything else at each entry: a leader that no majority has answered for too long steps down, and
        one that overslept must not act on what it believed."""
        self.now = now
        if self.is_leader and self.tracker.time_since_quorum(now) > self.timing.leader_fallback:
            self.become_follower(self.term)

    # ------------------------------------------------------------ messages
    def receive(self, now: float, peer: str, message: pb.Message, network: int = 0) -> None:
        """A message of another member, from the network with that number. Dropped: what a condition here refuses."""
        self._update_time(now)
        elections, term = self.elections, message.term
        match message.WhichOneof("body"):
            case "greeting":
                self.admission.on_greeting(peer, message.greeting)
            # elections
            case "pre_vote" if self.is_voting:
                elections.on_pre_vote(peer, term, message.pre_vote)
                if self.is_leader and term < self.term:
                    self.heartbeats.next_round_at = self.now  # it has missed the election: show it the leader
            case "pre_vote_answer":
                self._on_pre_vote_answer(peer, message)
            case "vote_request" if self.is_voting and (
                message.vote_request.handed_over or not elections.has_live_leader()
            ):
                if term > self.term:
                    self.become_follower(term)
                if elections.on_vote_request(peer, term, message.vote_request, self.competitors.check_age):
                    self._forget_leader()
            case "vote" if self.raft.is_candidate and term == self.term and message.voting:
                if message.vote.HasField("sole"):
                    self.competitors.record_no_takeover(message.vote.sole)
                if elections.on_vote(peer, message.vote):
                    self.become_leader()
            case "timeout_now" if peer == self.leader and term == self.term:  # it asks us to lead
                if self.is_electable and not self.is_disk_stalled():
                    self.become_candidate(handed_over=True)
            # from the leader
            case "heartbeat" if self._accept_leader(peer, term):
                self._on_heartbeat(peer, message.heartbeat, network)
            case "append" if self._accept_leader(peer, term):
                self.follower.on_append(peer, message.append, network)
            case "snapshot_chunk" if self._accept_leader(peer, term):
                self.follower.on_snapshot_chunk(peer, message.snapshot_chunk, network)
            case "proposal_answer":
                self.forwarder.on_answer(message.proposal_answer)
            # from a follower
            case "heartbeat_answer" if progress := self._accept_response(peer, message):
                self.heartbeats.on_answer(progress, message.heartbeat_answer, network)
            case "append_answer" if progress := self._accept_response(peer, message):
                self.replication.on_append_answer(progress, message.append_answer)
            case "snapshot_answer" if progress := self._accept_response(peer, message):
                self.replication.on_snapshot_answer(progress, message.snapshot_answer)
            case "proposal":
                taken = self.forwarder.on_proposal(peer, message.proposal, self._append)
                if taken and peer in self.tracker.progress:
                    self.tracker.progress[peer].wants_commit = True

    def _accept_leader(self, peer: str, term: int) -> bool:
        """Follow the sender, if it leads; one of the past is told which term it is."""
        if term < self.term:
            self.send(peer, heartbeat_answer=pb.HeartbeatAnswer(round=0))
            return False
        if term == self.term and (self.is_leader or self.leader not in (None, peer)):
            raise SafetyViolation(f"two leaders in term {term}: {self.leader} and {peer}")
        if term > self.term or self.raft.is_candidate:
            self.become_follower(term)
        if self.leader != peer:
            self._forget_leader()
            self.raft.leader = peer
        self.elections.on_leader_contact()
        self.admission.on_leader_contact()
        self.follower.on_leader_contact(term)
        return True

    def _accept_response(self, peer: str, message: pb.Message) -> Progress | None:
        """The sender of an answer to this leader in this term; None: the answer is of another time."""
        if message.term > self.term:
            self.become_follower(message.term)
        if message.term != self.term or peer not in self.tracker.progress:
            return None
        return self.tracker.on_response(peer, message, self.now)

    def _on_pre_vote_answer(self, peer: str, message: pb.Message) -> None:
        answer = message.pre_vote_answer
        if answer.HasField("members"):
            self.members.hint = Membership.from_message(answer.members)
        if message.term > self.term and not self.is_leader:
            self.become_follower(message.term)
        elif self.elections.on_pre_vote_answer(peer, answer, voting=message.voting):
            self.become_candidate()

    def _on_heartbeat(self, peer: str, heartbeat: pb.Heartbeat, network: int) -> None:
        """It is answered at once, whatever the disk does."""
        self.elections.last_ack = self.now
        if heartbeat.sole:
            self.competitors.record_no_takeover()
        if not heartbeat.quiet:
            match, received = self.follower.durable_match(), self.journal.last_index
            response = pb.HeartbeatAnswer(round=heartbeat.round, match=match, received=received)
            if self.get_report is not None:
                response.sight.CopyFrom(self.get_report())
            self.send(peer, network=network, heartbeat_answer=response)
        self.follower.advance_commit(heartbeat.commit)
        self.forwarder.resend_overdue(peer)

    # ------------------------------------------------------------ time
    def advance(self, now: float) -> None:
        """Do everything that is due: timers, replication, commit, applying, acknowledgements, compaction."""
        self._update_time(now)
        self.admission.query_peers()
        if not self.is_leader and now >= self.elections.deadline:
            self._on_election_timeout()
        if self.is_leader:
            self._advance_leader()
        self.raft.apply_committed()
        self.follower.acknowledge()
        self.compactor.advance(self.applied_index)

    def _advance_leader(self) -> None:
        self.changer.admit_followers()
        self.changer.promote_learner()
        self.replication.advance_commit()
        self.heartbeats.confirm_reads()
        self.competitors.check_takeover()
        if self.heartbeats.send(no_takeover=self.competitors.check_age is not None):
            self.elections.last_ack = self.now
        self.heartbeats.confirm_reads()
        self.replication.send()
        self.transfer.advance(is_unfit=self._job_duration() > self.timing.ttl)

    def _on_election_timeout(self) -> None:
        if (
            not self.is_electable
        ):  # a learner, or who was removed: it only ceases to name a leader that it does not hear
            self._forget_leader()
            return
        if self.is_disk_stalled():  # our vote could not become durable: let the others do it
            self.elections.deadline = self.now + self.timing.election_min
            return
        if self.raft.is_candidate:
            self.raft.become_follower(self.term)
        if self.elections.time_since_leader() >= self.timing.election_min:
            self._forget_leader()
        if self.elections.start_pre_vote():
            self.become_candidate()

    def next_deadline(self) -> float:
        """When :meth:`advance` is due at the latest."""
        if self.compactor.is_running:
            return self.now
        if self.is_leader:
            return self.heartbeats.next_round_at
        if self.admission.is_undecided():
            return self.admission.next_query_at
        return self.elections.deadline if self.is_electable or self.leader is not None else math.inf

    # ------------------------------------------------------------ the log
    def _append(self, command: bytes) -> int | None:
        """The index of a new entry; None: it cannot be taken now."""
        return self.replication.append(command) if self.is_leader and self.transfer.deadline is None else None

    def can_propose(self) -> bool:
        """Would :meth:`propose` do anything with a command now?"""
        if self.is_leader:
            return self.transfer.deadline is None and self.replication.has_capacity()
        return self.leader in self.tracker.connected

    def propose(self, now: float, command: bytes, on_done: ProposalCallback) -> None:
        """Bring a command into the log. ``on_done`` is called once, maybe at once."""
        self._update_time(now)
        if not self.is_leader and self.leader is not None and self.leader in self.tracker.connected:
            self.forwarder.forward(self.leader, command, on_done)
            return
        index = self._append(ENTRY_COMMAND + command)
        if index is None:
            on_done(ProposalFailure.NOT_ACCEPTED)
        else:
            self.raft.call_when_applied(index, self.term, on_done)

    def _apply(self, command: bytes) -> ApplyResult:
        """Called for each committed entry, in order."""
        applied = ApplyResult(self.applied_index + 1, b"")
        if command[:1] == ENTRY_COMMAND:
            applied = ApplyResult(applied.index, self._machine.apply(applied.index, command[1:]))
        elif command[:1] == ENTRY_ADMISSION:
            self.admission.on_committed(command[1:])
        elif command[:1] == ENTRY_END:
            self.competitors.has_ended = True
        if not self.is_leader:
            self.forwarder.recent.append((applied, self.journal.term_at(applied.index)))
        return applied

    def confirm_leadership(self, now: float, on_done: ConfirmCallback) -> None:
        """Call ``done(True)`` when a majority has answered a round that was sent after this call, so that nobody else
        led and wrote before it; ``done(False)`` when this member does not lead, or leads no longer."""
        self._update_time(now)
        if self.leadership_proof() is None:
            on_done(False)
        else:
            self.heartbeats.reads.add(on_done)

    def leadership_proof(self) -> LeadershipProof | None:
        """Evidence for grants; see the port."""
        return self.heartbeats.leadership_proof()

    # ------------------------------------------------------------ connections and disk
    def on_connected(self, now: float, peer: str) -> None:
        self._update_time(now)
        self.tracker.connect(peer)

    def on_disconnected(self, now: float, peer: str) -> None:
        self._update_time(now)
        self.tracker.disconnect(peer)

    def on_peer_closed(self, now: float, peer: str) -> None:
        """Every connection from that member was closed by its end: its process is gone."""
        self._update_time(now)
        if peer == self.leader and self.is_electable and not self.is_leader:
            self._forget_leader()
            self.elections.on_leader_closed()

    def take_job(self, now: float) -> WriteJob | None:
        """A disk job to run, one at a time; then call :meth:`on_persisted`."""
        job = self.journal.take_job()
        if job is not None:
            self._job_started_at = now
        return job

    def on_persisted(self, now: float, job: WriteJob) -> None:
        self._job_started_at = None
        self.journal.complete_job(job)
        self._update_time(now)
        self.release_held()

    def _job_duration(self) -> float:
        return self.now - self._job_started_at if self._job_started_at is not None else 0.0

    def is_disk_stalled(self) -> bool:
        """A group commit takes longer than a leader may be silent."""
        return self._job_duration() > self.timing.leader_fallback

    # ------------------------------------------------------------ members
    def add_member(self, now: float, member: Member) -> int:
        """Take a member in as learner, or change a member's addresses; returns the entry to wait for. Raises
        ``Refused`` with the reason, ``Unavailable`` without authority."""
        self._update_time(now)
        return self.changer.add(member)

    def remove_member(self, now: float, name: str) -> int:
        """Let a member go; returns the entry to wait for. Raises as ``add_member`` does."""
        self._update_time(now)
        return self.changer.remove(name)

    def check_removal(self, now: float, name: str) -> None:
        """Raises what ``remove_member`` would, of the leader too."""
        self._update_time(now)
        self.changer.plan_removal(name)

    def transfer_leadership(self, now: float, successor: str = "") -> None:
        """Ask the best follower to lead, or the named one. Meanwhile, but not for long, no proposals are taken."""
        self._update_time(now)
        self.transfer.begin(successor)

    def set_timing(self, timing: Timing) -> None:
        self.timing = timing

    # ------------------------------------------------------------ what its owner asks
    def live_voters(self) -> frozenset[str]:
        """Voters that count and have answered one of the last rounds; meaningful on a leader."""
        return self.heartbeats.live_voters() if self.is_leader else frozenset()

    def responsive_peers(self, now: float) -> frozenset[str] | None:
        """Who has answered so lately that it counts for our authority; None when we do not lead."""
        if not self.is_leader:
            return None
        cutoff = now - self.timing.leader_fallback
        return frozenset(
            peer
            for peer, progress in self.tracker.progress.items()
            if progress.round_sent_at and progress.round_sent_at >= cutoff
        )

    def follower_reports(self) -> dict[str, tuple[float, pb.Sight]]:
        """What followers said last of their ways to the others, and when it came."""
        return {peer: (p.report_at, p.report) for peer, p in self.tracker.progress.items() if p.report is not None}

    def non_voting_reason(self) -> str:
        """One line, or empty when this member votes and nothing hinders it."""
        if self.follower.error:
            return self.follower.error
        if self.is_voting and self.name not in self.voters:
            me = self.membership.get(self.name)
            if me is None:
                return "is no member any more"
            return "" if me.copies else "copies the log, and votes once it has caught up"
        return self.admission.non_voting_reason()
