"""Build the status of a farm: each instance with its share of the clients, and a summary across all instances."""

from collections.abc import Mapping

from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import encode_codes, join_texts, msg
from hasys.placement.farms import bucket_mask_to_percent, explain_no_clients, instances_by_node
from hasys.v1 import api_pb2 as api


def add_instance_statuses(
    result: api.GroupView, farm: Group, view: ClusterView, instance_views: Mapping[str, api.GroupView]
) -> None:
    """Add the instances to a farm's status. ``instance_views`` maps each node to the status of its instance."""
    instances = instances_by_node(farm, view)
    for candidate in farm.candidates:
        node = candidate.node
        instance, status = instances.get(node), instance_views.get(node)
        if instance is None or status is None:
            why = msg("group_status.instance_pending", "starting shortly")
            result.seats.add(node=node, phase="Stopped", weight=candidate.weight, why=why, codes=encode_codes(why))
            continue
        remark = get_prose(status, "reason") if status.phase == "Running" else ""
        why = remark or explain_no_clients(instance, view)
        result.seats.add(
            node=node,
            phase=status.phase,
            percent=bucket_mask_to_percent(farm.record.shares.get(node, 0)),
            weight=candidate.weight,
            why=why,
            codes=encode_codes(why),
            relay=node == result.active,
            resources=status.resources,
            monitors=status.monitors,
        )
    farm_resources = {resource.key for resource in farm.resources}
    for resource in result.resources:
        if f"{resource.kind}/{resource.name}" not in farm_resources:
            _aggregate_resource_state(resource, instance_views)
    del result.monitors[:]
    for node, status in sorted(instance_views.items()):
        for monitor in status.monitors:
            result.monitors.add().CopyFrom(monitor)
            result.monitors[-1].node = monitor.node or node


def _aggregate_resource_state(resource: api.ResourceView, instance_views: Mapping[str, api.GroupView]) -> None:
    """Set one state for a resource across all nodes.

    The resource counts as running if it runs on any node. The message lists the nodes that are in another state.
    """
    by_node = {
        node: reported
        for node, status in sorted(instance_views.items())
        for reported in status.resources
        if (reported.kind, reported.name) == (resource.kind, resource.name)
    }
    states = {reported.state for reported in by_node.values()}
    resource.node = ""
    resource.state = "Running" if "Running" in states else min(states, default="Unknown")
    exceptions = [
        msg("group_status.instance_resource_state", t"{node}: {reported.state}")
        for node, reported in by_node.items()
        if reported.state != resource.state
    ]
    set_prose(resource, message=join_texts("; ", exceptions))


def instances_affecting_status(name: str, view: ClusterView | None) -> tuple[Group, ...]:
    """Return the instances on which a farm's status depends, or an empty tuple for any other group."""
    farm = view.groups.get(name) if view is not None else None
    return tuple(instances_by_node(farm, view).values()) if farm is not None and view is not None and farm.farm else ()
