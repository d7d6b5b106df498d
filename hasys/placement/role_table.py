"""The role table, which maps the situation of a group and its failover policy to an outcome.

Every automatic move of a group is a row of this table. The tests check it cell by cell, and the reference page is
generated from it. Operators' commands bypass the table, so neither Manual nor a pause stops them.
"""

import math
from enum import StrEnum

from hasys.model.cluster_view import ClusterView, Group, Resource
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.monitor_failures import MonitorAction
from hasys.model.network_faults import SEVERE_LEVEL
from hasys.model.placement_records import NodeState, Phase, ResourceState
from hasys.placement import failover_limits, group_rules, maintenance, network_fault_failover, node_selection
from hasys.placement.node_conditions import DISK_NOT_WRITABLE, STORE_UNREACHABLE, condition_of


class GroupSituation(StrEnum):
    """The situation of a group on its assigned node. The first member that applies, in this order, counts."""

    DELETING = "the group is being deleted"
    STOPPED = "an operator stopped the group"
    NOBODY = "no node is assigned"
    LOST = "the node is lost, or receives nothing"
    MISPLACED = "a placement rule of the group forbids the node"
    GAVE_UP = "the node's guard has fenced the group"
    LEAVING = "the node is drained, is shutting down, or is no longer a candidate"
    CUT_OFF = "the node reaches no host on the group's network, and another node is better connected"
    NO_GATEWAY = "the node cannot reach the gateway, but another node can"
    NO_DISK = "the disk of the node's store or of a volume is not writable, and another node can take the group"
    IDLE = (
        "the node is not Ready or its store is unreachable, it has started nothing, and another node can take the group"
    )
    FAILED = "a resource failed on the node after its local restarts"
    HALTED = "a monitor with action Stop failed on the node"
    UNFIT = "a monitor with action Failover failed on the node"
    SERVING = "nothing is wrong"


class AutomationPolicy(StrEnum):
    """How much may happen to a group without an operator."""

    AUTO = "Auto"
    MANUAL = "Manual"
    LIMITED = "failover limit reached"
    PAUSED = "paused"


class Outcome(StrEnum):
    """The action that is taken for a group."""

    STAY = "stays on its node"
    PLACE = "starts on the preferred node that is Ready"
    FAIL_OVER = "fails over immediately"
    RESTART = "restarts on the node if it is Ready, otherwise on another node"
    RESTART_HERE = "restarts on the node once it is Ready"
    RETREAT = "moves to a node where it has not failed; without such a node it is retried with backoff"
    EVADE = "moves to a node where neither it nor a monitor has failed; without such a node it stays, Degraded"
    HALT = "stops gracefully and is paused until the operator resumes it"
    STAY_UNFIT = "stays, Degraded, until the operator moves it"
    MOVE = "stops gracefully, then starts on another node"
    ESCAPE = "stops gracefully with a short timeout, then starts on another node"
    YIELD = "stops gracefully, then starts on a node that its rules allow; without such a node it stays stopped"
    STOP = "stops gracefully"
    BLOCK = "waits for the operator"


IDLE_TIMEOUT_SECONDS = 5.0
"""The time within which an unhealthy node must begin to start a group that was assigned to it."""

S, O = GroupSituation, Outcome  # noqa: E741

# The columns are AUTO, MANUAL, LIMITED and PAUSED. A group that has reached its failover limit is temporarily treated
# as Manual.
_ROWS: dict[GroupSituation, tuple[Outcome, Outcome, Outcome, Outcome]] = {
    S.DELETING: (O.STOP, O.STOP, O.STOP, O.STOP),
    S.STOPPED: (O.BLOCK, O.BLOCK, O.BLOCK, O.BLOCK),
    S.NOBODY: (O.PLACE, O.PLACE, O.PLACE, O.BLOCK),
    S.LOST: (O.FAIL_OVER, O.BLOCK, O.BLOCK, O.BLOCK),
    # Manual and the limit restrict the response to a fault, and a rule is none.
    S.MISPLACED: (O.YIELD, O.YIELD, O.YIELD, O.STAY_UNFIT),
    S.GAVE_UP: (O.RESTART, O.RESTART_HERE, O.RESTART_HERE, O.BLOCK),
    # Draining and shutting down a node are commands, so neither Manual nor a pause blocks them.
    S.LEAVING: (O.MOVE, O.MOVE, O.MOVE, O.MOVE),
    S.CUT_OFF: (O.ESCAPE, O.BLOCK, O.BLOCK, O.BLOCK),
    S.NO_GATEWAY: (O.MOVE, O.BLOCK, O.BLOCK, O.BLOCK),
    S.NO_DISK: (O.MOVE, O.STAY_UNFIT, O.STAY_UNFIT, O.STAY_UNFIT),
    S.IDLE: (O.FAIL_OVER, O.BLOCK, O.BLOCK, O.BLOCK),
    S.FAILED: (O.RETREAT, O.BLOCK, O.BLOCK, O.BLOCK),
    # A failed monitor on a serving node never causes the group to serve less than it does.
    S.HALTED: (O.HALT, O.HALT, O.HALT, O.STAY_UNFIT),
    S.UNFIT: (O.EVADE, O.STAY_UNFIT, O.STAY_UNFIT, O.STAY_UNFIT),
    S.SERVING: (O.STAY, O.STAY, O.STAY, O.STAY),
}
ROLE_TABLE: dict[tuple[GroupSituation, AutomationPolicy], Outcome] = {
    (situation, policy): outcome
    for situation, outcomes in _ROWS.items()
    for policy, outcome in zip(AutomationPolicy, outcomes, strict=True)
}
"""The outcome for every combination of a situation and a policy."""

FAULT_SITUATIONS = frozenset({S.LOST, S.GAVE_UP, S.CUT_OFF, S.NO_GATEWAY, S.NO_DISK, S.IDLE, S.FAILED, S.UNFIT})
"""The situations in which a move to another node is a failover, and so counts towards the group's limit."""


def automation_policy_of(group: Group, view: ClusterView) -> AutomationPolicy:
    """Return the group's policy.

    A pause or maintenance mode overrides the failover mode, which in turn overrides the failover limit.
    """
    if group.record.paused or maintenance.explain_maintenance(group, view):
        return AutomationPolicy.PAUSED
    if group.manual:
        return AutomationPolicy.MANUAL
    return AutomationPolicy.LIMITED if failover_limits.is_limit_reached(group, view) else AutomationPolicy.AUTO


def situation_of(group: Group, view: ClusterView) -> tuple[GroupSituation, str]:
    """Return the group's situation, and a description of its cause for the event history."""
    holder = group.assignment.node
    if group.deleting:
        return GroupSituation.DELETING, msg("placement.deleted", "the group was deleted")
    if not holder:
        return (GroupSituation.STOPPED if group.assignment.stopped else GroupSituation.NOBODY), ""
    node = view.nodes.get(holder)
    if node is None:
        return GroupSituation.LEAVING, msg("placement.node_not_member", "{node} is not a member", node=holder)
    condition = condition_of(node, view)
    if condition.is_lost:
        return GroupSituation.LOST, msg(
            "placement.node_lost", "{node} is lost: {reason}", node=holder, reason=condition.reason
        )
    violation = group_rules.explain_violation(group, view)
    if violation and automation_policy_of(group, view) is not AutomationPolicy.PAUSED:
        return GroupSituation.MISPLACED, violation
    if node.seen.released.get(group.name, 0) >= group.assignment.epoch:
        return GroupSituation.GAVE_UP, msg(
            "placement.fenced_by_guard", "fenced by the guard of {node}", node=holder
        ) + (concat(": ", node.seen.message) if node.seen.message else "")
    if group.find_candidate(holder) is None:
        return GroupSituation.LEAVING, msg(
            "placement.node_removed_from_group", "{node} is no longer a node of the group", node=holder
        )
    if node.is_leaving:
        return GroupSituation.LEAVING, msg(
            "placement.node_drained", "{node} is drained", node=holder
        ) if node.record.drained else msg("placement.node_shutting_down", "{node} is shutting down", node=holder)
    fault = network_fault_failover.holder_fault_requiring_move(group, view)
    if fault is not None and view.now >= network_fault_failover.peer_fault_report_deadline(group, fault, view):
        eligible = node_selection.eligible_nodes(group, view, without=[holder])
        if network_fault_failover.find_better_nodes(group, fault, eligible, view):
            situation = GroupSituation.CUT_OFF if fault.fault >= SEVERE_LEVEL else GroupSituation.NO_GATEWAY
            return situation, concat(holder, ": ", fault.text)
    if node.seen.disk_failed and node_selection.eligible_nodes(group, view, without=[holder]):
        return GroupSituation.NO_DISK, concat(holder, ": ", node.seen.message or DISK_NOT_WRITABLE)
    if (diskless := _describe_diskless_volumes(group)) and node_selection.eligible_nodes(group, view, without=[holder]):
        return GroupSituation.NO_DISK, concat(holder, ": ", diskless)
    if view.now >= start_attempt_deadline(group, view) and node_selection.eligible_nodes(group, view, without=[holder]):
        return GroupSituation.IDLE, msg(
            "placement.start_not_begun",
            "{node} has not begun to start the group: {reason}",
            node=holder,
            reason=condition.reason or STORE_UNREACHABLE,
        )
    failure = describe_failed_vital_resources(group)
    if failure:
        return GroupSituation.FAILED, failure
    halted = group.describe_monitor_failures(holder, MonitorAction.STOP)
    if halted:
        return GroupSituation.HALTED, halted
    unfit = group.describe_monitor_failures(holder)
    if unfit:
        return GroupSituation.UNFIT, unfit
    if violation:  # A paused group stays, so a drain or a fault of its node matters more.
        return GroupSituation.MISPLACED, violation
    return GroupSituation.SERVING, ""


def _describe_diskless_volumes(group: Group) -> str:
    """Describe the volumes that run on their peer's disk alone, and can move there.

    Until they do, the record names this node's replica as current, although it misses every write.
    """
    parts = [
        concat(resource.name, ": ", resource.message)
        for resource in group.resources
        if resource.degraded
        and resource.name in group.volumes
        and resource.state is ResourceState.RUNNING
        and group.is_resource_report_current(resource)
        and (record := group.record.copies.get(resource.name))
        and record.partner
    ]
    return join_texts("; ", parts) if parts and not group.disk_busy_reason else ""


def start_attempt_deadline(group: Group, view: ClusterView) -> float:
    """Return the time by which the group's node must begin to start it.

    The result is infinite if the node is able to receive its assignment, or has already acted on it.
    """
    node = view.nodes.get(group.assignment.node)
    has_begun = group.phase not in (Phase.STARTING, Phase.FAILING_OVER) or any(
        map(group.is_resource_report_current, group.resources)
    )
    if node is None or has_begun or group.is_moving:
        return math.inf
    state = condition_of(node, view).state
    if state is not NodeState.NOT_READY and (node.seen.connected or state is not NodeState.READY):
        return math.inf
    since = (view.leader_since, group.seen.epoch_since, node.seen.state_since, node.seen.connected_since)
    return max(moment for moment in since if moment is not None) + IDLE_TIMEOUT_SECONDS


def list_failed_vital_resources(group: Group) -> list[Resource]:
    """Return the vital resources that have failed at the current epoch and attempt."""
    return [
        resource
        for resource in group.resources
        if resource.essential
        and not resource.deleting
        and resource.state is ResourceState.FAILED
        and group.is_resource_report_current(resource)
    ]


def describe_failed_vital_resources(group: Group) -> str:
    """Describe those resources, or return "" if there are none."""
    parts = [
        msg("placement.resource_failed", "{resource} failed on {node}", resource=resource.name, node=resource.node)
        + (concat(": ", resource.message) if resource.message else "")
        for resource in list_failed_vital_resources(group)
    ]
    return join_texts("; ", parts)
