"""Warn when a manifest has resources that need a watchdog or a fence agent, and a node has neither."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, resource_kind, unwrap_resource
from hasys.api.schema.node_fencing import find_fencing_warnings
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.apply import fetch_stored_objects

if TYPE_CHECKING:
    from hasys.api.client import Client


async def check_node_fencing(cluster: Client, objects: Sequence[pb.Object]) -> list[str]:
    """Return one warning for each such resource."""
    resources = filter(None, map(unwrap_resource, objects))
    if not any(resource_kind(resource).needs_node_fencing(resource) for resource in resources):
        return []
    try:
        stored = await fetch_stored_objects(cluster, [Ref(kind, "", "") for kind in ("Group", "Node", "Fencing")])
    except Refused:  # The user may not read those kinds.
        return []
    return find_fencing_warnings(objects, stored.values())
