"""Detect a queued incident whose headline is no longer true when its message is finally sent."""

from collections.abc import Mapping

from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.alert_conditions import describe_cluster_contact, describe_group
from hasys.manager.notifications.incidents import PROBLEM_REASONS, headline_event, problem_key
from hasys.manager.outages.tracker import is_serving
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.event_catalog import Severity
from hasys.v1 import objects_pb2 as objects

RESOLVED = msg("alert.resolved", "resolved")
_RUNNING_REASONS = (
    "GroupRunning", "GroupDegraded", "RedundancyLost", "RedundancyBack", "OathAdopted", "MoveTurnedBack",
    manager_event_reasons.GROUP_RECOVERED,
)  # fmt: skip
"""The reasons of the events which state that the group runs on the event's node."""


def current_state_if_outdated(incident: pb.Incident, cluster: WatchedCluster, problems: Mapping[str, str]) -> str:
    """Return the current state if it contradicts the incident's headline, or else an empty string.

    ``problems`` are the open problems of the incident's group or node.
    """
    event = headline_event(incident)
    if event.reason in PROBLEM_REASONS and problem_key(event) not in problems:
        if incident.group and (cluster.outages.is_quorum_lost or cluster.state.group(incident.group) is not None):
            return describe_group(cluster, incident.group)
        return describe_cluster_contact(cluster) if event.reason in manager_event_reasons.CLUSTER_ALERTS else RESOLVED
    if event.reason in manager_event_reasons.SEVERITIES and event.reason not in manager_event_reasons.RECOVERIES:
        return ""  # the condition monitor keeps its open alerts current
    is_from_survivor = bool(event.id) and event.node in cluster.outages.recent_responses()
    if cluster.outages.is_quorum_lost and not is_from_survivor:
        if incident.group:
            return describe_group(cluster, incident.group)
        return describe_cluster_contact(cluster) if event.type == Severity.NORMAL else ""
    return describe_group(cluster, incident.group) if _is_event_node_outdated(event, cluster, incident.group) else ""


def _is_event_node_outdated(event: objects.Event, cluster: WatchedCluster, group: str) -> bool:
    """Return whether the event places the group on a node on which it does not serve now."""
    update = cluster.state.group(group)
    if event.reason not in _RUNNING_REASONS or not event.node or update is None:
        return False
    return not is_serving(update.view) or (not update.view.seats and update.view.active != event.node)
