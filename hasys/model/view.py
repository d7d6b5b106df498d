"""What a placement decision looks at: one frozen picture of the cluster, without clocks, sockets or protobuf.

The store's controllers build it from the replicated objects and the leader's lease facts; scenarios build it from text.
All times are seconds of the leader's monotonic clock; ``None`` means "never under this leader".
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from hasys.model.copyset import Notes
from hasys.model.findings import Finding, MonitorAction
from hasys.model.networks import InterfaceFault, LostNetworks
from hasys.model.orders import Operation as Operation
from hasys.model.orders import OperationType as OperationType
from hasys.model.records import Assignment, FencingRecord, GroupRecord, NodeRecord, Phase
from hasys.model.timing import Timing


class Role(StrEnum):
    """What a member is for."""

    VOTER = "Voter"
    WITNESS = "Witness"
    OBSERVER = "Observer"


MOVE_BLOCKED_MARKER = "a move would fail: "
"""In the message of a disk that runs: what follows keeps it where it is."""


class ResourceState(StrEnum):
    """The contract's resource states."""

    STOPPED = "Stopped"
    STARTING = "Starting"
    RUNNING = "Running"
    STOPPING = "Stopping"
    FAILED = "Failed"
    UNKNOWN = "Unknown"


@dataclass(frozen=True, slots=True)
class Fencing:
    """How a node is switched off from outside."""

    agent: str
    delay: float = 5.0
    """Seconds that the node must have been lost."""
    nodes: tuple[str, ...] = ()
    """Who may do it; empty: every other node."""
    record: FencingRecord = field(default_factory=FencingRecord)


@dataclass(frozen=True, slots=True)
class NodeObservation:
    """What this leader knows of a node: mostly by the last words of its guard."""

    heard: float | None = None
    """When its last authentic keep-alive came."""
    confirmed: float | None = None
    """When it last proved that it hears us: a keep-alive that names a recent grant. Heard without this: deaf."""
    armed: bool = False
    """Its guard can fence (gate installed, cgroups usable)."""
    agent_alive: bool = False
    message: str = ""
    """What its guard says: why it is not armed, or why it last fenced."""
    boot_id: str = ""
    """Of the guard that is heard now."""
    last_boot: str = ""
    """Of the guard that was heard last, perhaps before this leader led: a machine that is off ran this one."""
    released: Mapping[str, int] = field(default_factory=dict)
    """Group -> epoch up to which this guard will never act again."""
    in_use: frozenset[str] = frozenset()
    """Groups of which its guard said last that something runs or is mounted there."""
    serving: frozenset[str] = frozenset()
    """Seats of farms whose application serves clients there, by its guard's word."""
    connected_to: frozenset[str] = frozenset()
    """Seats that clients are connected to though new ones go elsewhere."""
    open: Mapping[str, int] = field(default_factory=dict)
    """Seat -> the buckets that may be open there."""
    networks: tuple[InterfaceFault, ...] = ()
    """Its interfaces that are not well, by its own word."""
    networks_since: float | None = None
    """When this leader last heard another word about them."""
    watchdog: float = 0.0
    """Seconds of the armed watchdog that its guard reports; 0: none."""
    stays_up: bool = False
    """Nothing ends it when it can neither hear a leader nor let go of a disk."""
    disk_failed: bool = False
    """By its own word its store's disk takes no writes; ``message`` says why."""
    connected: bool = True
    """Its store answers the leader's, all there is to know of a witness; or it has none."""
    needed: bool = False
    """Without it the voters that answer and reach each other would be no majority."""
    cut: tuple[str, ...] | None = None
    """Addresses of its store that the leader's store does not reach, while it reaches another; None: not known."""
    unable: Mapping[str, str] = field(default_factory=dict)
    """Group -> what the node lacks to run it, by its agent's word. A hint: nothing is kept from going there."""
    told: bool = True
    """Its agent has told this leader what it lacks, if anything."""
    follows: bool = True
    """Its agent has confirmed what the store says of it now: so it would hear of a group to take over."""
    state_since: float | None = None
    """When this leader first saw the recorded state; None: it was before."""
    connected_since: float | None = None
    """When this leader first saw its store connected, and needed, as it is; None: from the beginning."""


@dataclass(frozen=True, slots=True)
class Node:
    """A member: what is recorded of it, and what the leader sees."""

    name: str
    role: Role = Role.VOTER
    record: NodeRecord = field(default_factory=NodeRecord)
    seen: NodeObservation = field(default_factory=NodeObservation)
    fencing: Fencing | None = None
    site: str = ""
    """Where it stands; empty: the first one."""
    copies: bool = False
    """It copies the log and has no vote, whatever its role."""

    @property
    def runs_groups(self) -> bool:
        return self.role is not Role.WITNESS

    @property
    def is_leaving(self) -> bool:
        """Takes no groups, and gives away what it has."""
        return self.record.drained or bool(self.record.shutdown_boot_id)

    def with_change_times(self, previous: Node, now: float) -> Node:
        """With the times since when it is as it is: what differs from the last picture began now."""
        seen, before = self.seen, previous.seen
        unchanged = (seen.connected, seen.needed) == (before.connected, before.needed)
        state_since = before.state_since if self.record.state is previous.record.state else now
        seen = replace(seen, state_since=state_since, connected_since=before.connected_since if unchanged else now)
        return replace(self, seen=seen)


@dataclass(frozen=True, slots=True)
class Candidate:
    """A node that may run a group; the highest priority is preferred, then the name."""

    node: str
    priority: int = 0
    weight: int = 1
    """Of a farm: its part of the clients beside the others'."""
    takeover: bool | None = None
    """May the group come here by itself? None: if the node stands at the home site."""


@dataclass(frozen=True, slots=True)
class Resource:
    """A resource as its agent last reported it."""

    kind: str
    name: str
    node: str = ""
    epoch: int = 0
    state: ResourceState = ResourceState.UNKNOWN
    message: str = ""
    essential: bool = True
    """False: its failure degrades the group and moves nothing (``onStartFailure: Continue``)."""
    version: int = 0
    """Log index of its last change, status included."""
    deleting: bool = False
    boot: int = 0
    """Of the node when it was reported (``boot_mark``); 0: not said."""
    degraded: bool = False
    """It runs, but clients may not be served; ``message`` says why."""

    @property
    def key(self) -> str:
        return f"{self.kind}/{self.name}"


@dataclass(frozen=True, slots=True)
class FailoverLimit:
    """Anti ping-pong. Seconds."""

    failovers: int
    within: float
    quiet: float
    """From the last failover until it may fail over by itself again."""


@dataclass(frozen=True, slots=True)
class DirectoryReplica:
    """What a node says of its copy of a group's directories."""

    incarnation: str = ""
    """Empty: it cannot be used."""
    notes: Notes | None = None
    """None: there is no copy yet."""
    has_files: bool = False
    """There is none, but there are files."""
    is_writing: bool = False
    """The application writes to it."""
    remote_followers: frozenset[str] = frozenset()
    """Then: nodes at another site whose copies follow, and can have everything in a moment."""
    lagging: frozenset[str] = frozenset()
    """Nodes of ``remote_followers`` that are too far behind to catch up during an orderly stop."""


@dataclass(frozen=True, slots=True)
class DatabaseReplica:
    """A node's last report about its replica of a PostgreSQL database."""

    state: str = ""
    message: str = ""


MAX_FAULT_TIMES = 8
"""Times that are remembered of a node's monitors."""


@dataclass(frozen=True, slots=True)
class GroupObservation:
    """What only this leader knows of a group."""

    may_hold: frozenset[str] = frozenset()
    """Nodes that may still hold it: no release of theirs is known, and their last grant for it may be running, or
    something of it may linger there after that."""
    claims: Mapping[str, int] = field(default_factory=dict)
    """Node -> epoch of an operator's oath by which it holds the group, and which this leader keeps alive for now."""
    oaths: frozenset[str] = frozenset()
    """Nodes with an oath that no leader limits: nobody else may hold it before they are heard or fence-confirmed."""
    epoch_since: float | None = None
    """When this leader first saw the present epoch."""
    phase_since: float | None = None
    """When this leader first saw the present phase."""
    attempt_version: int = 0
    """Log index at which the present attempt was first seen: failures before were of an earlier one. 0: unknown."""
    failovers: Mapping[int, float] = field(default_factory=dict)
    """Epoch of a failover that counts for the limit -> when this leader first saw it; without one: it was before."""
    turned_away: Mapping[str, float] = field(default_factory=dict)
    """Of a farm: node that had clients and should have none -> when this leader first saw that."""
    fault_times: tuple[float, ...] = ()
    """Of a seat: when this leader saw monitors begin to speak against its node."""
    healthy_since: float | None = None
    """And when they last ceased to; None: never under this leader, or they do."""


@dataclass(frozen=True, slots=True)
class Group:
    """A group: what is wanted, what its nodes report, what was decided, and what this leader knows."""

    name: str
    candidates: tuple[Candidate, ...] = ()
    manual: bool = False
    farm: bool = False
    owner: str = ""
    """Of a seat: its farm. It has one node, and never another."""
    drain: float = 60.0
    """Of a farm and its seats: seconds that the connections of a node have when it leaves."""
    needs: tuple[str, ...] = ()
    stop_timeout: float = 60.0
    limit: FailoverLimit | None = None
    failback: float | None = None
    """Seconds of quiet after which it goes back to a better node; None: it stays."""
    reboots: bool = False
    """The node that a failover leaves is rebooted."""
    interfaces: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Node -> interfaces that its addresses use there."""
    lost_networks: LostNetworks = LostNetworks.ANY
    needs_gateway: bool = True
    """A node that does not reach its gateway serves worse than one that does."""
    deleting: bool = False
    resources: tuple[Resource, ...] = ()
    findings: tuple[Finding, ...] = ()
    """Monitors that have failed."""
    closed: Mapping[str, str] = field(default_factory=dict)
    """Node -> what its gates wait for there; a node that is not named has none closed."""
    record: GroupRecord = field(default_factory=GroupRecord)
    forgotten: frozenset[str] = frozenset()
    """Names in ``record.copies`` whose resource is gone."""
    has_directories: bool = False
    """Some of its directories are replicated."""
    copied: Mapping[str, DirectoryReplica] = field(default_factory=dict)
    """Node -> its copy of them; who has said nothing yet is missing."""
    first_copy: str = ""
    """The node whose files count when there is no copy anywhere."""
    seen: GroupObservation = field(default_factory=GroupObservation)
    replicas: Mapping[str, Mapping[str, DatabaseReplica]] = field(default_factory=dict)
    """PostgreSQL resource -> node -> the replica there."""

    @property
    def has_data(self) -> bool:
        """Whether the group has replicated data of any kind."""
        return self.has_directories or any(name not in self.forgotten for name in self.record.copies)

    def outdated_reason(self, node: str) -> str:
        """Why the data on this node may lack something that was confirmed; empty: they have everything."""
        return self.record.outdated_reason(node, self.forgotten)

    def with_change_times(self, previous: Group, now: float, version: int) -> Group:
        """With what the last picture knew, and since when it is as recorded: what differs began now, at this index."""
        seen, record, before = previous.seen, self.record, previous.record
        if record is not before:
            moved = record.assignment.epoch != before.assignment.epoch
            retried = record.assignment.attempt != before.assignment.attempt
            failover_times = {epoch: time for epoch, time in seen.failovers.items() if epoch in record.failovers}
            seen = replace(
                seen,
                epoch_since=now if moved else seen.epoch_since,
                phase_since=seen.phase_since if record.phase is before.phase else now,
                attempt_version=0 if moved else version if retried else seen.attempt_version,
                failovers=failover_times | {epoch: now for epoch in record.failovers if epoch not in before.failovers},
            )
            if record.shares != before.shares:
                emptied = {node: now for node in before.shares if before.shares[node]} | dict(seen.turned_away)
                seen = replace(
                    seen, turned_away={node: t for node, t in emptied.items() if not record.shares.get(node)}
                )
        if self.owner and self.is_faulted is not previous.is_faulted:
            fault_times = (*seen.fault_times[1 - MAX_FAULT_TIMES :], now) if self.is_faulted else seen.fault_times
            seen = replace(seen, fault_times=fault_times, healthy_since=None if self.is_faulted else now)
        return replace(self, seen=seen)

    @property
    def assignment(self) -> Assignment:
        return self.record.assignment

    @property
    def phase(self) -> Phase:
        return self.record.phase

    @property
    def is_faulted(self) -> bool:
        """Of a seat: monitors speak against its node."""
        return any(f.action in (MonitorAction.FAILOVER, MonitorAction.STOP) for f in self.findings)

    @property
    def is_moving(self) -> bool:
        """A planned move is under way: the previous holder stops in order and has not let go."""
        assignment = self.assignment
        return (
            bool(assignment.previous_node)
            and not assignment.revoked
            and assignment.previous_node != assignment.node
            and assignment.previous_node in self.seen.may_hold
        )

    @property
    def override_holder(self) -> str:
        """The node that holds it by an operator's oath and will be assigned to it once everybody was heard; until then
        the assignment is of the time before the oath. Empty: none."""
        assignment = self.assignment
        claims = {
            node: epoch
            for node, epoch in self.seen.claims.items()
            if not (node == assignment.node and assignment.epoch > epoch)
        }
        node = min(claims, key=lambda n: (n != assignment.node, n), default="")
        return "" if self.candidate(node) is None or self.deleting else node

    @property
    def disk_in_use(self) -> str:
        """What keeps a disk of it in use on its node, whoever is killed: it cannot leave in order. Empty: nothing."""
        splits = (r.message.partition(MOVE_BLOCKED_MARKER) for r in self.resources if self.is_current(r))
        return "; ".join(reason for _, marker, reason in splits if marker)

    def candidate(self, node: str) -> Candidate | None:
        return next((c for c in self.candidates if c.node == node), None)

    def monitor_failures(self, node: str, action: MonitorAction = MonitorAction.FAILOVER) -> str:
        """What monitors with this action have against the node now; empty: nothing."""
        return "; ".join(f"monitor {f.monitor}: {f.message or 'failed'}" for f in self.findings_against(node, action))

    def findings_against(self, node: str, action: MonitorAction = MonitorAction.FAILOVER) -> list[Finding]:
        """The findings with this action that count against the node now."""
        assignment = self.assignment
        epoch = assignment.epoch if node == assignment.node else 0
        return [f for f in self.findings if f.node == node and f.action is action and f.epoch in (0, epoch)]

    def is_current(self, resource: Resource) -> bool:
        """Does its last report speak of the present epoch, and a failure of the present attempt?"""
        assignment = self.assignment
        earlier_attempt = resource.state is ResourceState.FAILED and resource.version < self.seen.attempt_version
        return resource.node == assignment.node and resource.epoch == assignment.epoch and not earlier_attempt


@dataclass(frozen=True, slots=True)
class ClusterView:
    """Everything that :func:`hasys.placement.decide` looks at."""

    timing: Timing
    leader_since: float
    """When this leader's authority began."""
    silent_since: float
    """No earlier leader granted anything after this."""
    now: float
    """The moment that it shows."""
    wall_time: float = 0.0
    """The same by the leader's wall clock, in seconds since 1970: for what people asked for a time of day alone."""
    cold: bool = False
    """This leader never saw another one: the cluster is starting, absence proves little yet."""
    nodes: Mapping[str, Node] = field(default_factory=dict)
    groups: Mapping[str, Group] = field(default_factory=dict)
    operations: tuple[Operation, ...] = ()
    """Oldest first."""
    by_tokens: bool = False
    """Two nodes without a third voter: silence alone lets no leader move anything (docs/two-nodes.md)."""
    farms: bool = True
    """Every member knows groups of mode Farm."""
    prepares_moves: bool = True
    """Every member knows the destination of a planned move."""
    primary_site: str = ""
    """The site to whose nodes groups go by themselves."""
    met_later_site: bool = False
    """Another site has declared a takeover although this one still leads. It is a rival, or it has yielded."""
    awaited_members: tuple[str, ...] = ()
    """Members of other sites that have to answer before groups may run, which could run there too."""
    two_node_takeover: bool = False
    """Of two nodes the one that is left takes over by itself, without a leader: policies arbiter and alone-allowed."""
    changing_instances: frozenset[str] = frozenset()
    """Seats of farms where a change is about to end what runs: their clients go elsewhere first."""
