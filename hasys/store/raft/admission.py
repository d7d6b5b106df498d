"""May this member vote? "Never started" is told from "lost its journal" by asking the others.

A member that votes has promised never to forget. One that comes without a journal may have forgotten, so:
- if any other member has ever voted or taken entries, the cluster runs: this one becomes a new *incarnation*, which
  copies the log but neither votes nor counts, until a leader that the others elected has committed its admission;
- if every other voter says that it has never started either, it takes part in the first election of the cluster. All
  of them must be there once: a majority is not enough, because the one that is missing might hold acknowledged writes
  while these have merely lost theirs. Every later start needs a majority only.

Why a committed admission is enough: the others committed it after the loss, so each of a majority has it in its log,
and none of them votes any more for a candidate of a later term that could still use a vote of the earlier incarnation
(such a candidate lacks the admission). The member votes only after it has applied its admission, that is with every
entry committed before it.
"""

from __future__ import annotations

from collections.abc import Callable

from hasys.store.raft.journal import FIRST_INDEX
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

QUERY_INTERVAL_SECONDS = 0.1
"""Seconds between questions of a member without a journal."""
WARN_AFTER_SECONDS = 2.0
"""Seconds after which a member that waits for others before the first election says so."""


class Admission:
    """The member's own side (the leader's: changing). ``loss_reason``: why its journal was; ``on_admitted``: it may vote."""

    def __init__(self, state: RaftState, loss_reason: str, on_admitted: Callable[[], None]) -> None:
        self._state, self._loss_reason, self._on_admitted = state, loss_reason, on_admitted
        self._joining = bool(loss_reason)
        """The cluster runs and this member waits for its admission."""
        self._unstarted_peers: set[str] = set()
        self.started_at = self.next_query_at = state.now

    def is_undecided(self) -> bool:
        """Neither known that the cluster runs nor that it never did."""
        return not self._state.is_voting and not self._joining

    def _has_started(self) -> bool:
        return self._state.term > 0 or self._state.journal.last_index > FIRST_INDEX or self._joining

    def query_peers(self) -> None:
        """Ask the others, if it is time and nothing is known yet."""
        if not self.is_undecided():
            return
        if self._has_started():
            self._joining = True
            return
        if self._state.now >= self.next_query_at:
            self.next_query_at = self._state.now + QUERY_INTERVAL_SECONDS
            self._state.broadcast(greeting=pb.Greeting(ask=True, started=False))
        if not self._pending_voters():
            self.become_voter()

    def _pending_voters(self) -> tuple[str, ...]:
        """The voters that have not said yet that they never started."""
        return tuple(
            voter for voter in self._state.voters if voter != self._state.name and voter not in self._unstarted_peers
        )

    def missing_voters(self, now: float) -> tuple[str, ...]:
        """Who is missing for the first election of the cluster, when it has been waited for long enough to say so."""
        return self._pending_voters() if self.is_undecided() and now >= self.started_at + WARN_AFTER_SECONDS else ()

    def on_greeting(self, peer: str, greeting: pb.Greeting) -> None:
        if greeting.ask:
            self._state.send(peer, greeting=pb.Greeting(ask=False, started=self._has_started()))
        if not self.is_undecided():
            return
        if greeting.started:
            self._joining = True
        else:
            self._unstarted_peers.add(peer)
            self.query_peers()

    def on_leader_contact(self) -> None:
        """So the cluster runs."""
        self._joining = self._joining or not self._state.is_voting

    def on_committed(self, payload: bytes) -> None:
        """An admission: ours?"""
        admission = pb.Admission.FromString(payload)
        is_own = admission.name == self._state.name and admission.incarnation == self._state.journal.incarnation
        if is_own and not self._state.is_voting:
            self.become_voter()

    def become_voter(self) -> None:
        self._joining = False
        self._state.journal.become_voter()
        self._on_admitted()

    def non_voting_reason(self) -> str:
        """Why this member does not vote, in one line; empty: it does."""
        if self._state.is_voting:
            return ""
        if self._loss_reason:
            return f"does not vote until admitted again: {self._loss_reason}"
        if self._joining:
            return "does not vote until admitted: it has no journal of the running cluster"
        missing = ", ".join(self._pending_voters()) or "an answer"
        return f"waits for {missing}: the first election of a cluster needs every voter once"
