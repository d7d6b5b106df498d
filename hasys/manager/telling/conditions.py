"""Raises and clears alerts by comparing the observed state of a cluster with the alerts that are open.

The comparison is level-based. It needs no event from the cluster, and it gives the same result after a restart of the
manager, because the open alerts are stored.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hasys.manager.clusters import Cluster
from hasys.manager.outages.probe import describe_held
from hasys.manager.outages.tracker import UNREACHABLE, Contact, State, TrackedGroup, is_serving
from hasys.manager.telling import observed
from hasys.model.events import Grade
from hasys.model.records import NodeState, Phase
from hasys.v1 import objects_pb2 as objects

STABLE, LONGEST_WAIT = 4.0, 15.0
"""A change of an open alert is reported once the state has been stable for a few seconds, so that the return of a
cluster and of its groups is one message. Both values are in seconds."""
DOWN_TOO_LONG = 60.0
"""Seconds after which a group that does not serve is reported even though the cluster has raised no critical event."""
FLAPS, FLAP_WINDOW, FLAP_STABLE = 5, 300.0, 60.0
"""After so many alerts within the window, the recovery is reported only when it has lasted ``FLAP_STABLE`` seconds."""
_NAMED = 5
"""A message names at most this many groups or members."""
CLUSTER = ""
"""The subject of alerts about the cluster as a whole. Every other subject is a group name."""

Troubles = Callable[[str], Mapping[str, str]]
"""Returns the open troubles of a subject, as ``Gathering.troubles`` holds them."""


@dataclass(frozen=True, slots=True)
class Condition:
    """A state that calls for an alert, or the recovery from one."""

    reason: str
    text: str
    cause: str = ""
    node: str = ""


class ConditionMonitor:
    """Decides when the conditions of one cluster are reported."""

    def __init__(self) -> None:
        self._pending: dict[str, str] = {}
        self._first_seen = self._last_changed = 0.0
        self._raised: deque[float] = deque(maxlen=FLAPS)

    def events(self, cluster: Cluster, alerted: list[str], troubles: Troubles, now: float) -> list[objects.Event]:
        """Return the events that bring the open alerts in line with the observed state, without their time.

        ``alerted`` names the subjects that may have open alerts. ``now`` is in seconds on a monotonic clock.
        """
        if cluster.outages.is_undecided:
            return []
        changes, has_new_alert = {}, False
        for subject in sorted({CLUSTER, *cluster.outages.groups, *alerted}):
            current = _open_alert(troubles(subject))
            wanted = _condition(cluster, subject, current, troubles(subject))
            if wanted is not None and wanted.reason != current:
                changes[subject] = wanted
                has_new_alert = has_new_alert or not current
        if not self._is_due({subject: one.reason for subject, one in changes.items()}, now) and not has_new_alert:
            return []
        if has_new_alert:
            self._raised.append(now)
        self._pending = {}
        return [_event(cluster, subject, condition) for subject, condition in changes.items()]

    def _is_due(self, changes: dict[str, str], now: float) -> bool:
        if changes != self._pending:
            self._first_seen = self._first_seen if self._pending else now
            self._pending, self._last_changed = changes, now
        if not changes:
            return False
        flapping = len(self._raised) == FLAPS and now - self._raised[0] < FLAP_WINDOW
        if flapping and all(reason in observed.RECOVERIES for reason in changes.values()):
            return now - self._last_changed >= FLAP_STABLE
        return now - self._last_changed >= STABLE or now - self._first_seen >= LONGEST_WAIT


def describe_cluster(cluster: Cluster) -> str:
    """Describe the manager's current contact with the cluster."""
    if not cluster.outages.is_lost:
        return f"cluster {cluster.name} has a majority"
    if cluster.outages.contact is Contact.NO_MAJORITY:
        return f"cluster {cluster.name} has no majority"
    return f"cluster {cluster.name} is unreachable"


def describe_group(cluster: Cluster, name: str) -> str:
    """Describe the current state of a group."""
    group, news = cluster.outages.groups.get(name), cluster.picture.group(name)
    if cluster.outages.is_lost:
        if group is not None and group.state is State.UP:
            return describe_held(name, group.holder, forced=group.forced)
        return f"{name} is down" if _is_down(cluster, group) else f"the state of {name} is unknown"
    if news is None:
        return f"{name} is deleted"
    if news.view.stopped:
        return f"{name} is stopped"
    return f"{name} runs on {news.view.active}" if is_serving(news.view) else f"{name} is down"


def _is_down(cluster: Cluster, group: TrackedGroup | None) -> bool:
    """The groups of an unreachable cluster count as down in the report, but a message must not claim to know that."""
    return group is not None and group.state is State.DOWN and cluster.outages.contact is Contact.NO_MAJORITY


def _open_alert(troubles: Mapping[str, str]) -> str:
    return next((reason for key in troubles if (reason := key.partition(" ")[0]) in observed.GRADES), "")


def _condition(cluster: Cluster, subject: str, current: str, troubles: Mapping[str, str]) -> Condition | None:
    """Return the condition to report for a subject whose open alert is ``current``. None means no change."""
    if subject == CLUSTER:
        return _cluster_condition(cluster, current)
    group = cluster.outages.groups.get(subject)
    if not cluster.outages.is_lost:
        return _group_with_majority(cluster, subject, current, troubles)
    if group is None or group.state is None or (group.stopped and group.state is not State.UP):
        return None
    text = describe_group(cluster, subject)
    if group.state is State.UP:
        return Condition(observed.GROUP_HELD, text, node=group.holder)
    if cluster.outages.contact is Contact.UNREACHABLE:
        return Condition(observed.GROUP_UNKNOWN, text, UNREACHABLE)
    reason = observed.GROUP_DOWN if group.state is State.DOWN else observed.GROUP_UNKNOWN
    return Condition(reason, text, "the cluster has no majority")


def _group_with_majority(cluster: Cluster, name: str, current: str, troubles: Mapping[str, str]) -> Condition | None:
    group, news = cluster.outages.groups.get(name), cluster.picture.group(name)
    text = describe_group(cluster, name)
    if group is None or news is None or news.view.stopped:
        return Condition(observed.GROUP_RECOVERED, text) if current else None
    view = news.view
    if is_serving(view):
        recovered = current and group.state is None  # until then the phase may be the one stored before the outage
        return Condition(observed.GROUP_RECOVERED, text, node=view.active) if recovered else None
    expected = group.has_served or view.phase in (Phase.FAILED, Phase.BLOCKED)
    unreported = Grade.CRITICAL not in troubles.values() and cluster.outages.down_for(name) >= DOWN_TOO_LONG
    if current or (expected and unreported):
        return Condition(observed.GROUP_DOWN, text, view.reason or view.phase)
    return None


def _cluster_condition(cluster: Cluster, current: str) -> Condition | None:
    outages = cluster.outages
    down = [name for name, group in outages.groups.items() if group.state is State.DOWN and not group.stopped]
    if not outages.is_lost:
        serving = {view.name for view in cluster.picture.views() if is_serving(view)}
        down = [name for name in down if name not in serving]
        still_down = f"groups still down: {_names(down)}" if down else ""
        if current == observed.MAJORITY_LOST:
            return Condition(observed.MAJORITY_RESTORED, f"cluster {cluster.name} has a majority again", still_down)
        reachable = Condition(observed.CLUSTER_HEARD, f"cluster {cluster.name} is reachable again", still_down)
        return reachable if current else None
    if outages.contact is not Contact.NO_MAJORITY:
        return Condition(observed.CLUSTER_SILENT, describe_cluster(cluster), cluster.trouble or "no server answers")
    running = [name for name, group in outages.groups.items() if group.state is State.UP]
    lost = [node.name for node in cluster.picture.nodes() if node.state == NodeState.LOST]
    parts = (("groups down", down), ("groups still running", running), ("members lost", lost))
    cause = "; ".join(f"{label}: {_names(names)}" for label, names in parts if names)
    return Condition(observed.MAJORITY_LOST, describe_cluster(cluster), cause)


def _names(names: list[str]) -> str:
    shown = ", ".join(sorted(names)[:_NAMED])
    return shown if len(names) <= _NAMED else f"{shown}, +{len(names) - _NAMED}"


def _event(cluster: Cluster, subject: str, condition: Condition) -> objects.Event:
    regarding = objects.Key(kind="Group", name=subject) if subject else objects.Key(kind="Cluster", name=cluster.id)
    return objects.Event(
        type=str(observed.GRADES[condition.reason]), reason=condition.reason, regarding=regarding, node=condition.node,
        cause=condition.cause, message=f"{condition.text}: {condition.cause}" if condition.cause else condition.text,
    )  # fmt: skip
