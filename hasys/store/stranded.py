"""Of two members that reach etcd and not each other, the one that has a link shall lead."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.networks import is_of_link
from hasys.model.records import NodeState
from hasys.store.machine import Machine
from hasys.v1 import objects_pb2 as pb


def is_stranded(machine: Machine, leader: str, me: str, unheard: Iterable[str]) -> bool:
    """By what that leader has recorded itself: it has lost a link that its groups need, this member has not, and
    none of the ``unheard`` is on its side. Records outlast a change of leader: the lead does not go to and fro."""
    if not _is_unplugged(machine.node(leader)) or _is_unplugged(machine.node(me)):
        return False
    return all(node is None or node.status.state == NodeState.LOST for node in map(machine.node, unheard))


def _is_unplugged(node: pb.Node | None) -> bool:
    """Silence proves nothing: it looks the same from both ends."""
    return node is not None and any(is_of_link(*lost) for lost in node.status.networks.items())
