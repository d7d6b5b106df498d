"""``hasys site move``: everything goes on at another site, in order, and comes home in the same way."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import click

from hasys.api.schema.convert import duration
from hasys.cli.context import context_option
from hasys.cli.language import tell
from hasys.cli.session import Cluster, Seconds, talk, timeout_option, within
from hasys.model.errors import Conflict, HasysError, Refused, Unavailable, Unknown
from hasys.model.timing import show
from hasys.placement.destinations import SYNC_TIMEOUT
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_LOOK = 0.2
_PATIENCE = 10.0
"""Seconds for a site to be ready: it may just have come."""
_SPARE = 30.0
"""Seconds beyond the stop time after which the groups start again by themselves, if nobody said so before."""
STOP_TIME = 120.0
_UNKNOWN = "no answer"
FIRST = "the first site"


@dataclass(frozen=True, slots=True)
class _Plan:
    """A site move to which the leader has found no obstacle."""

    status: api.StatusResponse
    leader: api.NodeView
    """The member that will lead at the new site."""
    destinations: Mapping[str, str]
    """Group -> the node there on which it can start. A leader of an earlier version reports none."""


@click.command("move")
@click.argument("site")
@click.option("--stop-time", type=Seconds(), default=show(STOP_TIME), show_default=True, metavar="DURATION",
              help="For the groups to stop; else they start again where they were.")  # fmt: skip
@click.option("--yes", is_flag=True, help="Do not ask.")
@timeout_option("5m", "until all runs there")
@context_option
def move(site: str, stop_time: float, yes: bool, timeout: float) -> None:
    """Move everything to SITE, in order: nothing is lost. So it also comes home.

    The groups stop, SITE leads from then on, and the groups that may run there start there. SITE is its name, or that
    of a node there; the first site may have none.
    """
    plan = talk(lambda cluster: _look(cluster, site))
    place = plan.leader.site or FIRST
    for line in _warning(plan):
        tell(line, err=True)
    tell(f"If they have not stopped within {show(stop_time)}, they start again where they were.", err=True)
    if not yes:
        click.confirm(f"Move everything to {place}", abort=True, err=True)
    talk(lambda cluster: _move(cluster, plan, stop_time, timeout))
    tell(f"everything has moved to {place}")


async def go_ahead(cluster: Cluster, timeout: float) -> None:
    """A move to the site that leads, once the other one serves no more: its next history is beyond that one's."""

    async def alone() -> api.StatusResponse:
        while (known := await cluster.status()).cluster.rival:  # noqa: ASYNC110  # it is asked, nobody calls back
            await asyncio.sleep(_LOOK)
        return known

    leader = (await within(timeout, alone(), lambda: "the other site still serves")).cluster.leader
    await _move(cluster, await _look(cluster, leader), STOP_TIME, timeout)


async def _move(cluster: Cluster, plan: _Plan, limit: float, timeout: float) -> None:
    to = plan.leader
    await _prepare(cluster, to.name)
    groups = [group for group in (await cluster.status()).groups if not _stays_stopped(group)]
    await _stop_and_move(cluster, to.name, [group.name for group in groups], limit)
    tell(f"{to.site or FIRST} leads from now on: the groups start")
    expected = [group.name for group in groups if group.name in plan.destinations or group.phase != "Blocked"]
    await _until_all_run(cluster, to.site, expected, timeout)


def _stays_stopped(group: api.GroupView) -> bool:
    return group.stopped or (group.paused and group.phase == "Stopped")


async def _prepare(cluster: Cluster, to: str) -> None:
    """Bring the replicas at the site in sync while the groups still run. Raises ``Refused`` after a timeout."""
    clock = asyncio.get_running_loop().time
    end = clock() + SYNC_TIMEOUT
    while True:
        try:
            waits = "; ".join((await cluster.move_site(to, prepare=True)).waits)
        except (Conflict, Unavailable, Unknown) as why:
            waits = str(why)
        if not waits:
            return
        if clock() >= end:
            raise Refused(f"not yet, nothing was stopped: {waits}")
        await asyncio.sleep(_LOOK)


async def _look(cluster: Cluster, site: str) -> _Plan:
    """Plan the move without changing anything. Raises ``Refused`` when something prevents it."""
    known = await cluster.status()
    named = next((node.site for node in known.nodes if node.name == site), site)
    there = [node for node in known.nodes if node.site == named and node.role != "Witness"]
    if not there:
        sites = sorted({node.site or f"{FIRST} (name a node there)" for node in known.nodes})
        raise Refused(f"there is no site {site!r}: there are {', '.join(sites)}")
    if named == known.cluster.home and not known.cluster.behind:
        raise Refused(f"{named or FIRST} leads already: groups move with 'hasys switchover'")
    clock, found = asyncio.get_running_loop().time, dict[str, str]()
    end = clock() + _PATIENCE
    while True:
        for node in sorted(there, key=lambda node: (node.state != "Ready", node.name != site)):
            try:
                answer = await cluster.move_site(node.name, plan=True)
            except Refused as why:
                found[node.name] = str(why)
                continue
            if not answer.waits:
                return _Plan(known, node, dict(answer.destinations))
            found[node.name] = "; ".join(answer.waits)
        if clock() >= end:
            raise Refused(f"not yet, nothing was stopped: {next(iter(found.values()))}")
        await asyncio.sleep(_LOOK)


def _warning(plan: _Plan) -> Iterator[str]:
    there = {node.name for node in plan.status.nodes if node.site == plan.leader.site}
    for group in plan.status.groups:
        able = [plan.destinations[group.name]] if group.name in plan.destinations else sorted(there & set(group.nodes))
        if _stays_stopped(group):
            yield f"  {group.name} is stopped, and stays so"
        elif able:
            yield f"  {group.name} stops on {group.active or 'no node'} and starts on {' or '.join(able)}"
        else:
            yield f"  {group.name} stops and starts again where it is: no node there may run it"


async def _stop_and_move(cluster: Cluster, to: str, names: Sequence[str], limit: float) -> None:
    """Whatever happens to who typed this: the groups run again after the time. Raises ``Refused`` when they had to."""
    asked, clock = list[str](), asyncio.get_running_loop().time
    end = clock() + limit
    give_up = end + _SPARE
    try:
        for name in names:
            spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group=name, reason="all moves to another site")
            spec.lasts.CopyFrom(duration(limit + _SPARE))
            asked.append(name)
            await cluster.create_operation(spec)
        while waits := await _waits(cluster, to, clock() < give_up):
            if await _have_stopped(cluster, names):  # no replica catches up any more, so waiting prolongs the outage
                end = min(end, clock() + _PATIENCE)
            if clock() >= end and waits != _UNKNOWN:
                raise Refused(f"nothing has moved, and the groups start again where they were: {waits}")
            await asyncio.sleep(_LOOK)
    except BaseException:
        await start_again(cluster, asked)
        raise


async def _have_stopped(cluster: Cluster, names: Sequence[str]) -> bool:
    try:
        groups = (await cluster.status()).groups
    except HasysError:
        return False
    stopping = [group for group in groups if group.name in names]
    return all(group.phase == "Stopped" and all(seat.phase == "Stopped" for seat in group.seats) for group in stopping)


async def _waits(cluster: Cluster, to: str, patient: bool) -> str:
    """Why it has not moved yet; empty: it has. ``patient``: an answer that was lost is asked for again."""
    try:
        return "; ".join((await cluster.move_site(to)).waits)
    except (Conflict, Unavailable) as why:
        return str(why)
    except Unknown:
        if not patient:
            raise
        return _UNKNOWN


async def start_again(cluster: Cluster, names: Sequence[str]) -> None:
    """Groups that were stopped for nothing."""
    for name in names:
        with suppress(HasysError):  # else it starts when its time is over
            await cluster.create_operation(pb.OperationSpec(type=pb.OperationSpec.Start, group=name))


async def _until_all_run(cluster: Cluster, site: str, names: Sequence[str], timeout: float) -> None:
    waits = ["it does not lead yet"]

    async def run() -> None:
        nonlocal waits
        while waits:
            with suppress(HasysError):
                known = await cluster.status()
                leads = known.cluster.quorum and known.cluster.home == site
                waits = [
                    f"{group.name}: {group.phase}, {group.reason}"
                    for group in known.groups
                    if group.name in names and group.phase not in ("Running", "Degraded")
                ]
                waits = waits if leads else ["it does not lead yet"]
            if waits:
                await asyncio.sleep(_LOOK)

    await within(timeout, run(), lambda: "; ".join(waits))
