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
from hasys.model.view import ClusterView, Group, NodeObservation, Operation
from hasys.placement.conditions import condition_of
from hasys.store.copyview import next_age_change
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_VOLATILE_FIELDS = frozenset({"heard", "confirmed", "released", "state_since", "connected_since", "networks_since"})
"""Of a node: the times count through its condition alone, and what its guard has released shows in each group."""
_stable_fields = attrgetter(*(field.name for field in fields(NodeObservation) if field.name not in _VOLATILE_FIELDS))


class GroupStatusInputs(NamedTuple):
    """What else the answer for one group depends on."""

    overrun: float
    """Seconds for which its node, once lost, may keep something of the group."""
    planned: tuple[Operation, ...]
    instances: tuple[Group, ...] = ()
    """Of a farm."""
    drill_overdue: bool = False
    """There should have been a drill."""
    store_full: bool = False
    """Nothing can be stored."""


class _CacheEntry(NamedTuple):
    cache_key: object
    group: Group
    inputs: GroupStatusInputs
    status: api.GroupView
    expires_at: float
    """Then an age in it is wrong, in seconds since 1970."""

    def is_valid(self, cache_key: object, group: Group | None, inputs: GroupStatusInputs) -> bool:
        """Is all as it was then?"""
        same = self.cache_key is cache_key and self.group is group and self.inputs == inputs
        return same and (self.expires_at == math.inf or convert.now().seconds < self.expires_at)


class GroupStatusCache:
    """One per source of the status. ``build`` works out the answer for one group."""

    def __init__(self, build: Callable[[pb.Group, ClusterView | None, GroupStatusInputs], api.GroupView]) -> None:
        self._build = build
        self._cache_key: object = None
        self._entries: dict[str, _CacheEntry] = {}

    def update_key(self, view: ClusterView | None) -> object:
        """An answer is begun: the same object as last time, if nothing changed that concerns all groups."""
        cache_key = None if view is None else _cluster_key(view)
        if cache_key != self._cache_key:
            self._cache_key = cache_key
        if view is not None and len(self._entries) > len(view.groups):
            self._entries = {name: entry for name, entry in self._entries.items() if name in view.groups}
        return self._cache_key

    def get(
        self, group: pb.Group, view: ClusterView | None, inputs: GroupStatusInputs, cache_key: object
    ) -> api.GroupView:
        """What ``say`` says, or said when all was as it is. Do not change it."""
        name = group.metadata.name
        group_view = view.groups.get(name) if view is not None else None
        entry = self._entries.get(name)
        if entry is not None and entry.is_valid(cache_key, group_view, inputs):
            return entry.status
        status = self._build(group, view, inputs)
        if group_view is not None:
            self._entries[name] = _CacheEntry(cache_key, group_view, inputs, status, next_age_change(status))
        return status


def _cluster_key(view: ClusterView) -> object:
    """What the status of every group may depend on."""
    nodes = [
        (name, condition_of(node, view), node.role, node.record, node.fencing, _stable_fields(node.seen))
        for name, node in view.nodes.items()
    ]
    return view.timing, view.by_tokens, view.two_node_takeover, view.leader_since, nodes
