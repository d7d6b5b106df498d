"""Find the scheduled jobs that the deletion of a group turns off."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref
from hasys.api.schema.kinds.scheduled_jobs import list_sources
from hasys.model.coded_messages import msg

if TYPE_CHECKING:
    from hasys.api.client import Client


async def find_deletion_warnings(cluster: Client, refs: Sequence[Ref]) -> list[str]:
    """Return a warning for each group with jobs. Giving them back unasked could start the stopped services."""
    return [
        msg(
            "jobs.off_after_deletion",
            "without group {group}, these scheduled jobs run on no node: {names}; to get them back, run "
            "'hasys unprotect {group}' on the node that has the current data",
            group=ref.name,
            names=", ".join(names),
        )
        for ref in refs
        if ref.kind == "Group"
        for obj in (await cluster.list("", ref.name)).objects
        if (names := list_sources(obj.scheduled_jobs))
    ]
