"""Decide whether this member may vote, by asking the others whether the cluster has ever run.

A member that votes has promised never to forget. A member that starts without a journal may have lost it, so:

- If any other member has ever voted or accepted entries, the cluster is running. This member becomes a new
  *incarnation*, which replicates the log but neither votes nor counts until a leader that the others elected has
  committed its admission.
  One of two voters is a special case, see :mod:`hasys.store.raft.pair_vote`.
- If every other voter reports that it has never started either, this member takes part in the cluster's first election.
  Every voter must be present once. A majority is not enough, because the missing voter might hold acknowledged writes
  that the others have lost. Every later start needs only a majority.

A committed admission is sufficient for the following reason. The others committed it after the journal was lost, so a
majority has it in their logs. None of them votes for a candidate of a later term that could still use a vote of the
earlier incarnation, because such a candidate lacks the admission. The member itself votes only after it has applied its
admission, and so has every entry that was committed before it.
"""

from collections.abc import Callable

from hasys.model.coded_messages import msg
from hasys.store.raft.journal import FIRST_INDEX
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

QUERY_INTERVAL_SECONDS = 0.1
"""Interval between the queries of a member that has no journal."""
WARN_AFTER_SECONDS = 2.0
"""Time after which a member reports that it is waiting for other voters before the first election."""


class Admission:
    """Decides when a member that started with an empty Raft log, and may have lost its old one, may vote.

    This is the joining member's side of admission. The leader's side is in :mod:`hasys.store.raft.membership_changes`.

    ``loss_reason`` says why the journal was lost, if it was. ``on_admitted`` is called when the member may vote.
    """

    def __init__(self, state: RaftState, loss_reason: str, on_admitted: Callable[[], None]) -> None:
        self._state, self._loss_reason, self._on_admitted = state, loss_reason, on_admitted
        self._joining = bool(loss_reason)
        """Whether the cluster is running and this member is waiting for its admission."""
        self._unstarted_peers: set[str] = set()
        self.started_at = self.next_query_at = state.now

    def is_cluster_start_unknown(self) -> bool:
        """Return whether it is still unknown if the cluster has ever run."""
        return not self._state.is_voting and not self._joining

    def _has_cluster_started(self) -> bool:
        return self._state.term > 0 or self._state.journal.last_index > FIRST_INDEX or self._joining

    def query_peers_or_become_voter(self) -> None:
        """Query the other members if that is due, and become a voter once all voters report that they never started."""
        if not self.is_cluster_start_unknown():
            return
        if self._has_cluster_started():
            self._joining = True
            return
        if self._state.now >= self.next_query_at:
            self.next_query_at = self._state.now + QUERY_INTERVAL_SECONDS
            self._state.broadcast(greeting=pb.Greeting(ask=True, started=False))
        if not self._pending_voters():
            self.become_voter()

    def _pending_voters(self) -> tuple[str, ...]:
        """Return the voters that have not yet reported that they never started."""
        return tuple(
            voter for voter in self._state.voters if voter != self._state.name and voter not in self._unstarted_peers
        )

    def missing_voters(self, now: float) -> tuple[str, ...]:
        """Return the voters that the first election is waiting for, once the wait is long enough to report."""
        return (
            self._pending_voters()
            if self.is_cluster_start_unknown() and now >= self.started_at + WARN_AFTER_SECONDS
            else ()
        )

    def on_greeting(self, peer: str, greeting: pb.Greeting) -> None:
        if greeting.ask:
            self._state.send(peer, greeting=pb.Greeting(ask=False, started=self._has_cluster_started()))
        if not self.is_cluster_start_unknown():
            return
        if greeting.started:
            self._joining = True
        else:
            self._unstarted_peers.add(peer)
            self.query_peers_or_become_voter()

    def on_leader_contact(self) -> None:
        """Record that a leader exists, which proves that the cluster is running."""
        self._joining = self._joining or not self._state.is_voting

    def on_admission_committed(self, payload: bytes) -> None:
        """Become a voter if the committed entry grants the vote to this member with its current journal.

        The entry names the member's incarnation, which changes whenever the member loses its journal.
        """
        admission = pb.Admission.FromString(payload)
        is_own = admission.name == self._state.name and admission.incarnation == self._state.journal.incarnation
        if is_own and not self._state.is_voting:
            self.become_voter()

    def become_voter(self) -> None:
        self._joining = False
        self._state.journal.become_voter()
        self._on_admitted()

    def _describe_way_out(self) -> str:
        """Return the advice for one of two voters that can neither be admitted nor elect the other, or ""."""
        state = self._state
        others = [name for name in state.voters if name != state.name]
        if len(state.voters) != 2 or len(others) != 1 or state.leader is not None or state.relies_on(others[0]):
            return ""
        return "; " + msg(
            "raft.nobody_to_admit",
            "if {peer} is running but has no quorum, shut {node} down, run 'hasys recover' on {peer}, and start "
            "{node} again; any writes that only {node} has then go to its quarantine, and 'hasys data restore GROUP "
            "--quarantine ID' puts them back",
            node=state.name,
            peer=others[0],
        )

    def non_voting_reason(self) -> str:
        """Return in one line why this member does not vote, or "" if it does."""
        if self._state.is_voting:
            return ""
        if self._loss_reason:
            reason = msg(
                "raft.not_voting_after_loss", "not voting until readmitted: {reason}", reason=self._loss_reason
            )
            return reason + self._describe_way_out()
        if self._joining:
            reason = msg(
                "raft.not_voting_without_journal",
                "not voting until admitted: this member has no journal of the running cluster",
            )
            return reason + self._describe_way_out()
        missing = ", ".join(self._pending_voters())
        if not missing:
            return msg(
                "raft.first_election_pending",
                "waiting for a response: the first election of a cluster requires every voter",
            )
        return msg(
            "raft.first_election",
            "waiting for {names}: the first election of a cluster requires every voter",
            names=missing,
        )
