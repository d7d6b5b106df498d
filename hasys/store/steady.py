"""What the status says of a group, kept for as long as nothing that it depends on changes.

To say it of 500 groups takes the leader a long moment, and most of them are as they were a second ago. It is a function
of what placement sees of the group, and of the nodes without the times at which they were heard last.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import fields
from operator import attrgetter
from typing import NamedTuple

from hasys.api.schema import convert
from hasys.model.view import Group, NodeSeen, Operation, View
from hasys.placement.conditions import condition_of
from hasys.store.copyview import older_at
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_MOMENTARY = frozenset({"heard", "confirmed", "released", "state_since", "connected_since", "networks_since"})
"""Of a node: the times count through its condition alone, and what its guard has released shows in each group."""
_lasting = attrgetter(*(field.name for field in fields(NodeSeen) if field.name not in _MOMENTARY))


class Beside(NamedTuple):
    """What else the answer for one group depends on."""

    left: float
    """Seconds for which its node, once lost, may keep something of the group."""
    planned: tuple[Operation, ...]
    seats: tuple[Group, ...] = ()
    """Of a farm."""
    overdue: bool = False
    """There should have been a drill."""
    full: bool = False
    """Nothing can be stored."""


class _Said(NamedTuple):
    around: object
    group: Group
    beside: Beside
    answer: api.GroupView
    until: float
    """Then an age in it is wrong, in seconds since 1970."""

    def holds(self, around: object, group: Group | None, beside: Beside) -> bool:
        """Is all as it was then?"""
        same = self.around is around and self.group is group and self.beside == beside
        return same and (self.until == math.inf or convert.now().seconds < self.until)


class Steady:
    """One per source of the status. ``say`` works out the answer for one group."""

    def __init__(self, say: Callable[[pb.Group, View | None, Beside], api.GroupView]) -> None:
        self._say = say
        self._around: object = None
        self._said: dict[str, _Said] = {}

    def begin(self, view: View | None) -> object:
        """An answer is begun: the same object as last time, if nothing changed that concerns all groups."""
        around = None if view is None else _around(view)
        if around != self._around:
            self._around = around
        if view is not None and len(self._said) > len(view.groups):
            self._said = {name: said for name, said in self._said.items() if name in view.groups}
        return self._around

    def view(self, group: pb.Group, view: View | None, beside: Beside, around: object) -> api.GroupView:
        """What ``say`` says, or said when all was as it is. Do not change it."""
        name = group.metadata.name
        seen = view.groups.get(name) if view is not None else None
        said = self._said.get(name)
        if said is not None and said.holds(around, seen, beside):
            return said.answer
        answer = self._say(group, view, beside)
        if seen is not None:
            self._said[name] = _Said(around, seen, beside, answer, older_at(answer))
        return answer


def _around(view: View) -> object:
    """What the status of every group may depend on."""
    nodes = [
        (name, condition_of(node, view), node.role, node.record, node.fencing, _lasting(node.seen))
        for name, node in view.nodes.items()
    ]
    return view.timing, view.by_tokens, view.taking_over, view.leader_since, nodes
