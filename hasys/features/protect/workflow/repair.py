"""Prepare Standbys for a group that exists, for ``hasys doctor diff --fix`` and for a new machine."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hasys.api.schema.differences import BREAKING, needs_equal_nodes
from hasys.features.protect.workflow.jobs import copy_jobs
from hasys.features.protect.workflow.preparation import plan_preparation, prepare_standbys
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.preparation import Needs, StandbyPlan
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

REPORT_TIMEOUT_SECONDS = 60.0
"""The time within which the comparison shows a change, even one that it finds only in its periodic collection."""
_POLL_SECONDS = 1.0
_JOB_PREFIX = "job:"


@dataclass(frozen=True, slots=True)
class Repair:
    """The plan for one Standby."""

    needs: Needs
    plan: StandbyPlan
    copies_jobs: bool


def add_differences(needs: Needs, differences: Sequence[api.DifferenceView]) -> Needs:
    """Return the needs with what the comparison knows. Some of its keys exist only in the state of the agents."""
    return replace(
        needs,
        # After a failover, the Standby can have the only current version of data that is not replicated.
        skipped=(
            *needs.skipped,
            *(item.key.removeprefix("data:") for item in differences if item.key.startswith("data:")),
        ),
        differences=tuple(item.key for item in differences if needs_equal_nodes(item)),
        notable=tuple(item.key for item in differences if item.severity != BREAKING),
        accepted=tuple(item.key for item in differences if item.accepted),
    )


async def plan_repair(cluster: Client, comparison: api.DifferencesResponse, node: str) -> Repair:
    """Return what would make a node equal to the Active of the comparison."""
    own = [item for item in comparison.differences if item.node == node]
    needs = add_differences(Needs(comparison.group, comparison.active), own)
    (plan,) = await plan_preparation(cluster, needs, [node])
    copies_jobs = any(key.startswith(_JOB_PREFIX) for key in needs.differences)
    if copies_jobs:
        plan = replace(plan, steps=(*plan.steps, msg("preparation.copy_jobs", "copy the group's scheduled jobs")))
    return Repair(needs, plan, copies_jobs)


async def execute_repair(cluster: Client, repair: Repair, on_progress: ProgressCallback) -> None:
    needs = repair.needs
    if (await cluster.differences(needs.group)).active != needs.source:  # The prompt may have waited for long.
        raise Refused(msg("preparation.outdated", "a node has changed since the plan was made, so nothing was done"))
    await prepare_standbys(cluster, needs, [repair.plan], on_progress)
    if repair.copies_jobs:
        await copy_jobs(cluster, needs.group, needs.source, [repair.plan.node])


async def wait_for_comparison(cluster: Client, group: str) -> api.DifferencesResponse:
    """Return the comparison once it shows equal nodes, or has had the time to."""
    async for _ in Attempts(REPORT_TIMEOUT_SECONDS, _POLL_SECONDS):
        comparison = await cluster.differences(group)
        if not any(map(needs_equal_nodes, comparison.differences)):
            break
    return comparison
