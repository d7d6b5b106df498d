"""Record what stays outside a new group. The comparison reports the linked units, but not what was skipped."""

from collections.abc import Sequence

from hasys.api.schema.linked_units import update_linked_units
from hasys.api.schema.local_paths import add_local_paths, add_local_units
from hasys.api.schema.manifest import load
from hasys.api.schema.render import to_yaml
from hasys.features.protect.commands.selection import find_skipped_units
from hasys.model.scheduled_jobs import is_job_name


def with_local_parts(manifest: str, skipped: Sequence[str], linked: Sequence[str] = ()) -> str:
    """Return a manifest whose group lists the skipped parts and the linked units."""
    words = [word for word in skipped if not is_job_name(word)]
    if not (words or linked):
        return manifest
    objects = load([("manifest", manifest)]).objects
    for obj in objects:
        if obj.HasField("group"):
            update_linked_units(obj.group, linked)
            add_local_paths(obj.group.spec, (word for word in words if word.startswith("/")))
            add_local_units(obj.group.spec, (unit for unit in find_skipped_units(words) if unit.endswith(".service")))
    return "---\n".join(to_yaml(obj, status=False) for obj in objects)
