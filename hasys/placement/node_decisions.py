"""The reconcile pass for one node, which records its state and clears flags when the node returns."""

from dataclasses import replace

from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.network_faults import FaultLevel, LostTraffic, PathFault, describe_path_fault
from hasys.model.placement_records import NodeState
from hasys.placement import network_fault_failover, post_failover_reboot, switchover_stop_supervisor
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import (
    NO_AGENT,
    NO_KEEP_ALIVE,
    NOT_SEEN_YET,
    has_recent_contact,
    node_loss_deadline,
)

BOOT_SECONDS = 5.0
"""The time by which the guard and the agent of a booting node follow its store."""
SLOW_BOOT_SECONDS = 20.0
"""The same for the agent of a busy node. Only a node without groups gets it, because a failover awaits the record."""
_STATE_EVENTS = {
    NodeState.READY: "NodeReady",
    NodeState.NOT_READY: "NodeNotReady",
    NodeState.LOST: "NodeLost",
}


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Record a change of the node's state, and end a fence confirmation or shutdown once the node is back."""
    node = builder.nodes[name]
    before, seen = node.record, node.seen
    is_reachable = has_recent_contact(node, builder.view)
    # The only voter may not answer a node that is confirmed to be off, so any keep-alive of a new boot must suffice.
    has_booted = builder.view.is_only_voter and seen.last_boot not in ("", before.fence_boot_id)
    if before.fence_confirmed and (is_reachable or has_booted):
        builder.set_node_record(name, replace(before, fence_confirmed=False, fence_boot_id=""))
        builder.add_node_event(name, "FenceCleared")
    if before.shutdown_boot_id and is_reachable and seen.boot_id != before.shutdown_boot_id:
        builder.set_node_record(name, replace(builder.nodes[name].record, shutdown_boot_id=""))
        builder.add_node_event(name, "NodeUndrained", cause=msg("placement.node_restarted", "the node has restarted"))
    if seen.unreachable_addresses is not None and seen.unreachable_addresses != before.cut:
        _record_network_path_changes(builder, name, seen.unreachable_addresses)
    if is_reachable and (seen.watchdog, seen.stays_up) != (before.watchdog, before.stays_up):
        builder.set_node_record(
            name, replace(builder.nodes[name].record, watchdog=seen.watchdog, stays_up=seen.stays_up)
        )
    if is_reachable and seen.agent_alive:
        _record_interface_faults(builder, name)
    post_failover_reboot.reconcile(builder, name)
    condition = builder.get_node_condition(name)
    if node.runs_groups:
        builder.check_deadline_or_schedule(node_loss_deadline(builder.nodes[name], builder.view))
    if condition.state is before.state or condition is NOT_SEEN_YET or _may_be_booting(builder, name):
        return
    builder.set_node_record(name, replace(builder.nodes[name].record, state=condition.state, message=condition.reason))
    if condition is NO_AGENT and before.state is not NodeState.READY:
        return  # The node is starting, and its guard starts before its agent.
    if (
        condition.is_lost
        and before.shutdown_boot_id
        and all(_has_released_or_stopped(name, group) for group in builder.groups.values())
    ):
        builder.add_node_event(name, "NodeStopped")
    elif condition.state in _STATE_EVENTS:
        builder.add_node_event(name, _STATE_EVENTS[condition.state], cause=condition.reason)


def _may_be_booting(builder: DecisionBuilder, name: str) -> bool:
    """Return whether the node of a pair has just made an election possible, and its guard or agent may follow.

    No leader has recorded its absence, so it would be reported as failing at the moment of its return.
    The first reports may also be older. Only the record and the event wait. Placement uses the current condition.
    """
    node, view, condition = builder.nodes[name], builder.view, builder.get_node_condition(name)
    was_shut_down = bool(node.record.shutdown_boot_id) and node.record.state is not NodeState.LOST
    is_silent = condition.reason == NO_KEEP_ALIVE or (condition.is_lost and was_shut_down)
    is_incomplete = condition.state is NodeState.NOT_READY or (is_silent and not node.seen.boot_id)
    is_recorded_as_up = node.record.state is NodeState.READY or was_shut_down
    if not (view.uses_tokens and is_recorded_as_up and node.seen.connected and is_incomplete):
        return False
    may_be_slow = condition is NO_AGENT and all(group.assignment.node != name for group in builder.groups.values())
    return _is_leader_new(builder, SLOW_BOOT_SECONDS if may_be_slow else BOOT_SECONDS)


def _is_leader_new(builder: DecisionBuilder, seconds: float) -> bool:
    return not builder.check_deadline_or_schedule(builder.view.leader_since + seconds)


def _has_released_or_stopped(name: str, group: Group) -> bool:
    """Return whether the node has released the group or has reported all its resources as stopped.

    The reports matter because a new leader was not told of the release.
    """
    assignment = group.assignment
    is_out = name != assignment.previous_node or name not in group.seen.may_hold
    return name != assignment.node and (is_out or not switchover_stop_supervisor.unstopped_resources(group))


def _record_network_path_changes(builder: DecisionBuilder, name: str, cut: tuple[str, ...]) -> None:
    """Record that one of several network paths to the node, or some of its packets, failed or recovered."""
    record = builder.nodes[name].record
    builder.set_node_record(name, replace(record, cut=cut))
    for address in (path for path in cut if path not in record.cut):
        is_total = PathFault.parse(address).kind is LostTraffic.ALL
        builder.add_node_event(name, "NetworkLost" if is_total else "PacketsLost", address=describe_path_fault(address))
    for address in (path for path in record.cut if path not in cut):
        is_total = PathFault.parse(address).kind is LostTraffic.ALL
        builder.add_node_event(name, "NetworkBack" if is_total else "PacketsPass", address=describe_path_fault(address))


def _record_interface_faults(builder: DecisionBuilder, name: str) -> None:
    """Record the node's interface faults and recoveries. A flapping link counts as faulty until it is stable."""
    record = builder.nodes[name].record
    before = record.networks
    faults = {fault.interface: fault for fault in network_fault_failover.conclusive_node_faults(name, builder.view)}
    is_silent = any(fault.fault is FaultLevel.SILENT for fault in faults.values())
    if is_silent and builder.view.uses_tokens and _is_leader_new(builder, BOOT_SECONDS):
        return  # The report may be from before the return of the peer, whose absence no leader has seen.
    current = {
        interface: before.get(interface, "") if fault.fault is FaultLevel.UNSTEADY else fault.text
        for interface, fault in sorted(faults.items())
    }
    current = {interface: text for interface, text in current.items() if text}
    if current == before:
        return
    builder.set_node_record(name, replace(record, networks=current))
    for interface, text in current.items():
        # Only the text is stored, so an upgrade that rewords an existing fault repeats its event once.
        if before.get(interface) != text:
            builder.add_node_event(name, "InterfaceLost", cause=text)
    for interface in before.keys() - current.keys():
        builder.add_node_event(name, "InterfaceBack", interface=interface)
