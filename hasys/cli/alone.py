"""The day without a majority: ``resolve`` and ``failover --force`` on the very node, as root, through its guard.

Nothing here decides whether it is safe: the operator swears, the guard refuses while a leader answers, and the leader's
word counts again as soon as there is one. docs/decisions/0005, docs/scenarios/no-majority.md.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from hasys import groupstates
from hasys.api.client import load_context
from hasys.cli.context import context_path
from hasys.cli.session import with_timeout
from hasys.config import NodeConfig
from hasys.config.reading import load
from hasys.guard.client import GuardClient, GuardUnavailable, connect
from hasys.guard.protocol import Forswear
from hasys.model.errors import HasysError, Refused, Unreached
from hasys.model.farms import farm_of, instance_name
from hasys.reconciler import lastknown
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 0.1
"""Seconds between looks at what the guard did."""

OVERRIDE_WARNING = """\
WARNING: there is no majority, so nothing but your word keeps a second node from running {group}.
  Say yes only if no other node runs it, and none can get a majority that {node} does not hear: they are switched off,
  or their cables to {node} work. If a majority exists elsewhere, both sides serve the same address and write the
  same data: what one of them writes will be lost.
  {node} runs {group} as it last knew it, until a majority answers; then the majority decides."""

TWO_NODES_WARNING = """\
WARNING: two nodes, policy {policy}: {others} serves {group} as long as it has power, whether {node} hears it or not.
  Say yes only if {others} is off, or its {group} is stopped, and stays so until the link to {node} works again:
  else both serve the same address and write the same data, and what one of them writes will be lost.
  {node} runs {group} as it last knew it, until both see each other; then it stays where it serves."""


@dataclass(frozen=True, slots=True)
class OverrideRequest:
    """What the operator asked for."""

    group: str
    node: str
    active: bool
    """Run the group here; False: stop running it on an oath."""
    reason: str
    confirmed: bool
    timeout: float
    """Seconds."""

    @property
    def description(self) -> str:
        return f"{'hold' if self.active else 'let go of'} {self.group} on {self.node}"


def override_quorum(request: OverrideRequest, store_error: HasysError) -> None:
    """Carry it out without the store. ``store_error`` is what the store's servers said. Raises ``Refused`` with what is
    missing, ``TimedOut`` when the guard or the agent did not get it done."""
    cause = str(store_error).removeprefix("no majority: ")
    socket_path = _guard_socket_path(load_context(context_path()).cluster, request.node)
    if not socket_path.exists():
        if isinstance(store_error, Unreached):
            raise store_error
        raise Refused(
            f"no majority ({cause}): then {request.group} can only be moved on {request.node} itself,"
            f" and no guard of {request.node} is here ({socket_path})"
        )
    if os.geteuid() != 0:
        raise Refused(f"no majority ({cause}): without one this works as root only")
    if request.active:
        _warn_and_confirm(request, cause, asyncio.run(_load_guard_config(socket_path)))
    click.echo(asyncio.run(_send_to_guard(request, socket_path)))


def _guard_socket_path(cluster: str, node: str) -> Path:
    """Where the guard of a node listens; ``HASYS_RUN`` names its run directory when node.yaml does."""
    return Path(os.environ.get("HASYS_RUN", f"/run/hasys/{cluster}-{node}")) / "guard.sock"


async def _load_guard_config(socket_path: Path) -> NodeConfig | None:
    """None: the guard does not answer, which the command will say when it comes to it."""
    try:
        async with connect(socket_path) as guard:
            return load(Path((await guard.status())["config"]))
    except HasysError:
        return None


def _warn_and_confirm(request: OverrideRequest, cause: str, config: NodeConfig | None) -> None:
    others = ", ".join(m.name for m in config.members if m.name != request.node) if config else ""
    template = TWO_NODES_WARNING if config and config.policy else OVERRIDE_WARNING
    click.echo(f"no majority: {cause}", err=True)
    policy = config.policy if config else ""
    click.echo(template.format(group=request.group, node=request.node, others=others, policy=policy), err=True)
    if request.confirmed:
        return
    if not sys.stdin.isatty():
        raise Refused("not confirmed: nothing was done; on a terminal it asks, in a script add --yes")
    click.confirm(f"Run {request.group} on {request.node} on your word", abort=True, err=True)


async def merge_local_guard_status(status: api.StatusResponse) -> None:
    """Into a status without a majority: what a guard of this machine holds on its operator's word. The stores do not
    know of it."""
    for node in status.nodes:
        socket_path = _guard_socket_path(status.cluster.name, node.name)
        if not socket_path.exists():
            continue
        try:
            async with connect(socket_path, timeout=1.0) as guard:
                guard_status = await guard.status()
        except HasysError:
            continue
        permitted_groups = {g["group"] for g in guard_status["groups"] if g["permitted"]}
        failed = permitted_groups & groupstates.read(socket_path.parent, groupstates.GroupState.FAILED).keys()
        for group in status.groups:
            override = next((o for o in guard_status["oaths"] if o["group"] == group.name), None)
            if group.name in failed:
                group.active, group.phase = node.name, "Failed"
                group.reason = f"a resource has failed on {node.name}, and there is no majority to move the group"
            elif override is not None:
                permitted = group.name in permitted_groups
                verb = "holds" if permitted else "begins to hold"
                group.active, group.epoch = node.name, override["epoch"]
                group.phase = "Degraded" if permitted else "Starting"
                basis = f"policy {status.cluster.policy}" if override.get("byPolicy") else "its operator's word"
                group.reason = f"{node.name} {verb} it on {basis} until a majority answers"
            elif group.name in permitted_groups and group.name in guard_status.get("tokens", ()):
                group.active, group.phase = node.name, "Degraded"
                group.reason = f"{node.name} goes on with it by itself: policy {status.cluster.policy}"


async def _send_to_guard(request: OverrideRequest, socket_path: Path) -> str:
    try:
        async with connect(socket_path) as guard:
            guard_status = await guard.status()
            if request.active:
                return await _start_override(request, guard, load(Path(guard_status["config"])))
            return await _end_override(request, guard)
    except GuardUnavailable as error:
        raise Refused(f"{request.description}: {error}") from None


async def _start_override(request: OverrideRequest, guard: GuardClient, config: NodeConfig) -> str:
    group = _load_cached_group(request, config)
    epoch = max(group.status.assignment.epoch, group.status.assignment.previous_epoch) + 1
    permitted_groups = {g["group"] for g in (await guard.status())["groups"] if g["permitted"]}
    if (
        group.spec.mode == pb.GroupSpec.Farm
        and (farm_instance := instance_name(request.group, request.node)) not in permitted_groups
    ):
        await guard.start_override(farm_instance, epoch, _format_cause(request))
    epoch = await guard.start_override(request.group, epoch, _format_cause(request))
    if request.group in permitted_groups:  # of a farm: the other nodes serve it no more
        return f"{request.node} serves all clients of {request.group} on your word until a majority answers"
    click.echo(f"sworn as epoch {epoch}; it begins when every earlier lease has ended", err=True)
    await _wait_for_guard(request, guard, lambda status: _is_permitted(status, request.group))
    return (
        f"{request.node} holds {request.group} on your word (epoch {epoch}) until a majority answers;"
        f" let go: hasys resolve {request.group} --node {request.node} --role standby"
    )


async def _end_override(request: OverrideRequest, guard: GuardClient) -> str:
    overridden = [group for group in _overridden_groups(await guard.status()) if farm_of(group) == request.group]
    if not overridden:
        return f"{request.node} does not hold {request.group}: without a majority only your word could let it"
    for group in overridden:
        await guard.submit(Forswear(group, _format_cause(request)))
    await _wait_for_guard(request, guard, lambda status: not _overridden_groups(status) & {*overridden})
    return f"{request.node} holds {request.group} no longer"


def _load_cached_group(request: OverrideRequest, config: NodeConfig) -> pb.Group:
    path = lastknown.cache_path(config)
    cached = lastknown.read(path)
    for obj, _ in cached.changes if cached else ():
        if obj.WhichOneof("kind") == "group" and obj.group.metadata.name == request.group:
            if all(node.name != request.node for node in obj.group.spec.nodes):
                raise Refused(f"{request.node} is not one of the nodes of {request.group}, as last known")
            return obj.group
    raise Refused(f"{request.node} does not know what {request.group} consists of: {path} holds nothing of it")


def _format_cause(request: OverrideRequest) -> str:
    user = os.environ.get("SUDO_USER") or "root"
    suffix = f": {request.reason}" if request.reason else ""
    return "".join(c if c.isprintable() else " " for c in f"by {user} on {request.node}{suffix}")[:512]


def _overridden_groups(status: dict[str, Any]) -> set[str]:
    return {override["group"] for override in status["oaths"]}


def _is_permitted(status: dict[str, Any], group: str) -> bool:
    if group not in _overridden_groups(status):
        raise Refused(f"{group}: {_describe_override_end(status, group)}")
    return any(g["group"] == group and g["permitted"] for g in status["groups"])


def _describe_override_end(status: dict[str, Any], group: str) -> str:
    causes = [r["cause"] for r in status["reports"] if r["group"] == group and not r["begun"]]
    return f"the guard ended the oath: {causes[-1]}" if causes else "a majority answered meanwhile, it decides again"


async def _wait_for_guard(
    request: OverrideRequest, guard: GuardClient, is_done: Callable[[dict[str, Any]], bool]
) -> None:
    last_status: dict[str, Any] = {}

    async def poll() -> None:  # polled: the other end of a socket has no event to wait for
        nonlocal last_status
        while not is_done(last_status := await guard.status()):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    def describe_pending() -> str:
        agent_note = "" if last_status.get("agent", {}).get("connected") else "; its agent does not run"
        return f"{request.description} is under way{agent_note}"

    await with_timeout(request.timeout, poll(), describe_pending)
