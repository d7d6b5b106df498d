"""The ``hasys site`` commands, which let another site take over and resolve the situations that follow from that."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import TypeVar

import click

from hasys.api.schema.convert import seconds
from hasys.cli.commands.site_checklist import checklist
from hasys.cli.commands.site_move import move
from hasys.cli.context import context_option, require_context_path
from hasys.cli.language import echo
from hasys.cli.session import ClusterClient, run_with_client, timeout_option
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.model.errors import HasysError, Refused
from hasys.model.timing import format_seconds
from hasys.node import paths as node_paths
from hasys.node.machine_identity import load_local_members
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.workflows.progress import with_timeout
from hasys.workflows.site_switchover import (
    FIRST_SITE_LABEL,
    advance_generation,
    serving_groups,
    stop_and_yield,
)

_Result = TypeVar("_Result")
_POLL_SECONDS = 0.2
_STORE_RESTART_SECONDS = 10.0
"""The longest time that a store needs to restart with a new cluster generation."""
_STATUS_TIMEOUT_SECONDS = 3.0
"""Time limit for another member to report whether there is a leader."""
_KEEP_OFF_WARNING = (
    "The other sites form a majority without this one. Keep them off until they can reach this site, "
    "or they will serve too."
)
_YES_OPTION = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


@click.group()
def site() -> None:
    """Manage disaster recovery between sites.

    Another site can take over when the primary site is lost. See 'hasys docs reference/sites'.
    """


@site.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="The node.yaml of this machine's member, if it is not under /etc/hasys.")  # fmt: skip
@click.option(
    "--others-are-off",
    is_flag=True,
    help="Confirm that the other sites are powered off, instead of waiting until they have been unreachable "
    "for 10 minutes.",
)
@_YES_OPTION
@timeout_option("1m", "for this site to take over")
@context_option
def recover(path: Path | None, others_are_off: bool, yes: bool, timeout: float) -> None:
    """Make this site take over after the primary site is lost.

    Run this command as root on a member at the site that is to take over. The site starts with all data that was
    replicated to it. Later changes at the other sites are lost.

    The command is refused while any reachable member is in contact with a leader, and until the other sites have been
    unreachable for 10 minutes.
    """
    from hasys.cli.output.site_data_loss import forecast_takeover
    from hasys.store.log.files import LogDirectory
    from hasys.store.raft.competing_sites import CHECK_VALID_SECONDS, voting_sites
    from hasys.store.sites.generations import replay_log, schedule_takeover

    config = _load_recovering_member(path)
    status = asyncio.run(_check_takeover_allowed(config))
    with _refuse_on_os_error(config):
        # Replay the log here, because a restarted store applies nothing by itself.
        state, _, members = replay_log(LogDirectory(config.data_dir), config)
    successor = state.successor
    if successor and not others_are_off:
        raise Refused(
            f"{successor} is to go on with everything, and may do so: if you know that it is off: --others-are-off"
        )
    if state.primary_site == config.me.site and not successor:
        raise Refused(f"site {config.me.site or 'one'} leads already, when it has a majority: nothing to take over")
    unreachable_seconds = seconds(status.cluster.silent)
    if unreachable_seconds < CHECK_VALID_SECONDS and not others_are_off:
        raise Refused(
            f"the others were heard {format_seconds(round(unreachable_seconds))} ago: "
            f"after {format_seconds(CHECK_VALID_SECONDS)} of silence this site may take"
            " over; if you know that they are off: --others-are-off"
        )
    group_forecasts = forecast_takeover(state, config)
    for line in _takeover_warning(status, successor, config, unreachable_seconds):
        echo(line, err=True)
    if config.me.site in voting_sites(members.current.members):
        echo(_KEEP_OFF_WARNING, err=True)
    for group in group_forecasts:
        line = f"  {group.group} {group.text}"
        echo(line, err=True)
    if not yes:
        click.confirm(f"Let {config.me.site or 'this site'} take over", abort=True, err=True)
        asyncio.run(_check_takeover_allowed(config))  # Another operator may have done this during the prompt.
    with _refuse_on_os_error(config):
        schedule_takeover(
            LogDirectory(config.data_dir),
            config,
            {group.group for group in group_forecasts if not group.local_is_usable},
        )
    holder = RoleLock(config.run_dir, "store").holder()
    if holder is not None:
        os.kill(holder.pid, signal.SIGTERM)  # Its supervisor restarts it, and the new store takes over.
    asyncio.run(
        with_timeout(timeout, _wait_for_quorum(config), lambda: f"the store of {config.name} does not lead yet")
    )
    echo(f"{config.me.site or 'this site'} has taken over: 'hasys status' shows the groups start")


@site.command()
@_YES_OPTION
@context_option
def confirm(yes: bool) -> None:
    """Confirm that no other site took over while this site was down.

    Groups that could run at another site wait until that site answers or until you run this command.
    """
    if not yes:
        echo("If another site serves, both will, and what one of them writes is lost.", err=True)
        click.confirm("No other site serves", abort=True, err=True)
    unreachable = run_with_client(lambda cluster: cluster.confirm_site()).silent
    echo(f"confirmed in place of {', '.join(unreachable)}" if unreachable else "nothing waited for it")


@site.command("yield")
@click.argument("site", default="")
@_YES_OPTION
@timeout_option("5m", "for the site's groups to stop")
@context_option
def yield_(site: str, yes: bool, timeout: float) -> None:
    """Make SITE step down when two sites are serving after a takeover.

    Without SITE, the site that answers this command steps down. Its groups stop, and its members set their logs aside
    and copy the log of the other site. Data that was written at SITE since the takeover is set aside on its nodes.

    SITE is the name of the site or of one of its nodes. The first site may have no name.
    """
    servers, status = asyncio.run(_find_yielding_site(site))
    site_name, groups = status.cluster.home or FIRST_SITE_LABEL, ", ".join(serving_groups(status)) or "no group"
    if status.cluster.rival:
        echo(f"{site_name} ends, where {groups} runs now; {status.cluster.rival} goes on at the other site.", err=True)
        echo("What clients wrote there since both serve is set aside.", err=True)
    surviving_servers = asyncio.run(_surviving_servers_if_behind(servers)) if status.cluster.rival else ()
    if surviving_servers:
        echo(f"Then the groups at the other site stop and start once: else {site_name} could not follow it.", err=True)
    if not yes:
        click.confirm(f"End {site_name}", abort=True, err=True)
    successor = asyncio.run(_run_on_servers(servers, lambda cluster: stop_and_yield(cluster, timeout))).to
    echo(f"{site_name} makes room for {successor}: in a minute 'hasys status' shows it from there too")
    if surviving_servers:
        asyncio.run(_run_on_servers(surviving_servers, lambda cluster: advance_generation(cluster, timeout, echo)))


site.add_command(move)
site.add_command(checklist)


# ---------------------------------------------------------------- API requests
async def _find_yielding_site(site: str) -> tuple[tuple[str, ...], api.StatusResponse]:
    """Return the servers of the site that is to step down, and the status that they report. Raises :class:`Refused`."""
    from hasys.api.client import Client, load_context

    context = load_context(require_context_path())
    async with Client(context) as any_client:
        status = await any_client.status()
    site_name = next((node.site for node in status.nodes if node.name == site), site or status.cluster.home)
    addresses = {address for node in status.nodes if node.site == site_name for address in node.addresses}
    servers = tuple(server for server in context.servers if server.rpartition(":")[0].strip("[]") in addresses)
    if site_name == status.cluster.home:
        return servers or context.servers, status
    if not servers:
        raise Refused(f"{require_context_path()} names no server of a site {site!r}")
    async with Client(replace(context, servers=servers)) as site_client:
        return servers, await site_client.status()


async def _surviving_servers_if_behind(yielding_servers: tuple[str, ...]) -> tuple[str, ...]:
    """Return the servers of the surviving site if it answers and its cluster generation is not the newer one."""
    from hasys.api.client import load_context

    others = tuple(server for server in load_context(require_context_path()).servers if server not in yielding_servers)
    status = await _fetch_member_status(others) if others else None
    return others if status is not None and status.cluster.behind else ()


async def _run_on_servers(servers: tuple[str, ...], task: Callable[[ClusterClient], Awaitable[_Result]]) -> _Result:
    """Run ``task`` with a client that is configured with only the given servers."""
    from hasys.api.client import Client, load_context

    async with Client(replace(load_context(require_context_path()), servers=servers)) as cluster:
        return await task(cluster)


def _load_recovering_member(path: Path | None) -> NodeConfig:
    """Return the configuration of the local member. Raise :class:`Refused` unless it can start a takeover."""
    members = [load(path)] if path is not None else load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml"))
    if len(members) != 1:
        raise Refused(
            f"type it on a member of the site that is to take over: {len(members)} members are found in"
            f" {node_paths.CLUSTERS_DIR}, --config names another one"
        )
    if not members[0].me.has_store:
        raise Refused(f"{members[0].name} has no copy of the log: type it on a member that has ('hasys member list')")
    if os.geteuid() != 0:
        raise Refused("only root may let a site take over")
    return members[0]


async def _check_takeover_allowed(config: NodeConfig) -> api.StatusResponse:
    """Return the status of the local store after checking that this member may start a takeover.

    Raises :class:`Refused` if any member is in contact with a working leader, or if another member of this site must
    start the takeover. If two members started one at the same time, both would serve.
    """
    others = [member for member in config.stores if member.name != config.name]
    timeouts = [_STORE_RESTART_SECONDS if member.site == config.me.site else 0.0 for member in others]
    responses = await asyncio.gather(*map(_poll_member_status, (member.api_endpoints for member in others), timeouts))
    for member, response in zip(others, responses, strict=True):
        if response is not None and response.cluster.quorum and not response.cluster.heir:
            raise Refused(
                f"{member.name} answers, and {response.cluster.leader} leads: move groups with 'hasys switchover'"
            )
    local_status = await _fetch_member_status(config.me.api_endpoints)
    if local_status is None:
        raise Refused(f"the store of {config.name} does not answer: 'hasys doctor' says why")
    if local_status.cluster.quorum and not local_status.cluster.heir:
        raise Refused(f"{local_status.cluster.leader} leads: move groups with 'hasys switchover'")
    candidates = [(-local_status.resource_version, config.name)]
    candidates += [
        (-response.resource_version, member.name)
        for member, response in zip(others, responses, strict=True)
        if response is not None and member.site == config.me.site
    ]
    if (first := min(candidates)[1]) != config.name:
        raise Refused(f"{first} is at this site too, and the one to begin: type it there")
    return local_status


async def _poll_member_status(endpoints: tuple[str, ...], timeout: float) -> api.StatusResponse | None:
    """Call :func:`_fetch_member_status` until the member answers or ``timeout`` expires.

    The member's store may be restarting because another operator has just ordered a takeover there.
    """
    deadline = time.monotonic() + timeout
    while (response := await _fetch_member_status(endpoints)) is None and time.monotonic() < deadline:  # noqa: ASYNC110
        await asyncio.sleep(_POLL_SECONDS)
    return response


async def _fetch_member_status(endpoints: tuple[str, ...]) -> api.StatusResponse | None:
    """Return a member's own view of the status, without following the leader, or None if it does not answer."""
    from hasys.api.client import Client, load_context

    async with Client(replace(load_context(require_context_path()), servers=endpoints, follow_leader=False)) as client:
        try:
            return await client.status(timeout=_STATUS_TIMEOUT_SECONDS)
        except HasysError:
            return None


async def _wait_for_quorum(config: NodeConfig) -> None:
    while (status := await _fetch_member_status(config.me.api_endpoints)) is None or not status.cluster.quorum:  # noqa: ASYNC110
        await asyncio.sleep(_POLL_SECONDS)


@contextmanager
def _refuse_on_os_error(config: NodeConfig) -> Iterator[None]:
    try:
        yield
    except OSError as e:
        raise Refused(f"{e.filename or config.data_dir}: {e.strerror}") from None


def _takeover_warning(
    status: api.StatusResponse, successor: str, config: NodeConfig, unreachable_seconds: float
) -> Iterator[str]:
    if successor:
        yield f"Nothing was changed since all was to go on with {successor}. If it serves, both sites will."
        return
    last_contact = status.cluster.time.ToDatetime() - timedelta(seconds=unreachable_seconds)
    yield f"{config.name} has not heard the others since {last_contact:%Y-%m-%d %H:%M:%S} UTC by its clock, or longer."
    yield "Lost is whatever changed since: if they went on, all of it. If they still serve, both sites will."
