"""Warnings about manifest settings that are valid but deserve attention."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.fence_levels import explain_shared_levels
from hasys.api.schema.kinds import Ref, ref_of, resource_kind, unwrap_resource
from hasys.api.schema.node_fencing import find_fencing_warnings
from hasys.api.schema.protobuf_time_conversion import format_duration, seconds
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.apply import fetch_stored_objects

if TYPE_CHECKING:
    from hasys.api.client import Client

LONG_STOP_SECONDS = 25 * 60.0
"""Stop timeouts above this value cause a warning. By default, systemd forces a shutdown to end after 30 minutes."""


def find_warnings(objects: Iterable[pb.Object]) -> list[str]:
    """Return one line for each warning about the objects."""
    objects = list(objects)
    groups = {obj.group.metadata.name: obj.group for obj in objects if obj.WhichOneof("kind") == "group"}
    notes = [
        concat(str(ref_of(obj)), ": ", note)
        for obj in objects
        if (resource := unwrap_resource(obj)) is not None
        for note in resource_kind(resource).find_notes(resource, groups.get(resource.metadata.group))
    ]
    fencings = [obj.fencing for obj in objects if obj.WhichOneof("kind") == "fencing"]
    notes += filter(None, (explain_shared_levels(item.metadata.name, item.spec, fencings) for item in fencings))
    return notes + [
        msg(
            "apply_workflow.long_stop_timeout",
            "note: group {group} has stopTimeout {stop_timeout}; systemd waits that long when the node shuts "
            "down, but a hypervisor or a UPS may not",
            group=group.metadata.name,
            stop_timeout=format_duration(group.spec.failover.stop_timeout),
        )
        for group in groups.values()
        if seconds(group.spec.failover.stop_timeout) > LONG_STOP_SECONDS
    ]


async def check_node_fencing(cluster: Client, objects: Sequence[pb.Object]) -> list[str]:
    """Return a warning for each resource that needs a watchdog or a fence agent on a node that has neither."""
    resources = filter(None, map(unwrap_resource, objects))
    if not any(resource_kind(resource).needs_node_fencing(resource) for resource in resources):
        return []
    try:
        stored = await fetch_stored_objects(cluster, [Ref(kind, "", "") for kind in ("Group", "Node", "Fencing")])
    except Refused:  # The user may not read those kinds.
        return []
    return find_fencing_warnings(objects, stored.values())
