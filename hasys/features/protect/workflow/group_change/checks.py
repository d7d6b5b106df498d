"""Find out, without changing anything, whether groups can be changed or merged."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.group_placement import named_groups
from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.node_steps import group_change_steps
from hasys.api.schema.unfinished_commands import describe_record
from hasys.features.protect.workflow.group_change.transition import GroupChange, fetch_objects
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.command_limits import MAX_RECORDS_BYTES
from hasys.model.errors import NotFound, Refused
from hasys.model.group_change import PathCheck
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import group_ref
from hasys.workflows.node_calls import call_step, reachable_servers
from hasys.workflows.tracking import find_interrupted

if TYPE_CHECKING:
    from hasys.api.client import Client

_MAX_LAYOUTS_BYTES = MAX_RECORDS_BYTES - 8 * 1024
"""Leaves room for the rest of the saved change, and for files that grow while it runs."""


async def fetch_changeable(cluster: Client, group: str, merged: Sequence[str] = ()) -> dict[Ref, pb.Object]:
    """Return the objects of a group and of those to merge into it. Raises ``Refused`` if they cannot be changed."""
    objects = await fetch_objects(cluster, (group, *merged))
    for name in (group, *merged):
        if record := await find_interrupted(cluster, name):
            raise Refused(describe_record(record, has_quorum=True))
        if problem := next(_find_problems(objects, name), ""):
            raise Refused(problem)
    for name in merged:
        if problem := next(_find_merge_problems(objects, group, name), ""):
            raise Refused(problem)
    return objects


def _find_problems(objects: Mapping[Ref, pb.Object], name: str) -> Iterator[str]:
    stored = objects.get(group_ref(name))
    if stored is None or stored.group.metadata.HasField("deleting"):
        raise NotFound(
            msg("unprotect.group_not_found", "there is no group {group}; 'hasys status' lists them", group=name)
        )
    group, units = stored.group, {obj.systemd_unit.spec.unit for ref, obj in objects.items() if ref.group == name}
    is_shared = group.status.adoption.phase not in ("", "Adopted")
    if group.spec.mode == pb.GroupSpec.Farm or group.metadata.owner or MANAGER_UNIT in units or is_shared:
        yield msg(
            "group_change.special_group",
            "this command cannot change {group}, because it is a farm, runs the web manager or is being adopted",
            group=name,
        )
    if group.status.assignment.stopped:
        yield msg("group_change.stopped", "{group} is stopped; first run 'hasys start {group}'", group=name)


def _find_merge_problems(objects: Mapping[Ref, pb.Object], group: str, other: str) -> Iterator[str]:
    if other == group:
        yield msg("group_change.merge_itself", "--merge must name another group than --group")
    nodes = {name: {node.name for node in objects[group_ref(name)].group.spec.nodes} for name in (group, other)}
    for name, own in nodes.items():
        for node in sorted((nodes[group] | nodes[other]) - own):
            yield msg(
                "group_change.different_nodes",
                "the groups must have the same nodes; first run 'hasys node include {node} {group}'",
                node=node,
                group=name,
            )
    records = objects[group_ref(other)].group.status.copies
    for ref, obj in objects.items():
        is_upgrading = records.get(ref.name, pb.Copies()).version_change.previous_cluster
        has_history = is_upgrading or obj.postgresql.spec.read_only_stanzas or obj.ocf_resource.spec.promotable
        if ref.group == other and (has_history or obj.HasField("replicated_volume")):
            yield msg(
                "group_change.immovable",
                "{ref} cannot leave {other}, which has the record of its replicas; merge in the other direction, with "
                "'hasys protect --group {other} --merge {group}'",
                ref=ref,
                other=other,
                group=group,
            )


async def check_reachable(cluster: Client, change: GroupChange) -> None:
    """Raise :class:`Refused` if a node of the group cannot be called."""
    nodes, reachable = layouts.node_names(change.before), await reachable_servers(cluster)
    absent = [node for node in nodes if node not in reachable]
    if absent:
        raise Refused(
            msg(
                "group_change.node_unreachable",
                "{node} is not Ready, and every node of {group} takes part in this change; wait for it, or remove it "
                "from the group",
                node=absent[0],
                group=change.group,
            )
        )


async def check_change(cluster: Client, change: GroupChange) -> None:
    """Raise :class:`Refused` if a node is missing, or if the cluster would reject the result."""
    if len(layouts.encode(change.before)) + len(layouts.encode(change.after)) > _MAX_LAYOUTS_BYTES:
        raise Refused(
            msg(
                "group_change.too_large",
                "nothing was changed, because the objects of {group} are too large to save for an undo; change the "
                "group with 'hasys apply', or delete its largest ConfigFile resources first",
                group=change.group,
            )
        )
    if change.involves_nodes:
        await check_reachable(cluster, change)
    await _check_dependents(cluster, change)
    # Pruning the merged groups tells the server that their addresses and paths will be free.
    emptied = layouts.without(change.before, [ref for ref in change.before if ref.group])
    try:
        await cluster.apply(list((emptied | change.after).values()), dry_run=True, prune=True, in_steps=True)
    except Invalid as error:
        raise Refused(join_texts("\n", map(str, error.faults)) or str(error)) from None


async def _check_dependents(cluster: Client, change: GroupChange) -> None:
    gone = {(ref.group, ref.name) for ref in change.before if ref not in change.after}
    for kind in ("Group", "Monitor", "Pooler"):
        for obj in (await cluster.list(kind)).objects:
            spec, monitor, pooler = obj.group.spec, obj.monitor.spec, obj.pooler.spec
            targets = {("", name) for name in (*spec.needs, *named_groups(spec).values(), monitor.group.name)}
            targets |= {(monitor.copy.group, monitor.copy.database), (pooler.database_group, pooler.database)}
            if targets & gone and (kind == "Pooler" or ref_of(obj) not in change.before):
                raise Refused(
                    msg(
                        "group_change.dependent",
                        "{ref} refers to {name}, which this change would delete; remove that reference first",
                        ref=ref_of(obj),
                        name=min(targets & gone)[1],
                    )
                )


async def check_new_paths(cluster: Client, change: GroupChange, check: PathCheck) -> list[str]:
    """Return why the nodes cannot begin to replicate some directories."""
    units, groups = tuple(layouts.units(change.after)), tuple(layouts.group_names(change.before))
    obstacles: list[str] = []
    for node in layouts.node_names(change.after) if check.directories else ():
        request = replace(check, units=units, groups=groups, size=0 if node == change.holder else check.size)
        findings = await call_step(cluster, node, group_change_steps.check_paths(request))
        obstacles += (concat(node, ": ", line) for line in findings.obstacles)
    return obstacles


async def find_changed_roles(cluster: Client, group: str, merged: Collection[str]) -> list[str]:
    """Return a warning for each role that applies to only one of two merged groups."""
    return [
        msg(
            "group_change.role_changes",
            "{ref} names only one of {group} and {other}; the roles in {group} will apply to the parts of both",
            ref=ref_of(obj),
            other=name,
            group=group,
        )
        for obj in ((await cluster.list("Access")).objects if merged else ())
        for name in merged
        if (name in obj.access.spec.groups) != (group in obj.access.spec.groups)
    ]
