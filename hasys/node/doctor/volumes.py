"""The check of ``hasys doctor`` that DRBD on this node waits for hasys before it continues without its peer."""

from collections.abc import Iterator, Sequence

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.node.volumes import host_drbd_inspection
from hasys.reconciler.cluster import persistent_object_cache
from hasys.v1 import objects_pb2 as pb


def check_volumes(config: NodeConfig) -> Iterator[Finding]:
    """Yield a finding for each volume in the agent's disk cache that has one replica here and one elsewhere."""
    return check_handlers(persistent_object_cache.read_objects(config), config.name)


def check_handlers(objects: Sequence[pb.Object], node: str) -> Iterator[Finding]:
    nodes = {obj.group.metadata.name: [entry.name for entry in obj.group.spec.nodes] for obj in objects}
    for volume in (obj.replicated_volume for obj in objects if obj.HasField("replicated_volume")):
        names, name = nodes.get(volume.metadata.group, []), volume.metadata.name
        if node not in names or len(names) != 2:
            continue
        try:
            host_drbd_inspection.read_status(volume.spec.drbd_resource, volume.spec.device)
        except HasysError:  # The kernel has no settings for a volume that is down, and the group's status reports it.
            continue
        check = msg("doctor.check_volume", t"volume {name}")
        match host_drbd_inspection.waits_for_hold(volume.spec.drbd_resource, volume.spec.device):
            case True:
                yield Finding(
                    GOOD, check, msg("doctor.volume_with_handler", "DRBD has the fence-peer handler of hasys")
                )
            case False:
                problem = msg(
                    "doctor.volume_without_handler",
                    "DRBD lacks the fence-peer handler of hasys, so a double failure can lose synced writes",
                )
                fix = msg("doctor.fix_volume_handler", t"add the settings that 'hasys data status {name}' shows")
                yield Finding(WARN, check, problem, fix)
