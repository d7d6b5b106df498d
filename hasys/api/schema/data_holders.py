"""Which nodes have the replicated data of a stored group. :mod:`hasys.model.data_holders` has the rules."""

from collections.abc import Iterable, Mapping

from hasys.api.schema.kinds import Resource, replicated_directory, resource_kind
from hasys.model.data_holders import DataHolders
from hasys.model.placement_records import NodeState
from hasys.v1 import objects_pb2 as pb


def holders_of(group: pb.Group, resource: Resource) -> DataHolders:
    """Return the holders of one resource's data. Nothing is recorded for a resource without replicas."""
    return resource_kind(resource).read_holders(group, resource)


def directory_holders(group: pb.Group, resources: Iterable[Resource]) -> DataHolders:
    """Return the holders of all directories among the group's resources. Without any, nothing is recorded."""
    return replicated_directory.read_common_holders(group, resources)


def recorded_directory_holders(group: pb.Group) -> DataHolders:
    """Return the holders of the directories without the nodes' reports, and even if the directories were deleted."""
    return replicated_directory.read_in_sync_set(group, ())


def has_latest_files(group: pb.Group, resources: Iterable[Resource], nodes: Mapping[str, pb.Node], node: str) -> bool:
    """Return whether the node's replica can stand for the group's directories, as the source of a backup does."""
    available = [name for name, entry in nodes.items() if entry.status.state in (NodeState.READY, NodeState.DRAINED)]
    return directory_holders(group, resources).has_latest_data(node, available)


def has_current_replicas(group: pb.Group, resources: Iterable[Resource], node: str) -> bool:
    """Return whether all replicas on a Standby of a running group have caught up."""
    return all(holders_of(group, resource).is_following(node) for resource in resources)
