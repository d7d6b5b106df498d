"""Check virtual IPs against the addresses that the nodes recently reported as their own.

A virtual IP that names no interface gets, on each node, the interface that has an address in the same network. A
virtual IP that a node already has as its own address is refused, because it would be taken from that node.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping

from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import Ref, ref_of
from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.model.placement_records import NodeState
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb


def infer_interfaces(
    objects: Iterable[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics
) -> Iterator[Fault]:
    """Choose a network interface from the nodes' reports for each virtual IP that names none.

    Yield the validation errors. A stored interface is kept.
    """
    for obj, nodes in _vips_without_interface(objects, machine):
        yield from _choose_interface(ref_of(obj), obj.virtual_ip, nodes, metrics)


def nodes_missing_interface_report(
    objects: Iterable[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics
) -> set[str]:
    """Return the ready nodes that have not reported their network interfaces to a new leader yet.

    Only nodes on which an interface must be chosen for a virtual IP are considered.
    """
    missing = {
        node for _, nodes in _vips_without_interface(objects, machine) for node in nodes if metrics.get(node) is None
    }
    return {
        node.node.metadata.name
        for node in (machine.list("Node") if missing else ())
        if node.node.metadata.name in missing and node.node.status.state == NodeState.READY
    }


def _vips_without_interface(
    objects: Iterable[pb.Object], machine: ClusterStateMachine
) -> Iterator[tuple[pb.Object, list[str]]]:
    """Yield each virtual IP that lacks an interface, with the nodes that need one.

    If the stored object has a sufficient interface, copy that into the new object instead.
    """
    objects = list(objects)
    groups = {obj.group.metadata.name: obj.group for obj in objects if obj.HasField("group")}
    for obj in objects:
        if not obj.HasField("virtual_ip") or obj.virtual_ip.spec.HasField("interface") or obj.virtual_ip.spec.bgp:
            continue
        vip = obj.virtual_ip
        group = groups.get(vip.metadata.group) or machine.group(vip.metadata.group)
        nodes = list(vip.spec.nodes) or ([node.name for node in group.spec.nodes] if group is not None else [])
        stored = machine.get(ref_of(obj))
        before = stored.virtual_ip.spec.interface if stored is not None else pb.Interface()
        if before.name or (nodes and before.per_node.keys() >= set(nodes)):
            vip.spec.interface.CopyFrom(before)
            continue
        yield obj, nodes


def _choose_interface(ref: Ref, vip: pb.VirtualIP, nodes: Iterable[str], metrics: StoreMetrics) -> Iterator[Fault]:
    try:
        network = ipaddress.ip_interface(vip.spec.address).network
    except ValueError:
        return  # field validation reports this
    chosen: dict[str, str] = {}
    for node in nodes:
        report = metrics.get(node)
        interfaces = _interfaces_in_network(network, report.addresses) if report is not None else set()
        if len(interfaces) == 1:
            chosen[node] = interfaces.pop()
        else:
            candidates = ", ".join(sorted(interfaces))
            message = (
                msg(
                    "validation.interface_ambiguous",
                    "{node} has several interfaces in {network} ({names}): specify the interface",
                    node=node,
                    network=network,
                    names=candidates,
                )
                if candidates
                else msg(
                    "validation.no_interface_in_network",
                    "{node} has no known interface in {network}: use an address in its network, or specify the "
                    "interface",
                    node=node,
                    network=network,
                )
            )
            yield Fault(ref, "spec.interface", message)
    if len(set(chosen.values())) == 1:
        vip.spec.interface.name = next(iter(chosen.values()))
    elif chosen:
        vip.spec.interface.per_node.update(chosen)


def _interfaces_in_network(
    network: ipaddress.IPv4Network | ipaddress.IPv6Network, addresses: Mapping[str, str]
) -> set[str]:
    """Return the interfaces that have an address in the network."""
    return {interface for address, interface in addresses.items() if ipaddress.ip_address(address) in network}


def check_address_conflicts(
    objects: Iterable[pb.Object], machine: ClusterStateMachine, metrics: StoreMetrics
) -> Iterator[Fault]:
    """Yield a fault for each virtual IP that a node reported as its own address.

    A conflict that has not been reported yet is caught by the node itself.
    """
    new = list(_newly_assigned_vips(objects, machine))
    owners: dict[str, tuple[str, str]] = {}
    for node in machine.list("Node") if new else ():
        report = metrics.get(node.node.metadata.name)
        for address, interface in report.addresses.items() if report is not None else ():
            owners.setdefault(address, (node.node.metadata.name, interface))
    for ref, field, address in new:
        if address in owners:
            node_name, interface = owners[address]
            hint = msg("validation.free_address_hint", "use a free address, or remove it from that node first")
            yield Fault(
                ref,
                field,
                msg(
                    "validation.address_configured_on_node",
                    "{address} is configured on {interface} of {node} outside of hasys: {advice}",
                    address=address,
                    interface=interface,
                    node=node_name,
                    advice=hint,
                ),
            )


def _newly_assigned_vips(objects: Iterable[pb.Object], machine: ClusterStateMachine) -> Iterator[tuple[Ref, str, str]]:
    """Yield the virtual IPs that this input brings to a node for the first time. An adopted one is there already."""
    objects = list(objects)
    adopted = {obj.group.metadata.name for obj in objects if obj.group.status.HasField("adoption")}
    for obj in objects:
        ref = ref_of(obj)
        old = machine.get(ref)
        if ref.kind == "VirtualIP" and old is None and ref.group not in adopted:
            yield ref, "spec.address", strip_prefix_length(obj.virtual_ip.spec.address)
        elif ref.kind == "Group" and old is not None:
            if {n.name for n in obj.group.spec.nodes} <= {n.name for n in old.group.spec.nodes}:
                continue
            for vip in machine.list("VirtualIP", ref.name):
                yield ref, "spec.nodes", strip_prefix_length(vip.virtual_ip.spec.address)
