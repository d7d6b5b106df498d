"""Describe what the change of a group will do."""

from collections.abc import Iterator, Mapping

from hasys.api.schema.kinds import Ref
from hasys.features.protect.workflow.group_change.transition import GroupChange, find_groups_elsewhere
from hasys.model.coded_messages import msg
from hasys.model.protected_paths import is_within
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout


def describe_effects(change: GroupChange, stored: Mapping[Ref, pb.Object]) -> list[str]:
    """Return one sentence for each effect. ``stored`` has the groups with their statuses."""
    return [*_describe_services(change, stored), *_describe_paths(change), *_describe_interruption(change, stored)]


def gained_paths(before: Layout, after: Layout) -> list[str]:
    """Return the directories, and the formerly excluded paths, that only ``after`` replicates."""
    known = {spec.path: spec for spec in layouts.directories(before).values()}
    paths = []
    for spec in layouts.directories(after).values():
        if spec.path in known:
            paths += [f"{spec.path}/{item}" for item in known[spec.path].exclude if item not in spec.exclude]
        elif not any(is_within(spec.path, path) for path in known):
            paths.append(spec.path)
    return sorted(paths)


def _describe_services(change: GroupChange, stored: Mapping[Ref, pb.Object]) -> Iterator[str]:
    for name in layouts.group_names(change.before):
        if name != change.group:
            yield msg(
                "group_change.plan_merge",
                "Group {other} is deleted. Its services, addresses and data join {group}, whose settings then apply.",
                other=name,
                group=change.group,
            )
    before, after = layouts.units(change.before), layouts.units(change.after)
    if added := [unit for unit in after if unit not in before]:
        yield msg(
            "group_change.plan_units",
            "{names} will be stopped and disabled on {nodes}, and started by the group.",
            names=", ".join(added),
            nodes=", ".join(layouts.node_names(change.after)),
        )
    if removed := [unit for unit in before if unit not in after]:
        yield msg(
            "unprotect.plan_services",
            "{names} will restart on {node} under systemd, and stay disabled on the other nodes.",
            names=", ".join(removed),
            node=change.holder,
        )
    is_known = not find_groups_elsewhere(change, stored)  # Only units that run on one node show their links.
    if is_known and len(after) > 1 and any(before.get(unit) != ref for unit, ref in after.items()):
        yield msg("group_change.plan_order", "Start order: {names}", names=", ".join(after))


def _describe_paths(change: GroupChange) -> Iterator[str]:
    before, after = ({spec.path for spec in layouts.files(side).values()} for side in (change.before, change.after))
    if paths := gained_paths(change.before, change.after):
        yield msg(
            "group_change.plan_paths",
            "{paths} will be replicated from {node}. Different files on the other nodes go to the quarantine.",
            paths=", ".join(paths),
            node=change.holder,
        )
    for path in sorted(after - before):
        yield msg("group_change.plan_file", t"{path} will be the same on all nodes. Viewers of the group can read it.")
    if released := [*gained_paths(change.after, change.before), *sorted(before - after)]:
        yield msg(
            "group_change.plan_released",
            "{paths} will no longer be replicated. No file is deleted, and {node} has the current ones.",
            paths=", ".join(released),
            node=change.holder,
        )
    known = {*released, *layouts.units(change.before), *_local_names(change.before)}
    if ignored := sorted(_local_names(change.after) - known):
        yield msg(
            "group_change.plan_ignored",
            "{names} will stay on each node without being reported, and will not follow a failover.",
            names=", ".join(ignored),
        )


def _local_names(layout: Layout) -> set[str]:
    return {
        name
        for obj in layout.values()
        for name in (*obj.group.spec.local_paths, *obj.group.spec.local_units, *obj.scheduled_jobs.spec.ignored)
    }


def _describe_interruption(change: GroupChange, stored: Mapping[Ref, pb.Object]) -> Iterator[str]:
    moved = find_groups_elsewhere(change, stored)
    for name in moved:
        yield msg("group_change.plan_move", "Group {group} first moves to {node}.", group=name, node=change.holder)
    if layouts.needs_restart(change.before, change.after):
        yield msg(
            "group_change.plan_restart",
            "The group restarts once on {node}. It is not redundant until the replicas have been compared.",
            node=change.holder,
        )
    elif not moved:
        yield msg("group_change.plan_no_restart", "The group keeps running.")
