"""Of two members that reach etcd and not each other, the one that has a link shall lead."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.networks import is_link_fault
from hasys.model.records import NodeState
from hasys.store.machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb


def is_stranded(machine: ClusterStateMachine, leader: str, local: str, unreachable: Iterable[str]) -> bool:
    """By what that leader has recorded itself: it has lost a link that its groups need, this member has not, and
    none of the ``unreachable`` is on its side. Records outlast a change of leader: the lead does not go to and fro."""
    if not _has_link_down(machine.node(leader)) or _has_link_down(machine.node(local)):
        return False
    return all(node is None or node.status.state == NodeState.LOST for node in map(machine.node, unreachable))


def _has_link_down(node: pb.Node | None) -> bool:
    """Silence proves nothing: it looks the same from both ends."""
    return node is not None and any(is_link_fault(*lost) for lost in node.status.networks.items())
