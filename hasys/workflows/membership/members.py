"""Add and remove the members of a cluster."""

import shutil
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused, TimedOut, Unavailable, Unknown, code_of
from hasys.model.message_codes import Code
from hasys.model.placement_records import NodeState, Phase
from hasys.util.commands import IdleTimeout
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.group_nodes import (
    check_can_lose_node,
    edit_group,
    list_groups,
    list_groups_of_node,
    load_group,
    node_names,
    reassign_monitors,
)
from hasys.workflows.operations import OperationFailed, report_job_wait, run_operation_or_raise, with_job_wait
from hasys.workflows.progress import ProgressCallback, ignore_progress

if TYPE_CHECKING:
    from hasys.api.client import Client


DRAIN_REASON = "leave"
DRAIN_TIMEOUT_SECONDS = IdleTimeout(600.0)
"""Time limit for the groups to move to other nodes."""
RELEASE_TIMEOUT_SECONDS = 60.0
"""Time limit for this node to release everything of the groups that have moved."""
_RUNNING_PHASES = (Phase.RUNNING, Phase.DEGRADED)

DirectoryFactory = Callable[[api.ListMembersResponse], Path]
"""Creates the directory with a new member's keys and settings, given the current members, and returns its path."""


async def add_member(
    client: Client,
    name: str,
    spec: pb.NodeSpec,
    create_directory: DirectoryFactory | None = None,
    on_warning: ProgressCallback = ignore_progress,
    *,
    recreate_directory: bool = False,
) -> tuple[api.ChangeMemberResponse, bool]:
    """Add a member, and return the response and whether the member is new.

    An existing member gets a directory only with ``recreate_directory``. The directory is removed again if the change
    was certainly not made.
    """
    membership = await client.members()
    is_new = all(view.name != name for view in membership.members)
    directory = create_directory(membership) if (is_new or recreate_directory) and create_directory else None
    try:
        return await client.add_member(name, spec, new_machine=recreate_directory), is_new
    except Refused, Unavailable:  # The member was certainly not added.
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
        "{directory} was kept; use it if 'hasys node list' shows {node}, otherwise remove it and run the command again",
        directory=directory,
        node=name,
    )


async def evacuate_and_remove(client: Client, name: str, on_progress: ProgressCallback = ignore_progress) -> bool:
    """Move all groups off a member and end its membership. Return False if it is not a member.

    If either step fails, the node is undrained again.
    """
    members = (await client.members()).members
    if all(view.name != name for view in members):
        return False  # An earlier attempt already removed the member.
    groups = await list_groups(client)
    check_can_leave(name, members, groups, (await client.status()).cluster.policy)
    try:
        await drain_node(client, name, DRAIN_REASON, on_progress)
        await remove_from_groups(client, name, on_progress)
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
    if policy and len(others) < 2:
        raise Refused(
            msg(
                "member_workflow.two_node_policy",
                t"a two-node cluster with policy {policy} needs both nodes; to remove the cluster, run 'hasys node "
                t"uninstall' on each",
            )
        )
    if all(view.role == "Witness" for view in others):
        raise Refused(
            msg(
                "member_workflow.only_server",
                "{node} is the only server; to remove the cluster, run 'hasys node uninstall' on each member",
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
    check_no_group_stranded(name, groups)


async def check_no_unseen_writes(client: Client, name: str) -> None:
    """Raise :class:`Refused` if the replica records cannot show yet what would be lost with this failed node."""
    if (await client.status()).cluster.absent_voter in ("", name):
        return
    for group in await list_groups(client):
        if _may_still_hold_group(group, name):
            raise Refused(
                msg(
                    "member_workflow.may_serve_unseen",
                    "in the last-node mode, {node} may still be serving {group}; make sure that it is powered off, "
                    "and run 'hasys fence-confirm {node}' first",
                    node=name,
                    group=group.metadata.name,
                )
            )


def check_no_group_stranded(name: str, groups: Iterable[pb.Group]) -> None:
    """Raise :class:`Refused` if a group has no node other than ``name``."""
    stranded = [g.metadata.name for g in groups if not g.metadata.owner and set(node_names(g)) == {name}]
    if stranded:
        raise Refused(
            msg(
                "member_workflow.only_node_of_group",
                "group {group} can run only on {node}; add another node to its spec.nodes, or delete the group",
                group=stranded[0],
                node=name,
            )
        )


async def drain_node(client: Client, name: str, reason: str, on_progress: ProgressCallback = ignore_progress) -> None:
    """Move all groups off the node, and wait until those that were running have started elsewhere.

    Raises :class:`Refused` if a group cannot move or fails to start, and :class:`TimedOut`.
    """
    running = _groups_to_restart(await client.status(), name)
    spec = pb.OperationSpec(type=pb.OperationSpec.Drain, node=name, reason=reason)
    try:
        await run_operation_or_raise(client, with_job_wait(spec), DRAIN_TIMEOUT_SECONDS, report_job_wait(on_progress))
    except OperationFailed as error:
        raise Refused(
            msg("member_workflow.drain_failed", "cannot move the groups off the node: {message}", message=error)
        ) from None
    if running:
        await _wait_until_started_elsewhere(client, name, running)


def _groups_to_restart(status: api.StatusResponse, node: str) -> set[str]:
    """Return the groups that run on the node and, if an earlier call has drained it, those that have yet to start."""
    if any(view.name == node and view.state == NodeState.DRAINED for view in status.nodes):
        return {
            view.name
            for view in status.groups
            if node in view.nodes and (view.active == node or view.phase not in (*_RUNNING_PHASES, Phase.STOPPED))
        }
    return {view.name for view in status.groups if view.active == node and view.phase in _RUNNING_PHASES}


async def _wait_until_started_elsewhere(client: Client, node: str, groups: Collection[str]) -> None:
    """Wait for the groups of a drained node. Until they run again, it may be the only node on which they work."""
    async for _ in Attempts(DRAIN_TIMEOUT_SECONDS):
        views = (view for view in (await client.status()).groups if view.name in groups and not view.stopped)
        if not (pending := [view for view in views if view.phase not in _RUNNING_PHASES]):
            return
        if failed := [view for view in pending if view.phase == Phase.FAILED]:
            break
    view = (failed or pending)[0]
    raise (Refused if failed else TimedOut)(
        msg(
            "member_workflow.not_started_elsewhere",
            "group {group} has not started on another node, so {node} remains a member: {reason}; fix this before "
            "you run the command again, or run 'hasys maintenance off {node} --evacuate'",
            group=view.name,
            node=node,
            reason=get_prose(view, "reason") or view.phase,
        )
    )


async def _check_data_suits_remaining_members(client: Client, name: str) -> None:
    """Raise :class:`Refused` if two servers would remain, and some data needs a third voter.

    Only the leader knows the resulting policy. It checks that first, and removes no member that a group still lists.
    """
    try:
        await client.remove_member(name)
    except Refused as refusal:
        if code_of(refusal) == Code.DATA_NEEDS_THIRD_VOTER:
            raise


async def remove_from_groups(client: Client, name: str, on_progress: ProgressCallback, successor: str = "") -> None:
    """Remove every reference to a node from the groups and fence agents, and wait until it has released the groups.

    ``successor`` takes the node's place in each of them.
    """
    groups = await list_groups_of_node(client, name)
    for group in groups:  # Refuse before any group has changed.
        objects = await load_group(client, group)
        check_can_lose_node(objects, name)
        reassign_monitors(objects, name, successor)
    if groups and not successor:
        await _check_data_suits_remaining_members(client, name)
    for group in groups:
        await edit_group(client, group, add=successor, like=name, remove=name)
        on_progress(
            msg(
                "member_workflow.replaced_in_group",
                "{group}: {node} has taken the place of {old}",
                group=group,
                node=successor,
                old=name,
            )
            if successor
            else msg(
                "member_workflow.removed_from_groups",
                "{groups}: removed {node} from spec.nodes",
                groups=group,
                node=name,
            )
        )
    await _wait_until_released(client, name)
    await _remove_from_fencing(client, name, successor, on_progress)  # The release may have needed the fence agent.


async def _wait_until_released(client: Client, name: str) -> None:
    async for _ in Attempts(RELEASE_TIMEOUT_SECONDS):
        held = [g for g in await list_groups(client) if name in node_names(g) or _may_still_hold_group(g, name)]
        if not held:
            return
    raise TimedOut(
        msg(
            "member_workflow.still_held",
            "{node} has not released group {group} yet; run the same command again, or first 'hasys "
            "fence-confirm {node}' if {node} is certainly powered off",
            node=name,
            group=held[0].metadata.name,
        )
    )


async def _remove_from_fencing(client: Client, name: str, successor: str, on_progress: ProgressCallback) -> None:
    """Delete the node's Fencing object, and let ``successor`` run the fence agents that the node could run.

    The successor does not inherit the object, whose options address the power supply of the old machine.
    """
    for obj in (await client.list("Fencing")).objects:
        target, runners = obj.fencing.metadata.name, obj.fencing.spec.nodes
        if target == name:
            await client.delete(ref_of(obj))
            on_progress(
                msg(
                    "member_workflow.fencing_deleted",
                    "deleted Fencing/{node}; a new server needs a Fencing object of its own ('hasys help platforms')",
                    node=name,
                )
            )
        elif name in runners:
            renamed = [successor if runner == name else runner for runner in runners]
            runners[:] = list(dict.fromkeys(runner for runner in renamed if runner not in ("", target)))
            obj.fencing.ClearField("status")
            await client.apply([obj])


def _may_still_hold_group(group: pb.Group, name: str) -> bool:
    """Return whether the node is assigned the group or has not yet been proven to have released it."""
    assignment = group.status.assignment
    return name in (assignment.node, assignment.previous_node, *(holder.node for holder in assignment.earlier))
