"""Find what the deletion of a group leaves behind: scheduled jobs that are off, and copied holds and pins."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import Ref, resource_kind, unwrap_resource
from hasys.api.schema.kinds.scheduled_jobs import list_sources
from hasys.api.schema.node_steps import service_steps
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step, reachable_servers

if TYPE_CHECKING:
    from hasys.api.client import Client


async def find_deletion_warnings(cluster: Client, refs: Sequence[Ref]) -> list[str]:
    """Return the warnings for the groups among these objects."""
    members = {ref.name: (await cluster.list("", ref.name)).objects for ref in refs if ref.kind == "Group"}
    return [*_describe_jobs(members), *await _find_copied_holds(cluster, members)]


def _describe_jobs(members: Mapping[str, Sequence[pb.Object]]) -> list[str]:
    """Return a warning for each group with jobs. Giving them back unasked could start the stopped services."""
    return [
        msg(
            "jobs.off_after_deletion",
            "without group {group}, these scheduled jobs run on no node: {names}; to get them back, run "
            "'hasys unprotect {group}' on the node that has the current data",
            group=group,
            names=", ".join(names),
        )
        for group, objects in members.items()
        for obj in objects
        if (names := list_sources(obj.scheduled_jobs))
    ]


async def _find_copied_holds(cluster: Client, members: Mapping[str, Sequence[pb.Object]]) -> list[str]:
    """Ask every server, because only it knows what it has copied, perhaps before it was taken out of the group."""
    groups = tuple(
        group
        for group, objects in members.items()
        if any(resource_kind(resource).needs_software for resource in filter(None, map(unwrap_resource, objects)))
    )

    async def ask(node: str) -> Sequence[str]:
        with suppress(
            HasysError
        ):  # An unreachable node, or a user who may not call nodes, must not prevent the deletion.
            return (await call_step(cluster, node, service_steps.copied_holds(groups))).warnings
        return ()

    replies = await asyncio.gather(*map(ask, await reachable_servers(cluster))) if groups else []
    return [warning for warnings in replies for warning in warnings]
