"""Give Standbys the accounts, packages and files that a group needs. The nodes exchange the content directly."""

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import resource_kind, unwrap_resource
from hasys.api.schema.node_steps import preparation_steps as steps
from hasys.api.schema.node_steps.job_steps import new_job_id
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import Prerequisites
from hasys.util.cancellation import finish_despite_cancellation
from hasys.util.offers import LIFETIME_SECONDS
from hasys.util.waiting import Attempts, timed_out
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.progress import ProgressCallback, ignore_progress

if TYPE_CHECKING:
    from hasys.api.client import Client

_POLL_SECONDS = 1.0
_WITHDRAW_TIMEOUT_SECONDS = 30.0


def list_replicated_paths(objects: Iterable[pb.Object]) -> tuple[str, ...]:
    """Return the mount points and files that these objects make the same on every node."""
    paths = []
    for resource in filter(None, map(unwrap_resource, objects)):
        kind = resource_kind(resource)
        if kind.mount_point is not None:
            paths.append(kind.mount_point(resource))
        elif kind.claims is not None:
            paths.append(kind.claims(resource).get("path", ""))
    return tuple(filter(None, paths))


def derive_needs(
    group: str, needed: Prerequisites, objects: Sequence[pb.Object], jobs: JobPlan, skipped: Iterable[str] = ()
) -> Needs:
    """Return the needs of inspected units, for which ``objects`` will be created."""
    return Needs(
        group,
        needed.source,
        units=needed.units,
        databases=tuple(obj.postgresql.spec.cluster for obj in objects if obj.HasField("postgresql")),
        replicated=list_replicated_paths(objects),
        paths=(*needed.identical_files, *needed.existing_paths, *jobs.programs),
        jobs=tuple(jobs.names),
        users=tuple(user.name for user in needed.users),
        groups=tuple(account.name for account in needed.groups),
        packages=(*needed.packages, *needed.libraries),
        skipped=tuple(path for path in dict.fromkeys((*needed.excluded, *skipped, *jobs.ignored)) if "/" in path),
    )


async def plan_preparation(cluster: Client, needs: Needs, nodes: Sequence[str]) -> list[StandbyPlan]:
    """Return the plan for each node except the source. Each finding starts with the node's name."""
    standbys = [node for node in nodes if node != needs.source]
    if not standbys:
        return []
    async with _offering(cluster, needs, standbys) as offer:
        return [await plan_node(cluster, node, offer, needs.source) for node in standbys]


async def plan_node(cluster: Client, node: str, offer: str, source: str) -> StandbyPlan:
    """Return what a node lacks of an offer. Each finding starts with the node's name."""
    plan = await call_step(cluster, node, steps.plan(offer, source))
    return replace(plan, findings=plan.findings.on_node(plan.node))


def describe_plan(plan: StandbyPlan, source: str) -> list[str]:
    """Return the lines that show a plan, which are none if it has no steps."""
    heading = msg("preparation.heading", t"Changes to {plan.node}, to match {source}:")
    return [heading, *(concat("- ", step) for step in plan.steps)] if plan.steps else []


async def prepare_standbys(
    cluster: Client, needs: Needs, plans: Sequence[StandbyPlan], on_progress: ProgressCallback = ignore_progress
) -> None:
    """Carry out confirmed plans. After a failure or an interruption, a new plan has what is left."""
    plans = [plan for plan in plans if plan.has_work]
    if not plans:
        return
    nodes = [plan.node for plan in plans]
    on_progress(msg("preparation.preparing", "preparing {names}", names=", ".join(nodes)))
    async with _offering(cluster, needs, nodes) as offer:
        for plan in plans:
            archives = ""
            if missing := await call_step(cluster, plan.node, steps.download(offer, needs.source)):
                on_progress(
                    msg(
                        "preparation.packages_from_source",
                        "{node} cannot download {count} of the packages, and gets them from {source}",
                        node=plan.node,
                        count=len(missing),
                        source=needs.source,
                    )
                )
                archives = await call_step(cluster, needs.source, steps.offer_packages(offer, missing))
            await call_step(cluster, plan.node, steps.start(offer, needs.source, plan.fingerprint, archives))
            await follow_job(cluster, plan.node, offer, on_progress)
            for image in plan.images:
                line = msg("preparation.copying_image", "copying the Docker image {name}", name=image)
                on_progress(concat(plan.node, ": ", line))
                archive = await call_step(cluster, needs.source, steps.offer_image(offer, image))
                await call_step(cluster, plan.node, steps.load_image(offer, needs.source, image, archive))


async def follow_job(cluster: Client, node: str, offer: str, on_progress: ProgressCallback) -> None:
    """Report the progress of a node's preparation until it ends. Raises :class:`Refused` if it fails."""
    seen, advice = 0, msg("member_workflow.repeat_to_continue", "run the same command again to continue")
    async for _ in Attempts(LIFETIME_SECONDS, _POLL_SECONDS):
        progress = await call_step(cluster, node, steps.watch(offer, seen))
        seen += len(progress.lines)
        for line in progress.lines:
            on_progress(concat(node, ": ", line))
        if progress.error:
            raise Refused(concat(node, ": ", progress.error, "\n", advice))
        if progress.is_finished:
            return
    raise timed_out(LIFETIME_SECONDS, advice)


@asynccontextmanager
async def _offering(cluster: Client, needs: Needs, readers: list[str]) -> AsyncIterator[str]:
    name = new_job_id()
    try:
        await call_step(cluster, needs.source, steps.offer(name, needs, readers))
        yield name
    finally:
        with suppress(HasysError):  # The offer also ends by itself.
            await finish_despite_cancellation(
                call_step(cluster, needs.source, steps.withdraw(name), timeout=_WITHDRAW_TIMEOUT_SECONDS)
            )
