"""Builders for the cluster events and incidents that the notification tests use."""

import itertools

from hasys.manager.notifications.incidents import IncidentAggregator
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model import event_catalog
from hasys.v1 import objects_pb2 as objects

MONDAY = 1_766_966_400.0
"""The Unix time of Monday, 2025-12-29 00:00 UTC."""
_event_numbers = itertools.count(1)


def event(reason: str, at: float = MONDAY, group: str = "web", node: str = "n1", **fields: object) -> objects.Event:
    """Build an event from its catalog entry. ``fields`` overrides the values in the message template."""
    values = {"cause": "", "previous": "n1", "resource": "db", "interface": "eth0", "address": "192.0.2.1", **fields}
    result = objects.Event(
        reason=reason, type=str(event_catalog.get_reason(reason).severity), node=node, cause=str(values["cause"])
    )
    result.message = event_catalog.format_message(reason, group=group, node=node, **values).removesuffix(": ")
    kind = "Node" if reason.startswith(("Node", "Interface", "Network")) else "Group"
    if reason.startswith(("Monitor", "Resource")):
        result.regarding.kind, result.regarding.group, result.regarding.name = "Monitor", group, str(values["resource"])
    else:
        result.regarding.kind, result.regarding.name = kind, node if kind == "Node" else group
    result.metadata.name = f"e{next(_event_numbers)}"
    result.time.FromNanoseconds(int(at * 1e9))
    return result


def failover(at: float = MONDAY, group: str = "web", target: str = "n2") -> list[objects.Event]:
    """Build the events of a successful failover."""
    return [
        event("FailoverStarted", at, group, target, cause="n1 is lost"),
        event("GroupGranted", at + 0.2, group, target, cause="the lease of n1 has ended"),
        event("GroupRunning", at + 1.4, group, target),
    ]


def incident(*source_events: objects.Event, cluster: str = "c1", labels: dict[str, str] | None = None) -> pb.Incident:
    """Aggregate events that all concern the same group or node into an incident."""
    subject = source_events[0].regarding
    group = subject.group or (subject.name if subject.kind == "Group" else "")
    aggregator = IncidentAggregator(
        pb.Incident(cluster=cluster, cluster_name="factory", group=group, node="" if group else subject.name)
    )
    for item in source_events:
        aggregator.add_event(item, 0.0, item.time.ToNanoseconds() / 1e9)
    aggregator.incident.labels.update(labels or {})
    return aggregator.incident
