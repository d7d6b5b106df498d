"""Decide who gives up its log when a member meets a generation that a survivor started without it.

Two survivors compete if each has left the other behind. Neither log shows which confirmation came later, and the one
that serves may merely have booted first. It keeps serving, the other starts nothing, and an operator chooses. See
docs/development/decisions/0077-survivor.md.
"""

from __future__ import annotations

from hasys.model.placement_records import RECOVERY_JUMP
from hasys.store.raft.elections import NEVER, Elections
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

TERMS_PER_MEMBER = 1_000_000
"""Each member has its own range of terms for the generations that it starts as a survivor."""


def first_term_after(term: int, rank: int) -> int:
    """Return a term far above ``term`` that only the member with this rank uses."""
    return (term // RECOVERY_JUMP + 1) * RECOVERY_JUMP + (1 + rank) * TERMS_PER_MEMBER


def _rank_of(term: int) -> int:
    """Return the rank of the survivor to whose range the term belongs, or -1."""
    return term % RECOVERY_JUMP // TERMS_PER_MEMBER - 1


class CompetingSurvivors:
    """This member's knowledge of another survivor, which counts as present for ``timeout`` seconds after a contact."""

    def __init__(self, state: RaftState, elections: Elections, timeout: float) -> None:
        self._state, self._elections, self._timeout = state, elections, timeout
        self._name, self._seen_at = "", NEVER
        self._reporters: set[str] = set()
        self._joined: set[str] = set()
        self._has_served = False
        """Whether a node has held a group since this process started."""

    @property
    def present(self) -> str:
        """The competing survivor if it has connected recently, or ""."""
        return self._name if self._state.now - self._seen_at < self._timeout else ""

    @property
    def awaited(self) -> str:
        """The survivor because of which no group may start here, or "". A failed link does not end this."""
        return "" if self._has_served or self._name not in self._state.membership.left_behind else self._name

    def restore(self, peer: str) -> None:
        """Continue to await the survivor that the previous store process awaited."""
        self._name = peer

    def forget(self, peer: str) -> None:
        """Record that a peer does not compete, because it has given up its log or is confirmed to be off."""
        if peer == self._name:
            self._name = ""

    def on_message(self, peer: str) -> None:
        """Record that the peer's store belongs to this generation."""
        self._joined.add(peer)
        self.forget(peer)

    def may_compete(self, node: str) -> bool:
        """Return whether the node was left behind, and its store has not shown yet that it has given up its log."""
        return node in self._state.membership.left_behind and node not in self._joined

    def on_survivor(self, peer: str, hello: pb.Hello, *, is_past_grace: bool) -> bool:
        """Record a peer that has left this member behind, and return whether this member must give up its log."""
        own, name = self._state.membership, self._state.name
        has_leader = self._elections.has_live_leader()
        if own.survivor_term_for(name, peer):
            self._name, self._seen_at = peer, self._state.now
            self._joined.discard(peer)
            return False
        return hello.number > own.generation or (name in own.left_behind and is_past_grace and not has_leader)

    def admit_guard(self, node: str, term: int, *, is_holding: bool, has_joined: bool) -> bool:
        """Record the report of a guard whose last leader had ``term``, and return whether to answer it.

        An answer to the guard of a competing survivor would revoke its groups. ``has_joined`` means that the node's
        store is connected to this one.
        """
        own = self._state.membership
        if node in own.left_behind and not has_joined:
            is_recent = term // RECOVERY_JUMP >= own.survivor_term // RECOVERY_JUMP
            return node != self.present and not (is_recent and _rank_of(term) not in (-1, _rank_of(own.survivor_term)))
        # A group that was granted just before the other survivor appeared is being revoked, and does not count.
        self._has_served |= is_holding and not (self.awaited and node in self._reporters)
        self._reporters.add(node)
        return True

    def find_term_above(self, term: int) -> int:
        """Return the term that this leader needs for a guard that has followed another survivor in ``term``, or 0."""
        state, first = self._state, self._state.membership.survivor_term
        is_needed = first and state.is_leader and term > state.term + TERMS_PER_MEMBER // 2
        return first_term_after(term, _rank_of(first)) if is_needed else 0
