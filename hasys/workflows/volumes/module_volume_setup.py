"""Create a replicated volume for a module from an empty disk on each server, and copy the service's data to it."""

import asyncio
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import volume_steps
from hasys.model.coded_messages import concat, msg
from hasys.model.drbd_volume_config import DEFAULT_RECONNECT_SECONDS, VolumePlan, format_size
from hasys.model.errors import HasysError, Refused
from hasys.model.progress import ProgressEstimator, describe_progress
from hasys.workflows.node_calls import call_step
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.tracking import wait_for_abandoned_steps
from hasys.workflows.volumes import create

if TYPE_CHECKING:
    from hasys.api.client import Client

MAX_IDLE_PARTS = 3
"""The number of parts in a row after which a copy that does not advance is given up."""


@dataclass(frozen=True, slots=True)
class PendingVolume:
    """A volume that is created once the user has confirmed."""

    plan: VolumePlan
    nodes: Sequence[str]
    """The two nodes. The first one has the data."""
    disk: str
    directory: str
    description: str
    """A description of the operation for the servers' records."""


async def plan_volume(
    cluster: Client,
    group: str,
    values: Mapping[str, str],
    nodes: Sequence[str],
    on_progress: ProgressCallback = ignore_progress,
    virtual_ips: Sequence[str] = (),
) -> PendingVolume:
    """Check both servers and return the volume to create, without changing anything. Raises :class:`Refused`."""
    disk, directory, name = values["device"], values["folder"], values["resource"]
    if len(nodes) != 2:
        raise Refused(
            msg(
                "volume_workflow.needs_two_servers",
                "a replicated volume needs exactly two servers, not {count}; select them with --node",
                count=len(nodes),
            )
        )
    is_shared = values.get("volume-network") == "shared"
    request = create.VolumeRequest(
        name, group, directory, "ext4", {"": disk}, 0, {}, DEFAULT_RECONNECT_SECONDS, is_shared, virtual_ips
    )
    description = f"hasys data volume create {name}"
    replies = await create.run_check_step_on_nodes(cluster, request, nodes, description)
    remedy = msg(
        "volume_workflow.private_network_parameters",
        "give the cluster a second, private network (see 'hasys help networks'), use data=directory, or add --set "
        "volume-network=shared",
    )
    addresses = await create.replication_addresses(cluster, request, replies, remedy)
    plan = create.resume_or_build_plan(request, addresses, replies, on_progress)
    capacity = min((reply["size"] for reply in replies.values() if "size" in reply), default=0)
    sizes = [await call_step(cluster, node, volume_steps.used(directory), description) for node in nodes]
    used = sizes[0]
    if capacity and used > capacity * 0.9:
        raise Refused(
            msg(
                "volume_workflow.disk_too_small",
                "{directory} contains {used}, but {disk} can hold only {capacity}; specify a larger disk",
                directory=directory,
                used=format_size(used),
                disk=disk,
                capacity=format_size(capacity * 0.9),
            )
        )
    return PendingVolume(plan, nodes, disk, directory, description)


async def create_volume(
    cluster: Client, volume: PendingVolume, on_progress: ProgressCallback = ignore_progress
) -> None:
    """Create the volume. The service is not affected yet. Raises :class:`Refused`."""
    # The copy of an interrupted attempt continues on its node, and keeps the volume mounted.
    copies = (volume_steps.stage_part, volume_steps.commit)
    await wait_for_abandoned_steps(
        cluster, [shlex.join(step.prefix) for step in copies], volume_steps.stage_part.timeout
    )
    await create.provision_replicas(
        cluster, volume.plan, volume.nodes, volume.nodes[0], volume.description, on_progress
    )


async def _stage_in_parts(cluster: Client, volume: PendingVolume, on_progress: ProgressCallback) -> bool:
    """Stage the copy for as long as it advances. Return False if the volume already has files."""
    step, clock = volume_steps.stage_part(volume.plan.to_json(), volume.directory), asyncio.get_running_loop().time
    began, estimator, best, idle_parts = clock(), None, -1, 0
    while not (part := await call_step(cluster, volume.nodes[0], step, volume.description))["is_complete"]:
        best, idle_parts = max(best, part["resumed"]), 0 if part["resumed"] > best else idle_parts + 1
        if idle_parts == MAX_IDLE_PARTS:
            raise Refused(
                msg(
                    "volume_workflow.source_changes",
                    "the copy does not advance because {directory} keeps changing; stop the programs that write there",
                    directory=volume.directory,
                )
            )
        estimator = estimator or ProgressEstimator(began, done=part["resumed"])
        estimator.update(part["done"], clock())
        left = estimator.seconds_left(part["total"])
        on_progress(concat("  ", describe_progress(part["done"], part["total"], estimator.rate, left)))
    return part["is_unused"]


async def stage_data(cluster: Client, volume: PendingVolume, on_progress: ProgressCallback = ignore_progress) -> bool:
    """Copy the data of the stopped service, and return whether a copy is staged. Raises :class:`Refused`.

    Until :func:`commit_data`, the service may resume in its directory, because another attempt updates the copy.
    """
    first = volume.nodes[0]
    on_progress(
        msg(
            "volume_workflow.copying_data",
            "{node}: copying the contents of {directory} to {device}",
            node=first,
            directory=volume.directory,
            device=volume.plan.device,
        )
    )
    return await _stage_in_parts(cluster, volume, on_progress)


async def is_unused(cluster: Client, volume: PendingVolume) -> bool:
    """Return whether it is certain, after a commit has failed, that another attempt would update the copy."""
    step = volume_steps.stage_part(volume.plan.to_json(), volume.directory)
    with suppress(HasysError):
        return (await call_step(cluster, volume.nodes[0], step, volume.description))["is_unused"]
    return False


async def check_unused(cluster: Client, volume: PendingVolume) -> None:
    """Refuse to replace the data of a service that was started by hand with the final copy of an earlier attempt."""
    if not await is_unused(cluster, volume):
        raise Refused(
            msg(
                "volume_workflow.copy_outdated",
                "the service has been started on {node} since its data was copied to {device}; to copy the present "
                "data, run 'hasys data volume remove {volume} --erase {volume}' and repeat this command; to continue "
                "without the later writes, stop the service first",
                node=volume.nodes[0],
                device=volume.plan.device,
                volume=volume.plan.name,
            )
        )


async def commit_data(
    cluster: Client, volume: PendingVolume, on_progress: ProgressCallback = ignore_progress, *, is_staged: bool
) -> None:
    """Make the copy final. Raises :class:`Refused`."""
    if is_staged:
        await call_step(cluster, volume.nodes[0], volume_steps.commit(volume.plan.to_json()), volume.description)
    else:
        on_progress(
            msg(
                "volume_workflow.existing_files_kept",
                t"  {volume.plan.device} already contains files; they were kept, and nothing was copied",
            )
        )
