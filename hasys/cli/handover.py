"""What a node does before it stops: gives its groups to others, as one operation of its own, within a bound."""

from __future__ import annotations

import asyncio
import subprocess

import click

from hasys.api.schema.convert import seconds
from hasys.api.schema.rules import seconds_of
from hasys.cli import systemd
from hasys.cli.operate import run_operation
from hasys.cli.session import Cluster
from hasys.config import NodeConfig, OwnCommand
from hasys.guard import client as guard
from hasys.model.errors import HasysError, Unavailable
from hasys.v1 import objects_pb2 as pb

REASON = "shutdown"
"""Such a drain ends by itself when the node is back."""

_REACH = 5.0
"""Seconds to find a server that knows which groups are here."""
_SLACK = 10.0
"""Seconds on top of the longest stop time: the start on the other side, and a lost datagram."""
_POLL = 1.0
"""Seconds between two checks whether the cluster still has a majority."""


def hand_over(config: NodeConfig) -> None:
    """Drain this node, within the longest stop time of the groups it runs. Says what came of it; never raises."""
    try:
        click.echo(f"hand-over: {asyncio.run(_hand_over(config))}", err=True)
    except HasysError as error:
        click.echo(f"hand-over: given up, stopping all the same: {error}", err=True)
    if config.common_stop is not None:
        click.echo(f"common stop: {_run(config.common_stop)}", err=True)


def _run(wanted: OwnCommand) -> str:
    """How the node's own last command ended, in words."""
    try:
        done = subprocess.run(wanted.command, stdin=subprocess.DEVNULL, timeout=wanted.timeout, check=False)
    except subprocess.TimeoutExpired:
        return f"did not end within {wanted.timeout:g} s"
    except OSError as e:
        return f"{wanted.command[0]}: {e.strerror}"
    return f"exit status {done.returncode}"


async def _hand_over(config: NodeConfig) -> str:
    async with _own_cluster(config) as cluster:
        try:
            async with asyncio.timeout(_REACH):
                here, limit = await _groups_here(cluster, config.name)
        except TimeoutError:
            raise Unavailable("no majority answers") from None
        _ask_for_time(limit + _SLACK + (config.common_stop.timeout if config.common_stop else 0.0))
        spec = pb.OperationSpec(type=pb.OperationSpec.Drain, node=config.name, reason=REASON)
        ended = await _drain_while_useful(cluster, config, spec, limit + _SLACK)
        outcome = ended.status.message or ended.status.state
        return f"{', '.join(here)}: {outcome}" if here else "no group runs here"


async def _drain_while_useful(
    cluster: Cluster, config: NodeConfig, spec: pb.OperationSpec, timeout: float
) -> pb.Operation:
    """Run the drain to its end. Raises ``Unavailable`` once it can neither end nor has anything left to stop.

    When all nodes shut down together, the others leave first and take the majority with them. No leader then records
    the end of the operation.
    """
    drain = asyncio.create_task(run_operation(cluster, spec, timeout))
    pointless = asyncio.create_task(_until_idle_without_majority(cluster, config))
    try:
        await asyncio.wait((drain, pointless), return_when=asyncio.FIRST_COMPLETED)
        if drain.done():
            return drain.result()
        pointless.result()
        raise Unavailable("no majority answers")
    finally:
        drain.cancel()
        pointless.cancel()
        await asyncio.gather(drain, pointless, return_exceptions=True)


async def _until_idle_without_majority(cluster: Cluster, config: NodeConfig) -> None:
    clock = asyncio.get_running_loop().time
    last_majority = clock()
    while True:
        await asyncio.sleep(_POLL)
        if await _has_majority(cluster):
            last_majority = clock()
        elif clock() - last_majority >= _REACH and not await _may_run_groups(config):
            return


async def _has_majority(cluster: Cluster) -> bool:
    try:
        return (await cluster.status(timeout=_POLL)).cluster.quorum
    except HasysError:
        return False


async def _may_run_groups(config: NodeConfig) -> bool:
    """Tell whether the guard still lets a group run here. In a two-node cluster a lease outlives the majority, and an
    orderly stop that has begun must get its full time."""
    try:
        async with guard.connect(config.guard_socket, timeout=_POLL) as client:
            status = await client.status()
    except HasysError:
        return True
    return any(group["permitted"] or group["remaining_ms"] for group in status["groups"])


def _ask_for_time(needed: float) -> None:
    try:
        systemd.allow(needed)
    except HasysError as error:
        click.echo(f"hand-over: a shutdown may cut it after 30 min: {error}", err=True)


def _own_cluster(config: NodeConfig) -> Cluster:
    from hasys.api.client import Client, from_node_config

    return Client(from_node_config(config))


async def _groups_here(cluster: Cluster, node: str) -> tuple[list[str], float]:
    """Groups that this node holds or is giving up, and the longest of their stop times in seconds."""
    listed = await cluster.list("Group")
    groups = [o.group for o in listed.objects]
    here = [g for g in groups if node in (g.status.assignment.node, g.status.assignment.previous_node)]
    longest = max(((seconds(g.spec.failover.stop_timeout) or 60.0) + _drain(g) for g in here), default=0.0)
    return sorted(g.metadata.name for g in here), longest


def _drain(group: pb.Group) -> float:
    """Seconds that the clients of a farm have who are connected here."""
    return seconds_of(group.spec.farm, "drain") if group.metadata.owner else 0.0
