"""Relate the incidents of one cluster to each other, so that one fault gives one alert and one all-clear.

A warning is *expected* if planned work or an alerted fault explains it, and then counts as Normal. An expected problem
is only deferred: it is alerted as soon as it outlasts its explanation. Only the reasons listed here can be expected.
"""

from collections.abc import Collection, Iterable

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.notifications import manager_event_reasons as observed
from hasys.manager.notifications.alert_conditions import DOWN_ALERT_SECONDS, GROUP_START_SECONDS
from hasys.manager.notifications.incidents import (
    FAILOVER_WAIT_SECONDS,
    QUIET_SECONDS,
    REDUNDANCY_PROBLEMS,
    IncidentAggregator,
    has_come,
    problem_reason,
)
from hasys.manager.notifications.planned_work import LIMIT_SECONDS, SETTLE_SECONDS, Work, begin_work, expire_work
from hasys.manager.notifications.redundancy import lacks_redundancy
from hasys.manager.outages.tracker import GroupState, Reachability, is_serving
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.event_catalog import Severity, format_message
from hasys.model.in_sync_set import NO_TIMELINE
from hasys.model.placement_records import NodeState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

RESYNC_SECONDS = 1800.0
"""The limit for any copy but the first. A group that was redundant before must not stay unprotected in silence."""
ALL_CLEAR_WAIT_SECONDS = 600.0
"""An all-clear waits at most this long for what is about to return. An expected resync adds ``RESYNC_SECONDS``."""

_NODE_FAULTS = ("NodeLost", "NodeNotReady", "InterfaceLost")
_PATH_FAULTS = ("NetworkLost", "PacketsLost")
_LOSS_REPORTS = ("Fenced", "GuardFenced", "NodeWentDown", "CommitsDropped")
"""What a node reports about its absence when it is back."""
_START_PROBLEMS = ("GroupBlocked", "GroupDegraded", "GroupFailed", "StartFailed", "ResourceFailed", "MonitorFailed")
"""What a group may go through while it starts after an outage."""
_FENCING_STEPS = ("FenceStarted", "NodeFenced", "FenceConfirmed")
_COPYING_STATES, _IN_SYNC_STATES = {"Joining", "Copying", "Rewinding"}, {"Writing", "Primary", "InStep"}
_FIRST_COPY_BACKUP = f"/kept-{NO_TIMELINE}-"
"""Marks the files that a first copy may have quarantined, in the events of an agent of 0.4.0. Those have no ID."""


class ClusterIncidents:
    """The incidents and the state of one cluster during one pass of the dispatcher."""

    def __init__(self, cluster: WatchedCluster, aggregators: Collection[IncidentAggregator], now: float) -> None:
        self._cluster, self._aggregators, self._now = cluster, aggregators, now
        self._members = {node.name: node for node in cluster.state.nodes()}
        self._nodes = {item.incident.node: item for item in aggregators if not item.incident.group}
        self._whole = self._nodes.pop("", IncidentAggregator(pb.Incident()))

    # ------------------------------------------------------------ expected events
    def classify_events(self) -> list[IncidentAggregator]:
        """Mark the expected events, and raise the problems that have lost their explanation.

        Return the aggregators that have changed. Nodes come first, because their faults explain those of groups.
        """
        changed = []
        for item in sorted(self._aggregators, key=lambda item: (bool(item.incident.group), bool(item.incident.node))):
            before = dict(item.work)
            self._follow_copy(item)
            expire_work(item.work, self._now)
            expected = [event for event in item.warnings() if self._is_expected(item, event)]
            for event in expected:
                if event.reason == "NodeLost" and Work.STEP in item.work:
                    begin_work(item.work, Work.ABSENCE, self._now)
                item.mark_expected(event)
            overdue = [event for event in item.deferred.values() if not self._may_wait(item, event)]
            for event in overdue:
                item.forget_problem(event)
                if self._must_raise_again(item, event):
                    item.add_event(self._with_current_cause(item, event), 0.0, self._now)
            if expected or overdue or item.work != before:
                changed.append(item)
        return changed

    def _follow_copy(self, item: IncidentAggregator) -> None:
        if not (item.work or item.deferred):
            return
        if self._replica_states(item) & _COPYING_STATES or self._cluster.state.is_volume_syncing(item.incident.group):
            limit = LIMIT_SECONDS[Work.COPY] if Work.CREATION in item.work else RESYNC_SECONDS
            item.work.setdefault(Work.COPY, self._now + limit)
        elif Work.COPY in item.work:
            item.work[Work.COPY] = min(item.work[Work.COPY], self._now + SETTLE_SECONDS)

    def _is_expected(self, item: IncidentAggregator, event: objects.Event) -> bool:
        return self._results_from_work(item, event) or self._results_from_alerted_fault(item, event)

    def _results_from_work(self, item: IncidentAggregator, event: objects.Event) -> bool:
        reason = event.reason
        if reason in (*REDUNDANCY_PROBLEMS, "StandbyDiffers"):
            is_recent = Work.COPY in item.work or self._age(event) < LIMIT_SECONDS[Work.DRAIN]
            is_overdue = not is_recent and item.is_open(event)  # a series of commands must not defer it forever
            has_work = any(other.work for other in (item, self._whole, *self._nodes_of(item)))
            return has_work and not is_overdue and not self._faulty_nodes_of(item)
        if reason in ("FilesSetAside", "DataQuarantined") and not event.id:  # later agents know what is expected
            return _FIRST_COPY_BACKUP in event.message and (Work.CHANGE in item.work or Work.COPY in item.work)
        if reason == "GroupDegraded":  # a resource or monitor that fails has an event of its own
            return Work.MAINTENANCE in item.work or (Work.CHANGE in item.work and self._age(event) < SETTLE_SECONDS)
        if reason == "NodeNotReady":
            return bool(item.work.keys() - {Work.RECOVERY}) and self._age(event) < LIMIT_SECONDS[Work.ABSENCE]
        if reason == "NodeLost":  # a witness cannot announce its shutdown
            return Work.ABSENCE in item.work or (Work.STEP in item.work and self._is_witness(event.node))
        if reason in _PATH_FAULTS:
            return Work.ABSENCE in item.work or Work.SHUTDOWN in item.work
        return (
            reason in (observed.MAJORITY_LOST, observed.GROUP_WITHOUT_MAJORITY, observed.GROUP_DOWN)
            and self._is_peer_rebooting()
        )

    def _is_peer_rebooting(self) -> bool:
        """Return whether the majority is missing only because of a graceful shutdown, and every group serves.

        The node does not wait for the groups that it has handed over, so these get some time to start.
        """
        outages = self._cluster.outages
        leaving = {name for name, node in self._nodes.items() if node.work.get(Work.SHUTDOWN, 0.0) > self._now}
        lost = {name for name, node in self._members.items() if node.state == NodeState.LOST}
        may_start = outages.time_without_majority < DOWN_ALERT_SECONDS
        return (
            outages.reachability is Reachability.NO_MAJORITY
            and len(leaving) == 1
            and lost <= leaving
            and all(
                group.stopped
                or (group.state is GroupState.UP and not group.forced)
                or (may_start and not group.serving)
                for group in outages.groups.values()
            )
        )

    def _results_from_alerted_fault(self, item: IncidentAggregator, event: objects.Event) -> bool:
        reason, node = event.reason, self._nodes.get(event.node)
        is_ending = self._is_in_outage() and not self._cluster.outages.is_quorum_lost
        recovery = self._whole.work.get(Work.RECOVERY)
        if reason in REDUNDANCY_PROBLEMS:
            return self._is_in_outage() or item.has_alerted(observed.GROUP_NOT_REDUNDANT)
        if reason in (*_NODE_FAULTS, *_PATH_FAULTS):
            return is_ending
        if reason == "FailoverStarted":  # the manager may merely have been cut off, unless it saw the group down
            return item.has_alerted(observed.GROUP_DOWN) and is_ending
        if reason in ("RestartOnNode", *_START_PROBLEMS):
            is_starting = item.has_alerted(observed.GROUP_DOWN, observed.GROUP_UNKNOWN) and is_ending
            return is_starting and self._age(event) < GROUP_START_SECONDS
        if (
            reason == "OathSworn"
        ):  # the alert about the group names the override, but a later one belongs to a new outage
            is_past = recovery is not None and self._now - self._age(event) < recovery - SETTLE_SECONDS
            return self._is_in_outage() or is_past
        if reason in ("OathEnded", "OathAdopted"):
            return True  # these end a problem
        was_alerted = node is not None and node.has_alerted("NodeLost")
        if reason in _LOSS_REPORTS:
            if self._is_in_outage() and Severity.CRITICAL in self._whole.alerted.values():
                return True  # A node reports these before the majority is back.
            return is_ending or recovery is not None or was_alerted or (node is not None and Work.RECOVERY in node.work)
        return reason in _FENCING_STEPS and was_alerted

    def _may_wait(self, item: IncidentAggregator, event: objects.Event) -> bool:
        """Return whether a deferred problem still has an explanation."""
        if event.reason in observed.SEVERITIES:
            return self._is_peer_rebooting() if self._cluster.outages.is_quorum_lost else self._is_in_outage()
        if event.reason in REDUNDANCY_PROBLEMS and Work.RECOVERY in item.work:
            return True  # The cluster records the return of redundancy some seconds after the status shows it.
        if event.reason in REDUNDANCY_PROBLEMS and item.has_alerted(event.reason):
            nodes = self._nodes_of(item)
            if self._faulty_nodes_of(item) or any(Work.RECOVERY in node.work for node in nodes):
                return True
        if event.reason in _START_PROBLEMS:
            return self._is_in_outage() or self._results_from_work(item, event)
        return self._is_in_outage() or Work.RECOVERY in self._whole.work or self._is_expected(item, event)

    def _with_current_cause(self, item: IncidentAggregator, event: objects.Event) -> objects.Event:
        """Update a deferred loss of redundancy. The cluster records no event when only the cause changes."""
        view = self._view(item)
        if event.reason == "RedundancyLost" and view.active and (cause := get_prose(view, "alone")):
            event.node = view.active
            set_prose(
                event, message=format_message(event.reason, group=view.name, node=view.active, cause=cause), cause=cause
            )
        return event

    def _must_raise_again(self, item: IncidentAggregator, event: objects.Event) -> bool:
        if event.reason == "PartnerDropped":  # a replica that joins a new primary records no event
            states = self._replica_states(item)
            return (
                not (states <= _IN_SYNC_STATES if states else self._view(item).redundant)
                and not self._view(item).stopped
            )
        if event.reason in REDUNDANCY_PROBLEMS and self._view(item).stopped:
            return False
        # The condition monitor raises its own alerts with their current text, also for a group that stays down.
        return event.reason not in (*observed.SEVERITIES, "FailoverStarted", "RestartOnNode")

    # ------------------------------------------------------------ timing and recipients
    def due(self) -> list[IncidentAggregator]:
        """Return the aggregators whose events are sent now. Alerts that are close in time leave together."""
        times = [
            (item, due)
            for item in self._aggregators
            if (due := item.due_at()) is not None and not self._is_all_clear_early(item)
        ]
        alerts = [
            (item, due) for item, due in times if item.incident.grade != Severity.NORMAL and not item.is_throttled()
        ]
        together = {id(item) for item, _ in alerts}
        is_batch_due = bool(alerts) and has_come(_common_due_time(alerts), self._now)
        return [item for item, due in times if (is_batch_due if id(item) in together else has_come(due, self._now))]

    def _is_all_clear_early(self, item: IncidentAggregator) -> bool:
        """Return whether the item only ends problems, while its group is still down or more is about to return."""
        cleared = {problem_reason(key) for key in item.cleared()}
        if not cleared or item.warnings() or item.has_observation():
            return False
        awaited = [
            other
            for other in self._aggregators
            if other.deferred.keys() & other.alerted.keys() and not self._faulty_nodes_of(other)
        ]
        is_about_node = cleared <= {*_NODE_FAULTS, *_PATH_FAULTS, *REDUNDANCY_PROBLEMS}
        is_awaited = bool(awaited) or self._has_unreported_lack(item.incident.node)
        limit = ALL_CLEAR_WAIT_SECONDS + (RESYNC_SECONDS if is_about_node and is_awaited else 0.0)
        if not 0 <= self._now - item.first < limit:
            return False
        if (view := self._view(item)).name and not (view.stopped or is_serving(view)):
            return True
        if cleared == {"PartnerDropped"} and self._replica_states(item) - _IN_SYNC_STATES - {"Following"}:
            return True  # the event does not identify its replica, and another one is still out of sync
        return is_about_node and (is_awaited or self._is_in_outage())

    def _has_unreported_lack(self, node: str) -> bool:
        """Return whether a group of the node is not redundant, and no all-clear of its own would say when it is."""
        reasons = (*REDUNDANCY_PROBLEMS, *observed.GROUP_ALERTS)
        reported = {item.incident.group for item in self._aggregators if item.has_alerted(*reasons)}
        views = self._cluster.state.group_views()
        return any(node in view.nodes and lacks_redundancy(view) and view.name not in reported for view in views)

    def link_to_node_faults(self, item: IncidentAggregator) -> set[str]:
        """Attribute a group's lost redundancy to the fault of its node, and return the contacts that know of it.

        These contacts need no second alert, unless the problem remains when the node is back.
        """
        whole, reasons = self._whole, {event.reason for event in item.warnings()}
        if reasons == {"NodeLost"} and self._cluster.outages.has_survivor:  # A long detection time delays the event.
            return set(whole.recipients) if whole.has_alerted(observed.MAJORITY_LOST) else set()
        nodes = self._faulty_nodes_of(item)
        consequences = [event for event in item.warnings() if event.reason in REDUNDANCY_PROBLEMS]
        if not nodes or not consequences:
            return set()
        for event in consequences:
            item.defer(event)
        if item.cleared() or len(consequences) < len(item.warnings()):
            return set()
        sources = [node for node in nodes if node.has_alerted(*_NODE_FAULTS)]
        if any(problem_reason(key) in ("FailoverStarted", *REDUNDANCY_PROBLEMS) for key in item.recent):
            sources.append(item)
        return {
            contact
            for source in sources
            if source.told is not None and 0 <= self._now - source.told < SETTLE_SECONDS
            for contact in source.recipients
        }

    # ------------------------------------------------------------ state
    def _is_in_outage(self) -> bool:
        return any(problem_reason(key) in observed.CLUSTER_ALERTS for key in self._whole.troubles)

    def _age(self, event: objects.Event) -> float:
        return float(self._now + self._cluster.clock_skew - event.time.ToNanoseconds() / 1e9)

    def _view(self, item: IncidentAggregator) -> api.GroupView:
        update = self._cluster.state.group(item.incident.group)
        return api.GroupView() if update is None else update.view

    def _replica_states(self, item: IncidentAggregator) -> set[str]:
        resources = self._view(item).resources
        directories = {replica.state for resource in resources for replica in resource.copies}
        return directories | {replica.state for resource in resources for replica in resource.database.replicas}

    def _is_witness(self, name: str) -> bool:
        return name in self._members and self._members[name].role == "Witness"

    def _nodes_of(self, item: IncidentAggregator) -> list[IncidentAggregator]:
        """Return the aggregators of the members on which a group's redundancy depends: its nodes and the voters."""
        own = self._view(item).nodes
        return [
            node
            for name, node in self._nodes.items()
            if name in self._members and (name in own or self._members[name].role != "Observer")
        ]

    def _faulty_nodes_of(self, item: IncidentAggregator) -> list[IncidentAggregator]:
        return [node for node in self._nodes_of(item) if node.has_unexpected(*_NODE_FAULTS)]


def _common_due_time(alerts: Iterable[tuple[IncidentAggregator, float]]) -> float:
    """Return when a batch of alerts is due. An outage waits for nothing, and a failover only for other failovers."""
    times, failovers = [], []
    for item, due in alerts:
        if item.has_observation():
            return due
        times.append(due)
        if item.failover_at is not None:
            failovers.append((item.failover_at + FAILOVER_WAIT_SECONDS, due))
    if failovers:
        return min(*(limit for limit, _ in failovers), max(due for _, due in failovers))
    return min(max(times), min(times) + QUIET_SECONDS)
