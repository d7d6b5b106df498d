"""Plan changes to the fields of one object, and describe what a change does to a running group."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema import field_paths
from hasys.api.schema.errors import Denied
from hasys.api.schema.farm_expansion import interrupts_clients
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.kinds import Ref, copy_object, metadata, ref_of
from hasys.api.schema.manifest import Manifests
from hasys.api.schema.render import manifest_of
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Conflict, Refused
from hasys.modules import templates
from hasys.modules.definition import Module
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.modules import load_manifest
from hasys.workflows.installation.overrides import record_override
from hasys.workflows.installation.upgrade import StoredGroup, check_changed_monitors
from hasys.workflows.manifests.apply import apply_manifests, fetch_stored_objects
from hasys.workflows.manifests.program_check import find_missing_programs

if TYPE_CHECKING:
    from hasys.api.client import Client

NO_RESTART = msg("config.effect_none", "Nothing restarts.")
_MAX_ATTEMPTS = 8
"""How often a write is tried. A status report between the last read and the write also makes it fail."""


def change_fields(
    obj: pb.Object, group: pb.Group | None, values: Mapping[str, str | None], library: Mapping[str, Module]
) -> list[pb.Object]:
    """Return the changed object, followed by its group if that records the change. Raises ``Refused``.

    The value None selects what the group's module in ``library`` defines, or else the default.
    """
    changed, ref = copy_object(obj), ref_of(obj)
    owner = changed if obj.HasField("group") else pb.Object(group=group)
    for key, text in values.items():
        key = field_paths.write_field(changed, key, text or "")
        if obj.HasField("group") and key.partition(".")[0] == "backup":  # That command also checks the repository.
            raise Refused(
                msg("config.backup_setting", "to change the backups, run 'hasys data backup {group}'", group=ref.name)
            )
        if group is not None and group.spec.module.name:
            record_override(owner.group, ref, key, is_set=text is not None)
            if text is None and (defined := _render_from_module(group, library).get(ref)) is not None:
                field_paths.copy_field(defined, changed, key)
    if {node.name for node in changed.group.spec.nodes} != {node.name for node in obj.group.spec.nodes}:
        raise Refused(  # A new node needs the software, and one that leaves may have the only current data.
            msg(
                "config.nodes_order_only",
                "nodes: only the order of {names} can be changed here; to add a node, run 'hasys node include NODE "
                "{group}', and to remove one, see 'hasys node remove --help'",
                names=", ".join(node.name for node in obj.group.spec.nodes),
                group=ref.name,
            )
        )
    return [changed] if owner is changed or group in (None, owner.group) else [changed, owner]


def _render_from_module(group: pb.Group, library: Mapping[str, Module]) -> dict[Ref, pb.Object]:
    """Return what the group's module defines, or nothing if it is not included with hasys or needs more answers."""
    module, nodes = group.spec.module, [node.name for node in group.spec.nodes]
    if (definition := library.get(module.name)) is not None:
        values = {item.name: item.default for item in definition.parameters if item.default} | dict(module.answers)
        with suppress(Refused):
            text = templates.render_manifest(definition, values, group.metadata.name, nodes)
            return {ref_of(obj): obj for obj in load_manifest(definition, text).objects}
    return {}


def describe_disruptions(
    group: pb.Group | None, stored: Mapping[Ref, pb.Object], new: Iterable[pb.Object]
) -> list[str]:
    """Return a sentence for each effect of storing ``new`` that clients will notice."""
    active, effects = group.status.assignment.node if group is not None else "", []
    for obj in map(copy_object, new if active else ()):
        fill_defaults(obj)
        if (old := stored.get(ref := ref_of(obj))) is not None and interrupts_clients(old, obj):
            effects.append(describe_restart([ref.name]))
        elif old is not None and _may_move(old.group.spec, obj.group.spec):
            effects.append(msg("config.effect_may_move", "This can move a group to another node."))
    return effects


def _may_move(old: pb.GroupSpec, new: pb.GroupSpec) -> bool:
    is_new_preference = not old.failover.HasField("failback") or list(old.nodes) != list(new.nodes)
    return old.placement != new.placement or (new.failover.HasField("failback") and is_new_preference)


def describe_restart(names: Iterable[str]) -> str:
    return msg(
        "restart.effect", "{names} will restart, and clients will lose their connections.", names=", ".join(names)
    )


async def check_on_nodes(cluster: Client, changed: Sequence[pb.Object], stored: Mapping[Ref, pb.Object]) -> None:
    """Raise ``Refused`` if a changed monitor would fail or a new program is missing. ``stored`` is the whole group."""
    if (group := next((obj.group for obj in stored.values() if obj.HasField("group")), None)) is not None:
        with suppress(Denied):  # An editor may change the timing of a check that only administrators may run.
            await check_changed_monitors(cluster, changed, StoredGroup(group, stored))
    result = {**stored, **{ref_of(obj): obj for obj in changed}}
    if missing := await find_missing_programs(cluster, list(result.values()), list(stored.values())):
        raise Refused(join_texts("\n", missing))


async def store_objects(
    cluster: Client, objects: Sequence[pb.Object], base: Mapping[Ref, pb.Object], timeout: float, *,
    dry_run: bool = False, prune: bool = False,
) -> None:  # fmt: skip
    """Apply the objects together. Raise ``Conflict`` if the stored settings of one of them differ from ``base``."""
    objects = [copy_object(obj) for obj in objects]
    for attempt in range(1, _MAX_ATTEMPTS + 1):
        stored = await fetch_stored_objects(cluster, map(ref_of, objects))
        for obj in objects:
            ref = ref_of(obj)
            seen, current = (manifest_of(source[ref]) if ref in source else None for source in (base, stored))
            if seen != current:
                raise Conflict(msg("config.conflict", t"{ref} was changed meanwhile; run the command again"))
            # The status of a busy replica changes too often to make the write depend on an unchanged object.
            is_pinned = ref in stored and manifest_of(obj) != current
            metadata(obj).resource_version = metadata(stored[ref]).resource_version if is_pinned else 0
        try:
            async for _ in apply_manifests(cluster, Manifests(objects), timeout, dry_run=dry_run, prune=prune):
                pass
            return
        except Conflict:
            if attempt == _MAX_ATTEMPTS:
                raise
