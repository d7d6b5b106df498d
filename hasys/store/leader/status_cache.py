"""Cache each group's status for as long as none of its inputs changes.

Building the status of 500 groups takes the leader noticeable time, and most groups are the same as a second earlier. A
group's status is a function of placement's view of the group, and of the nodes without the times at which they were
last seen.
"""

import math
from collections.abc import Callable
from dataclasses import fields
from operator import attrgetter
from typing import NamedTuple

from hasys.api.schema import protobuf_time_conversion
from hasys.model.cluster_view import ClusterView, Group, NodeObservation, Operation
from hasys.placement.node_conditions import condition_of
from hasys.store.leader.directory_replica_status import next_displayed_age_change
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_VOLATILE_FIELDS = frozenset(
    {"last_heard", "confirmed", "released", "state_since", "connected_since", "networks_since"}
)
"""Node fields that are left out of the cache key.

The times matter only through the node's condition, and what its guard has released shows in each group.
"""
_stable_fields = attrgetter(*(field.name for field in fields(NodeObservation) if field.name not in _VOLATILE_FIELDS))


class GroupStatusInputs(NamedTuple):
    """The inputs of one group's status, other than the view."""

    overrun: float
    """The seconds for which the group's resources can stay active on its node after the node is lost."""
    planned: tuple[Operation, ...]
    instances: tuple[Group, ...] = ()
    """The instances, if the group is a farm."""
    drill_overdue: bool = False
    """Whether a scheduled drill is overdue."""
    store_full: bool = False
    """Whether the store accepts no writes."""
    backup_overdue: bool = False


class _CacheEntry(NamedTuple):
    cache_key: object
    group: Group
    inputs: GroupStatusInputs
    status: api.GroupView
    expires_at: float
    """The Unix time at which an age in the status becomes outdated."""

    def is_valid(self, cache_key: object, group: Group | None, inputs: GroupStatusInputs) -> bool:
        """Return whether the inputs are unchanged and the entry has not expired."""
        same = self.cache_key is cache_key and self.group is group and self.inputs == inputs
        return same and (self.expires_at == math.inf or protobuf_time_conversion.now().seconds < self.expires_at)


class GroupStatusCache:
    """Caches the results of ``build``, which computes the status of one group. Each status builder has one cache."""

    def __init__(self, build: Callable[[pb.Group, ClusterView | None, GroupStatusInputs], api.GroupView]) -> None:
        self._build = build
        self._cache_key: object = None
        self._entries: dict[str, _CacheEntry] = {}

    def refresh_cache_key(self, view: ClusterView | None) -> object:
        """Return the cache key for a new response.

        It is the same object as before if nothing changed for all groups.
        """
        cache_key = None if view is None else _cluster_wide_cache_key(view)
        if cache_key != self._cache_key:
            self._cache_key = cache_key
        if view is not None and len(self._entries) > len(view.groups):
            self._entries = {name: entry for name, entry in self._entries.items() if name in view.groups}
        return self._cache_key

    def get(
        self, group: pb.Group, view: ClusterView | None, inputs: GroupStatusInputs, cache_key: object
    ) -> api.GroupView:
        """Return the group's status, from the cache if its inputs are unchanged. The caller must not modify it."""
        name = group.metadata.name
        group_view = view.groups.get(name) if view is not None else None
        entry = self._entries.get(name)
        if entry is not None and entry.is_valid(cache_key, group_view, inputs):
            return entry.status
        status = self._build(group, view, inputs)
        if group_view is not None:
            self._entries[name] = _CacheEntry(cache_key, group_view, inputs, status, next_displayed_age_change(status))
        return status


def _cluster_wide_cache_key(view: ClusterView) -> object:
    """Return the parts of the view that any group's status can depend on."""
    nodes = [
        (name, condition_of(node, view), node.role, node.record, node.fencing, _stable_fields(node.seen))
        for name, node in view.nodes.items()
    ]
    return view.timing, view.uses_tokens, view.token_nodes, view.two_node_takeover, view.leader_since, nodes
