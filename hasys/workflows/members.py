"""Add, replace and remove the members of a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import wrap
from hasys.cli.language import echo
from hasys.model.errors import Conflict, Refused, TimedOut
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client


DRAIN_REASON = "leave"
DRAIN_TIMEOUT_SECONDS = 600.0
"""Time limit for the groups to move to other nodes."""
RELEASE_TIMEOUT_SECONDS = 60.0
"""Time limit for this node to release everything of the groups that have moved."""
_POLL_SECONDS = 0.2


def check_can_leave(name: str, members: Iterable[api.MemberView], groups: Iterable[pb.Group], policy: str) -> None:
    """Raise :class:`Refused` if the member could not be removed in the end. Call this before any group is moved."""
    others = [view for view in members if view.name != name]
    if policy:
        raise Refused(f"two nodes with policy {policy} stay two: to end the cluster, 'hasys install --remove' on each")
    if all(view.role == "Witness" for view in others):
        raise Refused(f"{name} is the only server: to end the cluster, 'hasys install --remove' on each member")
    voters = [view for view in others if view.role != "Observer"]
    alive = [view for view in voters if view.state in ("Leader", "Follower")]
    if len(alive) <= len(voters) // 2:
        down = ", ".join(view.name for view in voters if view not in alive)
        raise Refused(f"without {name} there would be no majority: {down} must run first")
    stranded = [g.metadata.name for g in groups if {node.name for node in g.spec.nodes} == {name}]
    if stranded:
        raise Refused(f"group {stranded[0]} can run on {name} alone: name another node in its spec.nodes, or delete it")


async def _evacuate(client: Client, name: str) -> None:
    """Move all groups off the node, wait until it has released them, and remove it from their node lists."""
    spec = pb.OperationSpec(type=pb.OperationSpec.Drain, node=name, reason=DRAIN_REASON)
    operation = await run_operation(client, spec, DRAIN_TIMEOUT_SECONDS)
    if operation.status.state == "Failed":
        raise Refused(f"its groups do not go: {operation.status.message}")
    deadline = asyncio.get_running_loop().time() + RELEASE_TIMEOUT_SECONDS
    while held := [g for g in await _list_groups(client) if _may_hold(g.status.assignment, name)]:
        if asyncio.get_running_loop().time() > deadline:
            raise TimedOut(f"{name} still has something of group {held[0].metadata.name}: type the same again")
        await asyncio.sleep(_POLL_SECONDS)
    while listing := [g for g in await _list_groups(client) if any(node.name == name for node in g.spec.nodes)]:
        changed = []
        for group in listing:
            remaining = [node for node in group.spec.nodes if node.name != name]
            del group.spec.nodes[:]
            group.spec.nodes.extend(remaining)
            group.ClearField("status")
            changed.append(wrap(group))
        with suppress(Conflict):  # Changed concurrently; read the groups again.
            await client.apply(changed)
            echo(f"{', '.join(g.metadata.name for g in listing)}: {name} is taken out of spec.nodes")


async def _list_groups(client: Client) -> list[pb.Group]:
    return [o.group for o in (await client.list("Group")).objects]


def _may_hold(assignment: pb.Assignment, name: str) -> bool:
    """Return whether the node is assigned the group or has not yet been proven to have released it."""
    return name in (assignment.node, assignment.previous_node, *(holder.node for holder in assignment.earlier))
