"""Give a server that joins an existing group the software and the scheduled jobs that the Active has."""

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.features.protect.workflow.jobs import copy_jobs
from hasys.features.protect.workflow.preparation import describe_plan
from hasys.features.protect.workflow.repair import execute_repair, plan_repair
from hasys.model.coded_messages import msg
from hasys.workflows.manager_protection import find_manager_group
from hasys.workflows.node_calls import CallError, reachable_servers
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client


async def install_software(
    client: Client,
    node: str,
    group: str,
    confirm: Callable[[], bool],
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
) -> None:
    """Show what the node lacks, and provide it if ``confirm`` agrees. Otherwise the later checks decide."""
    if group == await find_manager_group(client):
        return
    comparison = await client.differences(group)
    if comparison.active == node or comparison.active not in await reachable_servers(client):
        return
    try:
        repair = await plan_repair(client, comparison, node)
    except CallError as error:  # The administrator may have installed everything.
        on_warning(msg("cli_member.warning", "warning: {message}", message=error))
        return
    plan = repair.plan
    for line in describe_plan(plan, comparison.active) if plan.has_work else ():
        on_progress(line)
    for line in (*plan.findings.obstacles, *plan.findings.warnings):
        on_warning(msg("cli_member.warning", "warning: {message}", message=line))
    if plan.has_work and confirm():
        await execute_repair(client, replace(repair, copies_jobs=False), on_progress)
    elif plan.has_work:
        on_warning(msg("node_preparation.not_confirmed", "warning: these changes were not made; --yes confirms them"))


async def install_jobs(client: Client, node: str, group: str) -> None:
    """Copy the group's scheduled jobs to the node, behind their gate."""
    if (source := (await client.differences(group)).active) in await reachable_servers(client):
        await copy_jobs(client, group, source, [node])
