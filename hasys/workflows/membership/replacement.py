"""Replace a member with a new machine, and include a member in existing groups.

Each step is derived from the stored objects, so any server can resume an interrupted run.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING

from hasys.api.schema.errors import NotAMember
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import concat, join_texts, msg, restore_codes
from hasys.model.errors import NotFound, Refused, TimedOut, Unavailable
from hasys.util.waiting import Attempts, timed_out
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows import manager_protection
from hasys.workflows.membership import group_sites, node_preparation
from hasys.workflows.membership.group_nodes import (
    GroupObjects,
    check_can_lose_node,
    edit_group,
    list_groups,
    list_groups_of_node,
    load_group,
    node_names,
)
from hasys.workflows.membership.members import (
    DirectoryFactory,
    add_member,
    check_no_unseen_writes,
    drain_node,
    remove_from_groups,
)
from hasys.workflows.membership.temporary_drain import drained_until_prepared
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.resource_progress import ResyncWatch

if TYPE_CHECKING:
    from hasys.api.client import Client

POLL_SECONDS = 0.5
"""Interval between two checks of a member or its replicas."""
PRIORITY_STEP = 10
"""The priority of an included node is this much below the group's lowest."""
_VOTING_STATES = ("Follower", "Leader")
_RUNNING_NODE_STATES = ("Ready", "Drained")
_REPEAT = msg("member_workflow.repeat_to_continue", "run the same command again to continue")

REPORT_TIMEOUT_SECONDS = 30.0
"""The time to wait for a new node's first report of its facts. The status shows the result of a later one."""
REPORT_POLL_SECONDS = 1.0


async def replace_member(
    client: Client,
    old: str,
    name: str,
    spec: pb.NodeSpec,
    timeout: float,
    *,
    create_directory: DirectoryFactory | None = None,
    is_awaited: bool = False,
    on_registered: Callable[[], None] = lambda: None,
    confirm: Callable[[], bool] | None = None,
    on_progress: ProgressCallback = ignore_progress,
    on_warning: ProgressCallback = ignore_progress,
) -> api.ChangeMemberResponse:
    """Replace the member ``old`` with ``name``, which may be the same name. An interrupted call can be repeated.

    ``is_awaited`` is True if an earlier call created a directory that the machine has not fetched. ``on_registered`` is
    called when a new directory is ready to be fetched. ``timeout`` applies to each wait. With ``confirm``, the
    machine gets the software that it lacks, if that function agrees to the plan that was just reported.
    """
    views = {view.name: view for view in (await client.members()).members}
    if old not in views and not (name in views and await _was_removed(client, old)):
        raise NotFound(
            msg(
                "member_workflow.old_not_a_member",
                "{old} is not a member, so nothing was changed; the members are {names}",
                old=old,
                names=", ".join(views),
            )
        )
    groups = await list_groups_of_node(client, old)
    is_running = old in views and await _is_running(client, views[old], bool(groups))
    needs_directory = name not in views or is_awaited or (name == old and not is_running)
    if old in views:
        _check_successor(views[old], name, spec, views.get(name), groups, needs_directory)
    if groups and not is_running:
        await check_no_unseen_writes(client, old)
    for group in groups if not is_running else ():
        check_can_lose_node(await load_group(client, group), old)
    if needs_directory:
        await add_member(client, name, spec, create_directory, on_warning, recreate_directory=True)
    drain = drained_until_prepared(client, name, spec.addresses, on_progress, has_joined=not needs_directory)
    try:
        # The drain precedes the token, because the machine may join long after this command has ended.
        async with drain if name == old else nullcontext():
            if needs_directory:
                on_registered()
                if name == old:
                    await _warn_about_fencing(client, name, on_warning)
            if spec.role != pb.NodeSpec.Observer:
                on_progress(
                    msg("member_workflow.waiting_for_vote", "waiting for {node} to start voting ...", node=name)
                )
                await _wait_until_voting(client, name, timeout)
            await _prepare_node(
                client, name, groups, timeout, on_progress, on_warning, confirm, is_reinstalled=name == old
            )
        response = api.ChangeMemberResponse()
        if old in views and name != old:
            if is_running and groups:
                await _hand_over(client, old, name, groups, timeout, on_progress)
            await remove_from_groups(client, old, on_progress, successor=name)
            response = await client.remove_member(old)
    except Unavailable as error:
        if not needs_directory:
            raise
        raise TimedOut(
            msg(
                "member_workflow.partly_replaced",
                "{node} was added, but {old} was not removed: {error}; {advice}",
                node=name,
                old=old,
                error=error,
                advice=_REPEAT,
            )
        ) from None
    with suppress(NotAMember):  # The command runs on the removed server, and has already waited for the replicas.
        joined = await list_groups_of_node(client, name)
        await _wait_for_replicas(client, name, joined, timeout, on_progress)
        await _warn_about_differences(client, name, joined, on_warning)
        if name != old and (group := await manager_protection.find_manager_group(client)) in joined:
            await manager_protection.update_nodes(client, group)  # This drops the old emergency address.
    if name == old and not needs_directory:
        on_progress(
            msg(
                "member_workflow.already_running",
                "{node} is running and has its replicas; to give its name to another machine, power it off first",
                node=name,
            )
        )
    else:
        on_progress(msg("member_workflow.replaced", "replaced {old} with {node}", old=old, node=name))
    return response


async def finish_reinstallation(
    client: Client,
    name: str,
    timeout: float,
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
    confirm: Callable[[], bool] | None = None,
    wait_for_join: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Prepare a new machine that joins under a member's name, and wait for its replicas."""
    groups, spec = await list_groups_of_node(client, name), (await client.get("Node", name)).node.spec
    async with drained_until_prepared(client, name, spec.addresses, on_progress, has_joined=True):
        if wait_for_join is not None:
            await wait_for_join()
        await _prepare_node(client, name, groups, timeout, on_progress, on_warning, confirm, is_reinstalled=True)
    await _wait_for_replicas(client, name, groups, timeout, on_progress)
    await _warn_about_differences(client, name, groups, on_warning)


async def include_node(
    client: Client,
    node: str,
    groups: Sequence[str],
    timeout: float,
    on_progress: ProgressCallback = ignore_progress,
    on_warning: ProgressCallback = ignore_progress,
    confirm: Callable[[], bool] | None = None,
    *,
    site_addresses: Sequence[str] = (),
) -> None:
    """Add a member to groups with the lowest priority, and wait for its replicas. The call can be repeated.

    ``site_addresses`` holds the unparsed ``--site-address`` values, for a group's first node at a site.
    """
    if site_addresses and len(groups) > 1:
        raise group_sites.unneeded_address_error()
    sites = {view.name: view.site for view in (await client.members()).members if view.role != "Witness"}
    if node not in sites:
        raise Refused(
            msg(
                "module_install.ineligible_node",
                "{node} cannot run groups; choose from {names}",
                node=node,
                names=", ".join(sites),
            )
        )
    templates: dict[str, tuple[str, int]] = {}
    extended: dict[str, group_sites.SiteNode] = {}
    for name in groups:
        objects = await load_group(client, name)
        neighbors = [entry for entry in objects.group.spec.nodes if sites.get(entry.name) == sites[node]]
        if not neighbors:
            await _wait_until_ready(client, node, timeout, on_progress)
            extended[name] = await group_sites.plan_site(client, name, node, sites[node], site_addresses, on_warning)
            continue
        group_sites.check_has_addresses(objects, sites[node], site_addresses)
        if node not in node_names(objects.group):
            like = min(neighbors, key=lambda entry: entry.priority)
            templates[name] = like.name, max(0, like.priority - PRIORITY_STEP)
    await _prepare_node(client, node, [*templates, *extended], timeout, on_progress, on_warning, confirm)
    for name, site_node in extended.items():
        await group_sites.extend_to_site(client, name, site_node)
    for name, (like_name, priority) in templates.items():
        await edit_group(client, name, add=node, like=like_name, priority=priority)
    await _wait_for_replicas(client, node, groups, timeout, on_progress)
    await _warn_about_differences(client, node, groups, on_warning)
    on_progress(msg("member_workflow.included", "{groups} can now run on {node}", groups=", ".join(groups), node=node))


# ---------------------------------------------------------------- Checks before any change
async def _was_removed(client: Client, name: str) -> bool:
    return any(name in obj.cluster.status.removed_servers for obj in (await client.list("Cluster")).objects)


async def _is_running(client: Client, member: api.MemberView, has_groups: bool) -> bool:
    """Return whether the member works. The store of a member with groups is not enough, because it moves no group."""
    if member.role != "Observer" and not has_groups:
        return member.state in _VOTING_STATES
    return await _node_state(client, member.name) in _RUNNING_NODE_STATES


async def _node_state(client: Client, name: str) -> str:
    return next((node.state for node in (await client.status()).nodes if node.name == name), "")


def _check_successor(
    old: api.MemberView,
    name: str,
    spec: pb.NodeSpec,
    existing: api.MemberView | None,
    groups: Sequence[str],
    needs_directory: bool,
) -> None:
    """Raise :class:`Refused` if the new member could not take the place of ``old``, or is another machine's name."""
    is_alive = existing is not None and existing.state in _VOTING_STATES
    if existing is not None and list(existing.addresses) != list(spec.addresses) and (is_alive or not needs_directory):
        raise Refused(
            msg(
                "member_workflow.name_taken",
                "{node} is already a member, at {address}; specify that address, or choose another name",
                node=name,
                address=",".join(existing.addresses),
            )
        )
    if name != old.name and spec.api_port == old.api_port and set(spec.addresses) & set(old.addresses):
        raise Refused(
            msg(
                "member_workflow.same_address",
                "to reuse the address of {old}, keep its name too: 'hasys node replace {old} {old} --address "
                "{address}'",
                old=old.name,
                address=",".join(spec.addresses),
            )
        )
    if groups and (spec.role == pb.NodeSpec.Witness or spec.site != old.site):
        raise Refused(
            msg(
                "member_workflow.cannot_take_groups",
                "{node} must be a server at the same site as {old} to take its place in {groups}; omit --role and "
                "--site",
                node=name,
                old=old.name,
                groups=", ".join(groups),
            )
        )


# ---------------------------------------------------------------- Steps
async def _prepare_node(
    client: Client,
    node: str,
    groups: Sequence[str],
    timeout: float,
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
    confirm: Callable[[], bool] | None,
    *,
    is_reinstalled: bool = False,
) -> None:
    """Install and check the software of all groups on the node, and only then stop and disable their services there.

    A group is skipped if it runs on the node, or if it already lists the node and the node is not ``is_reinstalled``.
    """
    running = {
        g.metadata.owner or g.metadata.name for g in await list_groups(client) if g.status.assignment.node == node
    }
    plans = []
    for name in groups:
        objects = await load_group(client, name)
        if name not in running and (is_reinstalled or node not in node_names(objects.group)):
            plans.append(node_preparation.plan_preparation(objects))
    if not groups:
        return
    await _wait_until_ready(client, node, timeout, on_progress)
    await _execute_preparations(client, node, plans, on_progress, on_warning, confirm)


async def _execute_preparations(
    client: Client,
    node: str,
    plans: Sequence[node_preparation.NodePreparation],
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
    confirm: Callable[[], bool] | None,
) -> None:
    for plan in plans:
        if confirm is not None and plan.runs_programs:
            await node_preparation.install_software(client, node, plan.group, confirm, on_progress, on_warning)
        try:
            await node_preparation.check_software(client, node, plan)
        except Refused as error:
            raise Refused(
                msg(
                    "member_workflow.software_missing",
                    "group {group} cannot run on {error}; fix this, then {advice}",
                    group=plan.group,
                    error=error,
                    advice=_REPEAT,
                )
            ) from None
    for plan in plans:
        if plan.steps:
            on_progress(
                msg("member_workflow.preparing", t"{plan.group}: stopping and disabling its services on {node}")
            )
            await node_preparation.run_steps(client, node, plan)
        if plan.has_jobs:
            await node_preparation.install_jobs(client, node, plan.group)
        if plan.skipped_module:
            on_warning(
                msg(
                    "member_workflow.module_not_built_in",
                    "warning: module {module} of group {group} is not built in; run its 'prepare' commands on {node} "
                    "yourself",
                    module=plan.skipped_module,
                    group=plan.group,
                    node=node,
                )
            )


async def _hand_over(
    client: Client, old: str, name: str, groups: Sequence[str], timeout: float, on_progress: ProgressCallback
) -> None:
    """Give the new member its replicas while the old one still works, and then move the groups off the old one."""
    for group in groups:
        await edit_group(client, group, add=name, like=old)
    await _wait_for_replicas(client, name, groups, timeout, on_progress)

    async def explain_differences() -> str:
        if not (differences := await _describe_breaking_differences(client, name, groups)):
            return ""
        return msg(
            "member_workflow.successor_differs",
            "{reason}; {old} stays until you correct or accept the differences",
            reason=join_texts("; ", differences),
            old=old,
        )

    await _wait(explain_differences, timeout, on_progress)
    on_progress(msg("member_workflow.draining", "moving the groups off {node} ...", node=old))
    await drain_node(client, old, "replace", on_progress)


async def _warn_about_differences(
    client: Client, node: str, groups: Sequence[str], on_warning: ProgressCallback
) -> None:
    for difference in await _describe_breaking_differences(client, node, groups):
        on_warning(msg("cli_member.warning", "warning: {message}", message=difference))


async def _warn_about_fencing(client: Client, node: str, on_warning: ProgressCallback) -> None:
    """Warn that a reused name keeps its Fencing object, which is right only if the hardware is the same."""
    if any(obj.fencing.metadata.name == node for obj in (await client.list("Fencing")).objects):
        on_warning(
            msg(
                "member_workflow.fencing_kept",
                t"warning: Fencing/{node} still addresses the previous machine; if the hardware has changed, correct "
                t"it with 'hasys config edit fencing {node}' before {node} joins",
            )
        )


# ---------------------------------------------------------------- Waiting
async def _wait(
    explain: Callable[[], Awaitable[str]],
    timeout: float,
    on_progress: ProgressCallback,
    attempts: Attempts | None = None,
) -> None:
    """Poll until ``explain`` returns no reason to wait, and report each new reason. Raises :class:`TimedOut`."""
    reported = set[str]()
    async for _ in attempts or Attempts(timeout, POLL_SECONDS):
        if not (reason := await explain()):
            return
        if reason not in reported:
            reported.add(reason)
            on_progress(msg("member_workflow.waiting", t"waiting: {reason}"))
    raise timed_out(timeout, concat(reason, "; ", _REPEAT))


async def _wait_until_ready(client: Client, node: str, timeout: float, on_progress: ProgressCallback) -> None:
    async def explain_not_running() -> str:
        # Otherwise the command would change a later machine of the same name, which nobody has requested.
        if all(view.name != node for view in (await client.members()).members):
            raise NotFound(msg("placement.node_not_found", t"node {node} does not exist"))
        is_up = await _node_state(client, node) in _RUNNING_NODE_STATES
        return "" if is_up else msg("member_workflow.node_not_ready", t"{node} is not Ready yet")

    await _wait(explain_not_running, timeout, on_progress)


async def _wait_until_voting(client: Client, name: str, timeout: float) -> None:
    async for _ in Attempts(timeout, POLL_SECONDS):
        states = {view.name: view.state for view in (await client.members()).members}
        if states.get(name) in _VOTING_STATES:
            return
    raise TimedOut(
        msg(
            "member_workflow.not_voting",
            "{node} is not voting yet ({state}); nothing was removed",
            node=name,
            state=states.get(name, msg("member_workflow.not_a_member", "not a member")),
        )
        + concat("; ", _REPEAT)
    )


async def _wait_for_replicas(
    client: Client, node: str, groups: Sequence[str], timeout: float, on_progress: ProgressCallback
) -> None:
    """Wait until the node could take over each of the groups that run. A stopped group synchronizes when it starts."""
    attempts, resyncs = Attempts(timeout, POLL_SECONDS), ResyncWatch(node, timeout)

    async def explain() -> str:
        status = await client.status()
        resyncs.extend(attempts, status)
        is_remote = any(view.name == node and view.site != status.cluster.home for view in status.nodes)
        for view in status.groups:
            if view.name in groups and not view.stopped:
                objects = await load_group(client, view.name)
                if reason := join_texts("; ", _find_obstacles(objects, view, node, is_remote)):
                    return concat(view.name, ": ", reason)
        return ""

    if groups:
        await _wait(explain, timeout, on_progress, attempts)


def _find_obstacles(objects: GroupObjects, view: api.GroupView, node: str, is_remote: bool) -> Iterator[str]:
    """Yield the reasons why the node is not a usable Standby of the group yet."""
    if (role := view.nodes.get(node, "")) not in ("Standby", "Active"):
        reason = restore_codes(view.hindered.get(node, ""), view.codes)
        yield msg("join.member_state", "{node} is {state}", node=node, state=role or "Starting") + (
            reason and concat(" (", reason, ")")
        )
        return
    reports = ((r.metadata.name, r.status.copies.get(node, pb.CopyStatus())) for r in objects.resources)
    faults = {name: get_prose(report, "message") for name, report in reports if report.state == "Broken"}
    views = ((r.name, replica) for r in view.resources for replica in r.copies if replica.node == node)
    faults |= {name: get_prose(replica, "why") for name, replica in views if replica.state == "Broken"}
    for name, data in objects.data.items():
        if name in faults or not data.has_caught_up(node, is_remote=is_remote):
            yield msg("member_workflow.replica_not_in_sync", t"the replica of {name} on {node} is not in sync yet") + (
                concat(" (", faults[name], ")") if faults.get(name) else ""
            )


async def _describe_breaking_differences(client: Client, node: str, groups: Sequence[str]) -> list[str]:
    """Return a message for each group in which the node has breaking differences that are not accepted."""
    if not groups:
        return []
    pending = groups
    async for _ in Attempts(REPORT_TIMEOUT_SECONDS, REPORT_POLL_SECONDS):
        while pending and not await _is_report_pending(client, pending[0], node):
            pending = pending[1:]
        if not pending:
            break
    return [
        msg(
            "member_workflow.node_differs",
            "{group} may not work on {node}: {summary}; see 'hasys doctor diff {group}'",
            group=view.name,
            node=node,
            summary=restore_codes(view.differences[node], view.codes),
        )
        for view in (await client.status()).groups
        if view.name in groups and node in view.differences
    ]


async def _is_report_pending(client: Client, group: str, node: str) -> bool:
    response = await client.differences(group)
    # No node reports on a group that runs no program.
    return node in response.unreported and response.compared > 0
