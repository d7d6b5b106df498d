"""Raise and clear alerts by comparing the observed state of a cluster with the alerts that are open.

The comparison is level-based. It needs no event from the cluster, and it gives the same result after a restart of the
manager, because the open alerts are stored.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hasys.api.schema.adoption_view import is_with_other_manager
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.service_state import has_blocked_writes
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.notifications import manager_event_reasons
from hasys.manager.notifications.incidents import REDUNDANCY_PROBLEMS, problem_reason
from hasys.manager.notifications.planned_work import LIMIT_SECONDS, Work
from hasys.manager.notifications.redundancy import describe_lack, lacks_redundancy
from hasys.manager.notifications.server_story import describe_failover
from hasys.manager.outages.no_quorum_polling import describe_serving_without_quorum
from hasys.manager.outages.tracker import NO_MAJORITY, UNREACHABLE, GroupState, Reachability, TrackedGroup, is_serving
from hasys.model.coded_messages import concat, encode_codes, join_texts, msg
from hasys.model.event_catalog import Severity, format_message
from hasys.model.placement_records import NodeState, Phase
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

STABLE_SECONDS, MAX_DELAY_SECONDS = 4.0, 15.0
"""A change of an open alert is reported once the state is stable, or at the latest after the maximum delay.

The return of a cluster and of its groups thus becomes one message.
"""
GROUP_START_SECONDS = 30.0
"""The return of a cluster waits at most this long for its groups to start."""
NODE_START_SECONDS = 120.0
"""The return of a pair waits at most this long for the node that was lost to be ready, and for redundancy."""
DOWN_ALERT_SECONDS = 60.0
"""A group that has not served for this long is reported even if the cluster has raised no critical event."""
REDUNDANCY_WAIT_SECONDS = 60.0
"""The news that a group serves again waits at most this long for its redundancy."""
UNPROTECTED_SECONDS = LIMIT_SECONDS[Work.DRAIN]
"""A pair records no event for lost redundancy. Its groups are reported after this long, which planned work may take."""
FLAP_COUNT, FLAP_WINDOW_SECONDS, FLAP_STABLE_SECONDS = 5, 300.0, 60.0
"""After this many alerts within the window, a recovery is reported only when it has lasted ``FLAP_STABLE_SECONDS``."""
_MAX_NAMES = 5
"""A message names at most this many groups or members."""
CLUSTER_SUBJECT = ""
"""The subject of alerts about the cluster as a whole. Every other subject is a group name."""

ProblemLookup = Callable[[str, str], Mapping[str, str]]
"""Returns the open problems of a group or a node, as ``IncidentAggregator.troubles`` holds them."""


@dataclass(frozen=True, slots=True)
class Condition:
    """A state that calls for an alert, or the recovery from one."""

    reason: str
    text: str
    cause: str = ""
    node: str = ""
    severity: Severity | None = None
    """Replaces the severity of the reason."""


class ConditionMonitor:
    """Decides when to raise and clear the alerts of one cluster, by comparing its state with the open alerts."""

    def __init__(self) -> None:
        self._pending: dict[str, str] = {}
        self._first_seen = self._last_changed = self._pending_since = 0.0
        """The wait for redundancy renews the first of these, but not the last."""
        self._unprotected_since: dict[str, float] = {}
        self._raised: deque[float] = deque(maxlen=FLAP_COUNT)

    def compute_alert_events(
        self, cluster: WatchedCluster, alerted: list[str], problems_of: ProblemLookup, now: float
    ) -> list[objects.Event]:
        """Return the events that bring the open alerts in line with the observed state, without their time.

        ``alerted`` names the subjects that may have open alerts. ``now`` is in seconds on a monotonic clock.
        """
        if cluster.outages.is_quorum_in_doubt or cluster.outages.is_contact_in_doubt:
            return []
        changes, has_new_alert, is_recovering, was_down = {}, False, False, False
        unprotected = self._track_unprotected_groups(cluster, now)
        for subject in sorted({CLUSTER_SUBJECT, *cluster.outages.groups, *alerted}):
            current = _open_alert_reason(problems := problems_of(subject, ""))
            condition = _next_condition_for_subject(cluster, subject, current, problems)
            is_reported = current or any(problem_reason(key) in REDUNDANCY_PROBLEMS for key in problems)
            if subject in unprotected and not is_reported:
                condition = _describe_unprotected(unprotected[subject])
            if condition is not None and (condition.reason != current or _has_worsened(cluster, condition, problems)):
                changes[subject] = condition
                has_new_alert = has_new_alert or not current
                was_down = was_down or current in (
                    manager_event_reasons.GROUP_DOWN,
                    manager_event_reasons.GROUP_UNKNOWN,
                )
            elif subject and current and not cluster.outages.is_quorum_lost:
                is_recovering = True
        reasons = {subject: change.reason for subject, change in changes.items()}
        is_stable = self._debounce_changes(reasons, now)
        is_recovering = is_recovering or (
            not cluster.outages.is_quorum_lost and manager_event_reasons.GROUP_DOWN in reasons.values()
        )
        awaits_groups = is_recovering and CLUSTER_SUBJECT in changes and now - self._first_seen < GROUP_START_SECONDS
        awaits_node = (
            cluster.outages.is_pair
            and reasons.get(CLUSTER_SUBJECT) in manager_event_reasons.RECOVERIES
            and now - self._pending_since < NODE_START_SECONDS
            and any(_is_lost(problems_of("", node.name)) for node in cluster.state.nodes())
        )
        open_reasons = set(reasons.values()).difference(manager_event_reasons.RECOVERIES)
        awaits_redundancy = (
            open_reasons == {manager_event_reasons.GROUP_NOT_REDUNDANT}
            and now - self._pending_since < (REDUNDANCY_WAIT_SECONDS if was_down else NODE_START_SECONDS)
            and not find_silent_members(cluster)
        )
        if awaits_redundancy:  # A group that moves during this wait must not count as down at once.
            self._first_seen = now
        if not has_new_alert and (awaits_groups or awaits_node or awaits_redundancy or not is_stable):
            return []
        events = [_condition_event(cluster, subject, condition) for subject, condition in changes.items()]
        if cluster.outages.awaits_takeover and all(event.type != Severity.CRITICAL for event in events):
            return []
        if has_new_alert:
            self._raised.append(now)
        self._pending = {}
        return events

    def _track_unprotected_groups(self, cluster: WatchedCluster, now: float) -> dict[str, api.GroupView]:
        """Return the groups of a pair that have lacked redundancy for too long."""
        views = cluster.state.group_views() if cluster.outages.is_pair and not cluster.outages.is_quorum_lost else ()
        lacking = {view.name: view for view in views if lacks_redundancy(view)}
        since = self._unprotected_since = {name: self._unprotected_since.get(name, now) for name in lacking}
        return {name: view for name, view in lacking.items() if now - since[name] >= UNPROTECTED_SECONDS}

    def _debounce_changes(self, changes: dict[str, str], now: float) -> bool:
        """Track the pending changes, and return whether they have been stable for long enough to report."""
        if changes != self._pending:
            if not self._pending:
                self._first_seen = self._pending_since = now
            self._pending, self._last_changed = changes, now
        if not changes:
            return False
        flapping = len(self._raised) == FLAP_COUNT and now - self._raised[0] < FLAP_WINDOW_SECONDS
        if flapping and all(reason in manager_event_reasons.RECOVERIES for reason in changes.values()):
            return now - self._last_changed >= FLAP_STABLE_SECONDS
        return now - self._last_changed >= STABLE_SECONDS or now - self._first_seen >= MAX_DELAY_SECONDS


def describe_cluster_contact(cluster: WatchedCluster) -> str:
    """Describe the manager's current contact with the cluster."""
    if not cluster.outages.is_quorum_lost:
        return msg("alert.cluster_has_majority", "cluster {cluster} has a majority", cluster=cluster.name)
    if cluster.outages.has_survivor:
        if silent := find_silent_members(cluster):
            return msg(
                "alert.node_down",
                "{node} {en_is} down",
                node=_format_names(silent),
                en_is="is" if len(silent) == 1 else "are",
            )
        return msg("alert.pair_split", "the nodes of cluster {cluster} cannot reach each other", cluster=cluster.name)
    if cluster.outages.reachability is Reachability.NO_MAJORITY:
        return msg("alert.cluster_no_majority", "cluster {cluster} has no majority", cluster=cluster.name)
    return msg("alert.cluster_unreachable", "cluster {cluster} is unreachable", cluster=cluster.name)


def describe_group(cluster: WatchedCluster, name: str) -> str:
    """Describe the current state of a group."""
    group, update = cluster.outages.groups.get(name), cluster.state.group(name)
    if cluster.outages.is_quorum_lost:
        if group is not None and group.state is GroupState.UP:
            if cluster.outages.has_survivor and not group.forced:
                return msg("alert.group_running", "{group} is running on {node}", group=name, node=group.holder)
            return describe_serving_without_quorum(name, group.holder, forced=group.forced)
        return (
            msg("alert.group_down", "{group} is down", group=name)
            if _is_confirmed_down(cluster, group)
            else msg("alert.group_unknown", "the state of {group} is unknown", group=name)
        )
    if update is None:
        return msg("alert.group_deleted", "{group} was deleted", group=name)
    if update.view.stopped:
        return msg("alert.group_stopped", "{group} is stopped", group=name)
    return (
        msg("alert.group_running", "{group} is running on {node}", group=name, node=update.view.active)
        if is_serving(update.view)
        else msg("alert.group_down", "{group} is down", group=name)
    )


def _is_confirmed_down(cluster: WatchedCluster, group: TrackedGroup | None) -> bool:
    """Return whether reachable members confirm that the group is down.

    The availability report counts the groups of an unreachable cluster as down, but a message must not claim to know
    that.
    """
    return (
        group is not None
        and group.state is GroupState.DOWN
        and cluster.outages.reachability is Reachability.NO_MAJORITY
    )


def _has_worsened(cluster: WatchedCluster, condition: Condition, problems: Mapping[str, str]) -> bool:
    """Return whether an open warning must be raised again as critical.

    A group must be down for that, because a node that boots also responds for a while without an observation.
    """
    severity = condition.severity or manager_event_reasons.SEVERITIES[condition.reason]
    return (
        severity == Severity.CRITICAL
        and any(
            problem_reason(key) == condition.reason and grade == Severity.WARNING for key, grade in problems.items()
        )
        and any(group.state is GroupState.DOWN and not group.stopped for group in cluster.outages.groups.values())
    )


def _is_lost(problems: Mapping[str, str]) -> bool:
    return any(problem_reason(key) == "NodeLost" for key in problems)


def _open_alert_reason(problems: Mapping[str, str]) -> str:
    return next((reason for key in problems if (reason := problem_reason(key)) in manager_event_reasons.SEVERITIES), "")


def _next_condition_for_subject(
    cluster: WatchedCluster, subject: str, current: str, problems: Mapping[str, str]
) -> Condition | None:
    """Return the condition to report for a subject whose open alert is ``current``. None means no change."""
    if subject == CLUSTER_SUBJECT:
        return _cluster_condition(cluster, current)
    group = cluster.outages.groups.get(subject)
    if not cluster.outages.is_quorum_lost:
        return _group_condition_with_quorum(cluster, subject, current, problems)
    if group is None or group.state is None or (group.stopped and group.state is not GroupState.UP):
        return None
    if cluster.outages.is_taking_over(subject):
        return None
    if cluster.outages.has_survivor and not group.forced:
        return _group_condition_on_survivor(cluster, subject, group)
    text = describe_group(cluster, subject)
    if cluster.outages.has_failed_over(subject):
        text = msg(
            "notification.failed_over",
            "{group} is running on {node} after a failover",
            group=subject,
            node=group.holder,
        )
        return Condition(manager_event_reasons.GROUP_WITHOUT_MAJORITY, text, NO_MAJORITY, group.holder)
    if group.state is GroupState.UP:
        return Condition(manager_event_reasons.GROUP_WITHOUT_MAJORITY, text, node=group.holder)
    if cluster.outages.reachability is Reachability.UNREACHABLE:
        return Condition(manager_event_reasons.GROUP_UNKNOWN, text, UNREACHABLE)
    reason = manager_event_reasons.GROUP_DOWN if group.state is GroupState.DOWN else manager_event_reasons.GROUP_UNKNOWN
    return Condition(reason, text, NO_MAJORITY)


def _group_condition_on_survivor(cluster: WatchedCluster, name: str, group: TrackedGroup) -> Condition:
    update, text = cluster.state.group(name), describe_group(cluster, name)
    view = api.GroupView() if update is None else update.view
    if has_blocked_writes(view):
        text = msg("alert.group_down", "{group} is down", group=name)
        return Condition(manager_event_reasons.GROUP_DOWN, text, get_prose(view, "reason"))
    if group.state is not GroupState.UP:
        return Condition(manager_event_reasons.GROUP_DOWN, text, get_prose(view, "reason") if view.active else "")
    is_first_start = sum(period.state is GroupState.UP for period in group.periods) == 1
    if is_first_start and view.failover.node == group.holder and view.failover.HasField("took"):
        text = describe_failover(name, group.holder, view.failover.took.ToNanoseconds() / 1e9)
    text = msg("alert.no_standby", "{state}. It has no Standby", state=text)
    return Condition(manager_event_reasons.GROUP_WITHOUT_MAJORITY, text, node=group.holder)


def _group_condition_with_quorum(
    cluster: WatchedCluster, name: str, current: str, problems: Mapping[str, str]
) -> Condition | None:
    group, update = cluster.outages.groups.get(name), cluster.state.group(name)
    text = describe_group(cluster, name)
    if group is None or update is None or update.view.stopped or is_with_other_manager(update.view):
        return Condition(manager_event_reasons.GROUP_RECOVERED, text) if current else None
    view, was_serving = update.view, current == manager_event_reasons.GROUP_NOT_REDUNDANT
    if is_serving(view):
        if not current or group.state is not None:  # until then the phase may be the one stored before the outage
            return None
        if lacks_redundancy(view):
            return _describe_unprotected(view)
        if was_serving:
            text = format_message("RedundancyBack", group=name, node=view.active) if view.redundant else text
        return Condition(manager_event_reasons.GROUP_RECOVERED, text, node=view.active)
    expected = group.has_served or view.phase in (Phase.FAILED, Phase.BLOCKED)
    is_reported = any(problem_reason(key) in ("GroupFailed", "GroupBlocked") for key in problems)
    unreported = not is_reported and cluster.outages.downtime_seconds(name) >= DOWN_ALERT_SECONDS
    if (current and not was_serving) or (expected and unreported):
        return Condition(manager_event_reasons.GROUP_DOWN, text, get_prose(view, "reason") or view.phase)
    return None


def _describe_unprotected(view: api.GroupView) -> Condition:
    reason = manager_event_reasons.GROUP_NOT_REDUNDANT
    return Condition(reason, describe_lack(view), get_prose(view, "alone"), view.active)


def find_silent_members(cluster: WatchedCluster) -> list[str]:
    """Return the members that do not respond. With a long detection time, the alert precedes their state Lost."""
    responses = cluster.outages.recent_responses()
    are_responders_known = bool(responses) and "" not in responses
    return [
        node.name
        for node in cluster.state.nodes()
        if node.state == NodeState.LOST
        or (are_responders_known and node.role == "Voter" and node.name not in responses)
    ]


def _cluster_condition(cluster: WatchedCluster, current: str) -> Condition | None:
    outages = cluster.outages
    down = [name for name, group in outages.groups.items() if group.state is GroupState.DOWN and not group.stopped]
    if not outages.is_quorum_lost:
        serving = {view.name for view in cluster.state.group_views() if is_serving(view)}
        down = [name for name in down if name not in serving]
        still_down = (
            msg("alert.groups_still_down", "groups still down: {names}", names=_format_names(down)) if down else ""
        )
        if current == manager_event_reasons.MAJORITY_LOST:
            nodes = cluster.state.nodes()
            are_both_up = len(nodes) == 2 and all(node.state != NodeState.LOST for node in nodes)
            return Condition(
                manager_event_reasons.MAJORITY_RESTORED,
                msg("alert.pair_restored", "both nodes of cluster {cluster} are up again", cluster=cluster.name)
                if outages.is_pair and are_both_up
                else msg("alert.majority_restored", "cluster {cluster} has a majority again", cluster=cluster.name),
                still_down,
            )
        reachable = Condition(
            manager_event_reasons.CLUSTER_REACHABLE,
            msg("alert.cluster_reachable", "cluster {cluster} is reachable again", cluster=cluster.name),
            still_down,
        )
        return reachable if current else None
    if outages.reachability is not Reachability.NO_MAJORITY:
        return Condition(
            manager_event_reasons.CLUSTER_UNREACHABLE,
            describe_cluster_contact(cluster),
            cluster.error or msg("alert.no_server_responds", "no server responds"),
        )
    if outages.has_survivor:  # A group that is down has a critical alert of its own.
        severity = Severity.WARNING if find_silent_members(cluster) else None  # If both respond, both may serve.
        return Condition(manager_event_reasons.MAJORITY_LOST, describe_cluster_contact(cluster), severity=severity)
    moved = list(filter(outages.has_failed_over, outages.groups))
    running = [name for name, group in outages.groups.items() if group.state is GroupState.UP and name not in moved]
    lost = find_silent_members(cluster)
    parts = (  # The server comes first, because an SMS is cut after 90 bytes.
        (lost, msg("alert.members_lost", "no response from {names}", names=_format_names(lost))),
        (down, msg("alert.groups_down", "groups down: {names}", names=_format_names(down))),
        (moved, msg("alert.groups_failed_over", "groups failed over: {names}", names=_format_names(moved))),
        (running, msg("alert.groups_still_running", "groups still running: {names}", names=_format_names(running))),
    )
    cause = join_texts("; ", (text for names, text in parts if names))
    return Condition(manager_event_reasons.MAJORITY_LOST, describe_cluster_contact(cluster), cause)


def _format_names(names: list[str]) -> str:
    shown = ", ".join(sorted(names)[:_MAX_NAMES])
    return shown if len(names) <= _MAX_NAMES else f"{shown}, +{len(names) - _MAX_NAMES}"


def _condition_event(cluster: WatchedCluster, subject: str, condition: Condition) -> objects.Event:
    regarding = objects.Key(kind="Group", name=subject) if subject else objects.Key(kind="Cluster", name=cluster.id)
    message = concat(condition.text, ": ", condition.cause) if condition.cause else condition.text
    severity = condition.severity or manager_event_reasons.SEVERITIES[condition.reason]
    return objects.Event(
        type=str(severity), reason=condition.reason, regarding=regarding,
        node=condition.node, cause=condition.cause, message=message, codes=encode_codes(message, condition.cause),
    )  # fmt: skip
