"""The table of all exported metrics, which defines the instruments, the tests and docs/reference/metrics.md.

Most metrics are read from one status of the cluster, and omit what that status does not prove. The others come from
the node's certificates, or from the events that were recorded since this process started. Names end in their unit,
following the Prometheus convention. This module does not import OpenTelemetry.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import StrEnum

from google.protobuf.message import Message

from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.api.schema.slot_survival import SlotSurvival, slot_survival
from hasys.model.placement_records import NodeState
from hasys.node.telemetry.known_state import (
    UNKNOWN,
    is_meant_to_run,
    list_known_groups,
    list_known_nodes,
    read_node_states,
    read_phase,
)
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

Sample = tuple[tuple[str, ...], float]
"""The label values and the value of one series."""
SampleReader = Callable[[api.StatusResponse], Iterator[Sample]]


class MetricType(StrEnum):
    """The type of a metric, with the names that Prometheus uses."""

    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


@dataclass(frozen=True, slots=True)
class Metric:
    """The definition of one metric."""

    name: str
    kind: MetricType
    labels: tuple[str, ...]
    description: str
    read: SampleReader | None = None
    """Reads the samples from a status.

    None for a metric that does not come from the status, such as one fed by events.
    """

    @property
    def unit(self) -> str:
        """The unit in OpenTelemetry's notation (UCUM), or "" for counts, ratios and booleans."""
        return "s" if self.name.endswith("_seconds") else ""


def _make_cluster_reader(value: Callable[[api.ClusterView], float]) -> SampleReader:
    """Return a reader for one value of the whole cluster."""
    return lambda status: iter([((), float(value(status.cluster)))])


def _make_node_reader(value: Callable[[api.NodeView], float | None], required_field: str = "") -> SampleReader:
    """Return a reader for one value of each node, skipping nodes that lack ``required_field`` or the value."""
    return lambda status: (
        ((node.name,), float(result))
        for node in list_known_nodes(status)
        if _has_field(node, required_field) and (result := value(node)) is not None
    )


def _make_group_reader(value: Callable[[api.GroupView], float | None], required_field: str = "") -> SampleReader:
    """Return a reader for one value of each group, skipping groups that lack ``required_field`` or the value."""
    return lambda status: (
        ((group.name,), float(result))
        for group in list_known_groups(status)
        if _has_field(group, required_field) and (result := value(group)) is not None
    )


def _newest_backup(group: api.GroupView) -> pb.GroupBackupInfo:
    backups = group.backup.status.backups
    return backups[-1] if backups else pb.GroupBackupInfo()


def _has_field(view: Message, required_field: str) -> bool:
    return not required_field or view.HasField(required_field)


def _make_interface_reader(value: Callable[[mpb.TrafficFigures], float]) -> SampleReader:
    return lambda status: (
        ((node.name, interface), value(traffic))
        for node in list_known_nodes(status)
        for interface, traffic in sorted(node.figures.traffic.items())
    )


def _make_replica_reader(value: Callable[[api.CopyView], float], *, remote: bool = False) -> SampleReader:
    """Return a reader for one value of each directory replica, or with ``remote`` only of those at another site."""
    return lambda status: (
        ((group.name, resource.name, replica.node), float(value(replica)))
        for group in list_known_groups(status)
        for resource in group.resources
        for replica in resource.copies
        if not remote or replica.HasField("age")
    )


def _make_database_reader(value: Callable[[api.DatabaseReplicaView], float | None]) -> SampleReader:
    """Return a reader for one value of each PostgreSQL replica. ``value`` returns None if it is unknown."""
    return lambda status: (
        ((group.name, resource.name, replica.node), float(result))
        for group in list_known_groups(status)
        for resource in group.resources
        for replica in resource.database.replicas
        if (result := value(replica)) is not None
    )


def _make_lag_reader(value: Callable[[pb.PostgreSQLLag], float]) -> SampleReader:
    return _make_database_reader(lambda replica: value(replica.lag) if replica.HasField("lag") else None)


def _make_archiver_reader(value: Callable[[pb.PostgreSQLArchiver], float | None]) -> SampleReader:
    """Return a reader for one value of each PostgreSQL server that archives WAL."""
    return _make_database_reader(
        lambda replica: None if replica.details.archiver.state in ("", "Off") else value(replica.details.archiver)
    )


def _make_slot_reader(value: Callable[[SlotSurvival], float | None]) -> SampleReader:
    """Return a reader for one value of each replication slot of a PostgreSQL primary. None omits the sample."""
    return lambda status: (
        ((group.name, resource.name, survival.slot.name), float(result))
        for group in list_known_groups(status)
        for resource in group.resources
        for survival in slot_survival(resource.database)
        if (result := value(survival)) is not None
    )


def _make_backup_reader(value: Callable[[pb.PostgreSQLBackupStatus], float]) -> SampleReader:
    """Return a reader for one value of each PostgreSQL primary that has read its backup repository."""
    return _make_database_reader(lambda r: value(r.details.backup) if r.details.backup.has_read_repository else None)


def _commit_latency(status: api.StatusResponse) -> Iterator[Sample]:
    commits = status.cluster.commits
    if commits.count:
        for quantile, value in (
            ("0.5", commits.median),
            ("0.9", commits.p90),
            ("0.99", commits.p99),
            ("1", commits.longest),
        ):
            yield (status.cluster.leader, quantile), seconds(value)


G, K, H = MetricType.GAUGE, MetricType.COUNTER, MetricType.HISTOGRAM
_DATABASE_LABELS = ("group", "database", "node")

UP = Metric(
    "hasys_up", G, (), "1 if a cluster server responded to the latest request. If not, no other status is exported."
)
CERTIFICATES = Metric(
    "hasys_certificate_expiry_time_seconds",
    G,
    ("node", "certificate"),
    "Expiry of a certificate on the exporter's own node, as Unix time. The label 'certificate' is member or ca.",
)
FAILOVERS = Metric(
    "hasys_failover_duration_seconds",
    H,
    ("group", "what", "served"),
    (
        "Time from the last keep-alive (or the request) until the group is reported as running or failed. The "
        "label 'what' is failover, move, restart, start or adoption."
    ),
)
DETECTIONS = Metric(
    "hasys_failover_detection_seconds",
    H,
    ("group", "what"),
    "The part of the failover duration before the decision: the time needed to detect the fault.",
)
FAILOVER_COUNT = Metric(
    "hasys_failovers_total",
    K,
    ("group",),
    (
        "Failovers since this process started, after the failure of a node, a resource or a monitor. One that the "
        "process learns of more than 5 minutes later is not counted."
    ),
)
EVENTS = Metric(
    "hasys_events_total",
    K,
    ("type", "reason"),
    "Events since this process started; see 'hasys help reference/events'.",
)

ALL_METRICS = (
    UP,
    CERTIFICATES,
    Metric("hasys_cluster_quorum", G, (), "1 if the leader has quorum.", _make_cluster_reader(lambda c: c.quorum)),
    Metric(
        "hasys_cluster_leader",
        G,
        ("node",),
        "1 for the Raft leader, 0 for the others.",
        lambda s: (((n.name,), float(n.name == s.cluster.leader)) for n in list_known_nodes(s)),
    ),
    Metric(
        "hasys_cluster_term",
        G,
        (),
        "The Raft term, which increases with each election.",
        _make_cluster_reader(lambda c: c.term),
    ),
    Metric("hasys_cluster_voters", G, (), "Number of voting members.", _make_cluster_reader(lambda c: c.voters)),
    Metric(
        "hasys_raft_commits_total",
        K,
        ("node",),
        "Writes committed since the leader's process started.",
        lambda s: (((c.leader,), float(c.commits.count)) for c in (s.cluster,) if c.HasField("commits")),
    ),
    Metric(
        "hasys_raft_commit_latency_seconds",
        G,
        ("node", "quantile"),
        "Time from proposing a write until it is durable on a majority and applied, over the last 512 writes.",
        _commit_latency,
    ),
    Metric(
        "hasys_node_state",
        G,
        ("node", "role", "state"),
        "1 for the current state of the node. It is Unknown if the member cannot judge the node without a majority.",
        lambda s: (((n.name, n.role, state), 1.0) for n, state in read_node_states(s)),
    ),
    Metric(
        "hasys_node_ready", G, ("node",), "1 if the node is Ready.", _make_node_reader(lambda n: n.state == "Ready")
    ),
    Metric(
        "hasys_node_lease_valid",
        G,
        ("node",),
        "1 if the node's lease is valid.",
        _make_node_reader(lambda n: n.lease.valid, "lease"),
    ),
    Metric(
        "hasys_node_lease_remaining_seconds",
        G,
        ("node",),
        "Time until the lease expires unless renewed.",
        _make_node_reader(lambda n: seconds(n.lease.remaining), "lease"),
    ),
    Metric(
        "hasys_node_known_connections",
        G,
        ("group", "address", "node"),
        "TCP connections of a virtual IP that the node knows of. A Standby resets these after a takeover.",
        lambda s: (
            ((c.group, c.address, n.name), float(c.count)) for n in list_known_nodes(s) for c in n.figures.connections
        ),
    ),
    Metric(
        "hasys_node_networks_lost",
        G,
        ("node",),
        "Number of the node's networks that have a fault.",
        _make_node_reader(lambda n: len(n.networks) + len(n.cut)),
    ),
    Metric(
        "hasys_guard_armed",
        G,
        ("node",),
        "1 if the guard can fence. Absent for a lost node.",
        _make_node_reader(lambda n: None if n.state == NodeState.LOST else n.guard.armed, "guard"),
    ),
    Metric(
        "hasys_guard_lag_seconds",
        G,
        ("node",),
        "Largest recent delay of the guard's loop.",
        _make_node_reader(lambda n: seconds(n.guard.lag), "guard"),
    ),
    Metric(
        "hasys_node_cpu_ratio",
        G,
        ("node",),
        "CPU usage across all processors, from 0 to 1.",
        _make_node_reader(lambda n: n.figures.cpu / 100, "figures"),
    ),
    Metric(
        "hasys_node_memory_ratio",
        G,
        ("node",),
        "Memory usage, from 0 to 1.",
        _make_node_reader(lambda n: n.figures.memory / 100, "figures"),
    ),
    Metric(
        "hasys_node_state_disk_free_bytes",
        G,
        ("node",),
        "The free space on the disk of the data directory, without the reserve of hasys.",
        lambda s: (
            ((n.name,), float(d.free_bytes)) for n in list_known_nodes(s) if (d := n.figures.state_disk).total_bytes
        ),
    ),
    Metric(
        "hasys_node_state_disk_free_inodes",
        G,
        ("node",),
        "The free inodes on the disk of the data directory, if their number is limited.",
        lambda s: (
            ((n.name,), float(d.free_inodes)) for n in list_known_nodes(s) if (d := n.figures.state_disk).total_inodes
        ),
    ),
    Metric(
        "hasys_node_processes",
        G,
        ("node",),
        "Number of processes on the node.",
        _make_node_reader(lambda n: n.figures.processes, "figures"),
    ),
    Metric(
        "hasys_network_received_bytes_per_second",
        G,
        ("node", "interface"),
        "Inbound traffic.",
        _make_interface_reader(lambda t: t.received),
    ),
    Metric(
        "hasys_network_sent_bytes_per_second",
        G,
        ("node", "interface"),
        "Outbound traffic.",
        _make_interface_reader(lambda t: t.sent),
    ),
    Metric(
        "hasys_group_active",
        G,
        ("group", "node"),
        "1 on the node that is Active for the group.",
        lambda s: (
            ((g.name, n), float(role == "Active")) for g in list_known_groups(s) for n, role in sorted(g.nodes.items())
        ),
    ),
    Metric(
        "hasys_group_phase",
        G,
        ("group", "phase"),
        "1 for the current phase of the group. Without a majority, it is Unknown on a member that does not run it.",
        lambda s: (((g.name, read_phase(g, s)), 1.0) for g in s.groups),
    ),
    Metric(
        "hasys_group_epoch",
        G,
        ("group",),
        "The epoch, which increases with each assignment.",
        _make_group_reader(lambda g: g.epoch),
    ),
    Metric(
        "hasys_group_redundant",
        G,
        ("group",),
        "1 if the group would survive the loss of its node. Absent for a stopped group.",
        _make_group_reader(lambda g: g.redundant if is_meant_to_run(g) else None),
    ),
    Metric(
        "hasys_group_differing_nodes",
        G,
        ("group",),
        "The number of nodes whose differences from the Active would break the service and are not accepted.",
        _make_group_reader(lambda g: len(g.differences)),
    ),
    Metric(
        "hasys_group_notable_differences",
        G,
        ("group",),
        "The number of differences between the nodes that are neither breaking nor accepted.",
        _make_group_reader(lambda g: g.notable_differences),
    ),
    Metric(
        "hasys_group_paused",
        G,
        ("group",),
        "1 if automatic failover is paused.",
        _make_group_reader(lambda g: g.paused),
    ),
    Metric(
        "hasys_group_maintenance",
        G,
        ("group",),
        "1 if the group or its node is in maintenance mode.",
        _make_group_reader(lambda g: g.in_maintenance),
    ),
    Metric(
        "hasys_node_maintenance",
        G,
        ("node",),
        "1 if the node is in maintenance mode.",
        _make_node_reader(lambda n: bool(n.maintenance)),
    ),
    Metric(
        "hasys_group_failover_bound_seconds",
        G,
        ("group",),
        "Upper bound on the duration of a failover.",
        _make_group_reader(lambda g: seconds(g.failover_bound), "failover_bound"),
    ),
    Metric(
        "hasys_drill_proven",
        G,
        ("group",),
        "1 if the last drill started the group on another node.",
        _make_group_reader(lambda g: not g.drill.trouble, "drill"),
    ),
    Metric(
        "hasys_drill_overdue",
        G,
        ("group",),
        "1 if two scheduled drills were missed.",
        _make_group_reader(lambda g: g.drill_overdue),
    ),
    Metric(
        "hasys_drill_time_seconds",
        G,
        ("group",),
        "Start time of the last drill, as Unix time.",
        _make_group_reader(lambda g: g.drill.began.seconds, "drill"),
    ),
    Metric(
        "hasys_drill_duration_seconds",
        G,
        ("group",),
        "Time that the last drill took to start the group.",
        _make_group_reader(lambda g: seconds(g.drill.took), "drill"),
    ),
    Metric(
        "hasys_group_backup_time_seconds",
        G,
        ("group",),
        "Time of the newest backup, as Unix time. 0 if there is none.",
        _make_group_reader(lambda g: _newest_backup(g).time.seconds, "backup"),
    ),
    Metric(
        "hasys_group_backup_size_bytes",
        G,
        ("group",),
        "Size of the files in the newest backup.",
        _make_group_reader(lambda g: _newest_backup(g).size_bytes, "backup"),
    ),
    Metric(
        "hasys_group_backup_changed_ratio",
        G,
        ("group",),
        "Share of the files that changed between the two newest backups.",
        _make_group_reader(lambda g: _newest_backup(g).changed_share, "backup"),
    ),
    Metric(
        "hasys_group_backup_mass_change",
        G,
        ("group",),
        "1 if a recent backup found a mass change that no restore has undone.",
        _make_group_reader(lambda g: bool(g.backup.recent_changes), "backup"),
    ),
    Metric(
        "hasys_group_backup_overdue",
        G,
        ("group",),
        "1 if a scheduled backup is late.",
        _make_group_reader(lambda g: g.backup.overdue, "backup"),
    ),
    Metric(
        "hasys_group_backup_failed",
        G,
        ("group",),
        "1 if the last backup or the last check of the repository failed.",
        _make_group_reader(lambda g: bool(g.backup.status.failure or g.backup.status.warning), "backup"),
    ),
    Metric(
        "hasys_resource_state",
        G,
        ("group", "kind", "resource", "node", "state"),
        "1 for the current state of the resource.",
        lambda s: (((g.name, r.kind, r.name, r.node, r.state), 1.0) for g in list_known_groups(s) for r in g.resources),
    ),
    Metric(
        "hasys_copy_in_step",
        G,
        ("group", "directory", "node"),
        "1 if the node's replica of a replicated directory has every acknowledged change.",
        _make_replica_reader(lambda c: c.state in ("Writing", "InStep")),
    ),
    Metric(
        "hasys_copy_left_bytes",
        G,
        ("group", "directory", "node"),
        "Bytes not yet sent to the replica.",
        _make_replica_reader(lambda c: c.bytes_left),
    ),
    Metric(
        "hasys_copy_age_seconds",
        G,
        ("group", "directory", "node"),
        "Age of the last consistent state of a replica at another site; 0 if nothing has changed since.",
        _make_replica_reader(lambda c: c.age.seconds, remote=True),
    ),
    Metric(
        "hasys_copy_listed_places",
        G,
        ("group", "directory", "node"),
        "Directories and file ranges that may differ in the replica and are compared when it reconnects.",
        _make_replica_reader(lambda c: c.listed),
    ),
    Metric(
        "hasys_copy_sent_bytes_per_second",
        G,
        ("group", "directory", "node"),
        "Catch-up rate of the replica.",
        _make_replica_reader(lambda c: c.rate),
    ),
    Metric(
        "hasys_postgresql_acknowledgements",
        G,
        ("group", "database", "mode"),
        "Number of standbys that each commit waits for. The label 'mode' is the replication mode in the spec.",
        lambda s: (
            ((g.name, r.name, r.database.replication), float(r.database.acknowledgements))
            for g in list_known_groups(s)
            for r in g.resources
            if r.HasField("database")
        ),
    ),
    Metric(
        "hasys_postgresql_primary",
        G,
        _DATABASE_LABELS,
        "1 if the replica is the primary and acknowledges commits.",
        _make_database_reader(lambda r: r.state == "Primary"),
    ),
    Metric(
        "hasys_postgresql_can_take_over",
        G,
        _DATABASE_LABELS,
        "1 if the replica is a standby whose data allows a failover to it.",
        _make_database_reader(lambda r: r.can_take_over),
    ),
    Metric(
        "hasys_postgresql_timeline",
        G,
        _DATABASE_LABELS,
        "The timeline of the replica.",
        _make_database_reader(lambda r: r.details.timeline or None),
    ),
    Metric(
        "hasys_postgresql_wal_position_bytes",
        G,
        _DATABASE_LABELS,
        "The position up to which the replica has the WAL on disk.",
        _make_database_reader(lambda r: r.details.position or None),
    ),
    Metric(
        "hasys_postgresql_lag_bytes",
        G,
        _DATABASE_LABELS,
        "WAL of the primary that is not on the standby's disk yet.",
        _make_lag_reader(lambda lag: lag.flush_bytes),
    ),
    Metric(
        "hasys_postgresql_lag_seconds",
        G,
        _DATABASE_LABELS,
        "Age of the oldest WAL that is not on the standby's disk yet.",
        _make_lag_reader(lambda lag: seconds(lag.time)),
    ),
    Metric(
        "hasys_postgresql_replay_lag_bytes",
        G,
        _DATABASE_LABELS,
        "WAL of the primary that queries on the standby do not see yet.",
        _make_lag_reader(lambda lag: lag.replay_bytes),
    ),
    Metric(
        "hasys_postgresql_archiver_ok",
        G,
        _DATABASE_LABELS,
        "1 if WAL archiving works, 0 if it fails or has stalled. Absent if the server does not archive.",
        _make_archiver_reader(lambda a: a.state == "Working"),
    ),
    Metric(
        "hasys_postgresql_archiver_pending_files",
        G,
        _DATABASE_LABELS,
        "Number of WAL files that wait to be archived.",
        _make_archiver_reader(lambda a: a.pending),
    ),
    Metric(
        "hasys_postgresql_archiver_last_time_seconds",
        G,
        _DATABASE_LABELS,
        "Time at which the last WAL file was archived, as Unix time.",
        _make_archiver_reader(lambda a: a.last_time.seconds or None),
    ),
    Metric(
        "hasys_postgresql_pending_restart_parameters",
        G,
        _DATABASE_LABELS,
        "Number of parameters whose configured values need a restart of the server.",
        _make_database_reader(
            lambda r: len(r.details.config.pending_restart) if r.details.HasField("config") else None
        ),
    ),
    Metric(
        "hasys_postgresql_config_ok",
        G,
        _DATABASE_LABELS,
        "0 if an error keeps the node's files and the shared configuration apart, else 1. Absent if it is not shared.",
        _make_database_reader(lambda r: not r.details.config.error if r.details.config.shared else None),
    ),
    Metric(
        "hasys_postgresql_slot_retained_bytes",
        G,
        ("group", "database", "slot"),
        "WAL that a replication slot retains on the primary.",
        _make_slot_reader(lambda s: s.slot.retained_bytes),
    ),
    Metric(
        "hasys_postgresql_slot_survives_failover",
        G,
        ("group", "database", "slot"),
        "1 if every replica that can take over has a copy of the slot. Absent for the slots that hasys owns.",
        _make_slot_reader(lambda s: s.survives),
    ),
    Metric(
        "hasys_postgresql_backup_ok",
        G,
        _DATABASE_LABELS,
        "0 if the replica warns about archiving or backups with pgBackRest. Absent without spec.backup.",
        _make_database_reader(lambda r: not r.details.backup.warning if r.details.HasField("backup") else None),
    ),
    Metric(
        "hasys_postgresql_backup_overdue",
        G,
        _DATABASE_LABELS,
        "1 if a scheduled backup is overdue. Only the primary has this metric.",
        _make_backup_reader(lambda backup: backup.overdue),
    ),
    Metric(
        "hasys_postgresql_backup_last_time_seconds",
        G,
        _DATABASE_LABELS,
        "Time at which the last backup finished, as Unix time, or 0. Only the primary has this metric.",
        _make_backup_reader(
            lambda backup: max((b.finished.seconds for b in backup.backups if b.in_history), default=0)
        ),
    ),
    Metric(
        "hasys_server_ok",
        G,
        ("group", "balancer", "server"),
        "1 if the load balancer sends clients to the server.",
        lambda s: (
            ((g.name, r.name, server), float(not reason))
            for g in list_known_groups(s)
            for r in g.resources
            for server, reason in sorted(r.servers.items())
        ),
    ),
    Metric(
        "hasys_monitor_ok",
        G,
        ("group", "monitor", "node", "watches"),
        "1 if the monitor passes. Absent while it has no result.",
        lambda s: (
            ((g.name, m.name, m.node, m.watches), float(m.state == "Ok"))
            for g in list_known_groups(s)
            for m in g.monitors
            if m.node and m.state not in ("Waiting", UNKNOWN)
        ),
    ),
    Metric(
        "hasys_monitor_value",
        G,
        ("group", "monitor", "node", "unit"),
        "The monitor's last measured value.",
        lambda s: (
            ((m.group, m.name, n.name, m.unit), m.value) for n in list_known_nodes(s) for m in n.figures.monitors
        ),
    ),
    FAILOVER_COUNT,
    FAILOVERS,
    DETECTIONS,
    EVENTS,
)
"""All metrics, in the order of the reference page."""
