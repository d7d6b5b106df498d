"""The objects of a group in each stage of its return. The module does no I/O.

A group first has only its directories and databases. Whatever fails then, there is no program that could start on
incomplete data, and no address at which a client could reach it. One atomic request adds the rest and changes the
label, so a repeated command never restores over data that the service has written.
"""

from collections.abc import Collection, Iterable

from hasys.api.schema.post_apply_state_checks import RESTORE_STAGE_LABEL
from hasys.features.backups.steps.kit.relations import select_group
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import DATA_KINDS, Layout, group_ref

DATA, SERVICE, DONE = "data", "service", ""


def read_stages(objects: Iterable[pb.Object]) -> dict[str, str]:
    """Return the stage of each stored group. One to which somebody has added a program is in service."""
    layout = layouts.layout_of(objects)
    stages = {
        ref.name: obj.group.metadata.labels.get(RESTORE_STAGE_LABEL, DONE)
        for ref, obj in layout.items()
        if not ref.group
    }
    serving = {ref.group for ref in layout if ref.kind not in DATA_KINDS}
    return {name: SERVICE if stage == DATA and name in serving else stage for name, stage in stages.items()}


def build_stage(objects: Layout, group: str, stage: str, existing: Collection[str]) -> Layout:
    """Return the objects of a group in a stage, without references to groups other than the ``existing`` ones."""
    own = select_group(objects, group)
    spec = own[group_ref(group)].group.spec
    rules = spec.placement
    named = {*spec.needs, rules.with_group, *rules.apart_from, *rules.prefer_with, *rules.prefer_apart_from}
    named.update(obj.monitor.spec.group.name for obj in own.values())
    removed = [group_ref(name) for name in named - {"", group, *existing}]
    removed += (ref for ref in own if stage == DATA and ref.kind not in ("Group", *DATA_KINDS))
    result = layouts.without(own, removed)
    stored = result[group_ref(group)].group
    stored.metadata.labels.pop(RESTORE_STAGE_LABEL, "")
    if stage != DONE:
        stored.metadata.labels[RESTORE_STAGE_LABEL] = stage
        if stored.spec.HasField("backup"):  # A backup of the empty directories would become the latest one.
            stored.spec.backup.every.FromSeconds(0)
        for database in layouts.databases(result).values():
            database.backup.read_only = True
    return result
