"""Determine on which nodes and interfaces a virtual IP is configured."""

from __future__ import annotations

from hasys.v1 import objects_pb2 as pb


def applies_to_node(spec: pb.VirtualIPSpec, node: str) -> bool:
    """Return whether the virtual IP is configured on this node when the node runs the group."""
    return not spec.nodes or node in spec.nodes


def interface_on(spec: pb.VirtualIPSpec, node: str) -> str:
    """Return the address's interface on the node, or "" if the spec names none or the node never gets the address."""
    return (spec.interface.per_node.get(node, "") or spec.interface.name) if applies_to_node(spec, node) else ""
