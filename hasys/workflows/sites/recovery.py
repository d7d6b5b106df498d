"""The API requests of a site takeover, and the selection of the site that steps down when two sites serve.

The members disagree about the leader in these situations, so each function addresses particular servers. It therefore
takes the path of the client settings instead of a client.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.api.schema.competing_survivors import describe_competing_survivors
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.workflows.progress import with_timeout

if TYPE_CHECKING:
    from hasys.api.client import Client, Context


_POLL_SECONDS = 0.2
_STORE_RESTART_SECONDS = 10.0
"""The longest time that a store needs to restart with a new cluster generation."""
_STATUS_TIMEOUT_SECONDS = 3.0
"""Time limit for another member to report whether there is a leader."""


async def find_yielding_site(context_path: Path, site: str) -> tuple[tuple[str, ...], api.StatusResponse]:
    """Return the servers of the site that is to step down, and the status that they report. Raises :class:`Refused`."""
    from hasys.api.client import Client, load_context

    context = load_context(context_path)
    async with Client(context) as any_client:
        status = await any_client.status()
    all_servers = await _list_servers(context)
    site_name = next((node.site for node in status.nodes if node.name == site), site or status.cluster.home)
    if describe_competing_survivors(status):  # They are at one site, so only a node's name selects a side.
        if site not in (status.cluster.leader, status.cluster.rival):
            raise Refused(
                msg(
                    "survivor.name_node",
                    "{leader} and {node} have each continued alone; run 'hasys cluster site yield NODE' for the one "
                    "whose writes go to the quarantine",
                    leader=status.cluster.leader,
                    node=status.cluster.rival,
                )
            )
        return await _query_survivor(context, site)
    addresses = {address for node in status.nodes if node.site == site_name for address in node.addresses}
    servers = tuple(server for server in all_servers if server.rpartition(":")[0].strip("[]") in addresses)
    if site_name == status.cluster.home:
        return servers or context.servers, status
    if not servers:
        raise Refused(
            msg(
                "site_recovery.no_server_at_site",
                "{path} lists no server at site {site!r}",
                path=context_path,
                site=site,
            )
        )
    async with Client(replace(context, servers=servers)) as site_client:
        return servers, await site_client.status()


async def _query_survivor(context: Context, name: str) -> tuple[tuple[str, ...], api.StatusResponse]:
    from hasys.api.client import Client

    async with Client(context) as client:
        views = {view.name: view for view in (await client.members()).members}
    servers = member_from_proto(name, views[name]).api_endpoints
    async with Client(replace(context, servers=servers)) as client:
        return servers, await client.status()


async def surviving_servers_if_behind(context_path: Path, yielding_servers: tuple[str, ...]) -> tuple[str, ...]:
    """Return the servers of the site that keeps serving, if it answers and its cluster generation is not newer.

    The comparison is with the competing site, which steps down.
    """
    from hasys.api.client import load_context

    others = tuple(
        server for server in await _list_servers(load_context(context_path)) if server not in yielding_servers
    )
    status = await fetch_member_status(context_path, others) if others else None
    return others if status is not None and status.cluster.behind else ()


async def _list_servers(context: Context) -> tuple[str, ...]:
    """Return the servers of the client settings, followed by those of the members that were added later."""
    from hasys.api.client import Client

    async with Client(context) as client:
        members = [member_from_proto(view.name, view) for view in (await client.members()).members]
    endpoints = [endpoint for member in members if member.has_store for endpoint in member.api_endpoints]
    return tuple(dict.fromkeys((*context.servers, *endpoints)))


async def run_with_client_for_servers[Result](
    context_path: Path, servers: tuple[str, ...], task: Callable[[Client], Awaitable[Result]]
) -> Result:
    """Run ``task`` with a client that is configured with only the given servers."""
    from hasys.api.client import Client, load_context

    async with Client(replace(load_context(context_path), servers=servers)) as cluster:
        return await task(cluster)


async def check_takeover_allowed(context_path: Path, config: NodeConfig) -> api.StatusResponse:
    """Return the status of the local store after checking that this member may start a takeover.

    Raises :class:`Refused` if any member is in contact with a working leader, or if another member of this site must
    start the takeover. If two members started one at the same time, both would serve.
    """
    others = [member for member in config.store_members if member.name != config.name]
    timeouts = [_STORE_RESTART_SECONDS if member.site == config.me.site else 0.0 for member in others]
    poll = partial(_poll_member_status, context_path)
    responses = await asyncio.gather(*map(poll, (member.api_endpoints for member in others), timeouts, strict=False))
    for member, response in zip(others, responses, strict=True):
        if response is not None and response.cluster.quorum and not response.cluster.heir:
            raise Refused(
                msg(
                    "site_recovery.member_has_leader",
                    "{member} is reachable and {leader} is the leader; use 'hasys switchover' to move groups",
                    member=member.name,
                    leader=response.cluster.leader,
                )
            )
    local_status = await fetch_member_status(context_path, config.me.api_endpoints)
    if local_status is None:
        raise Refused(
            msg(
                "site_recovery.store_unreachable",
                "the store of {node} is not responding; run 'hasys doctor' to find the cause",
                node=config.name,
            )
        )
    if local_status.cluster.quorum and not local_status.cluster.heir:
        raise Refused(
            msg(
                "site_recovery.has_leader",
                t"{local_status.cluster.leader} is the leader; use 'hasys switchover' to move groups",
            )
        )
    candidates = [(-local_status.resource_version, config.name)]
    candidates += [
        (-response.resource_version, member.name)
        for member, response in zip(others, responses, strict=True)
        if response is not None and member.site == config.me.site
    ]
    if (first := min(candidates)[1]) != config.name:
        raise Refused(
            msg(
                "site_recovery.other_member_first",
                "{node} is also at this site and must start the takeover; run this command there",
                node=first,
            )
        )
    return local_status


async def _poll_member_status(
    context_path: Path, endpoints: tuple[str, ...], timeout: float
) -> api.StatusResponse | None:
    """Call :func:`fetch_member_status` until the member answers or ``timeout`` expires.

    The member's store may be restarting because another operator has just ordered a takeover there.
    """
    async for _ in Attempts(timeout):
        if (response := await fetch_member_status(context_path, endpoints)) is not None:
            break
    return response


async def fetch_member_status(context_path: Path, endpoints: tuple[str, ...]) -> api.StatusResponse | None:
    """Return a member's own view of the status, without following the leader, or None if it does not answer."""
    from hasys.api.client import Client, load_context

    async with Client(replace(load_context(context_path), servers=endpoints, follow_leader=False)) as client:
        try:
            return await client.status(timeout=_STATUS_TIMEOUT_SECONDS)
        except HasysError:
            return None


async def wait_for_quorum(context_path: Path, config: NodeConfig, timeout: float) -> None:
    """Wait until the member's own store reports a quorum. Raises ``TimedOut`` after ``timeout`` seconds."""

    async def poll() -> None:
        while True:
            status = await fetch_member_status(context_path, config.me.api_endpoints)
            if status is not None and status.cluster.quorum:
                return
            await asyncio.sleep(_POLL_SECONDS)

    await with_timeout(
        timeout,
        poll(),
        lambda: msg("site_recovery.no_quorum_yet", "the store of {node} has no quorum yet", node=config.name),
    )
