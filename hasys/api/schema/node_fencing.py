"""Find the resources that stay active on a lost node because neither the guard nor a reset of the node ends them."""

from collections.abc import Callable, Iterable

from hasys.api.schema.fence_levels import explain_shared_levels
from hasys.api.schema.kinds import Ref, Resource, ref_of, resource_kind, unwrap_resource
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.model.coded_messages import concat, msg
from hasys.v1 import objects_pb2 as pb


def explain_missing_fencing(resource: Resource, group: pb.Group, get: Callable[[Ref], pb.Object | None]) -> str:
    """Return a warning if the resource needs a watchdog or a fence agent that a node of its group lacks, or "".

    ``get`` returns the Node and Fencing objects. The instances of a farm do not take over from each other.
    """
    if group.spec.mode == pb.GroupSpec.Farm or len(group.spec.nodes) < 2:
        return ""
    if resource_kind(resource).outlives_lease and (warning := _explain_refused_fence(group, get)):
        return warning
    if not resource_kind(resource).needs_node_fencing(resource):
        return ""
    nodes = [node.name for node in group.spec.nodes if not _is_reset_when_lost(node.name, get)]
    if not nodes:
        return ""
    return msg(
        "fencing.node_fencing_missing",
        "can stay active on a lost node; give {nodes} a watchdog, or a fence agent with 'wait'",
        nodes=", ".join(nodes),
    )


def find_fencing_warnings(objects: Iterable[pb.Object], stored: Iterable[pb.Object] = ()) -> list[str]:
    """Return a warning for each resource among ``objects`` that lacks fencing. ``stored`` has the other objects."""
    objects = list(objects)
    known = {ref_of(obj): obj for obj in (*stored, *objects)}
    warnings = []
    for obj in objects:
        resource, group = unwrap_resource(obj), known.get(Ref("Group", "", ref_of(obj).group))
        if resource and group and (warning := explain_missing_fencing(resource, group.group, known.get)):
            warnings.append(concat(str(ref_of(obj)), ": ", warning))
    return warnings


def _explain_refused_fence(group: pb.Group, get: Callable[[Ref], pb.Object | None]) -> str:
    objects = (get(Ref("Fencing", "", node.name)) for node in group.spec.nodes)
    fencings = [obj.fencing for obj in objects if obj is not None]
    return next(filter(None, (explain_shared_levels(item.metadata.name, item.spec, fencings) for item in fencings)), "")


def _is_reset_when_lost(name: str, get: Callable[[Ref], pb.Object | None]) -> bool:
    node, fencing = get(Ref("Node", "", name)), get(Ref("Fencing", "", name))
    has_watchdog = node is not None and seconds(node.node.status.watchdog) > 0
    return has_watchdog or (fencing is not None and seconds(fencing.fencing.spec.wait) > 0)
