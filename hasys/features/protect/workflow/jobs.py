"""Add scheduled jobs to a group, copy them to its other nodes, and remove them. Every function can be repeated."""

import secrets
from collections.abc import Awaitable, Callable, Collection, Iterable, MutableSequence, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import yaml
from google.protobuf.json_format import MessageToDict

from hasys.api.schema.differences import evaluate
from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.kinds.scheduled_jobs import KIND, list_sources
from hasys.api.schema.manifest import Manifests, load
from hasys.api.schema.node_steps import schedule_steps
from hasys.model import scheduled_jobs as names
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.scheduled_jobs import JobPlan
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.manifests.apply import apply_manifests
from hasys.workflows.node_calls import call_step, reachable_servers
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

RUN_WAIT_SECONDS, POLL_SECONDS = 120.0, 2.0
GATING_STEPS = ("service take-jobs", "service install-jobs")
"""The steps that would turn the jobs off again if they ended after a release."""


def split_jobs(words: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the words that name no job, and those that do."""
    return [word for word in words if not names.is_job_name(word)], [word for word in words if names.is_job_name(word)]


def build_resource(group: str, objects: Sequence[pb.Object], plan: JobPlan, without: Collection[str] = ()) -> pb.Object:
    """Return the ScheduledJobs among a group's objects, or a new one, extended by a plan.

    It starts after all other resources, except those named in ``without``.
    """
    result = pb.Object(scheduled_jobs=pb.ScheduledJobs(metadata=pb.Metadata(group=group, name=f"{group[:58]}-jobs")))
    if existing := _find_resource(objects):
        result.scheduled_jobs.metadata.name = existing.scheduled_jobs.metadata.name
        result.scheduled_jobs.metadata.labels.update(existing.scheduled_jobs.metadata.labels)
        result.scheduled_jobs.spec.CopyFrom(existing.scheduled_jobs.spec)
    spec = result.scheduled_jobs.spec
    _update(spec.timers, filter(names.is_timer, plan.names))
    _update(spec.files, filter(names.is_job_file, plan.names))
    _update(spec.crontabs, filter(names.is_crontab, map(names.source_of, plan.names)), spec.files)
    _update(
        spec.ignored, plan.ignored, [name for name in spec.ignored if {name, names.source_of(name)} & {*plan.names}]
    )
    after = {
        resource.metadata.name: resource.spec.after
        for resource in map(unwrap_resource, objects)
        if resource is not None and resource.metadata.name not in without and not resource.metadata.HasField("deleting")
    }
    later = {result.scheduled_jobs.metadata.name}
    for _ in after:
        later |= {name for name in after if later.intersection(after[name])}
    earlier = after.keys() - later
    spec.after[:] = sorted(earlier - {name for other in earlier for name in after[other]})
    return result


def extend_manifest(manifest: str, group: str, plan: JobPlan) -> str:
    """Return the manifest of a new group with the resource that :func:`add_jobs` will create."""
    if not (plan.taken or plan.ignored):
        return manifest
    resource = build_resource(group, load([(group, manifest)]).objects, plan).scheduled_jobs
    document = {"apiVersion": "hasys/v1", "kind": KIND.name, **MessageToDict(resource)}
    return f"{manifest.rstrip()}\n---\n{yaml.safe_dump(document, sort_keys=False, allow_unicode=True)}"


async def hold_jobs(cluster: Client, group: str, source: str, plan: JobPlan) -> None:
    """Put the jobs of the node ``source`` behind the gate, so that none starts a service that hasys is taking over."""
    if plan.taken:
        await call_step(cluster, source, schedule_steps.take(group, list(plan.names)))


async def wait_for_runs(cluster: Client, group: str, source: str, plan: JobPlan, on_progress: ProgressCallback) -> None:
    """Let the runs in progress end before their services stop, for a limited time."""
    if plan.taken:
        await _wait(lambda: call_step(cluster, source, schedule_steps.list_running(group, [*plan.names])), on_progress)


async def wait_for_gated_runs(cluster: Client, groups: Collection[str], on_progress: ProgressCallback) -> None:
    """Like :func:`wait_for_runs`, for the jobs that these groups already have."""

    async def list_running() -> list[str]:
        running: list[str] = []
        for resource in [obj.scheduled_jobs for group in groups for obj in await _list_objects(cluster, group)]:
            if resource.status.running_jobs:
                status = (await cluster.get("Group", resource.metadata.group)).group.status
                if status.phase == "Running" and status.assignment.epoch == resource.status.epoch:
                    running += resource.status.running_jobs
        return running

    await _wait(list_running, on_progress)


async def _wait(list_running: Callable[[], Awaitable[list[str]]], on_progress: ProgressCallback) -> None:
    running: list[str] = []
    async for _ in Attempts(RUN_WAIT_SECONDS, POLL_SECONDS):
        previous, running = running, await list_running()
        if not running:
            return
        if running != previous:
            on_progress(msg("jobs.waiting", "waiting for running jobs: {names}", names=", ".join(running)))
    on_progress(
        msg(
            "jobs.still_running",
            "these jobs still run, and may fail during the restart: {names}",
            names=", ".join(running),
        )
    )


async def add_jobs(
    cluster: Client, group: str, source: str, plan: JobPlan, timeout: float, on_warning: ProgressCallback | None = None
) -> None:
    """Give an existing group the jobs of the node ``source``.

    With ``on_warning``, a failed copy is no error. The comparison then reports the jobs that a node lacks.
    """
    if not (plan.taken or plan.ignored):
        return
    resource = build_resource(group, await _list_objects(cluster, group), plan)
    await _apply(cluster, resource, timeout, dry_run=True)
    await hold_jobs(cluster, group, source, plan)
    await _apply(cluster, resource, timeout)
    try:
        await copy_jobs(cluster, group, source, await _reachable_nodes(cluster, group) if plan.taken else ())
    except HasysError as error:
        if on_warning is None:
            raise
        on_warning(
            msg(
                "jobs.not_copied",
                t"the scheduled jobs were not copied to every node ({error}); run 'hasys doctor diff {group} --fix'",
            )
        )


async def copy_jobs(cluster: Client, group: str, source: str, nodes: Sequence[str]) -> None:
    """Give these nodes the definitions that ``source`` has. They must have the jobs' users and units already."""
    readers, offer = [node for node in nodes if node != source], f"jobs-{secrets.token_hex(8)}"
    if not readers or _find_resource(await _list_objects(cluster, group)) is None:
        return
    await call_step(cluster, source, schedule_steps.offer(group, offer, readers))
    try:
        for node in readers:
            await call_step(cluster, node, schedule_steps.install(group, offer, source))
    finally:
        with suppress(HasysError):  # The offer also ends by itself.
            await call_step(cluster, source, schedule_steps.offer(group, offer, []))


async def remove_jobs(cluster: Client, group: str, holder: str, jobs: Sequence[str], timeout: float) -> None:
    """Give jobs back to the node ``holder``, and turn them off on the others. The group then ignores them."""
    objects = await _list_objects(cluster, group)
    resource = build_resource(group, objects, JobPlan())
    spec = resource.scheduled_jobs.spec
    present = await call_step(cluster, holder, schedule_steps.list_names(group)) if _find_resource(objects) else []
    known = {*present, *map(names.source_of, present), *list_sources(resource.scheduled_jobs), *spec.ignored}
    if unknown := [name for name in jobs if name not in known]:
        raise NotFound(names.describe_unknown_job(group, unknown[0]))
    nodes = await _reachable_nodes(cluster, group)
    if absent := [node.name for node in (await cluster.get("Group", group)).group.spec.nodes if node.name not in nodes]:
        raise Refused(
            msg(
                "jobs.node_unreachable",
                "{node} is not reachable, and would keep the job; wait until it is Ready",
                node=absent[0],
            )
        )
    sources = set(map(names.source_of, jobs))
    removed = [name for name in present if name in jobs or names.source_of(name) in jobs]
    remaining = {names.source_of(name) for name in present if name not in removed}
    _update(spec.timers, (), sources)
    _update(spec.files, (), sources)
    _update(spec.crontabs, sources & remaining, sources - remaining)
    _update(spec.ignored, removed)
    await _apply(cluster, resource, timeout)
    for node in sorted(nodes, key=lambda node: node == holder):
        await call_step(cluster, node, schedule_steps.release(group, list(jobs), holder))


async def repeat_job(cluster: Client, group: str, job: str, dry_run: bool) -> str:
    """Start one run of a job on the Active, and return a message that says where."""
    node = (await cluster.get("Group", group)).group.status.assignment.node
    if not node:
        raise Refused(names.describe_closed_gate(group))
    if not _find_resource(await _list_objects(cluster, group)):
        raise Refused(names.describe_unknown_job(group, job))
    unit = await call_step(cluster, node, schedule_steps.repeat(group, job, dry_run))
    if dry_run:
        return msg("jobs.would_start", "{name} would run on {node}", name=job, node=node)
    return msg(
        "jobs.started",
        "started {name} on {node}; for its output, run 'journalctl -u {unit}' there",
        name=job,
        node=node,
        unit=unit,
    )


async def has_job_differences(cluster: Client, group: str) -> bool:
    """Return whether the nodes differ in a job. Their facts are some seconds older than the last copy."""
    differences = evaluate((await cluster.get("Group", group)).group)
    return any(
        item.needs_attention and item.key.startswith((names.JOB_KEY, names.UNPROTECTED_KEY)) for item in differences
    )


def _update(field: MutableSequence[str], added: Iterable[str], removed: Collection[str] = ()) -> None:
    field[:] = [name for name in dict.fromkeys((*field, *added)) if name not in removed]


def _find_resource(objects: Sequence[pb.Object]) -> pb.Object | None:
    return next((obj for obj in objects if obj.HasField("scheduled_jobs")), None)


async def _list_objects(cluster: Client, group: str) -> Sequence[pb.Object]:
    return (await cluster.list("", group)).objects


async def _reachable_nodes(cluster: Client, group: str) -> list[str]:
    reachable = await reachable_servers(cluster)
    return [node.name for node in (await cluster.get("Group", group)).group.spec.nodes if node.name in reachable]


async def _apply(cluster: Client, resource: pb.Object, timeout: float, *, dry_run: bool = False) -> None:
    async for _ in apply_manifests(cluster, Manifests([resource]), timeout, dry_run=dry_run):
        pass
