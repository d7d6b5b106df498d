"""The ``hasys leave`` command, which moves this machine's groups away, ends its membership and deletes its data."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hasys.api.schema.kinds import wrap
from hasys.cli.commands.install import remove_drop_ins, remove_service
from hasys.cli.language import echo
from hasys.config import NodeConfig
from hasys.model.errors import Conflict, HasysError, Refused, TimedOut
from hasys.node.local_config import load_local_config
from hasys.util.quarantine import Quarantine
from hasys.util.role_lock import RoleLock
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


@click.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="node.yaml. Default: the one of this machine in /etc/hasys.")  # fmt: skip
@click.option("--yes", is_flag=True, help="Do not ask.")
def leave(path: Path | None, yes: bool) -> None:
    """Remove this machine from its cluster.

    Its groups move gracefully to other servers, and it is removed from their node lists. Its membership then ends, its
    service is stopped and removed, and its keys and data are deleted.

    The command is refused if the remaining members would have no majority or no node for a group. If it is interrupted,
    run it again to resume.
    """
    config = load_local_config(path)
    if entries := Quarantine(config.quarantine_index).entries():
        raise Refused(
            f"{config.name} still has quarantined data ({', '.join(entry.id for entry in entries)}); export what you"
            " need with 'hasys quarantine export', and remove it with 'hasys quarantine delete'"
        )
    if not yes:
        question = f"{config.name} leaves cluster {config.cluster}: its keys and data here are removed. Go on"
        click.confirm(question, abort=True, err=True)
    asyncio.run(_remove_from_cluster(config))
    remove_service(config)
    if RoleLock(config.run_dir, "store").is_held() or RoleLock(config.run_dir, "agent").is_held():
        raise Refused(
            f"{config.name} is no member any more, but still runs here: stop it, then type 'hasys leave' again"
        )
    remove_drop_ins(config)
    _remove_member_files(config)


async def _remove_from_cluster(config: NodeConfig) -> None:
    """Drain this node and remove its membership. If either step fails, undrain the node again."""
    from hasys.api.client import Client, load_context

    name, settings = config.name, config.path.parent.parent / "client" / "client.yaml"
    client_context = load_context(settings)
    if client_context.certificate.resolve() == config.certificate.resolve():
        raise Refused(
            f"{name} has no administrator's certificate: type 'hasys member remove {name}' on a server, then"
            f" 'hasys install --remove --config {config.path}' here"
        )
    async with Client(client_context) as client:
        members = (await client.members()).members
        if all(view.name != name for view in members):
            return  # An earlier attempt already removed the member.
        groups = [o.group for o in (await client.list("Group")).objects]
        check_can_leave(name, members, groups, (await client.status()).cluster.policy)
        try:
            await _evacuate(client, name)
            await client.remove_member(name)
        except HasysError:
            with suppress(HasysError):
                await client.create_operation(
                    pb.OperationSpec(type=pb.OperationSpec.Undrain, node=name, reason=DRAIN_REASON)
                )
            raise
    echo(f"{name} is no member of {config.cluster} any more")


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


def _remove_member_files(config: NodeConfig) -> None:
    """Remove the member directory and, unless the CA is on this machine, the client settings.

    The CA is never removed, because this machine may have its only copy.
    """
    member_dir = config.path.parent
    cluster_dir = member_dir.parent
    shutil.rmtree(member_dir)
    if (cluster_dir / "ca").exists():
        echo(f"{member_dir} is removed; {cluster_dir} keeps the authority: take it to another member, new ones need it")
        return
    shutil.rmtree(cluster_dir / "client", ignore_errors=True)
    with suppress(OSError):
        cluster_dir.rmdir()
    echo(f"{member_dir} is removed, and nothing of the cluster is left here")
