"""What the rest of hasys needs of a consensus engine. PySyncObj's Raft is one engine; etcd can be another.

Nothing here names Raft beyond the evidence that a grant needs (docs/architecture).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from hasys.config import Member, NodeConfig
from hasys.lease.facts import LeadershipProof as LeadershipProof


class StateMachine(Protocol):
    """Deterministic: the same commands in the same order give the same state and answers on every member."""

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply the committed command of log entry ``index`` and return its answer. Never raises for bad input: a
        command that cannot be applied is answered, and changes nothing."""

    def snapshot_parts(self) -> Iterator[bytes]:
        """The whole state as of this call in pieces, each soon made, also when commands are applied meanwhile."""

    def restore(self, index: int, data: bytes) -> None:
        """Replace the state by a snapshot taken after entry ``index``."""


@dataclass(frozen=True, slots=True)
class ApplyResult:
    """A proposal that is committed on a durable majority and applied here."""

    index: int
    response: bytes


@dataclass(frozen=True, slots=True)
class EngineStatus:
    """For display and for the failover bound."""

    role: str  # Leader | Follower | Candidate | NonVoting
    leader: str | None
    term: int
    commit_index: int
    applied_index: int
    voters: tuple[str, ...]
    connected: tuple[str, ...]
    quorum: bool
    message: str = ""
    unreachable: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By member that is reached, and this one: its addresses that are not. Missing: that is not known yet."""
    levels: Mapping[str, int] = field(default_factory=dict)
    """What each member understands (:mod:`hasys.model.level`), this one included. Who is not heard is missing."""
    is_member: bool = True
    """False: this one was removed, as its own log or another member says while no leader is heard."""
    responsive: frozenset[str] | None = None
    """On a leader: the other members that answered lately, as its authority needs it; None elsewhere."""
    peer_connectivity: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """For each of these whom it reaches, by its own word; who says nothing of it is missing."""

    peer_reports: Mapping[str, tuple[float, bytes]] = field(default_factory=dict)
    """On a leader: what other parts of each follower's process said last, and when it came (own clock)."""
    certificate_errors: Mapping[str, str] = field(default_factory=dict)
    """Members that are not reached for the date of a certificate, and what to do."""
    awaited_remote: tuple[str, ...] = ()
    """On a leader: members of other sites that have to answer before groups may run, which could run there too: one of
    them may have taken over while everybody here was off."""
    generation: int = 0
    """How many restores, and takeovers by another site, led to this log."""
    competitor: str = ""
    """A member of another site that has another log, and serves; empty: none was met lately."""
    generations_behind: int = 0
    """So many histories later this log would be beyond every one that was met at another site; 0: it is."""
    leaderless_seconds: float = 0.0
    """Seconds without a leader; 0: there is one."""
    is_full: bool = False
    """The log takes no entries until an operator makes room."""
    quorum_critical: frozenset[str] | None = None
    """Where others keep the log, as an etcd does: the members whose loss would end their majority. None: the voters
    keep it."""

    def has_quorum_without(self, leader: str, node: str) -> bool:
        """Would the voters that are here now go on without this node? One of them must reach a majority, and be reached
        by it: what the leader hears of each proves nothing about their ways to each other."""
        if self.quorum_critical is not None:
            return node not in self.quorum_critical
        remaining = ({leader, *(self.connected if self.responsive is None else self.responsive)} & set(self.voters)) - {
            node
        }

        def is_linked(a: str, b: str) -> bool:
            return (
                a == b
                or leader in (a, b)
                or (b in self.peer_connectivity.get(a, {b}) and a in self.peer_connectivity.get(b, {a}))
            )

        return any(2 * sum(is_linked(voter, other) for other in remaining) > len(self.voters) for voter in remaining)


class ConsensusEngine(Protocol):
    """One member of the replicated log. All calls come from the event loop that runs it; callbacks run there too."""

    async def run(self) -> None:
        """Serve until cancelled. Any internal error ends it with an exception (never silently)."""

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        """Commit and apply a command; works on any member (forwarded to the leader).

        Raises ``hasys.model.errors.Unavailable`` (not accepted, nothing changed), ``Unknown`` (may have happened),
        ``TimedOut``.
        """

    async def confirm_leadership(self, *, timeout: float) -> None:
        """Return when it is proven that this member led at some moment after the call: its applied state then has every
        write that was acknowledged before the call. Raises ``Unavailable`` when it does not lead or no majority
        answers in time."""

    def leadership_proof(self) -> LeadershipProof | None:
        """Evidence for grants, or None when this member does not lead or has not committed in its term."""

    def status(self) -> EngineStatus: ...

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call back when leader, role, term or ``EngineStatus.unreachable`` changed, or when authority came or went."""

    def on_applied(self, callback: Callable[[int], None]) -> None:
        """Call back after entries were applied, with the last index."""

    def members(self) -> tuple[Member, ...] | None:
        """The members with a store as the log names them; None: node.yaml names them (nothing was changed yet)."""

    def on_members_change(self, callback: Callable[[], None]) -> None: ...

    async def transfer_leadership(self, successor: str = "") -> None:
        """Ask a caught-up member, or the one of this name, to lead now: before a planned stop, say. Best effort."""


class ReconfigurableEngine(ConsensusEngine, Protocol):
    """An engine whose members can be changed while it runs. Members are changed on the leader alone."""

    def learners(self) -> frozenset[str]:
        """Members that still copy the log and do not vote yet."""

    def live_voters(self) -> frozenset[str]:
        """Voters that answered lately, as the leader sees it."""

    def confirm_no_takeover(self) -> tuple[str, ...]:
        """An operator swears that no other site has taken over; who had to answer first. Raises ``Refused`` when one
        has, and serves."""

    def yield_to_site(self) -> str:
        """Make room for the site that has taken over: all members of this one set their logs aside, and copy that one.
        Returns who was met there. Raises ``Refused`` when none was, ``Unavailable`` without authority."""

    def is_membership_committed(self) -> bool:
        """No change of the members waits for its commit: what ``members`` names will stay."""

    async def add_member(self, member: Member, *, timeout: float) -> None:
        """Take a member in: it copies the log and votes once it has caught up. For a known name: change its addresses.
        Returns when that is committed. Raises ``Refused`` with the reason, ``Unavailable``, ``Unknown``."""

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Let a member go. Raises as ``add_member``, and ``Refused`` when the majority that lives would be lost."""

    def check_removal(self, name: str) -> None:
        """Raises what ``remove_member`` would be refused with now. Of the leader too, which hands over first."""


def site_recovery_hint(engine: ConsensusEngine, config: NodeConfig) -> str:
    """The end of a line by a member that hears no leader: what to do, if another site has most of the votes."""
    members, voters = engine.members() or config.members, engine.status().voters
    remote_sites = [member.site for member in members if member.name in voters and member.site != config.me.site]
    largest = max(map(remote_sites.count, remote_sites), default=0)
    return "; if the other site is lost: hasys site recover" if 2 * largest > len(voters) else ""
