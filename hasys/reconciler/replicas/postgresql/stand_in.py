"""Answer requests for replica records in place of the agent. See :mod:`hasys.reconciler.replicas.stand_in`."""

from collections.abc import Sequence

from hasys.config import NodeConfig
from hasys.conversion.records import replica_record_of
from hasys.model.two_node_replica_record import has_diverged
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.replicas import two_node_record_file
from hasys.reconciler.replicas.two_node_record_keeper import (
    RecordStoreClient,
    TwoNodeContext,
    TwoNodeRecordKeeper,
)
from hasys.v1 import objects_pb2 as pb


async def answer_requests(
    config: NodeConfig, store: RecordStoreClient, group: pb.Group, objects: Sequence[pb.Object]
) -> None:
    """Publish this node's copy of each requested record, and hand it over if the other replica may serve."""
    context = TwoNodeContext(
        config.data_dir,
        leader_uptime=float,
        is_overridden=lambda _: False,
        is_automatic_takeover=lambda _: False,
        request_permit=_deny_permit,
        set_standalone=None,
        on_change=lambda: None,
    )
    for resource in two_node_record_file.list_resources(objects):
        stored = replica_record_of(group.status.copies.get(resource.metadata.name, pb.Copies()))
        local = two_node_record_file.read(two_node_record_file.record_path(config.data_dir, resource))
        # Without its copy, this node cannot vouch for anything. Only an agent reports writes that have diverged.
        is_plain = local.record.system and not local.is_forced and not has_diverged(local.record, stored, config.name)
        if is_plain and stored.requester not in ("", config.name):
            await TwoNodeRecordKeeper(
                config.name, resource, ObjectCache(), store, context, lambda: False, lambda reason, cause: None
            ).synchronize()


async def _deny_permit(group: str, epoch: int) -> bool:
    return False
