"""Determine on which nodes and interfaces a virtual IP is configured."""

from __future__ import annotations

from collections.abc import Iterator

from hasys.v1 import objects_pb2 as pb


def applies_to_node(spec: pb.VirtualIPSpec, node: str) -> bool:
    """Return whether the node gets the address when it runs the group."""
    return not spec.nodes or node in spec.nodes


def interface_on(spec: pb.VirtualIPSpec, node: str) -> str:
    """Return the address's interface on the node, or "" if the spec names none or the node never gets the address."""
    return (spec.interface.per_node.get(node, "") or spec.interface.name) if applies_to_node(spec, node) else ""


def check(spec: pb.VirtualIPSpec, group: pb.Group) -> Iterator[tuple[str, str]]:
    """Yield the path and a message for each field that is inconsistent with the group."""
    candidates = [node.name for node in group.spec.nodes]
    candidate_list = ", ".join(candidates)
    for index, node in enumerate(spec.nodes):
        if node not in candidates:
            yield (
                f"spec.nodes[{index}]",
                f"group {group.metadata.name!r} cannot run on {node!r}: only on {candidate_list}",
            )
    if spec.nodes and group.spec.mode == pb.GroupSpec.Farm:
        yield "spec.nodes", "every node of a farm has its address: take it out"
