"""The input of a placement decision: an immutable snapshot of the cluster, without clocks, sockets or protobuf.

The store's controllers build the view from the replicated objects and the leader's lease state. Test scenarios build it
from text. All times are in seconds on the leader's monotonic clock, and ``None`` means "never under this leader".
"""

from collections import ChainMap
from collections.abc import Mapping
from copy import copy
from dataclasses import dataclass, field, replace
from enum import StrEnum

from hasys.model.adoption import GroupAdoption
from hasys.model.coded_messages import join_texts, msg
from hasys.model.database_replica_record import DatabaseHistory
from hasys.model.in_sync_set import ReplicaMetadata
from hasys.model.lost_node_hazard import Hazard
from hasys.model.monitor_failures import MonitorAction, MonitorFailure
from hasys.model.network_faults import InterfaceFault, InterfaceLossPolicy
from hasys.model.operation_requests import Operation as Operation
from hasys.model.operation_requests import OperationType as OperationType
from hasys.model.placement_records import Assignment, FencingRecord, GroupRecord, NodeRecord, Phase, ResourceState
from hasys.model.promotion_record import PromotionRecord
from hasys.model.timing import Timing
from hasys.model.value_class import value_class


class Role(StrEnum):
    """The role of a member."""

    VOTER = "Voter"
    WITNESS = "Witness"
    OBSERVER = "Observer"


@value_class
class Fencing:
    """The configuration for powering off a node through a fence agent."""

    agent: str
    """The agent, or a description of the agents of all levels."""
    delay: float = 5.0
    """The number of seconds that the node must have been lost before it is fenced."""
    nodes: tuple[str, ...] = ()
    """The nodes that may run the fence agent. If this is empty, any other node may."""
    record: FencingRecord = field(default_factory=FencingRecord)


@value_class
class NodeObservation:
    """What this leader has observed about a node, mostly from the latest keep-alive of its guard."""

    last_heard: float | None = None
    """The time at which the last authenticated keep-alive arrived."""
    confirmed: float | None = None
    """The time of the last keep-alive that named a recent grant, which proves that the node receives from the leader.

    A node with a recent ``last_heard`` but no recent ``confirmed`` can send but not receive.
    """
    armed: bool = False
    """Whether the guard can fence, which requires an installed address filter and usable cgroups."""
    agent_alive: bool = False
    message: str = ""
    """The guard's explanation of why it is not armed, or of why it last fenced."""
    boot_id: str = ""
    """The boot ID of the guard that is currently reachable."""
    last_boot: str = ""
    """The boot ID of the guard that was last seen, possibly by an earlier leader.

    A node that is off last ran this boot.
    """
    released: Mapping[str, int] = field(default_factory=dict)
    """For each group, the epoch up to which this guard will never act again."""
    in_use: frozenset[str] = frozenset()
    """The groups that still had a process or a mount on the node, according to the guard's last report."""
    serving: frozenset[str] = frozenset()
    """The farm instances whose application serves clients on the node, according to the guard."""
    connected_to: frozenset[str] = frozenset()
    """The farm instances that still have client connections although new clients go to other nodes."""
    open: Mapping[str, int] = field(default_factory=dict)
    """The buckets that may be open on the node, by farm instance."""
    networks: tuple[InterfaceFault, ...] = ()
    """The faulty interfaces that the node reports."""
    networks_since: float | None = None
    """The time at which the reported interface faults last changed under this leader."""
    watchdog: float = 0.0
    """The timeout in seconds of the armed watchdog that the guard reports, or 0 if there is none."""
    stays_up: bool = False
    """Whether the node keeps running when it can neither reach a leader nor release a disk."""
    disk_failed: bool = False
    """Whether the node reports that its store's disk rejects writes. ``message`` gives the reason."""
    takeover_groups: tuple[str, ...] | None = None
    """The groups that the guard would take over without a leader, or None if it does not report them."""
    connected: bool = True
    """Whether the node's store responds to the leader's store. True if the node has no store.

    This is the only information available about a witness.
    """
    needed: bool = False
    """Whether the voters that respond and can reach each other would lose their majority without this node."""
    unreachable_addresses: tuple[str, ...] | None = None
    """The addresses of the node's store that the leader's store cannot reach while it can reach another.

    None if unknown.
    """
    preflight_errors: Mapping[str, str] = field(default_factory=dict)
    """For each group, what the node lacks to run it, according to its agent.

    This is a hint and does not block placement.
    """
    preflight_reported: bool = True
    """Whether the agent has reported to this leader what the node lacks, if anything."""
    agent_current: bool = True
    """Whether the agent has acknowledged the node's current state in the store, so that it would notice an
    assignment.
    """
    state_since: float | None = None
    """The time at which this leader first saw the recorded state. None if the state predates this leader."""
    connected_since: float | None = None
    """The time at which ``connected`` or ``needed`` last changed. None if neither has changed under this leader."""


@value_class
class Node:
    """A member of the cluster, with its stored record and the leader's observations."""

    name: str
    role: Role = Role.VOTER
    record: NodeRecord = field(default_factory=NodeRecord)
    seen: NodeObservation = field(default_factory=NodeObservation)
    fencing: Fencing | None = None
    site: str = ""
    """The node's site. Empty for the first site."""
    is_learner: bool = False
    """Whether the node replicates the log without a vote, regardless of its role."""

    @property
    def runs_groups(self) -> bool:
        return self.role is not Role.WITNESS

    @property
    def is_leaving(self) -> bool:
        """Whether the node accepts no groups and hands over those that it has."""
        return self.record.drained or bool(self.record.shutdown_boot_id)

    def with_change_times(self, previous: Node, now: float) -> Node:
        """Return the node with its change times carried over from ``previous``, or set to ``now`` where it differs."""
        seen, before = self.seen, previous.seen
        unchanged = (seen.connected, seen.needed) == (before.connected, before.needed)
        state_since = before.state_since if self.record.state is previous.record.state else now
        seen = replace(seen, state_since=state_since, connected_since=before.connected_since if unchanged else now)
        return replace(self, seen=seen)


@value_class
class Candidate:
    """A node that may run a group. Candidates are ranked by highest priority, then by name."""

    node: str
    priority: int = 0
    weight: int = 1
    """For a farm, the node's share of the clients relative to the other nodes."""
    takeover: bool | None = None
    """Whether the group may move here automatically. None means that it may if the node is at the primary site."""


@value_class
class Resource:
    """A resource, as its agent last reported it."""

    kind: str
    name: str
    node: str = ""
    epoch: int = 0
    state: ResourceState = ResourceState.UNKNOWN
    message: str = ""
    essential: bool = True
    """If False, a failure degrades the group but does not move it (``onStartFailure: Continue``)."""
    version: int = 0
    """The log index of the last change, including changes of the status."""
    deleting: bool = False
    boot: int = 0
    """The ``boot_hash`` of the node at the time of the report, or 0 if it was not reported."""
    degraded: bool = False
    """Whether the resource runs but may not be serving clients. ``message`` gives the reason."""
    is_disk: bool = False
    """Whether the resource is a mounted block device."""
    move_blocker: str = ""
    """Why this running disk could not be unmounted for a move, or "" if it could."""
    running_jobs: tuple[str, ...] = ()
    jobs_endless: bool = False
    """Whether none of the running jobs is expected to end."""
    progress: int = 0
    """A counter that rises while a long start or stop makes progress."""
    refused: bool = False
    """Whether it has failed without being started, because the node's software does not suit the data."""
    hazard: Hazard = Hazard.NONE

    @property
    def key(self) -> str:
        return f"{self.kind}/{self.name}"


@value_class
class FailoverLimit:
    """A limit on automatic failovers that keeps a group from flapping between nodes. Times are in seconds."""

    failovers: int
    within: float
    quiet: float
    """The time from the last failover until the group may fail over automatically again."""


@value_class
class DirectoryReplica:
    """A node's last report about its replica of a group's directories."""

    incarnation: str = ""
    """Empty if the replica is unusable."""
    metadata: ReplicaMetadata | None = None
    """The replica metadata, or None if there is no replica yet."""
    has_files: bool = False
    """Whether the directories contain files although there is no replica yet."""
    is_writing: bool = False
    """Whether the application writes to this replica."""
    remote_followers: frozenset[str] = frozenset()
    """For the primary, the nodes at remote sites whose replicas follow it and can catch up quickly."""
    lagging: frozenset[str] = frozenset()
    """The nodes in ``remote_followers`` that are too far behind to catch up during a graceful stop."""
    shutdown_boot_id: str = ""
    """The last boot that the node ended with a shutdown without a majority."""
    checkpoint: str = ""
    """The newest checkpoint when the worker started, or "" if that is unknown. Later checkpoints sort higher."""
    counts: Mapping[str, int] = field(default_factory=dict)
    """The counts of the progress counters at that time, by the node of the other replica."""


@value_class
class DatabaseReplica:
    """A node's last report about its replica of a PostgreSQL database."""

    state: str = ""
    message: str = ""
    history: DatabaseHistory | None = None
    """The node reports this only while the record names no primary."""
    logical_slots: tuple[str, ...] = ()
    """For the primary, its usable logical replication slots."""
    slot_problems: Mapping[str, str] = field(default_factory=dict)
    """Why the node has no usable copy of each slot, or "" if it has one. A slot that it is about to copy is absent."""
    unlogged_bytes: int = 0
    """For the primary, the size of its unlogged tables."""
    free_bytes: int | None = None
    """For a standby, the space for unlogged tables. None if it is unknown."""
    unlogged_missing: frozenset[str] = frozenset()
    """The nodes that the unlogged tables of the stopped primary have not reached, as far as this node knows."""


@value_class
class PlacementRules:
    """The groups to which a group yields. See :mod:`hasys.placement.group_rules`."""

    with_group: str = ""
    apart_from: tuple[str, ...] = ()
    prefer_with: tuple[str, ...] = ()
    prefer_apart_from: tuple[str, ...] = ()

    @property
    def mandatory(self) -> tuple[str, ...]:
        """The groups that the mandatory rules name."""
        return (self.with_group, *self.apart_from) if self.with_group else self.apart_from

    @property
    def named(self) -> tuple[str, ...]:
        """The groups that any rule names."""
        return self.mandatory + self.prefer_with + self.prefer_apart_from


MAX_FAULT_TIMES = 8
"""The number of entries kept in :attr:`GroupObservation.fault_times`."""


@value_class
class GroupObservation:
    """The state of a group that only this leader knows and that is not stored."""

    may_hold: frozenset[str] = frozenset()
    """The nodes that may still hold the group.

    They have not confirmed a release, and either their last grant may still be valid or resources may have outlived it.
    """
    override_epochs: Mapping[str, int] = field(default_factory=dict)
    """The epoch of the quorum override under which each node holds the group.

    This leader sustains these overrides for now.
    """
    unbounded_overrides: frozenset[str] = frozenset()
    """The nodes with a quorum override that no leader limits.

    No other node may hold the group until these nodes are reachable or confirmed to be fenced.
    """
    epoch_since: float | None = None
    """The time at which this leader first saw the current epoch."""
    phase_since: float | None = None
    """The time at which this leader first saw the current phase."""
    progress_at: float | None = None
    """The time at which this leader last saw a long start or stop make progress."""
    attempt_version: int = 0
    """The log index at which the current attempt was first seen, or 0 if unknown.

    Older failures belong to earlier attempts.
    """
    failovers: Mapping[int, float] = field(default_factory=dict)
    """The time at which this leader first saw each failover that counts toward the limit, by epoch.

    A failover without an entry predates this leader.
    """
    turned_away: Mapping[str, float] = field(default_factory=dict)
    """For a farm, the time at which this leader first saw that a node which had clients should have none, by node."""
    fault_times: tuple[float, ...] = ()
    """For a farm instance, the times at which this leader saw monitors start to fail on its node."""
    healthy_since: float | None = None
    """The time at which those monitors last recovered.

    None if they are failing or have not recovered under this leader.
    """


@value_class
class Group:
    """A group, with its spec, the reports of its nodes, its stored record and the leader's observations."""

    name: str
    candidates: tuple[Candidate, ...] = ()
    manual: bool = False
    farm: bool = False
    owner: str = ""
    """For a farm instance, the name of its farm. An instance has exactly one node, which never changes."""
    drain: float = 60.0
    """For a farm and its instances, the seconds that existing connections get to finish when a node leaves."""
    has_address: bool = True
    """Whether the group has a VirtualIP. A farm without one has no clients to admit or to drain."""
    needs: tuple[str, ...] = ()
    rules: PlacementRules = PlacementRules()
    stop_timeout: float = 120.0
    limit: FailoverLimit | None = None
    failback: float | None = None
    """The quiet period in seconds after which the group returns to a preferred node. None disables failback."""
    reboots: bool = False
    """Whether a node is rebooted after the group has failed over from it."""
    interfaces: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The interfaces that the group's addresses use, by node."""
    lost_networks: InterfaceLossPolicy = InterfaceLossPolicy.ANY
    needs_gateway: bool = True
    """Whether a node that cannot reach its gateway ranks below one that can."""
    deleting: bool = False
    resources: tuple[Resource, ...] = ()
    findings: tuple[MonitorFailure, ...] = ()
    """The monitors that have failed."""
    unmet_preconditions: Mapping[str, str] = field(default_factory=dict)
    """The unmet preconditions on each node. A node without an entry meets all preconditions."""
    record: GroupRecord = field(default_factory=GroupRecord)
    forgotten: frozenset[str] = frozenset()
    """The names in ``record.copies`` whose resource no longer exists."""
    has_directories: bool = False
    """Whether the group has replicated directories."""
    has_unreplicated_directory: bool = False
    """Whether no node reports one of them. One that is added to a running group is replicated from the next start."""
    new_data_node: str = ""
    """While the group is being changed, the only node that is known to have the added directories."""
    directory_replicas: Mapping[str, DirectoryReplica] = field(default_factory=dict)
    """The replica of those directories on each node. Nodes that have not reported yet are missing."""
    first_copy: str = ""
    """The node whose files are authoritative if no replica exists yet."""
    seen: GroupObservation = field(default_factory=GroupObservation)
    replicas: Mapping[str, Mapping[str, DatabaseReplica]] = field(default_factory=dict)
    """The PostgreSQL replicas, by resource name and then by node."""
    volumes: frozenset[str] = frozenset()
    """The names of the replicated volumes."""
    promotions: Mapping[str, PromotionRecord] = field(default_factory=dict)
    """The records of the promotable resources, by resource name."""
    differences: Mapping[str, str] = field(default_factory=dict)
    """A summary for each node whose differences from ``compared_with`` would break the service.

    They affect only the reported redundancy, and never a placement decision.
    """
    compared_with: str = ""
    failed_proofs: Mapping[str, str] = field(default_factory=dict)
    """The cause for each node on which the last proof failed. It affects only the reported redundancy."""
    divergence: str = ""
    """Whose diverged writes wait for a user's choice. This too affects only the reported redundancy."""
    reverted_replica: str = ""
    """Which replica of a volume was reverted to a snapshot. It does not catch up until a user has chosen a side."""
    adoption: GroupAdoption | None = None

    def outdated_data_reason(self, node: str) -> str:
        """Return why a database or volume on ``node`` may lack acknowledged writes, or ""."""
        return self.record.outdated_reason(node, self.forgotten)

    def with_change_times(self, previous: Group, now: float, version: int) -> Group:
        """Return the group with the observations of ``previous``, updated for what has changed since.

        Changes are dated ``now``, at the log index ``version``.
        """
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
        if self._has_progressed_since(previous):
            seen = replace(seen, progress_at=now)
        if self.owner and self.has_failed_instance_monitor is not previous.has_failed_instance_monitor:
            fault_times = (
                (*seen.fault_times[1 - MAX_FAULT_TIMES :], now)
                if self.has_failed_instance_monitor
                else seen.fault_times
            )
            seen = replace(
                seen, fault_times=fault_times, healthy_since=None if self.has_failed_instance_monitor else now
            )
        return replace(self, seen=seen)

    def _has_progressed_since(self, previous: Group) -> bool:
        """Return whether a stop, or a start that is still wanted, has reported progress."""
        return any(
            resource.progress
            and (resource.state is ResourceState.STOPPING or self.is_resource_report_current(resource))
            and not any((old.key, old.progress) == (resource.key, resource.progress) for old in previous.resources)
            for resource in self.resources
        )

    @property
    def nodes_by_priority(self) -> list[str]:
        """The group's nodes in order of preference: the highest priority comes first, and the name breaks ties."""
        ranked = sorted(self.candidates, key=lambda candidate: (-candidate.priority, candidate.node))
        return [candidate.node for candidate in ranked]

    @property
    def assignment(self) -> Assignment:
        return self.record.assignment

    @property
    def phase(self) -> Phase:
        return self.record.phase

    @property
    def has_failed_instance_monitor(self) -> bool:
        """For a farm instance, whether a monitor with the action Failover or Stop has failed on its node."""
        return any(f.action in (MonitorAction.FAILOVER, MonitorAction.STOP) for f in self.findings)

    @property
    def is_moving(self) -> bool:
        """Whether a planned move is in progress, with the previous holder still stopping gracefully."""
        assignment = self.assignment
        return (
            bool(assignment.previous_node)
            and not assignment.revoked
            and assignment.previous_node != assignment.node
            and assignment.previous_node in self.seen.may_hold
        )

    @property
    def quorum_override_holder(self) -> str:
        """The node that holds the group under a quorum override, or "" if there is none.

        The group is assigned to that node once all nodes have been heard from. Until then, the assignment is the one
        from before the override.
        """
        assignment = self.assignment
        claims = {
            node: epoch
            for node, epoch in self.seen.override_epochs.items()
            if not (node == assignment.node and assignment.epoch > epoch)
        }
        node = min(claims, key=lambda n: (n != assignment.node, n), default="")
        return "" if self.find_candidate(node) is None or self.deleting else node

    @property
    def disk_busy_reason(self) -> str:
        """The reason why a disk would stay busy even after processes are killed, which prevents a graceful move.

        Empty if there is no such reason.
        """
        return join_texts(
            "; ", (r.move_blocker for r in self.resources if r.move_blocker and self.is_resource_report_current(r))
        )

    @property
    def running_jobs(self) -> list[str]:
        """The scheduled jobs that had a run in progress at the holder's last report."""
        return [job for r in self.resources for job in r.running_jobs if self.is_resource_report_current(r)]

    def find_candidate(self, node: str) -> Candidate | None:
        return next((c for c in self.candidates if c.node == node), None)

    def describe_monitor_failures(self, node: str, action: MonitorAction = MonitorAction.FAILOVER) -> str:
        """Describe the failed monitors with this action that count against the node, or return ""."""
        return join_texts(
            "; ",
            (
                msg(
                    "placement.monitor_failed",
                    "monitor {monitor}: {message}",
                    monitor=f.monitor,
                    message=f.message or msg("placement.monitor_failed_no_detail", "failed"),
                )
                for f in self.monitor_failures_on(node, action)
            ),
        )

    def monitor_failures_on(self, node: str, action: MonitorAction = MonitorAction.FAILOVER) -> list[MonitorFailure]:
        """Return the monitor failures with this action that currently count against the node."""
        assignment = self.assignment
        epoch = assignment.epoch if node == assignment.node else 0
        return [f for f in self.findings if f.node == node and f.action is action and f.epoch in (0, epoch)]

    def is_resource_report_current(self, resource: Resource) -> bool:
        """Return whether the resource's last report is for the current epoch and, if it failed, the current attempt."""
        assignment = self.assignment
        earlier_attempt = resource.state is ResourceState.FAILED and resource.version < self.seen.attempt_version
        return resource.node == assignment.node and resource.epoch == assignment.epoch and not earlier_attempt


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The complete input of :func:`hasys.placement.decide`."""

    timing: Timing
    leader_since: float
    """The time from which this leader has had proof of its leadership."""
    silent_since: float
    """The time after which no earlier leader issued a grant."""
    now: float
    """The time of this snapshot."""
    wall_time: float = 0.0
    """The same time on the leader's wall clock, in seconds since 1970. It is used only for times that users
    scheduled.
    """
    cold: bool = False
    """Whether this leader has never seen another leader.

    The cluster is then starting, and an absent node proves little.
    """
    nodes: Mapping[str, Node] = field(default_factory=dict)
    groups: Mapping[str, Group] = field(default_factory=dict)
    operations: tuple[Operation, ...] = ()
    """The unfinished operations, oldest first."""
    uses_tokens: bool = False
    """Whether the nodes use ownership tokens, because there is no third voter or it is absent.

    The leader then moves no group merely because a node is unreachable (docs/guides/two-servers.md).
    """
    absent_voter: str = ""
    """In the last-node mode, the voter whose absence began it."""
    token_nodes: frozenset[str] = frozenset()
    """In the last-node mode, the only nodes that get groups."""
    confirms_moves: bool = True
    """Whether a planned move waits until the destination confirms that its promotable instances keep up."""
    changing_groups: frozenset[str] = frozenset()
    """The groups whose parts an unfinished command is changing."""
    primary_site: str = ""
    """The site to whose nodes groups move automatically."""
    met_later_site: bool = False
    """Whether another site has declared a takeover although this one still leads.

    That site is competing or has yielded.
    """
    awaited_members: tuple[str, ...] = ()
    """The members at other sites that must respond before a group that could also run there may start."""
    awaited_survivor: str = ""
    """Another member that has continued alone, and because of which no further group may start."""
    served_groups: frozenset[str] = frozenset()
    """The groups that may run nevertheless, because they ran on this side before it met that member."""
    has_competitor: bool = False
    """Whether that member, or a competing site, is reachable."""
    is_only_voter: bool = False
    """Whether the leader needs no other store, as after a survivor has continued alone."""
    two_node_takeover: bool = False
    """Whether the survivor of two nodes takes over without a leader, as under the policies arbiter and
    alone-allowed.
    """
    changing_instances: frozenset[str] = frozenset()
    """The farm instances that a change is about to stop. Their clients are moved to other nodes first."""
    yielding_groups: Mapping[str, list[str]] = field(init=False, compare=False)
    """For each group that is named in a mandatory placement rule, the groups that have such a rule."""

    def __post_init__(self) -> None:
        yielding: dict[str, list[str]] = {}
        for name, group in self.groups.items():
            for other in group.rules.mandatory:
                yielding.setdefault(other, []).append(name)
        object.__setattr__(self, "yielding_groups", yielding)

    def is_excluded(self, node: str) -> bool:
        """Return whether the node has no token and gets no group until the last-node mode ends."""
        return bool(self.absent_voter) and node not in self.token_nodes

    def may_serve_unseen(self, node: str) -> bool:
        """Return whether the last-node mode lets the node keep its groups although a majority cannot reach it."""
        return bool(self.absent_voter) and node in self.token_nodes

    def with_group_on(self, name: str, node: str) -> ClusterView:
        """Return the view as if the group were assigned to ``node``, without copying the other groups."""
        group = self.groups[name]
        record = replace(group.record, assignment=replace(group.assignment, node=node))
        return self._with_entry("groups", replace(group, record=record))

    def with_node(self, node: Node) -> ClusterView:
        """Return the view with one node replaced, without copying the other nodes."""
        return self._with_entry("nodes", node)

    def _with_entry(self, mapping: str, entry: Group | Node) -> ClusterView:
        view = copy(self)
        object.__setattr__(view, mapping, ChainMap({entry.name: entry}, getattr(self, mapping)))
        return view
