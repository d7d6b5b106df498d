"""Determine on which nodes and interfaces a virtual IP is configured."""

from collections.abc import Iterable, Sequence

from hasys.model.network_faults import bgp_interface
from hasys.v1 import objects_pb2 as pb


def applies_to_node(spec: pb.VirtualIPSpec, node: str) -> bool:
    """Return whether the virtual IP is configured on this node when the node runs the group."""
    return not spec.nodes or node in spec.nodes


def is_restricted_to_others(resource: object, node: str) -> bool:
    """Return whether a resource of any kind is a virtual IP that this node never configures."""
    return isinstance(resource, pb.VirtualIP) and not applies_to_node(resource.spec, node)


def interface_on(spec: pb.VirtualIPSpec, node: str) -> str:
    """Return the address's interface on the node, or "" if the spec names none or the node never gets the address."""
    if not applies_to_node(spec, node):
        return ""
    return "lo" if spec.bgp else spec.interface.per_node.get(node, "") or spec.interface.name


def monitored_interface_on(spec: pb.VirtualIPSpec, node: str) -> str:
    """Return the interface whose network faults keep clients from reaching the address on the node, or ""."""
    if spec.bgp and applies_to_node(spec, node):
        return bgp_interface(6 if ":" in spec.address else 4)
    return interface_on(spec, node)


def list_monitored_interfaces(resources: Iterable[object], node: str) -> set[str]:
    """Return the monitored interfaces of the virtual IPs among resources of any kind."""
    addresses = (resource.spec for resource in resources if isinstance(resource, pb.VirtualIP))
    return {interface for spec in addresses if (interface := monitored_interface_on(spec, node))}


def is_network_lost(network: pb.GroupNetwork, lost: Sequence[bool]) -> bool:
    """Return whether a group has lost its network on a node. ``lost`` has an entry for each of its interfaces."""
    return network.lost != pb.GroupNetwork.Never and any(lost) and (all(lost) or network.lost != pb.GroupNetwork.All)


def list_virtual_ips(objects: Iterable[pb.Object], group: str = "") -> list[pb.VirtualIPSpec]:
    """Return the virtual IPs among objects of any kind, or only those of one group."""
    addresses = (obj.virtual_ip for obj in objects if obj.HasField("virtual_ip"))
    return [address.spec for address in addresses if group in ("", address.metadata.group)]
