"""Add, replace and remove the members of a cluster."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import wrap
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Conflict, HasysError, Refused, TimedOut, Unavailable, Unknown
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation
from hasys.workflows.progress import ProgressCallback, ignore_progress

if TYPE_CHECKING:
    from hasys.api.client import Client


DRAIN_REASON = "leave"
DRAIN_TIMEOUT_SECONDS = 600.0
"""Time limit for the groups to move to other nodes."""
RELEASE_TIMEOUT_SECONDS = 60.0
"""Time limit for this node to release everything of the groups that have moved."""
_POLL_SECONDS = 0.2
VOTE_POLL_SECONDS = 0.5
"""Interval between two status checks of a member that is catching up."""

DirectoryFactory = Callable[[api.ListMembersResponse], Path]
"""Creates the directory with a new member's keys and settings, given the current members, and returns its path."""


async def add_member(
    client: Client,
    name: str,
    spec: pb.NodeSpec,
    create_directory: DirectoryFactory | None = None,
    on_warning: ProgressCallback = ignore_progress,
) -> tuple[api.ChangeMemberResponse, bool]:
    """Add a member, and return the response and whether the member is new.

    No directory is created for an existing member. The directory is removed again if the member was certainly not
    added.
    """
    membership = await client.members()
    is_new = all(view.name != name for view in membership.members)
    directory = create_directory(membership) if is_new and create_directory else None
    try:
        return await client.add_member(name, spec), is_new
    except (Refused, Unavailable):  # The member was certainly not added.
        if directory is not None:
            shutil.rmtree(directory, ignore_errors=True)
        raise
    except HasysError as error:
        if directory is None:
            raise
        raise Unknown(concat(error, "; ", _unknown_outcome_advice(name, directory))) from None
    except BaseException:  # Typically Ctrl-C, which ends the wait but not the change.
        if directory is not None:
            on_warning(_unknown_outcome_advice(name, directory))
        raise


def _unknown_outcome_advice(name: str, directory: Path) -> str:
    """Return advice for the case that it is unknown whether the member was added.

    Its directory must not be deleted automatically, because it holds the only copy of the member's keys.
    """
    return msg(
        "member_workflow.directory_kept",
        "{directory} was kept; use it if 'hasys member list' shows {node}, otherwise remove it and run the "
        "command again",
        directory=directory,
        node=name,
    )


async def replace_member(
    client: Client,
    old: str,
    name: str,
    spec: pb.NodeSpec,
    timeout: float,
    *,
    create_directory: DirectoryFactory | None = None,
    on_registered: Callable[[bool], None] = lambda _: None,
    on_progress: ProgressCallback = ignore_progress,
    on_warning: ProgressCallback = ignore_progress,
) -> api.ChangeMemberResponse:
    """Add the member ``name``, wait until it votes, and remove ``old``. An interrupted call can be repeated.

    ``on_registered`` is called when the new member can be started. Its argument is False if an earlier call had added
    the member.
    """
    added = not any(view.name == name for view in (await client.members()).members)
    if added:
        _check_not_in_group_specs(old, name, await _list_groups(client))
        await add_member(client, name, spec, create_directory, on_warning)
    on_registered(added)
    try:
        if spec.role != pb.NodeSpec.Observer and not spec.copies:
            on_progress(msg("member_workflow.waiting_for_vote", "waiting for {node} to start voting ...", node=name))
            await _wait_until_voting(client, name, timeout)
        response = await client.remove_member(old)
    except Unavailable as error:
        if not added:
            raise
        hint = msg("member_workflow.repeat_to_continue", "run the same command again to continue")
        raise TimedOut(
            msg(
                "member_workflow.partly_replaced",
                "{node} was added, but {old} was not removed: {error}; {advice}",
                node=name,
                old=old,
                error=error,
                advice=hint,
            )
        ) from None
    on_progress(msg("member_workflow.replaced", "replaced {old} with {node}", old=old, node=name))
    return response


def _check_not_in_group_specs(old: str, new: str, groups: Iterable[pb.Group]) -> None:
    """Raise :class:`Refused` if a group lists ``old``, because the cluster would refuse to remove that member."""
    if names := [g.metadata.name for g in groups if any(node.name == old for node in g.spec.nodes)]:
        raise Refused(
            msg(
                "member_workflow.old_in_group_spec",
                "remove {old} from spec.nodes of these groups first: {groups}; if a group has no other node, add "
                "{node} with 'hasys member add' and list it there instead",
                old=old,
                groups=", ".join(names),
                node=new,
            )
        )


async def _wait_until_voting(client: Client, name: str, timeout: float) -> None:
    deadline = asyncio.get_running_loop().time() + timeout
    while True:
        states = {view.name: view.state for view in (await client.members()).members}
        if states.get(name) in ("Follower", "Leader"):
            return
        if asyncio.get_running_loop().time() >= deadline:
            raise TimedOut(
                msg(
                    "member_workflow.not_voting",
                    "{node} is not voting yet ({state}); nothing was removed",
                    node=name,
                    state=states.get(name, msg("member_workflow.not_a_member", "not a member")),
                )
            )
        await asyncio.sleep(VOTE_POLL_SECONDS)


async def evacuate_and_remove(client: Client, name: str, on_progress: ProgressCallback = ignore_progress) -> bool:
    """Move all groups off a member and end its membership. Return False if it is not a member.

    If either step fails, the node is undrained again.
    """
    members = (await client.members()).members
    if all(view.name != name for view in members):
        return False  # An earlier attempt already removed the member.
    groups = await _list_groups(client)
    check_can_leave(name, members, groups, (await client.status()).cluster.policy)
    try:
        await _evacuate(client, name, on_progress)
        await client.remove_member(name)
    except HasysError:
        with suppress(HasysError):
            await client.create_operation(
                pb.OperationSpec(type=pb.OperationSpec.Undrain, node=name, reason=DRAIN_REASON)
            )
        raise
    return True


def check_can_leave(name: str, members: Iterable[api.MemberView], groups: Iterable[pb.Group], policy: str) -> None:
    """Raise :class:`Refused` if the member could not be removed in the end. Call this before any group is moved."""
    others = [view for view in members if view.name != name]
    if policy:
        raise Refused(
            msg(
                "member_workflow.two_node_policy",
                "a two-node cluster with policy {policy} needs both nodes; to remove the cluster, run 'hasys "
                "uninstall' on each",
                policy=policy,
            )
        )
    if all(view.role == "Witness" for view in others):
        raise Refused(
            msg(
                "member_workflow.only_server",
                "{node} is the only server; to remove the cluster, run 'hasys uninstall' on each member",
                node=name,
            )
        )
    voters = [view for view in others if view.role != "Observer"]
    alive = [view for view in voters if view.state in ("Leader", "Follower")]
    if len(alive) <= len(voters) // 2:
        down = ", ".join(view.name for view in voters if view not in alive)
        raise Refused(
            msg(
                "member_workflow.would_lose_quorum",
                "removing {node} would leave no majority; start {names} first",
                node=name,
                names=down,
            )
        )
    stranded = [g.metadata.name for g in groups if {node.name for node in g.spec.nodes} == {name}]
    if stranded:
        raise Refused(
            msg(
                "member_workflow.only_node_of_group",
                "group {group} can run only on {node}; add another node to its spec.nodes, or delete the group",
                group=stranded[0],
                node=name,
            )
        )


async def _evacuate(client: Client, name: str, on_progress: ProgressCallback) -> None:
    """Move all groups off the node, wait until it has released them, and remove it from their node lists."""
    spec = pb.OperationSpec(type=pb.OperationSpec.Drain, node=name, reason=DRAIN_REASON)
    operation = await run_operation(client, spec, DRAIN_TIMEOUT_SECONDS)
    if operation.status.state == "Failed":
        raise Refused(
            msg(
                "member_workflow.drain_failed",
                "cannot move the groups off the node: {message}",
                message=get_prose(operation.status, "message"),
            )
        )
    deadline = asyncio.get_running_loop().time() + RELEASE_TIMEOUT_SECONDS
    while held := [g for g in await _list_groups(client) if _may_still_hold_group(g.status.assignment, name)]:
        if asyncio.get_running_loop().time() > deadline:
            raise TimedOut(
                msg(
                    "member_workflow.not_released",
                    "{node} has not released group {group} yet; run the same command again",
                    node=name,
                    group=held[0].metadata.name,
                )
            )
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
            on_progress(
                msg(
                    "member_workflow.removed_from_groups",
                    "{groups}: removed {node} from spec.nodes",
                    groups=", ".join(g.metadata.name for g in listing),
                    node=name,
                )
            )


async def _list_groups(client: Client) -> list[pb.Group]:
    return [o.group for o in (await client.list("Group")).objects]


def _may_still_hold_group(assignment: pb.Assignment, name: str) -> bool:
    """Return whether the node is assigned the group or has not yet been proven to have released it."""
    return name in (assignment.node, assignment.previous_node, *(holder.node for holder in assignment.earlier))
