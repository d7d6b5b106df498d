"""Has another site taken over while everybody here was off? And what follows when it has.

There an operator may have begun another history (:mod:`hasys.store.histories`). Whoever knows that nobody did tells
the others: a leader with each round, a voter with its vote. A leader that nobody can tell asks the stores of the other
sites. Who answers in this history has begun no other one. With voters at three or more sites, a majority of the sites
decides without the others, once there has been time to meet a cluster generation that is reachable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from hasys.config import Member
from hasys.model.errors import Refused, Unavailable
from hasys.store.raft.elections import NEVER, Elections
from hasys.store.raft.leading import Heartbeats
from hasys.store.raft.log import ENTRY_END
from hasys.store.raft.progress import ProgressTracker
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

CHECK_VALID_SECONDS = 600.0
"""Seconds. No site takes over sooner after it has heard the others, unless an operator swears that they are off."""
STARTUP_GRACE_SECONDS = 10.0
"""Seconds after its start for which a member looks for a leader of its own history."""
CONTACT_TIMEOUT_SECONDS = 15.0
"""Seconds for which who was met counts as there: it dials again each second."""
SITE_MAJORITY_WAIT_SECONDS = STARTUP_GRACE_SECONDS + 3.0
"""Seconds for which a majority of the sites must have answered before it decides alone. By then each of its members
has dialed the silent sites, and has left if it met a later cluster generation there."""


def voting_sites(members: Iterable[Member]) -> frozenset[str]:
    """Return the sites that have a voter if there are at least three, and otherwise none."""
    sites = frozenset(member.site for member in members if member.is_voter)
    return sites if len(sites) >= 3 else frozenset()


def must_yield(own_generation: int, is_serving: bool, peer_generation: int, peer_is_serving: bool) -> bool:
    """Two histories meet: does this one make room? Who serves nothing does, and if neither serves, the older one. If
    both serve, an operator has to choose."""
    return not is_serving and (peer_is_serving or own_generation < peer_generation)


class CompetingSites:
    """What this member knows of them. ``append`` gives the index of a new entry, or None: not now."""

    def __init__(
        self,
        state: RaftState,
        tracker: ProgressTracker,
        heartbeats: Heartbeats,
        elections: Elections,
        append: Callable[[bytes], int | None],
    ) -> None:
        self._state, self._tracker, self._heartbeats, self._append = state, tracker, heartbeats, append
        self._elections = elections
        self._started_at = state.now
        self._checked_at = NEVER
        """When it was last known that there are none, since this process began."""
        self._last_contact = "", NEVER
        """A member with another history that serves, and when."""
        self._site_majority: tuple[int, float] | None = None
        """The term in which a majority of the sites answers this leader, and since when."""
        self.generations_behind = 0
        """See ``EngineStatus``."""
        self.has_successor: Callable[[], bool] = lambda: False
        """Another site goes on with all that is in this log."""
        self.has_ended = False
        """This history has ended: the entry that says so is committed."""

    # ------------------------------------------------------------ is there one?
    def record_no_takeover(self, age: float = 0.0) -> None:
        """So many seconds ago there was none."""
        self._checked_at = max(self._checked_at, self._state.now - age)

    @property
    def check_age(self) -> float | None:
        """Seconds since that was known; None: it is not, or that was too long ago."""
        age = self._state.now - self._checked_at
        return age if age < CHECK_VALID_SECONDS else None

    def awaited_members(self) -> tuple[str, ...]:
        """Who has to answer before it is known; empty: it is."""
        if self.check_age is not None:
            return ()
        me, members = self._state.membership.get(self._state.name), self._state.membership.members
        remote = [m.name for m in members if me is not None and m.site != me.site]
        progress, outvoted = self._tracker.progress, self._outvoted_members()
        unreachable = (name for name in remote if name not in progress or not progress[name].match_index)
        return tuple(name for name in unreachable if name not in outvoted)

    def _outvoted_members(self) -> frozenset[str]:
        """Return the members that need not answer because a majority of the sites has."""
        term, since = self._site_majority or (0, self._state.now)
        if term != self._state.term or self._state.now < since + SITE_MAJORITY_WAIT_SECONDS or self.competitor():
            return frozenset()
        members = self._state.membership.members
        sites = voting_sites(members)
        return frozenset(member.name for member in members if member.site in sites)

    def _track_site_majority(self) -> None:
        members, progress = self._state.membership.members, self._tracker.progress
        connected = {
            name
            for name, follower in progress.items()
            if follower.match_index and follower.connected and follower.voting
        }
        live_sites = {m.site for m in members if m.is_voter and m.name in (self._state.name, *connected)}
        sites = voting_sites(members)
        if not sites or 2 * len(live_sites) <= len(sites):
            self._site_majority = None
        elif self._site_majority is None or self._site_majority[0] != self._state.term:
            self._site_majority = self._state.term, self._state.now

    def check_takeover(self) -> None:
        """As the leader."""
        if self.check_age is None:
            self._track_site_majority()
        else:
            self._site_majority = None
        if not self.awaited_members():
            self.record_no_takeover()

    def confirm_no_takeover(self) -> tuple[str, ...]:
        """An operator swears that there is none; who had to answer first. Raises ``Refused`` when one was met."""
        if competitor := self.competitor():
            raise Refused(
                f"{competitor} has taken over and serves: 'hasys site yield' here or there ends one of the two"
            )
        awaited = self.awaited_members()
        self.record_no_takeover()
        return awaited

    # ------------------------------------------------------------ one was met
    def is_serving(self) -> bool:
        """This member follows a leader, or leads, that may let groups run."""
        return self.check_age is not None and self._elections.has_live_leader() and not self.has_successor()

    def competitor(self) -> str:
        """A member with another history that serves; empty: none was met lately."""
        name, seen_at = self._last_contact
        return name if self._state.now - seen_at < CONTACT_TIMEOUT_SECONDS else ""

    def on_other_generation(self, peer: str, hello: pb.Hello) -> bool:
        """That member has a log of another history. True: this one has to make room for it. Of one site only who has no
        vote does: its neighbour has taken over, and it still copies the site that is lost."""
        me, other = self._state.membership.get(self._state.name), self._state.membership.get(peer)
        if me is None or other is None or (me.site == other.site and me.is_voter and not self.has_successor()):
            return False
        self.generations_behind = max(self.generations_behind, hello.number + 1 - self._state.membership.generation)
        if hello.serves:
            self._last_contact = peer, self._state.now
        past_grace = self._state.now >= self._started_at + STARTUP_GRACE_SECONDS
        return past_grace and must_yield(
            self._state.membership.generation, self.is_serving(), hello.number, hello.serves
        )

    def end_generation(self) -> str:
        """This history ends, for the one that was met. Raises ``Refused`` when there is none, ``Unavailable``."""
        competitor = self.competitor()
        if not competitor:
            raise Refused("no other site that serves is met from here: there is nobody to make room for")
        if self._heartbeats.leadership_proof() is None or self._append(ENTRY_END) is None:
            raise Unavailable(f"{self._state.name} does not lead with a majority")
        return competitor

    def can_exit(self) -> bool:
        """This history is over, and whoever follows has heard of it."""
        followers = self._tracker.voters().values() if self._state.is_leader else ()
        informed = (p.sent_commit >= self._state.applied_index or not self._heartbeats.is_live(p) for p in followers)
        return self.has_ended and all(informed)
