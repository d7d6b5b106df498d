"""Find the objects and paths of a group, and the other groups without which it does not work."""

from hasys.api.schema.kinds import group_of, resource_kind, unwrap_resource
from hasys.api.schema.linked_units import get_linked_units
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref


def select_group(layout: Layout, group: str) -> Layout:
    return {ref: obj for ref, obj in layout.items() if group_of(obj) == group}


def list_needed(layout: Layout, group: str) -> list[str]:
    """Return the groups that a group needs, follows or connects to directly."""
    own, owners = layout[group_ref(group)].group, layouts.units(layout)
    names = [*own.spec.needs, own.spec.placement.with_group]
    names += (owners[unit].group for unit in get_linked_units(own) if unit in owners)
    for obj in select_group(layout, group).values():
        if resource := unwrap_resource(obj):
            names += resource_kind(resource).used_groups(resource)
        names += (obj.monitor.spec.copy.group, obj.monitor.spec.group.name)
    return [name for name in dict.fromkeys(names) if name != group and group_ref(name) in layout]


def list_unreplicated(group: pb.Group) -> tuple[str, ...]:
    """Return the paths to which the group writes data that stays on one node."""
    keys = (item.key for item in group.status.comparison.differences)
    return tuple(key.removeprefix("data:") for key in keys if key.startswith("data:"))


def has_own_backups(layout: Layout, group: str) -> bool:
    return bool(layout[group_ref(group)].group.spec.backup.repository)


def list_kit_groups(layout: Layout, group: str) -> list[str]:
    """Return the group, and the groups that it needs and that have no kit of their own."""
    found = [group]
    for name in found:
        found += [item for item in list_needed(layout, name) if item not in found and not has_own_backups(layout, item)]
    return found
