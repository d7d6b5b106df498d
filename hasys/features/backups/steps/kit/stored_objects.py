"""Read the cluster's objects on a node, with or without a leader."""

from hasys.api.schema.kinds import MEMBER_KINDS, metadata, ref_of
from hasys.config import NodeConfig
from hasys.features.protect.steps.preparation.channel import connect
from hasys.store.backup_restore import Backup, parse_state
from hasys.store.migration_backup import back_up_running_log
from hasys.v1 import objects_pb2 as pb

_GROUP_KINDS = ("Group", *MEMBER_KINDS)


async def read_state(config: NodeConfig) -> tuple[Backup | None, list[pb.Object]]:
    """Return the state in this node's log, and its objects. Raises ``HasysError`` and ``OSError``.

    A node without a log of its own is not allowed to download the state, so it gets only the objects.
    """
    if state := back_up_running_log(config):
        return state, list(parse_state(state).objects)
    async with connect(config) as cluster:
        responses = [await cluster.list(kind, stale=True) for kind in ("Cluster", "Node", "Fencing", *_GROUP_KINDS)]
    return None, [obj for response in responses for obj in response.objects]


def select_grouped(objects: list[pb.Object]) -> list[pb.Object]:
    """Return the groups and their members, except those that the leader generates."""
    return [obj for obj in objects if ref_of(obj).kind in _GROUP_KINDS and not metadata(obj).owner]
