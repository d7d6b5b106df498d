"""The ports on which this node's replicated databases and volumes listen for their peers."""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.errors import HasysError
from hasys.node.volumes.host_drbd_inspection import DRBD_CONFIG_DIR
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.postgresql import local_instance_discovery
from hasys.util.files import MAX_TEXT_BYTES, read_or_empty
from hasys.v1 import objects_pb2 as pb

_DRBD_ADDRESS = re.compile(r"^[ \t]*address\s[^;#]{0,255}:(\d+)\s*;", re.MULTILINE)


def replication_ports(config: NodeConfig) -> list[str]:
    """Return the ports, in the form ``5432/tcp``, of the configuration that the agent last cached."""
    objects = persistent_object_cache.read_objects(config)
    return [f"{port}/tcp" for port in sorted(set(resource_ports(objects, config.name, DRBD_CONFIG_DIR)))]


def resource_ports(objects: Iterable[pb.Object], node: str, drbd_directory: Path) -> Iterator[int]:
    """Yield the ports of the resources in the groups that can run on ``node``."""
    all_objects = list(objects)
    groups = {
        obj.group.metadata.name
        for obj in all_objects
        if any(candidate.name == node for candidate in obj.group.spec.nodes)
    }
    for obj in all_objects:
        if obj.HasField("postgresql") and obj.postgresql.metadata.group in groups:
            with suppress(HasysError):  # Not installed here; the group's status reports that.
                yield local_instance_discovery.find_cluster(obj.postgresql.spec.cluster).port
        elif obj.HasField("replicated_volume") and obj.replicated_volume.metadata.group in groups:
            file = drbd_directory / f"{obj.replicated_volume.spec.drbd_resource}.res"
            settings = read_or_empty(file, MAX_TEXT_BYTES).decode(errors="replace")
            yield from map(int, _DRBD_ADDRESS.findall(settings))
