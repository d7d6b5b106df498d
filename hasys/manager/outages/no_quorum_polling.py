"""Query every server of a cluster directly while the status stream shows no majority.

The stream comes from one server. Without a majority, each member knows only the groups that run on its own node, so all
members must be queried.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress

import grpc

from hasys.api.client import Client
from hasys.api.client.connection import ServerConnection, await_response
from hasys.api.schema.prose_fields import set_prose
from hasys.manager.outages.tracker import STATUS_TIMEOUT_SECONDS
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api

PROBE_INTERVAL_SECONDS = 0.4
"""The interval between two queries of the same server."""
PROBE_TIMEOUT_SECONDS = 5.0
_STATUS_METHOD = "/hasys.v1.Status/Get"


async def probe_servers(
    client: Client, is_needed: Callable[[], bool], on_status: Callable[[api.StatusResponse], None]
) -> None:
    """Query the servers whenever ``is_needed``, until cancelled. A server that hangs does not delay the others."""

    async def query(server: ServerConnection) -> None:
        with suppress(grpc.aio.AioRpcError, HasysError):  # the tracker detects missing responses
            call = server.unary(_STATUS_METHOD, api.StatusResponse)(
                api.StatusRequest(no_wait=True), timeout=PROBE_TIMEOUT_SECONDS
            )
            on_status(await await_response(call))

    running: dict[str, asyncio.Task[None]] = {}
    async with asyncio.TaskGroup() as tasks:
        while True:
            running = {target: task for target, task in running.items() if not task.done()}
            for server in client.servers if is_needed() else ():
                if server.target not in running:
                    running[server.target] = tasks.create_task(query(server))
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)


def merge_responses(responses: Mapping[str, api.StatusResponse]) -> api.StatusResponse:
    """Combine the responses of members without a majority into one status that shows which groups still serve."""
    merged = api.StatusResponse()
    merged.CopyFrom(responses[max(responses, key=lambda member: (responses[member].resource_version, member))])
    own_views = {
        node.name: node for member, status in responses.items() for node in status.nodes if node.name == member
    }
    for node in merged.nodes:
        if node.name in own_views:
            node.CopyFrom(own_views[node.name])
    held = {view.name: view for status in responses.values() for view in status.groups if view.held_by}
    for group in merged.groups:
        if (view := held.get(group.name)) is not None:
            group.held_by, group.forced = view.held_by, view.forced
            group.active, group.phase = view.held_by, Phase.DEGRADED.value
            if view.HasField("backup"):
                group.backup.CopyFrom(view.backup)
            set_prose(group, reason=describe_serving_without_quorum(group.name, view.held_by, forced=view.forced))
    for name, nodes in _simultaneous_holders(responses).items():
        for group in merged.groups:
            if group.name == name:
                group.nodes.update(dict.fromkeys(nodes, "Active"))
    return merged


def _simultaneous_holders(responses: Mapping[str, api.StatusResponse]) -> dict[str, list[str]]:
    """Return the groups that provably serve on several nodes at the same time, with these nodes.

    The last response of a failed node may still claim a group that another node has just taken over. A claim therefore
    counts only if it has lasted longer than any response is kept. Farms report no duration, so they never count.
    """
    holders: dict[str, list[str]] = {}
    for status in responses.values():
        for view in status.groups:
            if view.held_by and view.held_for.ToMilliseconds() / 1000 > STATUS_TIMEOUT_SECONDS:
                holders.setdefault(view.name, []).append(view.held_by)
    return {name: nodes for name, nodes in holders.items() if len(nodes) > 1}


def describe_serving_without_quorum(group: str, node: str, *, forced: bool) -> str:
    """Describe a group that serves although there is no majority."""
    if forced:
        return msg(
            "alert.group_forced_without_majority",
            "{group} is running on {node} without a majority after a forced failover",
            group=group,
            node=node,
        )
    return msg(
        "alert.group_without_majority", "{group} is running on {node} without a majority", group=group, node=node
    )
