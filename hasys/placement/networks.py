"""What lost networks ask for. Pure.

A group is concerned by the interfaces that its addresses use. A node is left for another one only when that one serves
better; what all nodes have lost moves nothing. What comes back is not trusted at once (``FaultLevel.UNSTEADY``), so that a
bouncing link does not drag groups along.
"""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.networks import SEVERE_LEVEL, FaultLevel, InterfaceFault, LostNetworks
from hasys.model.view import ClusterView, Group
from hasys.placement.conditions import condition_of, last_contact

SETTLE_SECONDS = {FaultLevel.LINK: 0.05, FaultLevel.SILENT: 1.0, FaultLevel.GATEWAY: 1.0}
"""Seconds between a node's word that it lost a network and the move: what struck all nodes at once is told by the
others within this time. A link that goes down is told at once; silence is noticed by counting, by each at its own
time."""


def node_faults(node: str, view: ClusterView) -> list[InterfaceFault]:
    """What is wrong on the node by its own word, as far as that proves something."""
    info = view.nodes.get(node)
    return [
        fault
        for reported in (info.seen.networks if info else ())
        if (fault := _validate_fault(reported, view)) is not None
    ]


def _validate_fault(reported: InterfaceFault, view: ClusterView) -> InterfaceFault | None:
    """Silence of members that are off, or without a link themselves, says nothing about the one who asked them."""
    if reported.fault is not FaultLevel.SILENT or any(_could_answer(name, view) for name in reported.unheard):
        return reported
    if reported.gateway:
        return InterfaceFault(reported.interface, FaultLevel.GATEWAY, reported.text)
    return None


def _could_answer(name: str, view: ClusterView) -> bool:
    info = view.nodes.get(name)
    if info is None or any(fault.fault is FaultLevel.LINK for fault in info.seen.networks):
        return False
    return not condition_of(info, view).is_lost


def group_fault(group: Group, node: str, view: ClusterView) -> InterfaceFault | None:
    """What the group cannot use on the node, by its rule (``network.lost``); None: nothing is wrong."""
    interfaces = group.interfaces.get(node, frozenset())
    if group.lost_networks is LostNetworks.NEVER or not interfaces:
        return None
    faults = {}
    for fault in node_faults(node, view):
        if fault.interface in interfaces and (group.needs_gateway or fault.fault is not FaultLevel.GATEWAY):
            faults[fault.interface] = fault
    if not faults or (group.lost_networks is LostNetworks.ALL and len(faults) < len(interfaces)):
        return None
    pick = min if group.lost_networks is LostNetworks.ALL else max
    return pick(faults.values(), key=lambda candidate: (candidate.fault, candidate.interface))


def severe_fault(group: Group, node: str, view: ClusterView) -> InterfaceFault | None:
    """What keeps anybody from being served by the group on this node."""
    fault = group_fault(group, node, view)
    return fault if fault is not None and fault.fault >= SEVERE_LEVEL else None


def fault_level(group: Group, node: str, view: ClusterView) -> int:
    """How bad it is; 0: well."""
    fault = group_fault(group, node, view)
    return 0 if fault is None else int(fault.fault)


def holder_fault(group: Group, view: ClusterView) -> InterfaceFault | None:
    """What is wrong on the group's node; None: nothing that anybody would leave for."""
    fault = group_fault(group, group.assignment.node, view)
    return fault if fault is not None and fault.fault is not FaultLevel.UNSTEADY else None


def find_better_nodes(group: Group, fault: InterfaceFault, eligible: Iterable[str], view: ClusterView) -> list[str]:
    """Of the nodes that can take the group, those that would serve it better than its present one."""
    nodes = []
    for node in eligible:
        level = fault_level(group, node, view)
        has_failed = fault.fault is FaultLevel.GATEWAY and node in group.record.failures  # there and back, without end
        if fault.fault is FaultLevel.SILENT and not _is_seen_since_fault(node, group.assignment.node, view):
            continue  # it may be the one that is cut off, and only not called lost yet
        if level < fault.fault and level != FaultLevel.UNSTEADY and node != group.assignment.node and not has_failed:
            nodes.append(node)
    return nodes


def _is_seen_since_fault(node: str, holder: str, view: ClusterView) -> bool:
    """After the holder told of its networks."""
    reported_at, seen_at = view.nodes[holder].seen.networks_since, last_contact(view.nodes[node], view)
    return reported_at is None or (seen_at is not None and seen_at >= reported_at)


def settled_at(group: Group, fault: InterfaceFault, view: ClusterView) -> float:
    """When the other nodes have had their time to tell the same."""
    info = view.nodes[group.assignment.node]
    return (view.leader_since if info.seen.networks_since is None else info.seen.networks_since) + SETTLE_SECONDS[
        fault.fault
    ]
