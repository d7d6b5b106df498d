"""Of two members that reach etcd but not each other, prefer as leader the one whose network link is up."""

from collections.abc import Iterable

from hasys.model.compat import is_link_fault
from hasys.model.placement_records import NodeState
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb


def is_isolated_by_own_link_failure(
    machine: ClusterStateMachine, leader: str, local: str, unreachable: Iterable[str]
) -> bool:
    """Return whether the leader is cut off by its own link failure, according to what it has recorded itself.

    That is the case if it has lost a link that its groups need, member ``local`` has not, and none of the
    ``unreachable`` members is on the leader's side. The records outlast a change of leader, so the leadership does not
    flap.
    """
    if not _has_link_down(machine.node(leader)) or _has_link_down(machine.node(local)):
        return False
    return all(node is None or node.status.state == NodeState.LOST for node in map(machine.node, unreachable))


def _has_link_down(node: pb.Node | None) -> bool:
    """Return whether a link of the node is recorded as down. Lost traffic alone looks the same from both ends."""
    return node is not None and any(is_link_fault(*lost) for lost in node.status.networks.items())
