"""The JSON documents that scripts and the support bundle rely on (see docs/reference/json.md)."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from hasys.api.schema.proofs import is_proven
from hasys.api.schema.protobuf_time_conversion import format_duration, format_elapsed, format_time, seconds
from hasys.api.schema.reasons import group_reason, redundancy_reason
from hasys.model.message_codes import Reason
from hasys.model.two_node_assumptions import assumption_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb


def pick_fields(message: Message, *fields: str) -> dict[str, Any]:
    """Return the given fields of a protobuf message, keyed by their JSON names."""
    descriptors = message.DESCRIPTOR.fields_by_name
    return {descriptors[field].json_name: getattr(message, field) for field in fields}


def drill_json(report: pb.DrillReport) -> dict[str, Any]:
    """Return the JSON representation of a drill report."""
    return {
        "proven": not report.trouble,
        "trouble": report.trouble,
        "groups": list(report.groups),
        "node": report.node,
        "began": format_time(report.began) if report.HasField("began") else None,
        "seconds": seconds(report.took),
        "dataAge": seconds(report.data_age) if report.HasField("data_age") else None,
        **({"keptUntil": format_time(report.kept_until)} if report.HasField("kept_until") else {}),
        "steps": [
            {
                "group": step.group, "kind": step.kind, "name": step.name, "outcome": step.outcome,
                "seconds": seconds(step.took), "message": step.message,
            }
            for step in report.steps
        ],
    }  # fmt: skip


def proofs_json(proof: api.ProofView) -> list[dict[str, Any]]:
    """Return the JSON representation of a group's proofs."""
    return [
        {
            "node": result.node, "time": format_time(result.time), "method": result.method, "outcome": result.outcome,
            "trouble": result.trouble, "url": result.url, "reaches": list(result.reaches), "proven": is_proven(result),
        }
        for result in proof.results
    ]  # fmt: skip


def status_json(status: api.StatusResponse) -> dict[str, Any]:
    """Return the status in the JSON form that scripts rely on (see docs/reference/json.md).

    Keys may be added, but existing keys must not be renamed.
    """
    return {
        "cluster": _cluster_json(status.cluster),
        "nodes": [_node_json(node) for node in status.nodes],
        "groups": [_group_json(group) for group in status.groups],
    }


def _cluster_json(cluster: api.ClusterView) -> dict[str, Any]:
    return {
        **pick_fields(
            cluster,
            "name",
            "leader",
            "term",
            "quorum",
            "voters",
            "profile",
            "policy",
            "policy_change",
            "absent_voter",
            "last_node",
            "home",
            "rival",
            "heir",
            "behind",
            "member",
            "observed",
        ),
        "assumption": assumption_of(cluster.policy, cluster.arbiter),
        "failoverBound": format_failover_bound(cluster),
        "detection": {
            "interval": format_duration(cluster.detection.interval) if cluster.HasField("detection") else "",
            "misses": cluster.detection.misses,
            "time": format_duration(cluster.detection_time) if cluster.HasField("detection_time") else "",
        },
        "unfinishedCommands": [
            {
                **pick_fields(item, "name", "group", "command", "remedy", "host", "interrupted"),
                "since": format_time(item.since),
            }
            for item in cluster.unfinished_commands
        ],
        "time": format_time(cluster.time),
    }


def format_failover_bound(view: api.ClusterView | api.GroupView) -> str:
    """Return the upper bound on the failover time, or "" if it is unknown because the answering member is not the
    leader.
    """
    return format_duration(view.failover_bound) if view.HasField("failover_bound") else ""


def _node_json(node: api.NodeView) -> dict[str, Any]:
    return {
        **pick_fields(node, "name", "role", "site", "state"),
        "lease": pick_fields(node.lease, "valid", "epoch"),
        "version": node.version,
        "guard": {"armed": node.guard.armed, "watchdog": node.guard.watchdog or "none"},
        "message": node.message or node.guard.message,
        "messageCode": node.message_code,
        "lostSince": format_time(node.lost_since) if node.HasField("lost_since") else "",
        "cut": list(node.cut),
        "addresses": list(node.addresses),
        **({"figures": _metrics_json(node.figures)} if node.HasField("figures") else {}),
        "networks": dict(node.networks),
        **({"virtualPlatform": node.virtual_platform} if node.virtual_platform else {}),
        **({"maintenance": node.maintenance} if node.maintenance else {}),
        "certificateEnds": format_time(node.certificate_ends) if node.HasField("certificate_ends") else "",
    }


def _metrics_json(metrics: mpb.NodeFigures) -> dict[str, Any]:
    """Return a node's live metrics. CPU and memory usage are in percent, and traffic is in bytes per second."""
    host = metrics.host
    return {
        "cpu": round(metrics.cpu, 1),
        "memory": round(metrics.memory, 1),
        "processes": metrics.processes,
        "traffic": {
            name: {"received": round(traffic.received), "sent": round(traffic.sent)}
            for name, traffic in sorted(metrics.traffic.items())
        },
        "monitors": [
            {"group": m.group, "name": m.name, "value": round(m.value, 3), "unit": m.unit} for m in metrics.monitors
        ],
        "connections": [{"group": c.group, "address": c.address, "count": c.count} for c in metrics.connections],
        "host": {
            **pick_fields(host, "model", "os", "kernel", "processor", "processors", "memory"),
            "uptime": format_duration(host.uptime),
        },
        "own": [_process_json(process) for process in metrics.own],
        "time": format_time(metrics.time),
    }  # fmt: skip


def _process_json(process: mpb.OwnProcess) -> dict[str, Any]:
    """Return one of hasys's own processes. Memory is in bytes, and a pid of 0 means that the process is not running."""
    return {
        **pick_fields(process, "role", "pid"),
        "uptime": format_duration(process.uptime),
        **pick_fields(process, "restarts", "memory"),
    }


def _group_json(group: api.GroupView) -> dict[str, Any]:
    return {
        **pick_fields(group, "name", "mode", "failover_mode", "paused", "active", "epoch", "phase"),
        "failoverBound": format_failover_bound(group),
        **pick_fields(group, "redundant", "reason", "stopped"),
        "since": format_time(group.since) if group.HasField("since") else "",
        "pausedUntil": format_time(group.paused_until) if group.HasField("paused_until") else "",
        "planned": [
            {
                **pick_fields(planned, "operation", "type", "node"),
                "at": format_time(planned.at),
                **pick_fields(planned, "actor", "reason"),
            }
            for planned in group.planned
        ],
        "addresses": list(group.addresses),
        "labels": dict(sorted(group.labels.items())),
        "nodes": dict(sorted(group.nodes.items())),
        "hindered": dict(sorted(group.hindered.items())),
        "alone": group.alone,
        "typedReason": _reason_json(group_reason(group)),
        "typedAlone": _reason_json(redundancy_reason(group)),
        **({"startsIn": format_duration(group.starts_in)} if group.HasField("starts_in") else {}),
        **({"failover": _failover_json(group.failover)} if group.HasField("failover") else {}),
        **(pick_fields(group, "maintenance", "in_maintenance") if group.in_maintenance else {}),
        **({"differences": dict(sorted(group.differences.items()))} if group.differences else {}),
        **({"onlyDifferences": True} if group.only_differences else {}),
        **({"divergedWrites": [*map(_diverged_json, group.diverged_writes)]} if group.diverged_writes else {}),
        **({"notableDifferences": group.notable_differences} if group.notable_differences else {}),
        **({"uncompared": list(group.uncompared)} if group.uncompared else {}),
        **({"drill": drill_json(group.drill)} if group.HasField("drill") else {}),
        **({"sandbox": drill_json(group.sandbox)} if group.HasField("sandbox") else {}),
        **({"proofs": proofs_json(group.proof)} if group.HasField("proof") else {}),
        **({"backup": group_backup_json(group.backup)} if group.HasField("backup") else {}),
        **({"drillOverdue": True} if group.drill_overdue else {}),
        "resources": [_resource_json(resource) for resource in group.resources],
        "monitors": _monitors_json(group.monitors),
        **({"seats": [_instance_json(instance) for instance in group.seats]} if group.seats else {}),
    }


def _diverged_json(writes: pb.DivergedWrites) -> dict[str, Any]:
    return {
        **pick_fields(writes, "id", "node", "kind", "commits"),
        "resources": list(writes.resources),
        "since": format_time(writes.since) if writes.HasField("since") else "",
        "found": format_time(writes.found),
    }


def _reason_json(reason: Reason) -> dict[str, Any]:
    return {"kind": str(reason.kind), "nodes": list(reason.nodes)}


def _failover_json(failover: api.FailoverView) -> dict[str, Any]:
    took = format_duration(failover.took) if failover.HasField("took") else ""
    return {"node": failover.node, "time": format_time(failover.time), "took": took}


def _monitors_json(monitors: Iterable[api.MonitorView]) -> list[dict[str, Any]]:
    return [pick_fields(m, "name", "watches", "node", "state", "message", "action") for m in monitors]


def _instance_json(instance: api.SeatView) -> dict[str, Any]:
    """Return the JSON representation of a farm instance."""
    return {
        **pick_fields(instance, "node", "phase", "percent", "weight", "relay", "why"),
        "resources": [_resource_json(resource) for resource in instance.resources],
        "monitors": _monitors_json(instance.monitors),
    }


def _resource_json(resource: api.ResourceView) -> dict[str, Any]:
    replicas = [replica_json(replica) for replica in resource.copies]
    return (
        pick_fields(resource, "kind", "name", "node", "state", "message")
        | ({"copies": replicas} if replicas else {})
        | ({"database": database_json(resource.database)} if resource.HasField("database") else {})
    )


def database_json(database: api.DatabaseView) -> dict[str, Any]:
    """Return the JSON representation of a PostgreSQL database. An unknown lag is null."""
    return {
        **pick_fields(database, "primary", "timeline", "replication", "acknowledgements"),
        "synchronousStandbys": list(database.synchronous_standbys),
        "maxLagSeconds": seconds(database.max_lag) if database.HasField("max_lag") else None,
        "replicas": [
            {
                **pick_fields(replica, "node", "state", "message", "can_take_over"),
                "lagBytes": replica.lag.flush_bytes if replica.HasField("lag") else None,
                "replayLagBytes": replica.lag.replay_bytes if replica.HasField("lag") else None,
                "lagSeconds": seconds(replica.lag.time) if replica.HasField("lag") else None,
                "details": MessageToDict(replica.details),
            }
            for replica in database.replicas
        ],
    }


def group_backup_json(view: api.GroupBackupView) -> dict[str, Any]:
    """Return the JSON representation of the settings and the state of a group's backups."""
    spec, status = view.spec, view.status
    return {
        **pick_fields(spec, "repository", "append_only"),
        "every": format_duration(spec.every),
        "keep": format_duration(spec.keep),
        **pick_fields(status, "backup_count", "running", "failure", "warning", "notes"),
        "lastBackup": format_time(status.backups[-1].time) if status.backups else None,
        "nextDue": format_time(status.next_due) if status.HasField("next_due") else None,
        "overdue": view.overdue,
        "notCovered": list(view.not_covered),
    }


def backup_status_json(status: pb.PostgreSQLBackupStatus) -> dict[str, Any]:
    """Return the JSON representation of the backups of a PostgreSQL database."""
    return {
        **pick_fields(status, "has_read_repository", "backup_count", "running", "overdue", "warning"),
        "nextDue": format_time(status.next_due) if status.HasField("next_due") else None,
        "backups": [
            {
                **pick_fields(backup, "label", "type", "timeline", "database_bytes", "stored_bytes"),
                **pick_fields(backup, "in_history", "has_page_errors"),
                "started": format_time(backup.started),
                "finished": format_time(backup.finished),
            }
            for backup in status.backups
        ],
    }


def replica_json(replica: api.CopyView) -> dict[str, Any]:
    """Return the JSON representation of a replica. Sizes are in bytes, and the rate is in bytes per second."""
    return {
        **pick_fields(replica, "node", "state", "why"),
        "since": format_time(replica.since) if replica.HasField("since") else "",
        **pick_fields(replica, "bytes_left", "files_left", "rate", "listed"),
        "timeLeft": format_duration(replica.time_left) if replica.HasField("time_left") else "",
        "stillSince": format_time(replica.still_since) if replica.HasField("still_since") else "",
        "until": format_time(replica.until) if replica.HasField("until") else "",
        "age": format_duration(replica.age) if replica.HasField("age") else "",
        **({"verification": _verification_json(replica.verification)} if replica.HasField("verification") else {}),
    }


def _verification_json(verification: pb.Verification) -> dict[str, Any]:
    return pick_fields(verification, "bytes_done", "bytes_total", "files_done", "rate", "seconds_left", "paused")


def event_json(event: pb.Event) -> dict[str, Any]:
    """Return the JSON representation of an event."""
    return {
        "name": event.metadata.name,
        "time": format_time(event.time),
        **pick_fields(event, "type", "reason"),
        "regarding": pick_fields(event.regarding, "kind", "group", "name"),
        **pick_fields(event, "node", "epoch", "actor", "message", "cause"),
        "duration": format_elapsed(event.duration),
        "clock": event.clock,
        "id": event.id,
    }


_JSON_LIST_FIELDS: Mapping[str, tuple[str, ...]] = {
    "interfaces": ("name", "link", "speed", "mac", "addresses"),
    "disks": (
        "path", "stable", "kind", "size", "model", "file_system", "label", "uuid", "mounted", "parent",
    ),
    "file_systems": ("point", "source", "type", "size", "free", "writable"),
    "units": ("name", "state"),
    "paths": ("path", "kind", "executable"),
}  # fmt: skip


def inventory_json(inventory: api.InventoryResponse) -> dict[str, Any]:
    """Return the JSON representation of an inventory, as documented in docs/reference/json.md."""
    return {
        "node": inventory.node,
        "time": format_time(inventory.time),
        **{
            _json_name(name): [_inventory_entry_json(entry, fields) for entry in getattr(inventory, name)]
            for name, fields in _JSON_LIST_FIELDS.items()
        },
        "users": list(inventory.users),
        "drbd": list(inventory.drbd),
        "settings": inventory.settings,
        "missing": list(inventory.missing),
    }


def _json_name(name: str) -> str:
    return api.InventoryResponse.DESCRIPTOR.fields_by_name[name].json_name


def _inventory_entry_json(entry: Message, fields: Sequence[str]) -> dict[str, Any]:
    values = pick_fields(entry, *fields)
    return {name: list(value) if name == "addresses" else value for name, value in values.items()}
