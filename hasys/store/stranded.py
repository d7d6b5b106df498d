"""Of two members that reach etcd and not each other, the one with its networks in order shall lead."""

from __future__ import annotations

from collections.abc import Iterable

from hasys.model.records import NodeState
from hasys.store.machine import Machine


def is_stranded(machine: Machine, leader: str, me: str, unheard: Iterable[str]) -> bool:
    """By what that leader has recorded itself: it has lost more interfaces than this member, and has none of the
    ``unheard`` on its side. A record outlasts the change of leader, so the lead does not go back and forth."""
    theirs, ours = machine.node(leader), machine.node(me)
    if theirs is None or ours is None or len(theirs.status.networks) <= len(ours.status.networks):
        return False
    return all(node is None or node.status.state == NodeState.LOST for node in map(machine.node, unheard))
