"""On which node a virtual IP lies on which interface."""

from __future__ import annotations

from collections.abc import Iterator

from hasys.v1 import objects_pb2 as pb


def applies_to_node(spec: pb.VirtualIPSpec, node: str) -> bool:
    """Does this node get the address when it has the group?"""
    return not spec.nodes or node in spec.nodes


def interface_on(spec: pb.VirtualIPSpec, node: str) -> str:
    """Empty when the spec names none for it, or the node never gets it."""
    return (spec.interface.per_node.get(node, "") or spec.interface.name) if applies_to_node(spec, node) else ""


def check(spec: pb.VirtualIPSpec, group: pb.Group) -> Iterator[tuple[str, str]]:
    """Fields that do not fit the group, and why."""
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
