"""One member of the Raft group, as a state machine without any I/O.

The driver (the engine or a simulation) calls an entry point with the current time. It then sends the messages from
:meth:`RaftCore.take_outgoing`, runs the disk job from :meth:`RaftCore.take_disk_job`, and calls again no later than
:meth:`RaftCore.next_deadline`. Several inputs may be delivered before one call of :meth:`RaftCore.advance`.

The core changes the role and dispatches each message to the responsible component. The components share the core's
:class:`RaftState`.
"""

from collections.abc import Callable

from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.model.timing import Timing
from hasys.store.interfaces import ApplyResult, LeadershipProof, StateMachine
from hasys.store.log.membership import Membership
from hasys.store.raft import pair_vote
from hasys.store.raft.competing_sites import CompetingSites
from hasys.store.raft.elections import QUERY_ATTEMPT, Elections
from hasys.store.raft.empty_log_vote_check import Admission
from hasys.store.raft.follower import Follower, ProposalForwarder
from hasys.store.raft.journal import FIRST_INDEX, OpenedJournal, WriteJob
from hasys.store.raft.leader import OVERDUE_INTERVALS, ConfirmCallback, Heartbeats, LeadershipTransfer, LogReplicator
from hasys.store.raft.log import (
    ENTRY_ADMISSION,
    ENTRY_COMMAND,
    ENTRY_END,
    LogCompactor,
    ProposalCallback,
    ProposalFailure,
    SafetyViolation,
)
from hasys.store.raft.membership_changes import MembershipChanger
from hasys.store.raft.progress import FollowerProgress, ProgressTracker
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

MAX_UNANSWERED_ROUNDS = 3
"""The number of heartbeat rounds that fit into ``leader_fallback`` with every valid timing."""
HUNG_DISK_SECONDS = 1.0
"""The shortest disk job after which a leader transfers its leadership, even if the TTL is shorter.

A busy disk takes longer than a short TTL now and then. The other members often share that disk or its load, so the
election would be slow too, and the leases would expire during it.
"""


class RaftCore(RaftState):
    """The Raft protocol of one member. It must not be used after :class:`SafetyViolation` or any other exception."""

    def __init__(
        self, name: str, seed: Membership, *, timing: Timing, opened: OpenedJournal, machine: StateMachine, now: float
    ) -> None:
        """``seed`` is the membership that applies until the log defines one."""
        super().__init__(name, seed, timing, opened.journal, machine, now, self._apply_committed_entry)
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
        self.compactor = LogCompactor(self.journal, self.members, machine, self.tracker.catch_up_positions)
        self._is_leader_unanswered = False
        """Whether the leader's latest heartbeat said that no majority answers it."""
        self._job_started_at: float | None = None
        self.get_report: Callable[[], pb.Sight] | None = None
        """Returns the connectivity report that is sent to the leader with each heartbeat response."""

    def _on_admitted(self) -> None:
        self.elections.restart_timer()
        if self.journal.last_index == FIRST_INDEX:  # a new cluster cannot have been taken over
            self.competitors.record_no_takeover()

    # ------------------------------------------------------------ role
    def become_follower(self, term: int) -> None:
        """Become a follower without a known leader. ``term`` must not be lower than the current term."""
        if self.is_leader:
            self.tracker.progress = {}
            self.heartbeats.reads.fail_all()
            self.transfer.deadline = None
            self.elections.had_leader_at = self.now
        self._forget_leader()
        self.raft.become_follower(term)
        self.elections.postpone_own_election()

    def become_candidate(self, *, handed_over: bool = False) -> None:
        """Start an election for the next term."""
        self._forget_leader()
        self.raft.become_candidate()
        if self.elections.request_votes(handed_over=handed_over):
            self.become_leader()

    def campaign_above(self, now: float, term: int) -> None:
        """As the leader, seek reelection at once in a term above ``term``."""
        self._set_time_and_check_quorum(now)
        self.become_follower(term)
        self.become_candidate(handed_over=True)

    def become_leader(self) -> None:
        """Take over as leader after a majority has voted for this member."""
        self.tracker.start_term(self.now)
        self.raft.become_leader()
        self.heartbeats.start_term(self.elections.silent_since)
        self.replication.uncommitted_bytes = 0

    def _forget_leader(self) -> None:
        """Record that no leader is known."""
        self.raft.leader = None
        self._is_leader_unanswered = False
        self.follower.on_leader_lost()
        self.forwarder.on_leader_lost()

    def _set_time_and_check_quorum(self, now: float) -> None:
        """Set the current time, and step down if no majority has responded for too long.

        Every entry point calls this first, so that a leader does not act on an outdated role after a long stall. After
        a short stall, the followers were silent only because they were not asked, so the leader first sends the
        heartbeats that it owes. Grants and reads do not depend on this, because each needs an acknowledged round.
        """
        self.now = now
        if not self.is_leader or (silence := self.tracker.time_since_quorum(now)) <= self.timing.leader_fallback:
            return
        if silence > self.timing.suspicion_timeout or self.heartbeats.unanswered_rounds() >= MAX_UNANSWERED_ROUNDS:
            self.become_follower(self.term)

    # ------------------------------------------------------------ messages
    def receive(self, now: float, peer: str, message: pb.Message, network: int = 0) -> None:
        """Handle a message from a peer that arrived on the given network. A message that matches no case is dropped."""
        self._set_time_and_check_quorum(now)
        elections, term = self.elections, message.term
        match message.WhichOneof("body"):
            case "greeting":
                self.admission.on_greeting(peer, message.greeting)
            # elections
            case "pre_vote" if pair_vote.may_vote_for(self, peer, message.pre_vote.last_index):
                if pair_vote.has_overtaken(self, peer, message.pre_vote.last_term, message.pre_vote.last_index):
                    self.admission.become_voter()
                elections.on_pre_vote(peer, term, message.pre_vote)
                if self.is_leader and term < self.term:
                    self.heartbeats.next_round_at = self.now  # it missed the election: send a heartbeat
            case "pre_vote_answer":
                self._on_pre_vote_answer(peer, message)
            case "vote_request" if pair_vote.may_vote_for(self, peer, message.vote_request.last_index) and (
                message.vote_request.handed_over or not elections.has_live_leader()
            ):
                if term > self.term:
                    self.become_follower(term)
                if elections.on_vote_request(peer, term, message.vote_request, self.competitors.takeover_check_age):
                    self._forget_leader()
            case "vote" if self.raft.is_candidate and term == self.term and message.voting:
                if message.vote.HasField("sole"):  # The vote may have waited for a disk ever since it was requested.
                    self.competitors.record_no_takeover(message.vote.sole + now - elections.votes_requested_at)
                if elections.on_vote(peer, message.vote):
                    self.become_leader()
            case "timeout_now" if peer == self.leader and term == self.term:  # leadership transfer
                if self.is_electable and not self.is_disk_stalled():
                    self.become_candidate(handed_over=True)
            # from the leader
            case "heartbeat" if self._follow_sender_if_current(peer, term, message.heartbeat):
                self._on_heartbeat(peer, message.heartbeat, network)
            case "append" if self._follow_sender_if_current(peer, term):
                self.follower.on_append(peer, message.append, network)
            case "snapshot_chunk" if self._follow_sender_if_current(peer, term):
                self.follower.on_snapshot_chunk(peer, message.snapshot_chunk, network)
            case "proposal_answer":
                self.forwarder.on_answer(message.proposal_answer)
            # from a follower
            case "heartbeat_answer" if progress := self._responder_progress_if_current(peer, message):
                self.heartbeats.on_answer(progress, message.heartbeat_answer, network)
            case "append_answer" if progress := self._responder_progress_if_current(peer, message):
                self.replication.on_append_answer(progress, message.append_answer)
            case "snapshot_answer" if progress := self._responder_progress_if_current(peer, message):
                self.replication.on_snapshot_answer(progress, message.snapshot_answer)
            case "proposal":
                taken = self.forwarder.accept_forwarded_proposal(peer, message.proposal, self._append)
                if taken and peer in self.tracker.progress:
                    self.tracker.progress[peer].wants_commit = True

    def _follow_sender_if_current(self, peer: str, term: int, heartbeat: pb.Heartbeat | None = None) -> bool:
        """Follow the sender of a leader's message, and return whether the message is current.

        The leader of an earlier term is sent the current term instead.
        """
        if term < self.term:
            self.send(peer, heartbeat_answer=pb.HeartbeatAnswer(round=0))
            return False
        if term == self.term and (self.is_leader or self.leader not in (None, peer)):
            raise SafetyViolation(f"two leaders in term {term}: {self.leader} and {peer}")
        if term > self.term or self.raft.is_candidate:
            self.become_follower(term)
        if self.leader != peer:
            self._forget_leader()
            self.follow(peer)
        if heartbeat is not None:
            self._is_leader_unanswered = heartbeat.unanswered
        # A leader that can send but not receive renews no lease, so its messages must not delay its replacement.
        # Only heartbeats reveal this state. Other messages therefore count only if the heartbeats do not arrive.
        is_heartbeat_overdue = self.now - self.elections.last_ack > OVERDUE_INTERVALS * self.timing.heartbeat
        if not self._is_leader_unanswered and (heartbeat is not None or is_heartbeat_overdue):
            self.elections.on_leader_contact()
        self.admission.on_leader_contact()
        self.follower.on_leader_contact(term)
        return True

    def _responder_progress_if_current(self, peer: str, message: pb.Message) -> FollowerProgress | None:
        """Return the progress of a response's sender, or None unless this member leads in the response's term."""
        if message.term > self.term:
            self.become_follower(message.term)
        if message.term != self.term or peer not in self.tracker.progress:
            return None
        return self.tracker.on_response(peer, message, self.now)

    def _on_pre_vote_answer(self, peer: str, message: pb.Message) -> None:
        answer = message.pre_vote_answer
        if answer.HasField("members"):
            self.members.on_reported(Membership.from_message(answer.members))
        if answer.attempt == QUERY_ATTEMPT:  # adopting a failed candidate's term would depose a healthy leader
            return
        if message.term > self.term and not self.is_leader:
            self.become_follower(message.term)
        elif self.elections.on_pre_vote_answer(peer, answer, voting=message.voting):
            self.become_candidate()

    def _on_heartbeat(self, peer: str, heartbeat: pb.Heartbeat, network: int) -> None:
        """Answer a heartbeat at once, without waiting for the disk."""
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
        if self.follower.matched_index >= heartbeat.commit:  # a late report may name a member that was removed since
            self.members.hint = None
        if pair_vote.has_caught_up(self, peer, self.follower.matched_index, heartbeat.commit):
            self.admission.become_voter()
        self.forwarder.resend_overdue(peer)

    # ------------------------------------------------------------ time
    def advance(self, now: float) -> None:
        """Do everything that is due: timers, replication, commit, apply, acknowledgements and compaction."""
        self._set_time_and_check_quorum(now)
        self.admission.query_peers_or_become_voter()
        if not self.is_leader and self.elections.has_timed_out():
            self._on_election_timeout()
        if self.is_leader:
            self._run_leader_step()
        self.raft.apply_committed()
        self.follower.acknowledge_durable_entries()
        self.compactor.advance(self.applied_index)

    def _run_leader_step(self) -> None:
        self.changer.propose_voting_admissions()
        self.changer.promote_learner()
        self.replication.advance_commit()
        self.heartbeats.confirm_reads()
        self.competitors.try_rule_out_takeover()
        if self.heartbeats.send(no_takeover=self.competitors.takeover_check_age is not None):
            self.elections.last_ack = self.now
        self.heartbeats.confirm_reads()
        self.replication.send()
        self.transfer.advance(is_unfit=self._current_disk_job_duration() > max(self.timing.ttl, HUNG_DISK_SECONDS))

    def _on_election_timeout(self) -> None:
        if not self.is_electable:  # it cannot stand, but the leader may be a member that its log does not name yet
            self._forget_leader()
            self.elections.query_membership()
            return
        if self.is_disk_stalled():  # the vote could not be persisted: leave it to the others
            self.elections.deadline = self.now + self.timing.election_min
            return
        # A candidate keeps counting votes until it wins this pre-vote. A voter with a slow disk sends its vote before
        # its answer to the pre-vote, and its vote in another term would be just as late.
        if self.elections.time_since_leader() >= self.timing.election_min:
            self._forget_leader()
        if self.elections.start_pre_vote():
            self.become_candidate()

    def next_deadline(self) -> float:
        """Return the latest time at which :meth:`advance` must be called."""
        if self.compactor.is_running:
            return self.now
        if self.is_leader:
            return self.heartbeats.next_round_at
        if self.admission.is_cluster_start_unknown():
            return self.admission.next_query_at
        return self.elections.next_wakeup()

    # ------------------------------------------------------------ log
    def _append(self, command: bytes) -> int | None:
        """Append an entry and return its index, or None if no entry can be accepted now."""
        return self.replication.append(command) if self.is_leader and self.transfer.deadline is None else None

    def can_propose(self) -> bool:
        """Return whether :meth:`propose` would append or forward a command now."""
        if self.is_leader:
            return self.transfer.deadline is None and self.replication.fits_uncommitted_limit()
        return self.leader in self.tracker.connected

    def propose(self, now: float, command: bytes, on_done: ProposalCallback) -> None:
        """Append a command or forward it to the leader. ``on_done`` is called exactly once, possibly immediately."""
        self._set_time_and_check_quorum(now)
        if not self.is_leader and self.leader is not None and self.leader in self.tracker.connected:
            self.forwarder.forward(self.leader, command, on_done)
            return
        index = self._append(ENTRY_COMMAND + command)
        if index is None:
            on_done(ProposalFailure.NOT_ACCEPTED)
        else:
            self.raft.call_when_applied(index, self.term, on_done)

    def _apply_committed_entry(self, command: bytes) -> ApplyResult:
        """Apply one committed entry. Entries arrive in log order."""
        applied = ApplyResult(self.applied_index + 1, b"")
        if command[:1] == ENTRY_COMMAND:
            applied = ApplyResult(applied.index, self._machine.apply(applied.index, command[1:]))
        elif command[:1] == ENTRY_ADMISSION:
            self.admission.on_admission_committed(command[1:])
        elif command[:1] == ENTRY_END:
            self.competitors.has_ended = True
        if not self.is_leader:
            self.forwarder.recent.append((applied, self.journal.term_at(applied.index)))
        return applied

    def confirm_leadership(self, now: float, on_done: ConfirmCallback) -> None:
        """Confirm the leadership for a linearizable read.

        ``on_done(True)`` is called when a majority has answered a heartbeat round that was sent after this call, which
        proves that no other leader wrote before the call. ``on_done(False)`` is called if this member does not lead or
        stops leading.
        """
        self._set_time_and_check_quorum(now)
        if self.leadership_proof() is None:
            on_done(False)
        else:
            self.heartbeats.reads.add(on_done)

    def leadership_proof(self) -> LeadershipProof | None:
        """Return the evidence that a majority recently confirmed this leader, which it needs to grant leases.

        Return None unless this member leads and has committed in its term.
        """
        return self.heartbeats.leadership_proof()

    # ------------------------------------------------------------ connections and disk
    def on_connected(self, now: float, peer: str) -> None:
        self._set_time_and_check_quorum(now)
        self.tracker.connect(peer)

    def on_disconnected(self, now: float, peer: str) -> None:
        self._set_time_and_check_quorum(now)
        self.tracker.mark_disconnected(peer)

    def on_peer_closed(self, now: float, peer: str) -> None:
        """Handle a peer that has closed all of its connections, which means that its process has exited."""
        self._set_time_and_check_quorum(now)
        if peer == self.leader and self.is_electable and not self.is_leader:
            self._forget_leader()
            self.elections.on_leader_process_exited()

    def take_disk_job(self, now: float) -> WriteJob | None:
        """Return the next disk job, if any. Only one runs at a time; call :meth:`on_persisted` when it is done."""
        pair_vote.update_mark(self)
        job = self.journal.take_disk_job()
        if job is not None:
            self._job_started_at = now
        return job

    def on_persisted(self, now: float, job: WriteJob) -> None:
        """Record that a disk job has finished, and release the messages that waited for it."""
        self._job_started_at = None
        self.journal.complete_disk_job(job)
        self._set_time_and_check_quorum(now)
        self.release_messages_after_sync()

    def _current_disk_job_duration(self) -> float:
        return self.now - self._job_started_at if self._job_started_at is not None else 0.0

    def is_disk_stalled(self) -> bool:
        """Return whether the current group commit has taken longer than a leader may be silent."""
        return self._current_disk_job_duration() > self.timing.leader_fallback

    # ------------------------------------------------------------ membership
    def add_member(self, now: float, member: Member) -> int:
        """Add a member as a learner or update its addresses, and return the index of the entry to wait for.

        Raises ``Refused`` with the reason, or ``Unavailable`` without a leadership proof.
        """
        self._set_time_and_check_quorum(now)
        return self.changer.add(member)

    def remove_member(self, now: float, name: str) -> int:
        """Remove a member and return the index of the entry to wait for.

        Raises the same errors as :meth:`add_member`.
        """
        self._set_time_and_check_quorum(now)
        return self.changer.remove(name)

    def check_member_removable(self, now: float, name: str) -> None:
        """Raise the error with which :meth:`remove_member` would be refused. This also works for the leader itself."""
        self._set_time_and_check_quorum(now)
        self.changer.plan_removal(name)

    def transfer_leadership(self, now: float, successor: str = "") -> None:
        """Ask ``successor``, or the best follower, to lead. Proposals are refused for a short time meanwhile."""
        self._set_time_and_check_quorum(now)
        self.transfer.begin(successor)

    def set_timing(self, timing: Timing) -> None:
        """Switch to new timings. A heartbeat is brought forward, because the followers may soon expect it earlier."""
        self.timing = timing
        self.heartbeats.next_round_at = min(self.heartbeats.next_round_at, self.now + timing.heartbeat)

    # ------------------------------------------------------------ queries
    def live_voters(self) -> frozenset[str]:
        """Return the voters that have answered one of the latest heartbeat rounds.

        The result is empty on a follower.
        """
        return self.heartbeats.live_voters() if self.is_leader else frozenset()

    def responsive_peers(self, now: float) -> frozenset[str] | None:
        """Return the peers that responded recently enough to count for the leadership proof, or None on a follower."""
        if not self.is_leader:
            return None
        cutoff = now - self.timing.leader_fallback
        return frozenset(
            peer
            for peer, progress in self.tracker.progress.items()
            if progress.round_sent_at and progress.round_sent_at >= cutoff
        )

    def follower_connectivity_reports(self) -> dict[str, tuple[float, pb.Sight]]:
        """Return each follower's latest connectivity report with its arrival time."""
        return {peer: (p.report_at, p.report) for peer, p in self.tracker.progress.items() if p.report is not None}

    def non_voting_reason(self) -> str:
        """Return in one line what keeps this member from voting or following, or "" if nothing does."""
        if self.follower.error:
            return self.follower.error
        if self.is_voting and self.name not in self.voters:
            me = self.membership.get(self.name)
            if me is None:
                return msg("consensus.no_longer_member", "no longer a member")
            return "" if me.copies else msg("raft.catching_up", "replicating the log; votes once it has caught up")
        return self.admission.non_voting_reason()
