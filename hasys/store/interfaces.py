"""The interfaces between the consensus engines (embedded Raft, or etcd) and the rest of hasys.

They expose nothing of Raft except the leadership proof that a grant needs (see docs/development/architecture).
"""

import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Protocol

from hasys.config import Member, NodeConfig
from hasys.lease.leader_view_of_guards import LeadershipProof as LeadershipProof
from hasys.model.coded_messages import msg

TunnelAcceptor = Callable[[socket.socket, ssl.SSLContext], Awaitable[None]]


class StateMachine(Protocol):
    """A deterministic state machine: the same commands in the same order give the same results on every member."""

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply the committed command at log index ``index`` and return its response.

        Invalid input never raises. A command that cannot be applied gets an error response and changes nothing.
        """

    def snapshot_parts(self) -> Iterator[bytes]:
        """Return the state as of this call, in parts that are quick to produce. Commands may be applied meanwhile."""

    def restore(self, index: int, data: bytes) -> None:
        """Replace the state with a snapshot that was taken after entry ``index``."""


@dataclass(frozen=True, slots=True)
class ServiceClaim:
    """What this node has done with replicated data in its cluster generation (:mod:`hasys.store.service_record`)."""

    has_served: bool = False
    served_without_peer: bool = False
    """Whether it has served after a start of its store without hearing the member in question."""
    holds_data: bool = False
    """Whether one of the groups in ``held`` has replicated data."""
    is_unused: bool = False
    """Whether it has a replica that counts as complete, but has never served."""
    held: Mapping[str, int] = field(default_factory=dict)
    """The epoch of each group, with or without data, that it has been allowed to run in the last seconds."""
    data_time: int = 0
    """The last time at which one of its replicas was known to be current, in Unix seconds, or 0."""
    older_data_times: Mapping[str, int] = field(default_factory=dict)
    """The same for the groups that were last current before that."""
    generation_time: int = 0
    """When this node entered the generation, in Unix seconds, or 0."""

    def may_outdate(self, survivor_generation_time: int, *, is_survivor_unused: bool) -> bool:
        """Return whether this node may have writes that nobody has given up for a survivor.

        A wrong clock can only add a question, or leave the decision to the other facts.
        """
        has_outlived_confirmation = 0 < survivor_generation_time < self.data_time
        return self.served_without_peer or (self.has_served and (is_survivor_unused or has_outlived_confirmation))


@dataclass(frozen=True, slots=True)
class EngineCallbacks:
    """The calls from an engine to the other components of its process. The defaults suit an engine without them."""

    on_write_latency: Callable[[float], None] = lambda seconds: None
    """Called with the duration of each write in seconds."""
    get_path_faults: Callable[[], Mapping[str, Sequence[str]]] = dict
    """Returns, for each member, the network faults that were detected outside the engine."""
    get_report: Callable[[], bytes] = bytes
    """Returns the report that other components of this process send to the leader with each heartbeat response."""
    on_report: Callable[[bytes], None] = lambda report: None
    """Called with each such report that arrives from another member."""
    is_low_priority: Callable[[], bool] = lambda: False
    """Returns whether other members should lead in preference to this one."""
    has_successor: Callable[[], bool] = lambda: False
    """Returns whether the log names a successor at another site. Only Raft uses it: an etcd cluster has one site."""
    get_all_members: Callable[[], Sequence[Member]] = tuple
    """Returns all members, including those without a store. It is called from other threads."""
    accept_tunnel: TunnelAcceptor | None = None
    """Takes over a connection of the API tunnel. Without it, such a connection is refused."""
    may_promote: Callable[[str], bool] = lambda name: True
    """Returns whether a member that has caught up may begin to vote. Only Raft uses it: etcd has no two-node policy."""
    get_service_claim: Callable[[str], ServiceClaim] = lambda peer: ServiceClaim()
    """Returns what this node has served, as far as it concerns the given member. Only Raft uses it."""
    has_data: Callable[[str], bool] = lambda group: True
    """Returns whether a group may have replicated data. Only Raft uses it."""
    is_leader_stranded: Callable[[str, Set[str]], bool] = lambda leader, unreachable: False
    """Returns whether the leader has a failed link, unlike this member, and has no other member on its side.

    Only the etcd engine uses it.
    """


NO_CALLBACKS = EngineCallbacks()


@dataclass(frozen=True, slots=True)
class ApplyResult:
    """The result of a proposal that is durable on a majority and applied on this member."""

    index: int
    response: bytes


@dataclass(frozen=True, slots=True)
class EngineStatus:
    """The state of a consensus engine, for status output and for computing the worst-case failover time."""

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
    """The unreachable addresses of this member and of each connected peer. A member is absent until they are known."""
    levels: Mapping[str, int] = field(default_factory=dict)
    """The level (:mod:`hasys.model.cluster_level`) that this member and each connected peer supports."""
    is_member: bool = True
    """False if this member was removed, according to its own log or, while it has no leader, to another member."""
    responsive: frozenset[str] | None = None
    """On the leader, the peers that responded recently enough to count for its leadership proof.

    None on other members.
    """
    peer_connectivity: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """For each responsive peer, the members that it reports it can reach. Peers that send no such report are absent."""

    peer_reports: Mapping[str, tuple[float, bytes]] = field(default_factory=dict)
    """On the leader, each follower's latest report from its other components, with its local arrival time."""
    certificate_errors: Mapping[str, str] = field(default_factory=dict)
    """The members that respond, but have no connection because a certificate is refused, each with the reason."""
    awaited_remote: tuple[str, ...] = ()
    """On the leader, the members at other sites that must respond before groups that could also run there may run.

    One of those members may have taken over while all members at this site were down.
    """
    awaited_survivor: str = ""
    """Another survivor, which keeps groups from starting (:mod:`hasys.store.raft.competing_survivors`), or ""."""
    served_groups: frozenset[str] = frozenset()
    """The groups that may run nevertheless, because they ran on this side before it met that survivor."""
    data_times: Mapping[str, int] = field(default_factory=dict)
    """For this member and a competing survivor, the ``ServiceClaim.data_time``. Empty without such a competitor."""
    older_data_times: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The same for ``ServiceClaim.older_data_times``."""
    generation: int = 0
    """The number of restores and site takeovers that led to this log."""
    competitor: str = ""
    """A member of a competing site or a competing survivor, or "" if none was seen recently."""
    generations_behind: int = 0
    """The number of generations that this log must advance to exceed all that were seen at other sites, or 0."""
    leaderless_seconds: float = 0.0
    """The time since this member last had a leader, or 0 while it has one."""
    is_full: bool = False
    """Whether the log accepts no entries until an operator frees space."""
    quorum_critical: frozenset[str] | None = None
    """If an external system such as etcd holds the log, the members whose loss would cost that system its majority.

    None if the voters hold the log.
    """

    def has_quorum_without(self, leader: str, node: str) -> bool:
        """Return whether the live voters could elect a leader without ``node``.

        One of them must have two-way connectivity with a majority. That the current leader reaches each voter proves
        nothing about the paths between them.
        """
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
    """One member of the replicated log. All calls and callbacks happen in the event loop that runs the engine."""

    async def run(self) -> None:
        """Serve until cancelled. An internal error always ends the engine with an exception."""

    async def propose(self, command: bytes, *, timeout: float) -> ApplyResult:
        """Commit and apply a command. On a follower, the command is forwarded to the leader.

        Raises ``hasys.model.errors.Unavailable`` if the command was not accepted and nothing changed, ``Unknown`` if it
        may have been applied, or ``TimedOut``.
        """

    async def confirm_leadership(self, *, timeout: float) -> None:
        """Return once it is proven that this member was the leader at some moment after the call.

        Its applied state then includes every write that was acknowledged before the call. Raises ``Unavailable`` if
        this member does not lead or no majority responds in time.
        """

    def leadership_proof(self) -> LeadershipProof | None:
        """Return the evidence that a majority recently confirmed this leader, which it needs to grant leases.

        Return None unless this member leads and has committed in its term.
        """

    def status(self) -> EngineStatus: ...

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for changes of the leader, role, term or unreachable addresses.

        It also runs when the leadership proof appears or disappears.
        """

    def on_applied(self, callback: Callable[[int], None]) -> None:
        """Register a callback that receives the last applied index after entries were applied."""

    def members(self) -> tuple[Member, ...] | None:
        """Return the members that run a store according to the log, or None while node.yaml still defines them."""

    def on_members_change(self, callback: Callable[[], None]) -> None: ...

    async def transfer_leadership(self, successor: str = "") -> None:
        """Ask ``successor``, or any caught-up member, to lead, for example before a planned stop.

        The transfer is best effort.
        """


class ReconfigurableEngine(ConsensusEngine, Protocol):
    """An engine whose membership can change while it runs. Only the leader changes the membership."""

    def learners(self) -> frozenset[str]:
        """Return the members that are still catching up on the log and do not vote yet."""

    def live_voters(self) -> frozenset[str]:
        """Return the voters that have recently responded to the leader."""

    def confirm_no_takeover(self) -> tuple[str, ...]:
        """Record an operator's confirmation that no other site has taken over.

        Return the members that were awaited. Raises ``Refused`` if another site has taken over and is serving.
        """

    def yield_to_site(self) -> str:
        """Give up this site's log in favor of the site that has taken over, and return the member seen there.

        All members of this site archive their logs and replicate that site's log. Raises ``Refused`` if no such member
        was seen, or ``Unavailable`` without a leadership proof.
        """

    def is_membership_committed(self) -> bool:
        """Return whether the latest membership change is committed, so that the current membership is final."""

    async def add_member(self, member: Member, *, timeout: float) -> None:
        """Add a member, which replicates the log and votes once it has caught up, or update a known member's addresses.

        Return when the change is committed. Raises ``Refused`` with the reason, ``Unavailable`` or ``Unknown``.
        """

    async def remove_member(self, name: str, *, timeout: float) -> None:
        """Remove a member. Raises the same errors as ``add_member``, and ``Refused`` if no live majority would
        remain.
        """

    def check_removal(self, name: str) -> None:
        """Raise the error with which ``remove_member`` would be refused now.

        The check also works for the leader itself, which must transfer the leadership before it is removed.
        """


def site_recovery_hint(engine: ConsensusEngine, config: NodeConfig) -> str:
    """Return advice to append to a "no leader" message, or "" if this member cannot end that state."""
    members, voters = engine.members() or config.members, engine.status().voters
    if engine.status().certificate_errors.keys() & voters:  # Those members are running, and may be serving.
        return ""
    remote_sites = [member.site for member in members if member.name in voters and member.site != config.me.site]
    largest = max(map(remote_sites.count, remote_sites), default=0)
    if 2 * largest > len(voters):
        return msg("consensus.site_recover_advice", "; if the other site is lost, run 'hasys cluster site recover'")
    if config.etcd is not None or not config.me.runs_groups or not engine.status().term:
        return ""
    return msg("consensus.recover_advice", "; if the others are off, run 'hasys recover' on {node}", node=config.name)
