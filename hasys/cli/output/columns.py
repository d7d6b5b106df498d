"""The table columns that ``hasys config get`` shows for each kind of object. This module does no I/O."""

from datetime import UTC, datetime
from typing import Any

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import fence_levels
from hasys.api.schema.displayed_status import resource_state_and_node
from hasys.api.schema.kinds import RESOURCES
from hasys.api.schema.kinds.base import Column
from hasys.api.schema.monitor_validation import monitor_type
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import detection_of, format_duration, format_elapsed, format_time
from hasys.cli.output.printing import TimeFormatter
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.terms import standard_field, standard_term
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


def build_table(
    kind: str, objects: list[Any], *, wide: bool, time_formatter: TimeFormatter = format_time, standard: bool = False
) -> tuple[list[str], list[list[str]]]:
    """Return the headings and rows for objects of one kind.

    ``standard`` selects the terms for people. Otherwise the names and the positions are those that scripts know.
    """
    now = datetime.now(UTC)
    columns = [c for c in (*COLUMNS[kind], *_AGE) if wide or not c.wide]
    columns = list(map(_with_standard_terms, columns)) if standard else [c for c in columns if c is not _MONITOR_NODES]

    def format_cell(column: Column, message: Any) -> str:
        if column is _TIME:
            return time_formatter(message.time)
        return column.format_cell((message, now) if column in _AGE else message)

    rows = [[format_cell(column, message) for column in columns] for message in objects]
    return [c.heading for c in columns], [[text or "-" for text in row] for row in rows]


def format_age(created: Timestamp, now: datetime) -> str:
    """Return the time since ``created`` in at most two units, such as ``45s``, ``3m10s``, ``5h2m`` or ``12d``."""
    total = max(0, int(now.timestamp()) - created.seconds)
    if not created.seconds:
        return ""
    days, hours, minutes = total // 86400, total // 3600 % 24, total // 60 % 60
    if days:
        return f"{days}d{hours}h" if days < 10 else f"{days}d"
    if hours:
        return f"{hours}h{minutes}m"
    return f"{minutes}m{total % 60}s" if minutes else f"{total}s"


def _format_state(message: Any) -> str:
    return "Deleting" if message.metadata.HasField("deleting") else resource_state_and_node(message)[0] or "Stopped"


def _format_failover_mode(group: pb.Group) -> str:
    if group.status.maintenance:
        return "maintenance"
    return "paused" if group.status.paused else pb.Failover.Mode.Name(group.spec.failover.mode)


def _format_timing_overrides(spec: pb.ClusterSpec) -> str:
    return ",".join(f"{field.name}={format_duration(value)}" for field, value in spec.timing.ListFields())


def _format_selector(spec: pb.AccessSpec) -> str:
    labels = ",".join(f"{key}={value}" for key, value in sorted(spec.labels.items()))
    return " and ".join(filter(None, (",".join(spec.groups), labels))) or "all"


def _non_idle_monitor_results(monitor: pb.Monitor) -> list[tuple[str, mpb.MonitorResult]]:
    """Return the nodes on which the monitor is not idle, each with its latest result."""
    return [(node, result) for node, result in sorted(monitor.status.nodes.items()) if result.state != "Idle"]


def _format_monitor_states(monitor: pb.Monitor) -> str:
    return ",".join(f"{node}:{result.state}" for node, result in _non_idle_monitor_results(monitor)) or "Waiting"


def _format_monitor_messages(monitor: pb.Monitor) -> str:
    results = _non_idle_monitor_results(monitor)
    return join_texts(
        "; ", (concat(node, ": ", get_prose(result, "message")) for node, result in results if result.message)
    )


_NAME = Column("NAME", lambda o: o.metadata.name)
_GROUP = Column("GROUP", lambda o: o.metadata.group)
_RESOURCE_STATUS = (
    Column("NODE", lambda o: resource_state_and_node(o)[1]),
    Column("STATE", _format_state),
    Column("AFTER", lambda o: ",".join(o.spec.after), wide=True),
    Column("MESSAGE", lambda o: get_prose(o.status, "message"), wide=True),
)
_TIME = Column("TIME", lambda o: format_time(o.time))
_AGE = (Column("AGE", lambda pair: format_age(pair[0].metadata.created, pair[1])),)


_MONITOR_NODES = Column("NODES", lambda o: ",".join(o.spec.nodes), wide=True)
COLUMNS: dict[str, tuple[Column, ...]] = {
    "Group": (
        _NAME,
        Column("MODE", lambda o: pb.GroupSpec.Mode.Name(o.spec.mode)),
        Column("ASSIGNED", lambda o: o.status.assignment.node),
        Column("PHASE", lambda o: o.status.phase or "Stopped"),
        Column("EPOCH", lambda o: str(o.status.assignment.epoch)),
        Column("NODES", lambda o: ",".join(f"{n.name}:{n.priority}" for n in o.spec.nodes)),
        Column("FAILOVER", _format_failover_mode, wide=True),
        Column("REASON", lambda o: get_prose(o.status, "reason"), wide=True),
    ),
    **{
        kind.name: (_GROUP, _NAME, *kind.columns, *_RESOURCE_STATUS, *kind.status_columns)
        for kind in RESOURCES.values()
    },
    "Monitor": (
        _GROUP,
        _NAME,
        Column("WATCHES", lambda o: monitor_type(o.spec)),
        Column("ON", lambda o: mpb.MonitorSpec.Where.Name(o.spec.on)),
        _MONITOR_NODES,
        Column("INTERVAL", lambda o: format_duration(o.spec.interval) or "5s"),
        Column("ACTION", lambda o: mpb.MonitorSpec.Action.Name(o.spec.action)),
        Column("STATE", _format_monitor_states),
        Column("MESSAGE", _format_monitor_messages),
    ),
    "Node": (
        _NAME,
        Column("ROLE", lambda o: pb.NodeSpec.Role.Name(o.spec.role)),
        Column("STATE", lambda o: o.status.state),
        Column("DRAINED", lambda o: "yes" if o.spec.drained else "no"),
        Column("ADDRESSES", lambda o: ",".join(o.spec.addresses)),
        Column("MESSAGE", lambda o: get_prose(o.status, "message"), wide=True),
    ),
    "Fencing": (
        _NAME,
        Column("AGENT", lambda o: fence_levels.describe_agents(o.spec)),
        Column("ACTION", lambda o: pb.FencingSpec.Action.Name(o.spec.action)),
        Column("NODES", lambda o: ",".join(o.spec.nodes)),
        Column("STATE", lambda o: "Failed" if o.status.failed else "Running" if o.status.operation else "Ready"),
        Column("MESSAGE", lambda o: get_prose(o.status, "failed")),
    ),
    "Access": (
        _NAME,
        Column(
            "PERSON",
            lambda o: o.spec.person or msg("object_table.directory_group", t"everybody in {o.spec.directory_group}"),
        ),
        Column("ROLE", lambda o: pb.Access.Role.Name(o.spec.role)),
        Column("GROUPS", lambda o: _format_selector(o.spec)),
    ),
    "Manager": (
        _NAME,
        Column("CEILING", lambda o: pb.Access.Role.Name(o.spec.ceiling)),
        Column("LAST SEEN", lambda o: format_time(o.status.seen) if o.status.HasField("seen") else "never"),
        Column("CERTIFICATE", lambda o: o.spec.certificate, wide=True),
    ),
    "Operation": (
        _NAME,
        Column("TYPE", lambda o: pb.OperationSpec.Type.Name(o.spec.type)),
        Column("GROUP", lambda o: o.spec.group),
        Column("NODE", lambda o: o.spec.node),
        Column("STATE", lambda o: o.status.state or "Pending"),
        Column("TOOK", lambda o: format_elapsed(o.status.duration)),
        Column("ACTOR", lambda o: o.spec.actor),
        Column("REASON", lambda o: o.spec.reason, wide=True),
        Column("MESSAGE", lambda o: get_prose(o.status, "message"), wide=True),
    ),
    "Event": (
        _TIME,
        Column("TYPE", lambda o: o.type),
        Column("REASON", lambda o: o.reason),
        Column("OBJECT", lambda o: f"{o.regarding.kind}/{o.regarding.name}" if o.regarding.kind else ""),
        Column("NODE", lambda o: o.node),
        Column("MESSAGE", lambda o: get_prose(o, "message")),
        Column("ACTOR", lambda o: o.actor, wide=True),
    ),
    "Cluster": (
        _NAME,
        Column("PROFILE", lambda o: o.spec.profile),
        Column("DETECTION", lambda o: str(detection_of(o.spec) or "")),
        Column("TIMING", lambda o: _format_timing_overrides(o.spec)),
        Column("ID", lambda o: o.status.cluster_id, wide=True),
    ),
}


def _with_standard_terms(column: Column) -> Column:
    def format_replicas(obj: Any) -> str:
        return " ".join(":".join(map(standard_term, pair.split(":"))) for pair in column.format_cell(obj).split())

    return {
        "COPIES": Column("REPLICAS", format_replicas),
        "PERSON": Column("USER", column.format_cell),
        "WATCHES": Column("WATCHES", lambda obj: standard_field("MonitorSpec", column.format_cell(obj))),
    }.get(column.heading, column)
