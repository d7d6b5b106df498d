"""Detect whether another site took over while this site was down, and decide which site yields.

An operator may have started another cluster generation at the other site (:mod:`hasys.store.sites.generations`). A
member that knows that this has not happened passes the knowledge on: a leader with each heartbeat round, and a voter
with its vote. A leader that learns it from no one waits for the stores at the other sites, since a store that responds
in this generation has not started another. With voters at three or more sites, a majority of the sites decides without
the rest, once there has been time to find any reachable newer generation.
"""

from collections.abc import Callable, Iterable

from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, Unavailable
from hasys.store.raft.competing_survivors import CompetingSurvivors
from hasys.store.raft.elections import NEVER, Elections
from hasys.store.raft.leader import Heartbeats
from hasys.store.raft.log import ENTRY_END
from hasys.store.raft.progress import ProgressTracker
from hasys.store.raft.state import RaftState
from hasys.v1 import raft_pb2 as pb

CHECK_VALID_SECONDS = 600.0
"""Time for which a takeover check stays valid.

No site takes over sooner than this after its last contact with the others, unless an operator confirms that they are
down.
"""
STARTUP_GRACE_SECONDS = 10.0
"""Time after its start during which a member looks for a leader of its own generation instead of yielding."""
CONTACT_TIMEOUT_SECONDS = 15.0
"""Time for which a competing member counts as present after its last connection attempt. It dials every second."""
SITE_MAJORITY_WAIT_SECONDS = STARTUP_GRACE_SECONDS + 3.0
"""Time for which a majority of the sites must have responded before it decides alone.

By then, each of its members has dialed the unreachable sites, and has left if it found a later cluster generation
there.
"""


def voting_sites_if_three_or_more(members: Iterable[Member]) -> frozenset[str]:
    """Return the sites that have a voter if there are at least three, and otherwise none."""
    sites = frozenset(member.site for member in members if member.is_voter)
    return sites if len(sites) >= 3 else frozenset()


def must_yield(own_generation: int, is_serving: bool, peer_generation: int, peer_is_serving: bool) -> bool:
    """Return whether this member must give up its log for that of a peer of another cluster generation.

    The side that does not serve yields. If neither serves, the older generation yields. If both serve, an operator must
    choose.
    """
    return not is_serving and (peer_is_serving or own_generation < peer_generation)


class CompetingSites:
    """This member's knowledge of sites that may have taken over.

    ``append`` appends an entry and returns its index, or None if no entry can be accepted now.
    """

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
        self.survivors = CompetingSurvivors(state, elections, CONTACT_TIMEOUT_SECONDS)
        self._started_at = state.now
        self._checked_at = NEVER
        """The last time, since this process started, at which it was known that no other site had taken over."""
        self._last_contact = "", NEVER
        """The last serving member of another generation that connected, and when it did."""
        self._site_majority: tuple[int, float] | None = None
        """The term in which a majority of the sites responds to this leader, and since when it has."""
        self.generations_behind = 0
        """See ``EngineStatus.generations_behind``."""
        self.has_successor: Callable[[], bool] = lambda: False
        """Returns whether the log names a successor, so that another site continues with everything in it."""
        self.has_ended = False
        """Whether the entry that ends this generation is committed."""

    # ------------------------------------------------------------ takeover check
    def record_no_takeover(self, age: float = 0.0) -> None:
        """Record that no other site had taken over ``age`` seconds ago."""
        self._checked_at = max(self._checked_at, self._state.now - age)

    @property
    def takeover_check_age(self) -> float | None:
        """The seconds since a takeover was last ruled out, or None if it never was or the check has expired."""
        age = self._state.now - self._checked_at
        return age if age < CHECK_VALID_SECONDS else None

    def awaited_members(self) -> tuple[str, ...]:
        """Return the members at other sites that must respond before a takeover is ruled out."""
        if self.takeover_check_age is not None:
            return ()
        me, members = self._state.membership.get(self._state.name), self._state.membership.members
        remote = [m.name for m in members if me is not None and m.site != me.site]
        progress, outvoted = self._tracker.progress, self._members_excused_by_site_majority()
        unreachable = (name for name in remote if name not in progress or not progress[name].match_index)
        return tuple(name for name in unreachable if name not in outvoted)

    def _members_excused_by_site_majority(self) -> frozenset[str]:
        """Return the members that need not answer because a majority of the sites has."""
        term, since = self._site_majority or (0, self._state.now)
        if (
            term != self._state.term
            or self._state.now < since + SITE_MAJORITY_WAIT_SECONDS
            or self.find_competing_member()
        ):
            return frozenset()
        members = self._state.membership.members
        sites = voting_sites_if_three_or_more(members)
        return frozenset(member.name for member in members if member.site in sites)

    def _track_site_majority(self) -> None:
        members, progress = self._state.membership.members, self._tracker.progress
        connected = {
            name
            for name, follower in progress.items()
            if follower.match_index and follower.connected and follower.voting
        }
        live_sites = {m.site for m in members if m.is_voter and m.name in (self._state.name, *connected)}
        sites = voting_sites_if_three_or_more(members)
        if not sites or 2 * len(live_sites) <= len(sites):
            self._site_majority = None
        elif self._site_majority is None or self._site_majority[0] != self._state.term:
            self._site_majority = self._state.term, self._state.now

    def try_rule_out_takeover(self) -> None:
        """On the leader, conclude that no other site has taken over once no remote member still has to respond."""
        if self.takeover_check_age is None:
            self._track_site_majority()
        else:
            self._site_majority = None
        if not self.awaited_members():
            self.record_no_takeover()

    def confirm_no_takeover(self) -> tuple[str, ...]:
        """Record an operator's confirmation that no other site has taken over.

        Return the members that were awaited. Raises ``Refused`` if a competing site is serving.
        """
        if competitor := self.find_competing_member():
            raise Refused(
                msg(
                    "competing_site.serving",
                    "{node} has taken over and is serving; run 'hasys cluster site yield' at the site that should stop",
                    node=competitor,
                )
            )
        awaited = self.awaited_members()
        self.record_no_takeover()
        for survivor in (survivors := sorted(self.survivors.wait.survivors)):
            self.survivors.forget(survivor)
        return (*awaited, *survivors)

    # ------------------------------------------------------------ contact with a competing site
    def is_serving(self) -> bool:
        """Return whether this member is or follows a leader that may let groups run."""
        return self.takeover_check_age is not None and self._elections.has_live_leader() and not self.has_successor()

    def find_competing_member(self) -> str:
        """Return a recently connected member of a competing site, a competing survivor, or ""."""
        name, seen_at = self._last_contact
        return name if self._state.now - seen_at < CONTACT_TIMEOUT_SECONDS else self.survivors.present

    def on_other_generation(self, peer: str, hello: pb.Hello) -> bool:
        """Record a peer whose log is of another generation, and return whether this member must yield to it.

        Within one site, a voter yields only to a survivor. A non-voting member also yields if another member of its
        site has taken over, while it still replicates the lost site's log.
        """
        past_grace = self._state.now >= self._started_at + STARTUP_GRACE_SECONDS
        if self.survivors.on_other_generation(peer, hello, is_past_grace=past_grace):
            return True
        me, other = self._state.membership.get(self._state.name), self._state.membership.get(peer)
        if me is None or other is None or (me.site == other.site and me.is_voter and not self.has_successor()):
            return False
        self.generations_behind = max(self.generations_behind, hello.number + 1 - self._state.membership.generation)
        if hello.serves:
            self._last_contact = peer, self._state.now
        return past_grace and must_yield(
            self._state.membership.generation, self.is_serving(), hello.number, hello.serves
        )

    def end_generation(self) -> str:
        """Append the entry that ends this generation in favor of the competing site, and return the competing member.

        Raises ``Refused`` if there is no competing site, or ``Unavailable``.
        """
        competitor = self.find_competing_member()
        if not competitor:
            raise Refused(msg("competing_site.none", "cannot yield: no other serving site is reachable from this one"))
        if self._heartbeats.leadership_proof() is None or self._append(ENTRY_END) is None:
            raise Unavailable(
                msg("raft.not_leader_with_quorum", "{node} is not a leader with quorum", node=self._state.name)
            )
        return competitor

    def is_generation_end_delivered(self) -> bool:
        """Return whether this generation has ended and every live follower has been told so."""
        followers = self._tracker.voters().values() if self._state.is_leader else ()
        informed = (
            p.sent_commit >= self._state.applied_index or not self._heartbeats.is_follower_live(p) for p in followers
        )
        return self.has_ended and all(informed)
