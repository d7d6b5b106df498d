"""Return a group's in-sync set to the store in place of the agent. See :mod:`hasys.reconciler.replicas.stand_in`."""

from collections.abc import Sequence

from hasys.api.client import Client
from hasys.config import NodeConfig
from hasys.reconciler.groups.fence_plan_builder import ref_of
from hasys.reconciler.replicas.directory.handover_markers import HandoverMarkers
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


async def give_back(
    config: NodeConfig, client: Client, group: pb.Group, objects: Sequence[pb.Object], cluster_generation: int
) -> None:
    """Return the set, unless this node may have changed it without the store."""
    node, name, record = config.name, group.metadata.name, group.status.directories
    markers = HandoverMarkers(config.data_dir, config.run_dir, name)
    if record.writer != node or not markers.is_reported(cluster_generation):
        return
    if record.kept:
        markers.mark_given(record.begun)
        change = api.ChangeCopySetRequest.GiveBack(copies=record)
        await client.change_copy_set(api.ChangeCopySetRequest(node=node, group=name, give_back=change))
    # A leader trusts only the reports that it has received itself. The marker shows that the last one hides nothing.
    directories = (obj.replicated_directory for obj in objects if node in obj.replicated_directory.status.copies)
    reports = [api.CopyReport(key=ref_of(entry).key(), status=entry.status.copies[node]) for entry in directories]
    await client.report(node, copies=reports)
