"""Find partly restored data on this machine, before hasys gives up control of it. This needs no running node."""

from collections.abc import Iterable
from functools import partial

from hasys.config import NodeConfig
from hasys.directories.clone.location import run_uncovered
from hasys.model.data_restore import partly_restored_message
from hasys.model.errors import Refused
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.replicated_directory.restore_marker import read_marker
from hasys.v1 import objects_pb2 as pb


def is_partly_restored(group: pb.Group, objects: Iterable[pb.Object]) -> bool:
    """The markers decide, because the cached status can lag. Only a refused start can leave no marker."""
    directories = (obj.replicated_directory for obj in objects)
    paths, status = [item.spec.path for item in directories if item.metadata.group == group.metadata.name], group.status
    try:
        markers = [run_uncovered(path, partial(read_marker, path)) for path in paths]
    except OSError:
        return status.restore.unfinished
    was_refused = status.restore.unfinished and status.restore.phase == "Failed"
    return was_refused or any(marker and marker.is_unfinished for marker in markers)


def check_no_restore(config: NodeConfig) -> None:
    """Raise ``Refused`` if a restore of one of this node's groups is unfinished."""
    objects = persistent_object_cache.read_objects(config)
    for group in (obj.group for obj in objects if any(node.name == config.name for node in obj.group.spec.nodes)):
        if is_partly_restored(group, objects):
            raise Refused(partly_restored_message(group.metadata.name))
