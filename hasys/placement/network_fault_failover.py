"""Decide whether a network fault should move a group.

A group is affected by the interfaces that its addresses use. It leaves a node only for one with a better network, so a
fault that all nodes share moves nothing. A recovered link is not trusted immediately (``FaultLevel.UNSTEADY``), so that
a flapping link does not drag groups back and forth.
"""

from collections.abc import Iterable

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.network_faults import SEVERE_LEVEL, FaultLevel, InterfaceFault, InterfaceLossPolicy
from hasys.placement.node_conditions import condition_of, last_contact

SETTLE_SECONDS = {FaultLevel.LINK: 0.25, FaultLevel.SILENT: 1.0, FaultLevel.GATEWAY: 1.0}
"""The delay between a node's report of a fault and the move, for each level of fault.

If the fault affects all nodes, the others report it within this time. A link that goes down is reported as soon as the
agent is scheduled, which takes a tenth of a second on a busy node. Each node detects missing responses by counting,
at a different time.
"""


def conclusive_node_faults(node: str, view: ClusterView) -> list[InterfaceFault]:
    """Return the interface faults that the node reports, except those that an outage of its peers explains."""
    info = view.nodes.get(node)
    return [
        fault
        for reported in (info.seen.networks if info else ())
        if (fault := _conclusive_part_of_fault(reported, view)) is not None
    ]


def _conclusive_part_of_fault(reported: InterfaceFault, view: ClusterView) -> InterfaceFault | None:
    """Return the part of a reported interface fault that an outage of the probed peers does not explain, or None.

    Missing responses from members that are down, or have no link themselves, say nothing about the reporting node.
    """
    if reported.fault is not FaultLevel.SILENT or any(_could_answer_probes(name, view) for name in reported.unheard):
        return reported
    if reported.gateway:
        return InterfaceFault(reported.interface, FaultLevel.GATEWAY, reported.text)
    return None


def _could_answer_probes(name: str, view: ClusterView) -> bool:
    info = view.nodes.get(name)
    if info is None or any(fault.fault is FaultLevel.LINK for fault in info.seen.networks):
        return False
    return not condition_of(info, view).is_lost


def fault_affecting_group(group: Group, node: str, view: ClusterView) -> InterfaceFault | None:
    """Return the fault that affects the group on this node under its ``network.lost`` rule, or None."""
    interfaces = group.interfaces.get(node, frozenset())
    if group.lost_networks is InterfaceLossPolicy.NEVER or not interfaces:
        return None
    faults = {}
    for fault in conclusive_node_faults(node, view):
        if fault.interface in interfaces and (group.needs_gateway or fault.fault is not FaultLevel.GATEWAY):
            faults[fault.interface] = fault
    if not faults or (group.lost_networks is InterfaceLossPolicy.ALL and len(faults) < len(interfaces)):
        return None
    pick = min if group.lost_networks is InterfaceLossPolicy.ALL else max
    return pick(faults.values(), key=lambda candidate: (candidate.fault, candidate.interface))


def fault_blocking_all_clients(group: Group, node: str, view: ClusterView) -> InterfaceFault | None:
    """Return the fault that keeps the group from serving any client on this node, or None."""
    fault = fault_affecting_group(group, node, view)
    return fault if fault is not None and fault.fault >= SEVERE_LEVEL else None


def fault_level(group: Group, node: str, view: ClusterView) -> int:
    """Return the level of the group's fault on this node, or 0 if the network is healthy."""
    fault = fault_affecting_group(group, node, view)
    return 0 if fault is None else int(fault.fault)


def holder_fault_requiring_move(group: Group, view: ClusterView) -> InterfaceFault | None:
    """Return the fault on the group's current node if it is a reason to move, otherwise None."""
    fault = fault_affecting_group(group, group.assignment.node, view)
    return fault if fault is not None and fault.fault is not FaultLevel.UNSTEADY else None


def find_better_nodes(group: Group, fault: InterfaceFault, eligible: Iterable[str], view: ClusterView) -> list[str]:
    """Return the eligible nodes whose network would serve the group better than that of its current node."""
    nodes = []
    for node in eligible:
        level = fault_level(group, node, view)
        # Avoids moving back and forth.
        has_failed = fault.fault is FaultLevel.GATEWAY and node in group.record.failures
        if fault.fault is FaultLevel.SILENT and not _is_seen_since_fault(node, group.assignment.node, view):
            continue  # This node may be the one that is cut off, and not declared lost yet.
        if level < fault.fault and level != FaultLevel.UNSTEADY and node != group.assignment.node and not has_failed:
            nodes.append(node)
    return nodes


def _is_seen_since_fault(node: str, holder: str, view: ClusterView) -> bool:
    """Return whether the node has made contact since the holder reported its network fault."""
    reported_at, seen_at = view.nodes[holder].seen.networks_since, last_contact(view.nodes[node], view)
    return reported_at is None or (seen_at is not None and seen_at >= reported_at)


def peer_fault_report_deadline(group: Group, fault: InterfaceFault, view: ClusterView) -> float:
    """Return the time by which the other nodes would have reported the same fault."""
    info = view.nodes[group.assignment.node]
    return (view.leader_since if info.seen.networks_since is None else info.seen.networks_since) + SETTLE_SECONDS[
        fault.fault
    ]
