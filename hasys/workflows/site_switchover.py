"""The ``hasys site move`` command, a planned switchover of the whole cluster to another site or back."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import click

from hasys.api.schema.convert import duration
from hasys.cli.context import context_option
from hasys.cli.language import echo
from hasys.cli.session import ClusterClient, DurationParam, run_with_client, timeout_option, with_timeout
from hasys.model.errors import Conflict, HasysError, Refused, Unavailable, Unknown
from hasys.model.timing import format_seconds
from hasys.placement.destinations import SYNC_TIMEOUT_SECONDS
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_POLL_SECONDS = 0.2
_READY_TIMEOUT_SECONDS = 10.0
"""Time limit for a site to become ready. The site may have only just come online."""
_AUTO_RESTART_MARGIN_SECONDS = 30.0
"""The groups restart automatically this long after the stop time, unless they were started earlier."""
STOP_TIMEOUT_SECONDS = 120.0
_NO_ANSWER = "no answer"
FIRST_SITE_LABEL = "the first site"


@dataclass(frozen=True, slots=True)
class _MovePlan:
    """A site move to which the leader has found no obstacle."""

    status: api.StatusResponse
    leader: api.NodeView
    """The member that will lead at the new site."""
    destinations: Mapping[str, str]
    """The node at the new site on which each group can start. An older leader reports none."""


@click.command("move")
@click.argument("site")
@click.option("--stop-time", type=DurationParam(), default=format_seconds(STOP_TIMEOUT_SECONDS), show_default=True,
              metavar="DURATION", help="For the groups to stop; else they start again where they were.")  # fmt: skip
@click.option("--yes", is_flag=True, help="Do not ask.")
@timeout_option("5m", "until all runs there")
@context_option
def move(site: str, stop_time: float, yes: bool, timeout: float) -> None:
    """Move the whole cluster to SITE without losing data.

    The groups stop gracefully, SITE becomes the primary site, and the groups that may run there start there. Use the
    same command to move back.

    SITE is the name of the site or of one of its nodes. The first site may have no name.
    """
    plan = run_with_client(lambda cluster: _plan_move(cluster, site))
    site_name = plan.leader.site or FIRST_SITE_LABEL
    for line in _describe_plan(plan):
        echo(line, err=True)
    echo(f"If they have not stopped within {format_seconds(stop_time)}, they start again where they were.", err=True)
    if not yes:
        click.confirm(f"Move everything to {site_name}", abort=True, err=True)
    run_with_client(lambda cluster: _execute_move(cluster, plan, stop_time, timeout))
    echo(f"everything has moved to {site_name}")


async def advance_generation(cluster: ClusterClient, timeout: float) -> None:
    """Wait until the competing site has stopped serving, then run a site move to the site that already leads.

    The move advances the cluster generation beyond that of the other site, whose members can then follow it.
    """

    async def wait_for_competing_site() -> api.StatusResponse:
        while (status := await cluster.status()).cluster.rival:  # noqa: ASYNC110  # There is no event to wait for.
            await asyncio.sleep(_POLL_SECONDS)
        return status

    leader = (
        await with_timeout(timeout, wait_for_competing_site(), lambda: "the other site still serves")
    ).cluster.leader
    await _execute_move(cluster, await _plan_move(cluster, leader), STOP_TIMEOUT_SECONDS, timeout)


async def _execute_move(cluster: ClusterClient, plan: _MovePlan, stop_timeout: float, timeout: float) -> None:
    """Synchronize the replicas, stop the groups, move the leadership, and wait until the groups run again."""
    target = plan.leader
    await _sync_replicas(cluster, target.name)
    groups = [group for group in (await cluster.status()).groups if not _should_stay_stopped(group)]
    await _stop_and_move(cluster, target.name, [group.name for group in groups], stop_timeout)
    echo(f"{target.site or FIRST_SITE_LABEL} leads from now on: the groups start")
    expected = [group.name for group in groups if group.name in plan.destinations or group.phase != "Blocked"]
    await _wait_until_running(cluster, target.site, expected, timeout)


def _should_stay_stopped(group: api.GroupView) -> bool:
    return group.stopped or (group.paused and group.phase == "Stopped")


async def _sync_replicas(cluster: ClusterClient, target: str) -> None:
    """Bring the replicas at the site in sync while the groups still run. Raises ``Refused`` after a timeout."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + SYNC_TIMEOUT_SECONDS
    while True:
        try:
            obstacles = "; ".join((await cluster.move_site(target, prepare=True)).waits)
        except (Conflict, Unavailable, Unknown) as error:
            obstacles = str(error)
        if not obstacles:
            return
        if clock() >= deadline:
            raise Refused(f"not yet, nothing was stopped: {obstacles}")
        await asyncio.sleep(_POLL_SECONDS)


async def _plan_move(cluster: ClusterClient, site: str) -> _MovePlan:
    """Plan the move without changing anything. Raises ``Refused`` when something prevents it."""
    status = await cluster.status()
    site_name = next((node.site for node in status.nodes if node.name == site), site)
    site_nodes = [node for node in status.nodes if node.site == site_name and node.role != "Witness"]
    if not site_nodes:
        sites = sorted({node.site or f"{FIRST_SITE_LABEL} (name a node there)" for node in status.nodes})
        raise Refused(f"there is no site {site!r}: there are {', '.join(sites)}")
    if site_name == status.cluster.home and not status.cluster.behind:
        raise Refused(f"{site_name or FIRST_SITE_LABEL} leads already: groups move with 'hasys switchover'")
    clock, obstacles = asyncio.get_running_loop().time, dict[str, str]()
    deadline = clock() + _READY_TIMEOUT_SECONDS
    while True:
        for node in sorted(site_nodes, key=lambda node: (node.state != "Ready", node.name != site)):
            try:
                response = await cluster.move_site(node.name, plan=True)
            except Refused as error:
                obstacles[node.name] = str(error)
                continue
            if not response.waits:
                return _MovePlan(status, node, dict(response.destinations))
            obstacles[node.name] = "; ".join(response.waits)
        if clock() >= deadline:
            raise Refused(f"not yet, nothing was stopped: {next(iter(obstacles.values()))}")
        await asyncio.sleep(_POLL_SECONDS)


def _describe_plan(plan: _MovePlan) -> Iterator[str]:
    site_nodes = {node.name for node in plan.status.nodes if node.site == plan.leader.site}
    for group in plan.status.groups:
        destinations = (
            [plan.destinations[group.name]]
            if group.name in plan.destinations
            else sorted(site_nodes & set(group.nodes))
        )
        if _should_stay_stopped(group):
            yield f"  {group.name} is stopped, and stays so"
        elif destinations:
            yield f"  {group.name} stops on {group.active or 'no node'} and starts on {' or '.join(destinations)}"
        else:
            yield f"  {group.name} stops and starts again where it is: no node there may run it"


async def _stop_and_move(cluster: ClusterClient, target: str, names: Sequence[str], stop_timeout: float) -> None:
    """Stop the groups and move the leadership to ``target``.

    Each stop has a time limit, so the groups run again even if this client disappears. Raises ``Refused`` if the move
    did not happen in time, after starting the groups again.
    """
    stopped, clock = list[str](), asyncio.get_running_loop().time
    deadline = clock() + stop_timeout
    retry_deadline = deadline + _AUTO_RESTART_MARGIN_SECONDS
    try:
        for name in names:
            spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group=name, reason="all moves to another site")
            spec.lasts.CopyFrom(duration(stop_timeout + _AUTO_RESTART_MARGIN_SECONDS))
            stopped.append(name)
            await cluster.create_operation(spec)
        while obstacles := await _try_move(cluster, target, clock() < retry_deadline):
            if await _are_all_stopped(cluster, names):  # No replica catches up now, so waiting only extends the outage.
                deadline = min(deadline, clock() + _READY_TIMEOUT_SECONDS)
            if clock() >= deadline and obstacles != _NO_ANSWER:
                raise Refused(f"nothing has moved, and the groups start again where they were: {obstacles}")
            await asyncio.sleep(_POLL_SECONDS)
    except BaseException:
        await restart_groups(cluster, stopped)
        raise


async def _are_all_stopped(cluster: ClusterClient, names: Sequence[str]) -> bool:
    try:
        groups = (await cluster.status()).groups
    except HasysError:
        return False
    stopping = [group for group in groups if group.name in names]
    return all(
        group.phase == "Stopped" and all(instance.phase == "Stopped" for instance in group.seats) for group in stopping
    )


async def _try_move(cluster: ClusterClient, target: str, can_retry: bool) -> str:
    """Request the move, and return what it is waiting for or "" if it is complete.

    With ``can_retry``, a lost response is reported as an obstacle, so that the caller repeats the request.
    """
    try:
        return "; ".join((await cluster.move_site(target)).waits)
    except (Conflict, Unavailable) as error:
        return str(error)
    except Unknown:
        if not can_retry:
            raise
        return _NO_ANSWER


async def restart_groups(cluster: ClusterClient, names: Sequence[str]) -> None:
    """Start groups again that were stopped for a step that did not happen."""
    for name in names:
        with suppress(HasysError):  # A stop with a time limit then ends by itself.
            await cluster.create_operation(pb.OperationSpec(type=pb.OperationSpec.Start, group=name))


async def _wait_until_running(cluster: ClusterClient, site: str, names: Sequence[str], timeout: float) -> None:
    obstacles = ["it does not lead yet"]

    async def poll() -> None:
        nonlocal obstacles
        while obstacles:
            with suppress(HasysError):
                status = await cluster.status()
                is_leading = status.cluster.quorum and status.cluster.home == site
                obstacles = [
                    f"{group.name}: {group.phase}, {group.reason}"
                    for group in status.groups
                    if group.name in names and group.phase not in ("Running", "Degraded")
                ]
                obstacles = obstacles if is_leading else ["it does not lead yet"]
            if obstacles:
                await asyncio.sleep(_POLL_SECONDS)

    await with_timeout(timeout, poll(), lambda: "; ".join(obstacles))
