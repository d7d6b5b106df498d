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
from hasys.store.raft.log import END
from hasys.store.raft.progress import Followers
from hasys.store.raft.state import State
from hasys.v1 import raft_pb2 as pb

REMEMBERED = 600.0
"""Seconds. No site takes over sooner after it has heard the others, unless an operator swears that they are off."""
SETTLED = 10.0
"""Seconds after its start for which a member looks for a leader of its own history."""
MET = 15.0
"""Seconds for which who was met counts as there: it dials again each second."""
SITE_MAJORITY_WAIT = SETTLED + 3.0
"""Seconds for which a majority of the sites must have answered before it decides alone. By then each of its members
has dialed the silent sites, and has left if it met a later cluster generation there."""


def voting_sites(members: Iterable[Member]) -> frozenset[str]:
    """Return the sites that have a voter if there are at least three, and otherwise none."""
    sites = frozenset(member.site for member in members if member.votes)
    return sites if len(sites) >= 3 else frozenset()


def yields(mine: int, serves: bool, theirs: int, they_serve: bool) -> bool:
    """Two histories meet: does this one make room? Who serves nothing does, and if neither serves, the older one. If
    both serve, an operator has to choose."""
    return not serves and (they_serve or mine < theirs)


class Rivals:
    """What this member knows of them. ``append`` gives the index of a new entry, or None: not now."""

    def __init__(
        self,
        state: State,
        followers: Followers,
        heartbeats: Heartbeats,
        elections: Elections,
        append: Callable[[bytes], int | None],
    ) -> None:
        self._state, self._followers, self._heartbeats, self._append = state, followers, heartbeats, append
        self._elections = elections
        self._started = state.now
        self._known = NEVER
        """When it was last known that there are none, since this process began."""
        self._met = "", NEVER
        """A member with another history that serves, and when."""
        self._site_majority: tuple[int, float] | None = None
        """The term in which a majority of the sites answers this leader, and since when."""
        self.behind = 0
        """See ``EngineStatus``."""
        self.handed_over: Callable[[], bool] = lambda: False
        """Another site goes on with all that is in this log."""
        self.over = False
        """This history has ended: the entry that says so is committed."""

    # ------------------------------------------------------------ is there one?
    def told(self, ago: float = 0.0) -> None:
        """So many seconds ago there was none."""
        self._known = max(self._known, self._state.now - ago)

    @property
    def ago(self) -> float | None:
        """Seconds since that was known; None: it is not, or that was too long ago."""
        ago = self._state.now - self._known
        return ago if ago < REMEMBERED else None

    def silent(self) -> tuple[str, ...]:
        """Who has to answer before it is known; empty: it is."""
        if self.ago is not None:
            return ()
        me, members = self._state.membership.get(self._state.name), self._state.membership.members
        others = [m.name for m in members if me is not None and m.site != me.site]
        progress, outvoted = self._followers.progress, self._outvoted()
        silent = (name for name in others if name not in progress or not progress[name].match)
        return tuple(name for name in silent if name not in outvoted)

    def _outvoted(self) -> frozenset[str]:
        """Return the members that need not answer because a majority of the sites has."""
        term, since = self._site_majority or (0, self._state.now)
        if term != self._state.term or self._state.now < since + SITE_MAJORITY_WAIT or self.rival():
            return frozenset()
        members = self._state.membership.members
        sites = voting_sites(members)
        return frozenset(member.name for member in members if member.site in sites)

    def _watch_site_majority(self) -> None:
        members, progress = self._state.membership.members, self._followers.progress
        connected = {name for name, one in progress.items() if one.match and one.connected and one.voting}
        answering = {m.site for m in members if m.votes and m.name in (self._state.name, *connected)}
        sites = voting_sites(members)
        if not sites or 2 * len(answering) <= len(sites):
            self._site_majority = None
        elif self._site_majority is None or self._site_majority[0] != self._state.term:
            self._site_majority = self._state.term, self._state.now

    def look(self) -> None:
        """As the leader."""
        if self.ago is None:
            self._watch_site_majority()
        else:
            self._site_majority = None
        if not self.silent():
            self.told()

    def vouch(self) -> tuple[str, ...]:
        """An operator swears that there is none; who had to answer first. Raises ``Refused`` when one was met."""
        if rival := self.rival():
            raise Refused(f"{rival} has taken over and serves: 'hasys site yield' here or there ends one of the two")
        silent = self.silent()
        self.told()
        return silent

    # ------------------------------------------------------------ one was met
    def serves(self) -> bool:
        """This member follows a leader, or leads, that may let groups run."""
        return self.ago is not None and self._elections.hears_leader() and not self.handed_over()

    def rival(self) -> str:
        """A member with another history that serves; empty: none was met lately."""
        rival, at = self._met
        return rival if self._state.now - at < MET else ""

    def met(self, peer: str, theirs: pb.Hello) -> bool:
        """That member has a log of another history. True: this one has to make room for it. Of one site only who has no
        vote does: its neighbour has taken over, and it still copies the site that is lost."""
        me, other = self._state.membership.get(self._state.name), self._state.membership.get(peer)
        if me is None or other is None or (me.site == other.site and me.votes and not self.handed_over()):
            return False
        self.behind = max(self.behind, theirs.number + 1 - self._state.membership.number)
        if theirs.serves:
            self._met = peer, self._state.now
        settled = self._state.now >= self._started + SETTLED
        return settled and yields(self._state.membership.number, self.serves(), theirs.number, theirs.serves)

    def end(self) -> str:
        """This history ends, for the one that was met. Raises ``Refused`` when there is none, ``Unavailable``."""
        rival = self.rival()
        if not rival:
            raise Refused("no other site that serves is met from here: there is nobody to make room for")
        if self._heartbeats.authority() is None or self._append(END) is None:
            raise Unavailable(f"{self._state.name} does not lead with a majority")
        return rival

    def may_go(self) -> bool:
        """This history is over, and whoever follows has heard of it."""
        followers = self._followers.voters().values() if self._state.leading else ()
        told = (p.told_commit >= self._state.applied or not self._heartbeats.answers(p) for p in followers)
        return self.over and all(told)
