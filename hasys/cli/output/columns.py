"""The table columns that ``hasys get`` shows for each kind of object. This module does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, TypeAlias

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.convert import format_duration, format_elapsed, format_time
from hasys.api.schema.monitor_rules import monitor_type
from hasys.cli.output.printing import TimeFormatter
from hasys.config import endpoint
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

CellFormatter: TypeAlias = Callable[[Any], str]


@dataclass(frozen=True, slots=True)
class Column:
    """A table column: its heading, the function that formats its cells, and whether only ``-o wide`` shows it."""

    heading: str
    format_cell: CellFormatter
    wide: bool = False


def build_table(
    kind: str, objects: list[Any], *, wide: bool, time_formatter: TimeFormatter = format_time
) -> tuple[list[str], list[list[str]]]:
    """Return the headings and rows for objects of one kind."""
    now = datetime.now(UTC)
    columns = [c for c in (*COLUMNS[kind], *_AGE) if wide or not c.wide]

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


def _format_interface(spec: pb.VirtualIPSpec) -> str:
    per_node = spec.interface.per_node
    return ",".join(f"{node}:{per_node[node]}" for node in sorted(per_node)) or spec.interface.name


def _format_command(spec: pb.ApplicationSpec) -> str:
    command = spec.run.command if spec.HasField("run") else spec.start.command
    return _format_argv(command)


def _format_argv(command: Sequence[str]) -> str:
    """Join a command line and truncate it to 48 characters."""
    text = " ".join(command)
    return text if len(text) <= 48 else text[:47] + "…"


def _format_state(message: Any) -> str:
    return "Deleting" if message.metadata.HasField("deleting") else str(message.status.state or "Stopped")


def _format_failover(group: pb.Group) -> str:
    return "paused" if group.status.paused else pb.Failover.Mode.Name(group.spec.failover.mode)


def _format_timing(spec: pb.ClusterSpec) -> str:
    return ",".join(f"{field.name}={format_duration(value)}" for field, value in spec.timing.ListFields())


def _format_selector(spec: pb.AccessSpec) -> str:
    labels = ",".join(f"{key}={value}" for key, value in sorted(spec.labels.items()))
    return " and ".join(filter(None, (",".join(spec.groups), labels))) or "all"


def _active_results(monitor: pb.Monitor) -> list[tuple[str, mpb.MonitorResult]]:
    """Return the nodes on which the monitor is not idle, each with its latest result."""
    return [(node, result) for node, result in sorted(monitor.status.nodes.items()) if result.state != "Idle"]


def _format_results(monitor: pb.Monitor) -> str:
    return ",".join(f"{node}:{result.state}" for node, result in _active_results(monitor)) or "Waiting"


_NAME = Column("NAME", lambda o: o.metadata.name)
_GROUP = Column("GROUP", lambda o: o.metadata.group)
_RESOURCE_STATUS = (
    Column("NODE", lambda o: o.status.node),
    Column("STATE", _format_state),
    Column("AFTER", lambda o: ",".join(o.spec.after), wide=True),
    Column("MESSAGE", lambda o: o.status.message, wide=True),
)
_TIME = Column("TIME", lambda o: format_time(o.time))
_AGE = (Column("AGE", lambda pair: format_age(pair[0].metadata.created, pair[1])),)


def _replica_states(status: pb.ResourceStatus) -> Iterator[tuple[str, str]]:
    """Yield the node and state of each replica of a replicated directory.

    The primary's view of a replica takes precedence over the state that the replica reports itself.
    """
    primary_view = {
        node: o for c in status.copies.values() if c.state == "Writing" for node, o in c.directory.others.items()
    }
    for node, replica in sorted(status.copies.items()):
        peer = primary_view.get(node)
        is_following = peer is not None and peer.far and peer.HasField("until")
        yield (
            node,
            replica.state if peer is None else "InStep" if peer.in_step else "Following" if is_following else "Behind",
        )


def _format_backend_count(balancer: pb.LoadBalancer) -> str:
    """Return the number of backends as ``serving/total``, or only the total while the load balancer is not running."""
    backends = balancer.status.servers
    return (
        f"{sum(not problem for problem in backends.values())}/{len(backends)}"
        if backends
        else str(len(balancer.spec.servers))
    )


COLUMNS: dict[str, tuple[Column, ...]] = {
    "Group": (
        _NAME,
        Column("MODE", lambda o: pb.GroupSpec.Mode.Name(o.spec.mode)),
        Column("ASSIGNED", lambda o: o.status.assignment.node),
        Column("PHASE", lambda o: o.status.phase or "Stopped"),
        Column("EPOCH", lambda o: str(o.status.assignment.epoch)),
        Column("NODES", lambda o: ",".join(f"{n.name}:{n.priority}" for n in o.spec.nodes)),
        Column("FAILOVER", _format_failover, wide=True),
        Column("REASON", lambda o: o.status.reason, wide=True),
    ),
    "VirtualIP": (
        _GROUP, _NAME,
        Column("ADDRESS", lambda o: o.spec.address),
        Column("INTERFACE", lambda o: _format_interface(o.spec)),
        *_RESOURCE_STATUS,
    ),
    "Application": (
        _GROUP, _NAME,
        Column("COMMAND", lambda o: _format_command(o.spec)),
        *_RESOURCE_STATUS,
        Column("RESTARTS", lambda o: str(o.status.restarts)),
    ),
    "Delay": (_GROUP, _NAME, Column("DURATION", lambda o: format_duration(o.spec.duration)), *_RESOURCE_STATUS),
    "SharedDisk": (
        _GROUP, _NAME,
        Column("DEVICE", lambda o: o.spec.device),
        Column("MOUNTPOINT", lambda o: o.spec.mount_point),
        *_RESOURCE_STATUS,
    ),
    "ReplicatedVolume": (
        _GROUP, _NAME,
        Column("RESOURCE", lambda o: o.spec.drbd_resource),
        Column("DEVICE", lambda o: o.spec.device),
        Column("MOUNTPOINT", lambda o: o.spec.mount_point),
        *_RESOURCE_STATUS,
    ),
    "Database": (
        _GROUP, _NAME,
        Column("START", lambda o: _format_argv(o.spec.start)),
        Column("USER", lambda o: o.spec.user),
        *_RESOURCE_STATUS,
        Column("RESTARTS", lambda o: str(o.status.restarts)),
    ),
    "PostgreSQL": (
        _GROUP, _NAME,
        Column("CLUSTER", lambda o: o.spec.cluster),
        *_RESOURCE_STATUS,
        Column("COPIES", lambda o: " ".join(f"{node}:{c.state}" for node, c in sorted(o.status.copies.items()))),
    ),
    "ReplicatedDirectory": (
        _GROUP, _NAME,
        Column("PATH", lambda o: o.spec.path),
        *_RESOURCE_STATUS,
        Column("COPIES", lambda o: " ".join(f"{node}:{state}" for node, state in _replica_states(o.status))),
    ),
    "ConfigFile": (
        _GROUP, _NAME,
        Column("PATH", lambda o: o.spec.path),
        *_RESOURCE_STATUS,
    ),
    "Share": (
        _GROUP, _NAME,
        Column("PATH", lambda o: o.spec.path),
        Column("PROTOCOL", lambda o: pb.ShareSpec.Protocol.Name(o.spec.protocol)),
        Column("CLIENTS", lambda o: ",".join(o.spec.clients)),
        *_RESOURCE_STATUS,
    ),
    "LoadBalancer": (
        _GROUP, _NAME,
        Column("ADDRESS", lambda o: endpoint(o.spec.address, o.spec.port)),
        Column("SCHEDULER", lambda o: pb.LoadBalancerSpec.Scheduler.Name(o.spec.scheduler)),
        Column("SERVERS", _format_backend_count),
        *_RESOURCE_STATUS,
    ),
    "DnsName": (
        _GROUP, _NAME,
        Column("DNS NAME", lambda o: o.spec.name),
        Column("SERVERS", lambda o: ",".join(o.spec.servers)),
        *_RESOURCE_STATUS,
    ),
    "Command": (_GROUP, _NAME, Column("COMMAND", lambda o: _format_argv(o.spec.run.command)), *_RESOURCE_STATUS),
    "SystemdUnit": (
        _GROUP, _NAME,
        Column("UNIT", lambda o: o.spec.unit),
        *_RESOURCE_STATUS,
        Column("RESTARTS", lambda o: str(o.status.restarts)),
    ),
    "Monitor": (
        _GROUP, _NAME,
        Column("WATCHES", lambda o: monitor_type(o.spec)),
        Column("ON", lambda o: mpb.MonitorSpec.Where.Name(o.spec.on)),
        Column("INTERVAL", lambda o: format_duration(o.spec.interval) or "5s"),
        Column("ACTION", lambda o: mpb.MonitorSpec.Action.Name(o.spec.action)),
        Column("STATE", _format_results),
        Column("MESSAGE", lambda o: "; ".join(f"{n}: {r.message}" for n, r in _active_results(o) if r.message)),
    ),
    "Node": (
        _NAME,
        Column("ROLE", lambda o: pb.NodeSpec.Role.Name(o.spec.role)),
        Column("STATE", lambda o: o.status.state),
        Column("DRAINED", lambda o: "yes" if o.spec.drained else "no"),
        Column("ADDRESSES", lambda o: ",".join(o.spec.addresses)),
        Column("MESSAGE", lambda o: o.status.message, wide=True),
    ),
    "Fencing": (
        _NAME,
        Column("AGENT", lambda o: o.spec.agent),
        Column("ACTION", lambda o: pb.FencingSpec.Action.Name(o.spec.action)),
        Column("NODES", lambda o: ",".join(o.spec.nodes)),
        Column("STATE", lambda o: "Failed" if o.status.failed else "Running" if o.status.operation else "Ready"),
        Column("MESSAGE", lambda o: o.status.failed),
    ),
    "Access": (
        _NAME,
        Column("PERSON", lambda o: o.spec.person or f"everybody in {o.spec.directory_group}"),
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
        Column("MESSAGE", lambda o: o.status.message, wide=True),
    ),
    "Event": (
        _TIME,
        Column("TYPE", lambda o: o.type),
        Column("REASON", lambda o: o.reason),
        Column("OBJECT", lambda o: f"{o.regarding.kind}/{o.regarding.name}" if o.regarding.kind else ""),
        Column("NODE", lambda o: o.node),
        Column("MESSAGE", lambda o: o.message),
        Column("ACTOR", lambda o: o.actor, wide=True),
    ),
    "Cluster": (
        _NAME,
        Column("PROFILE", lambda o: o.spec.profile),
        Column("TIMING", lambda o: _format_timing(o.spec)),
        Column("ID", lambda o: o.status.cluster_id, wide=True),
    ),
}  # fmt: skip
