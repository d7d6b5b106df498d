"""Decide who gives up its log when a member meets a generation that a survivor started without it.

Two survivors compete if each has left the other behind. Neither log shows which confirmation came later, and the one
that serves may merely have booted first. Each keeps the groups that it runs and starts no other, and an operator
chooses. A member that has served without a survivor competes in the same way (:mod:`hasys.store.left_behind`). See
docs/development/architecture/recovery.md.
"""

from collections.abc import Callable

from hasys.lease.wire import KeepAlive
from hasys.model.farm_names import farm_of, is_instance
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.store.raft.awaited_survivor_file import Wait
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


def list_held_groups(keepalive: KeepAlive) -> dict[str, int]:
    """Return the epoch of each group that the guard lets run, by any right."""
    return dict(keepalive.held) | {group: epoch for group, epoch, _ in keepalive.overrides}


class CompetingSurvivors:
    """This member's knowledge of other survivors. Each counts as present for ``timeout`` seconds after a contact."""

    def __init__(self, state: RaftState, elections: Elections, timeout: float) -> None:
        self._state, self._elections, self._timeout = state, elections, timeout
        self._seen_at: dict[str, float] = {}
        self._hellos: dict[str, pb.Hello] = {}
        self.has_data: Callable[[str], bool] = lambda group: True
        """Returns whether a group has replicated data."""
        self._reporters: set[str] = set()
        self._joined: set[str] = set()
        self._served: frozenset[str] = frozenset()
        """The groups that a node of this side has held since this machine booted, as far as this process knows."""
        self._served_before_boot: frozenset[str] = frozenset()
        """These may start until a competitor is seen again, because it may have been told to start them since."""
        self._is_restored = False

    @property
    def present(self) -> str:
        """A competing survivor that has connected recently, or ""."""
        return min((name for name, at in self._seen_at.items() if self._state.now - at < self._timeout), default="")

    @property
    def wait(self) -> Wait:
        """The survivors because of which no further group may start here. A failed link does not end this."""
        if not (survivors := self._state.membership.left_behind.intersection(self._seen_at)):
            return Wait()
        return Wait(survivors, self._served | self._served_before_boot)

    def get_hello(self, peer: str) -> pb.Hello:
        """Return the last greeting of a competitor, or an empty one if only its guard has been heard."""
        return self._hellos.get(peer, pb.Hello())

    def restore(self, wait: Wait, *, is_same_boot: bool) -> None:
        """Continue the wait of the previous store process."""
        self._seen_at, self._is_restored = dict.fromkeys(wait.survivors, NEVER), bool(wait.survivors)
        if is_same_boot:
            self._served = wait.groups
        else:
            self._served_before_boot = wait.groups

    def forget(self, peer: str) -> None:
        """Record that a peer does not compete, because it has given up its log or is confirmed to be off."""
        self._seen_at.pop(peer, None)

    def on_message(self, peer: str) -> None:
        """Record that the peer's store belongs to this generation."""
        self._joined.add(peer)
        self.forget(peer)

    def may_compete(self, node: str) -> bool:
        """Return whether the node was left behind, and its store has not shown yet that it has given up its log."""
        return node in self._state.membership.left_behind and node not in self._joined

    def on_other_generation(self, peer: str, hello: pb.Hello, *, is_past_grace: bool) -> bool:
        """Record a peer of another generation, and return whether it is a survivor that has superseded this log."""
        own, name = self._state.membership, self._state.name
        if own.survivor_term_for(name, peer):
            if hello.survivor_term or hello.served_alone:
                self._record_competitor(peer)
                self._hellos[peer] = hello
            return False
        is_orphaned = name in own.left_behind and is_past_grace and not self._elections.has_live_leader()
        return bool(hello.survivor_term) and (hello.number > own.generation or is_orphaned)

    def _record_competitor(self, peer: str) -> None:
        self._seen_at[peer], self._served_before_boot = self._state.now, frozenset()
        self._joined.discard(peer)

    def admit_guard(self, keepalive: KeepAlive, *, has_joined: bool) -> bool:
        """Record the report of a guard, and return whether to answer it.

        An answer to the guard of a competitor would revoke its groups. ``has_joined`` means that the node's store is
        connected to this one.
        """
        own, node, held = self._state.membership, keepalive.node, list_held_groups(keepalive)
        if node in own.left_behind and not has_joined:
            term = keepalive.confirmed[0] if keepalive.confirmed else 0
            is_recent = term // RECOVERY_JUMP >= own.survivor_term // RECOVERY_JUMP
            is_other_survivor = is_recent and _rank_of(term) not in (-1, _rank_of(own.survivor_term))
            # Its keep-alives can arrive long before the greeting of its store.
            if not is_recent and node not in self._joined and any(map(self.has_data, held)):
                self._record_competitor(node)
            return not is_other_survivor and self._state.now - self._seen_at.get(node, NEVER) >= self._timeout
        groups, wait = {*held, *keepalive.frozen}, self.wait
        if wait.survivors and node in self._reporters:
            groups &= wait.groups  # Any other was granted just before the competitor appeared, and is being revoked.
        elif wait.survivors and self._is_restored:
            groups &= wait.groups | held.keys()  # Any other had been frozen before the meeting.
        if not groups <= self._served:
            self._served |= groups | {farm_of(group) for group in groups if is_instance(group)}
        self._reporters.add(node)
        return True

    def find_term_above(self, term: int) -> int:
        """Return the term that this leader needs for a guard that has followed another survivor in ``term``, or 0."""
        state, first = self._state, self._state.membership.survivor_term
        is_needed = first and state.is_leader and term > state.term + TERMS_PER_MEMBER // 2
        return first_term_after(term, _rank_of(first)) if is_needed else 0
