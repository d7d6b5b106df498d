"""Query every server of a cluster directly while the status stream shows no majority.

The stream comes from one server. Without a majority, each member knows only the groups and the new events of its own
node, so all members must be queried.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress

import grpc

from hasys.api.client import Client
from hasys.api.client.connection import ServerConnection, await_response
from hasys.api.schema.prose_fields import set_prose
from hasys.manager.outages.tracker import STATUS_TIMEOUT_SECONDS, OutageTracker, Reachability
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.placement_records import Phase
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

PROBE_INTERVAL_SECONDS = 0.4
"""The interval between two queries of the same server."""
PROBE_TIMEOUT_SECONDS = 5.0
_STATUS_METHOD, _LIST_METHOD = "/hasys.v1.Status/Get", "/hasys.v1.Resources/List"


class UncommittedEventPoller:
    """Fetches the events of a member without a leader whenever its status shows a new one."""

    def __init__(
        self,
        outages: OutageTracker,
        get_cursor: Callable[[], str],
        on_events: Callable[[Iterable[objects.Object]], Awaitable[None]],
    ) -> None:
        self._outages, self._get_cursor, self._on_events = outages, get_cursor, on_events
        self._listed: dict[str, str] = {}
        """The ID of the newest event that each server has listed."""
        self._busy: set[str] = set()

    async def poll(self, server: ServerConnection, status: api.StatusResponse) -> None:
        """Pass on the events of the server that has sent ``status``. After a failure, its next status repeats this."""
        # The majority tells what happens to a partitioned member.
        if self._outages.reachability is Reachability.MAJORITY or server.target in self._busy:
            return
        self._busy.add(server.target)
        try:
            with suppress(grpc.aio.AioRpcError, HasysError):
                await self._poll(server, status)
        finally:
            self._busy.remove(server.target)

    async def _poll(self, server: ServerConnection, status: api.StatusResponse) -> None:
        newest = status.cluster.uncommitted_event
        if newest and newest != self._listed.get(server.target):
            request = api.ListRequest(
                kind="Event", consistency=api.Observed, events=api.EventFilter(after=self._get_cursor())
            )
            call = server.unary(_LIST_METHOD, api.ListResponse)(request, timeout=PROBE_TIMEOUT_SECONDS)
            listed = (await await_response(call)).objects
            await self._on_events(listed)
            if any(not obj.event.metadata.name for obj in listed):  # Otherwise the agent may not have responded.
                self._listed[server.target] = newest


async def probe_servers(
    client: Client,
    is_needed: Callable[[], bool],
    on_status: Callable[[api.StatusResponse], None],
    events: UncommittedEventPoller,
) -> None:
    """Query the servers whenever ``is_needed``, until cancelled. A server that hangs does not delay the others."""

    async def query(server: ServerConnection) -> None:
        with suppress(grpc.aio.AioRpcError, HasysError):  # the tracker detects missing responses
            call = server.unary(_STATUS_METHOD, api.StatusResponse)(
                api.StatusRequest(no_wait=True), timeout=PROBE_TIMEOUT_SECONDS
            )
            on_status(status := await await_response(call))
            tasks.create_task(events.poll(server, status))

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
    merged.CopyFrom(
        max(responses.values(), key=lambda item: (item.resource_version, item.cluster.observed, item.cluster.member))
    )
    own_views = {
        node.name: node for member, status in responses.items() for node in status.nodes if node.name == member
    }
    for node in merged.nodes:
        if node.name in own_views:
            node.CopyFrom(own_views[node.name])
    observed = [view for status in responses.values() if status.cluster.observed for view in status.groups]
    groups = {group.name: group for group in merged.groups}
    for view in sorted(observed, key=lambda view: (bool(view.held_by), bool(view.active), view.epoch)):
        if view.name not in groups:
            groups[view.name] = merged.groups.add()
        if view.phase != Phase.BLOCKED or not groups[view.name].name:
            groups[view.name].CopyFrom(view)
    older = (status for status in responses.values() if not status.cluster.observed)
    held = {view.name: view for status in older for view in status.groups if view.held_by}
    for group in merged.groups:
        if (own := held.get(group.name)) is not None:
            group.held_by, group.forced = own.held_by, own.forced
            group.active, group.phase = own.held_by, Phase.DEGRADED.value
            if own.HasField("backup"):
                group.backup.CopyFrom(own.backup)
            set_prose(group, reason=describe_serving_without_quorum(group.name, own.held_by, forced=own.forced))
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
            t"{group} is running on {node} without a majority after a forced failover",
        )
    return msg("alert.group_without_majority", t"{group} is running on {node} without a majority")
