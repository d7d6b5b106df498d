"""The one interface to a group's replicated data: which nodes have it, and what an operation would lose.

Each kind of data has its own record, and an adapter that implements :class:`ReplicatedData` for it. Operations loop
over :func:`data_of` and name no kind. The state machine uses no adapter: the log holds only their results, so members
of different versions reach the same state.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import join_texts
from hasys.placement.replicated_data.base import ReplicatedData
from hasys.placement.replicated_data.databases import Database, Volume
from hasys.placement.replicated_data.directories import Directories
from hasys.placement.replicated_data.promotable import Promotable

ADAPTERS: tuple[type[ReplicatedData], ...] = (Database, Volume, Directories, Promotable)


def records_of(group: Group) -> list[ReplicatedData]:
    """Return the group's data, and also the records of deleted resources, which a recreated one can inherit."""
    return [adapter(group, name) for adapter in ADAPTERS for name in adapter.list_names(group)]


def data_of(group: Group) -> list[ReplicatedData]:
    """Return the replicated data that the group uses."""
    return [data for data in records_of(group) if not data.is_deleted]


def is_in_sync(group: Group, node: str) -> bool:
    """Return whether no record rules out the replica on this node."""
    return all(data.is_in_sync(node) for data in data_of(group))


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why the node's replicas keep it from taking the group, or ""."""
    return join_texts("; ", filter(None, (data.find_obstacle(node, view) for data in data_of(group))))


def explain_loss(node: str, group: Group, view: ClusterView) -> str:
    """Return why an immediate move to the node might lose acknowledged writes, or ""."""
    return join_texts("; ", filter(None, (data.explain_loss(node, view) for data in data_of(group))))


def assume_prepared(group: Group, node: str, view: ClusterView) -> Group:
    """Return the group as it would be once the node had been the destination of a planned move for long enough."""
    record = group.record
    for data in data_of(group):
        record = data.prepared_for(record, node, view)
    return replace(group, record=record)
