"""``hasys site``: another site takes over, and what follows from that."""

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
from hasys.cli.context import BASE, chosen_context, context_option
from hasys.cli.home import members_here
from hasys.cli.language import tell
from hasys.cli.session import Cluster, talk, timeout_option, within
from hasys.cli.sitemove import FIRST, go_ahead, move, start_again
from hasys.cli.sitepage import checklist
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.model.errors import HasysError, Refused
from hasys.model.timing import show
from hasys.processes import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_Answer = TypeVar("_Answer")
_LOOK = 0.2
_BEGINS = 10.0
"""Seconds that a store needs at most to begin anew."""
_ASK = 3.0
"""Seconds that another member gets to say whether there is a leader."""
_KEEP_THEM_OFF = (
    "The other sites form a majority without this one. Keep them off until they can reach this site, "
    "or they will serve too."
)
_YES = click.option("--yes", is_flag=True, help="Do not ask.")


@click.group()
def site() -> None:
    """Another site takes over, on the day on which this one is lost: 'hasys docs reference/sites'."""


@site.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="node.yaml of the member here, if it is not below /etc/hasys.")  # fmt: skip
@click.option("--others-are-off", is_flag=True, help="You swear it: do not wait until they were silent for 10m.")
@_YES
@timeout_option("1m", "until this site leads")
@context_option
def recover(path: Path | None, others_are_off: bool, yes: bool, timeout: float) -> None:
    """Let this site take over. Type it on a member there, as root.

    It begins with all that was copied here; what the others changed after that is lost. Refused while anybody who
    answers hears a leader, and until the others were silent for 10 minutes.
    """
    from hasys.cli.siteloss import forecasts
    from hasys.store.histories import order_takeover, replayed
    from hasys.store.raft.disk import Folder
    from hasys.store.raft.rivals import REMEMBERED, voting_sites

    config = _here(path)
    known = asyncio.run(_look_around(config))
    with _on_disk(config):
        # A store that began anew applies nothing by itself.
        copied, _, members = replayed(Folder(config.data_dir), config)
    heir = copied.heir
    if heir and not others_are_off:
        raise Refused(
            f"{heir} is to go on with everything, and may do so: if you know that it is off: --others-are-off"
        )
    if copied.home == config.me.site and not heir:
        raise Refused(f"site {config.me.site or 'one'} leads already, when it has a majority: nothing to take over")
    silent = seconds(known.cluster.silent)
    if silent < REMEMBERED and not others_are_off:
        raise Refused(
            f"the others were heard {show(round(silent))} ago: after {show(REMEMBERED)} of silence this site may take"
            " over; if you know that they are off: --others-are-off"
        )
    groups = forecasts(copied, config)
    for line in _warning(known, heir, config, silent):
        tell(line, err=True)
    if config.me.site in voting_sites(members.current.members):
        tell(_KEEP_THEM_OFF, err=True)
    for group in groups:
        line = f"  {group.group} {group.text}"
        tell(line, err=True)
    if not yes:
        click.confirm(f"Let {config.me.site or 'this site'} take over", abort=True, err=True)
        asyncio.run(_look_around(config))  # somebody else may have said it meanwhile
    with _on_disk(config):
        order_takeover(Folder(config.data_dir), config, {group.group for group in groups if not group.local_is_usable})
    holder = RoleLock(config.run_dir, "store").holder()
    if holder is not None:
        os.kill(holder.pid, signal.SIGTERM)  # what started it starts it again, and that one does it
    asyncio.run(within(timeout, _until_it_leads(config), lambda: f"the store of {config.name} does not lead yet"))
    tell(f"{config.me.site or 'this site'} has taken over: 'hasys status' shows the groups start")


@site.command()
@_YES
@context_option
def confirm(yes: bool) -> None:
    """Swear that no other site has taken over while everybody at this one was off.

    Groups that could run there wait for its answer, or for this word.
    """
    if not yes:
        tell("If another site serves, both will, and what one of them writes is lost.", err=True)
        click.confirm("No other site serves", abort=True, err=True)
    silent = talk(lambda cluster: cluster.confirm_site()).silent
    tell(f"confirmed in place of {', '.join(silent)}" if silent else "nothing waited for it")


@site.command("yield")
@click.argument("site", default="")
@_YES
@timeout_option("5m", "until its groups have stopped")
@context_option
def yield_(site: str, yes: bool, timeout: float) -> None:
    """End SITE, after another one has taken over and both serve. Without SITE: the one that answers here.

    Its groups stop; its members set their logs aside and copy the other one. What was written there since is set aside
    on its nodes. SITE is its name, or that of a node there; the first site may have none.
    """
    servers, known = asyncio.run(_that_ends(site))
    place, groups = known.cluster.home or FIRST, ", ".join(_serving(known)) or "no group"
    if known.cluster.rival:
        tell(f"{place} ends, where {groups} runs now; {known.cluster.rival} goes on at the other site.", err=True)
        tell("What clients wrote there since both serve is set aside.", err=True)
    others = asyncio.run(_behind(servers)) if known.cluster.rival else ()
    if others:
        tell(f"Then the groups at the other site stop and start once: else {place} could not follow it.", err=True)
    if not yes:
        click.confirm(f"End {place}", abort=True, err=True)
    to = asyncio.run(_at(servers, lambda cluster: _stop_and_yield(cluster, timeout))).to
    tell(f"{place} makes room for {to}: in a minute 'hasys status' shows it from there too")
    if others:
        asyncio.run(_at(others, lambda cluster: go_ahead(cluster, timeout)))


site.add_command(move)
site.add_command(checklist)


# ---------------------------------------------------------------- conversations
async def _that_ends(site: str) -> tuple[tuple[str, ...], api.StatusResponse]:
    """The servers of the site that is meant, and what they know. Raises :class:`Refused`."""
    from hasys.api.client import Client, load_context

    context = load_context(chosen_context())
    async with Client(context) as anybody:
        known = await anybody.status()
    meant = next((node.site for node in known.nodes if node.name == site), site or known.cluster.home)
    there = {address for node in known.nodes if node.site == meant for address in node.addresses}
    servers = tuple(one for one in context.servers if one.rpartition(":")[0].strip("[]") in there)
    if meant == known.cluster.home:
        return servers or context.servers, known
    if not servers:
        raise Refused(f"{chosen_context()} names no server of a site {site!r}")
    async with Client(replace(context, servers=servers)) as its:
        return servers, await its.status()


async def _behind(ending: tuple[str, ...]) -> tuple[str, ...]:
    """The servers of the site that goes on, if it answers and its history is not the later one."""
    from hasys.api.client import load_context

    others = tuple(one for one in load_context(chosen_context()).servers if one not in ending)
    known = await _status_at(others) if others else None
    return others if known is not None and known.cluster.behind else ()


async def _at(servers: tuple[str, ...], ask: Callable[[Cluster], Awaitable[_Answer]]) -> _Answer:
    """A conversation with one site."""
    from hasys.api.client import Client, load_context

    async with Client(replace(load_context(chosen_context()), servers=servers)) as cluster:
        return await ask(cluster)


async def _stop_and_yield(cluster: Cluster, timeout: float) -> api.YieldSiteResponse:
    """Groups first, in order: what they write is whole then. If this site has made room by itself meanwhile, the other
    one answers: there they start again."""
    known = await cluster.status()
    asked = _serving(known) if known.cluster.rival else []

    async def stopped() -> None:
        nonlocal known
        while _serving(known := await cluster.status()):  # noqa: ASYNC110  # it is asked, nobody calls back
            await asyncio.sleep(_LOOK)

    try:
        for name in asked:
            spec = pb.OperationSpec(type=pb.OperationSpec.Stop, group=name, reason="another site goes on")
            await cluster.create_operation(spec)
        if asked:
            await within(timeout, stopped(), lambda: f"{', '.join(_serving(known))} not stopped yet")
        return await cluster.yield_site()  # says why not
    except BaseException:
        await start_again(cluster, asked)
        raise


def _serving(known: api.StatusResponse) -> list[str]:
    return [group.name for group in known.groups if group.phase not in ("Stopped", "Blocked")]


def _here(path: Path | None) -> NodeConfig:
    """The member that this machine is. Raises :class:`Refused`."""
    here = [load(path)] if path is not None else members_here(BASE.glob("*/*/node.yaml"))
    if len(here) != 1:
        raise Refused(
            f"type it on a member of the site that is to take over: {len(here)} members are found in {BASE},"
            " --config names another one"
        )
    if not here[0].me.keeps_log:
        raise Refused(f"{here[0].name} has no copy of the log: type it on a member that has ('hasys member list')")
    if os.geteuid() != 0:
        raise Refused("only root may let a site take over")
    return here[0]


async def _look_around(config: NodeConfig) -> api.StatusResponse:
    """What the own store knows. Raises :class:`Refused` when somebody hears a leader that decides, or when the site has
    to begin on another of its members: two that began at once would both serve."""
    others = [member for member in config.stores if member.name != config.name]
    patient = [_BEGINS if member.site == config.me.site else 0.0 for member in others]
    answers = await asyncio.gather(*map(_status_within, (member.api for member in others), patient))
    for member, answer in zip(others, answers, strict=True):
        if answer is not None and answer.cluster.quorum and not answer.cluster.heir:
            raise Refused(
                f"{member.name} answers, and {answer.cluster.leader} leads: move groups with 'hasys switchover'"
            )
    own = await _status_at(config.me.api)
    if own is None:
        raise Refused(f"the store of {config.name} does not answer: 'hasys doctor' says why")
    if own.cluster.quorum and not own.cluster.heir:
        raise Refused(f"{own.cluster.leader} leads: move groups with 'hasys switchover'")
    here = [(-own.resource_version, config.name)]
    here += [
        (-answer.resource_version, member.name)
        for member, answer in zip(others, answers, strict=True)
        if answer is not None and member.site == config.me.site
    ]
    if (first := min(here)[1]) != config.name:
        raise Refused(f"{first} is at this site too, and the one to begin: type it there")
    return own


async def _status_within(places: tuple[str, ...], patience: float) -> api.StatusResponse | None:
    """See :func:`_status_at`. Its store may just begin anew, by the word of somebody else."""
    end = time.monotonic() + patience
    while (answer := await _status_at(places)) is None and time.monotonic() < end:  # noqa: ASYNC110
        await asyncio.sleep(_LOOK)
    return answer


async def _status_at(places: tuple[str, ...]) -> api.StatusResponse | None:
    """What the member at these places says by itself; None: it does not answer."""
    from hasys.api.client import Client, load_context

    async with Client(replace(load_context(chosen_context()), servers=places, follow_leader=False)) as client:
        try:
            return await client.status(timeout=_ASK)
        except HasysError:
            return None


async def _until_it_leads(config: NodeConfig) -> None:
    while (known := await _status_at(config.me.api)) is None or not known.cluster.quorum:  # noqa: ASYNC110
        await asyncio.sleep(_LOOK)


@contextmanager
def _on_disk(config: NodeConfig) -> Iterator[None]:
    try:
        yield
    except OSError as e:
        raise Refused(f"{e.filename or config.data_dir}: {e.strerror}") from None


def _warning(known: api.StatusResponse, heir: str, config: NodeConfig, silent: float) -> Iterator[str]:
    if heir:
        yield f"Nothing was changed since all was to go on with {heir}. If it serves, both sites will."
        return
    heard = known.cluster.time.ToDatetime() - timedelta(seconds=silent)
    yield f"{config.name} has not heard the others since {heard:%Y-%m-%d %H:%M:%S} UTC by its clock, or longer."
    yield "Lost is whatever changed since: if they went on, all of it. If they still serve, both sites will."
