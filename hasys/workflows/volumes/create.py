"""Create a replicated volume.

The workflow checks both nodes, provisions a replica on each, initializes the first replica, and finally creates the
volume object.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import virtual_ip, wrap
from hasys.api.schema.node_steps import volume_steps
from hasys.api.schema.node_steps.volume_steps import HostFacts
from hasys.api.schema.virtual_ip_interfaces import list_virtual_ips
from hasys.model.coded_messages import join_texts, msg
from hasys.model.drbd_volume_config import (
    IMAGE_DIR,
    ReplicaPlan,
    VolumePlan,
    allocate_minor_and_port,
    find_plan_mismatches,
    format_size,
    from_json,
    loop_device,
)
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.node_selection import eligible_nodes
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.volumes.lookup import list_volumes
from hasys.workflows.volumes.private_network import explain_shared, list_candidates

if TYPE_CHECKING:
    from hasys.api.client import Client


SIZE_TOLERANCE_BYTES = 1 << 26
"""The difference between the two disk sizes up to which no notice is printed."""
PLACEHOLDER_MINOR = (1 << 20) - 1
"""The highest possible minor number. It stands in for the real one until that is chosen."""


@dataclass(frozen=True, slots=True)
class VolumeRequest:
    """The settings of a new volume."""

    name: str
    group: str
    mount: str
    fs: str
    disks: Mapping[str, str]
    """The disk of each node, by node name. The key "" holds a disk for every node."""
    size: int
    """The size in bytes of the image file on each node, if no disks are given."""
    addresses: Mapping[str, str]
    reconnect: int
    allows_shared_network: bool = False
    virtual_ips: Sequence[str] = ()
    """The addresses that clients will use, besides those that the cluster already has."""


async def create(cluster: Client, request: VolumeRequest, on_progress: ProgressCallback = ignore_progress) -> None:
    """Create the volume, skipping the steps that an interrupted command has completed. Raises ``HasysError``."""
    description = f"hasys data volume create {request.name}"
    group, nodes = await _resolve_group(cluster, request)
    if any(volume.group == request.group for volume in await list_volumes(cluster, request.name)):
        on_progress(
            msg(
                "volume_workflow.already_exists",
                "{volume} already exists; see 'hasys data status {volume}'",
                volume=request.name,
            )
        )
        return
    await _apply_objects_or_refuse(cluster, build_objects(request, PLACEHOLDER_MINOR, group), dry_run=True)
    replies = await run_check_step_on_nodes(cluster, request, nodes, description)
    remedy = msg(
        "volume_workflow.private_network_options",
        "name a private network with --address, or add --allow-shared-network",
    )
    addresses = await replication_addresses(cluster, request, replies, remedy)
    plan = resume_or_build_plan(request, addresses, replies, on_progress)
    source = (await _active_node(cluster, request.group) if group is None else "") or nodes[0]
    await provision_replicas(cluster, plan, nodes, source, description, on_progress)
    await _apply_objects_or_refuse(cluster, build_objects(request, plan.minor, group))
    on_progress(
        msg(
            "volume_workflow.created",
            "created {volume} for group {group}, with mount point {path}",
            volume=request.name,
            group=request.group,
            path=request.mount,
        )
    )
    other = next(node for node in nodes if node != source)
    on_progress(
        msg(
            "volume_workflow.initial_sync",
            "  {other} is syncing now, and {source} is ready for use; see 'hasys data status {volume}'",
            other=other,
            source=source,
            volume=request.name,
        )
    )


async def provision_replicas(
    cluster: Client,
    plan: VolumePlan,
    nodes: Sequence[str],
    source: str,
    description: str,
    on_progress: ProgressCallback = ignore_progress,
) -> None:
    """Create a replica on each node, and a file system on ``source``, whose data is authoritative.

    Raises :class:`Refused`.
    """
    for node in nodes:
        replica = plan.replica_on(node)
        on_progress(f"{node}: {replica.image or replica.disk}")
    plan_json = plan.to_json()
    await asyncio.gather(*(call_step(cluster, node, volume_steps.make(plan_json, node), description) for node in nodes))
    await call_step(cluster, source, volume_steps.first(plan_json), description)


async def run_check_step_on_nodes(
    cluster: Client, request: VolumeRequest, nodes: Sequence[str], description: str
) -> dict[str, HostFacts]:
    """Check on each node that the requested volume can be created there, and return the replies by node.

    Raises :class:`Refused` with the problems of all nodes.
    """
    calls = [
        call_step(
            cluster,
            node,
            volume_steps.check(request.name, requested_disk(request, node), request.size, request.fs),
            description,
        )
        for node in nodes
    ]
    replies = await asyncio.gather(*calls, return_exceptions=True)
    if faults := [str(reply) for reply in replies if isinstance(reply, Refused)]:
        raise Refused(join_texts("\n", faults))
    facts = {}
    for node, reply in zip(nodes, replies, strict=True):
        if isinstance(reply, BaseException):
            raise reply
        facts[node] = reply
    return facts


def requested_disk(request: VolumeRequest, node: str) -> str:
    return request.disks.get(node) or request.disks.get("", "")


def resume_or_build_plan(
    request: VolumeRequest,
    addresses: Mapping[str, str],
    replies: Mapping[str, HostFacts],
    on_progress: ProgressCallback = ignore_progress,
) -> VolumePlan:
    """Return the plan left by an interrupted command if there is one, otherwise a new plan. Raises :class:`Refused`."""
    versions = {node: reply["drbd"] for node, reply in replies.items()}
    if len(set(versions.values())) > 1:
        summary = join_texts(
            ", ",
            (msg("volume_workflow.node_version", t"{node} has DRBD {version}") for node, version in versions.items()),
        )
        raise Refused(msg("volume_workflow.version_mismatch", t"{summary}; install the same version on both nodes"))
    if len({reply["host"] for reply in replies.values()}) < len(replies):
        raise Refused(
            msg("volume_workflow.same_hostname", "both nodes have the same hostname; DRBD requires different names")
        )
    existing = [from_json(reply["plan"]) for reply in replies.values() if "plan" in reply]
    minor, port = allocate_minor_and_port(
        {n for reply in replies.values() for n in reply["minors"]},
        {n for reply in replies.values() for n in reply["ports"]},
    )
    image = "" if request.disks else str(IMAGE_DIR / f"{request.name}.img")
    replicas = tuple(
        ReplicaPlan(
            node, reply["host"], addresses[node], reply.get("disk") or _backing_device(request, node, minor), image
        )
        for node, reply in replies.items()
    )
    plan = VolumePlan(
        request.name, minor, port, request.fs, request.reconnect, next(iter(versions.values())), request.size, replicas
    )
    if existing:
        if conflicts := [*find_plan_mismatches(plan, existing[0])]:
            raise Refused(
                msg(
                    "volume_workflow.partly_created",
                    "{volume} was partly created with other settings ({conflicts}); run 'hasys data volume remove "
                    "{volume}'",
                    volume=request.name,
                    conflicts=join_texts(", ", conflicts),
                )
            )
        return existing[0]
    sizes = {node: reply["size"] for node, reply in replies.items() if "size" in reply}
    if sizes and max(sizes.values()) - min(sizes.values()) > SIZE_TOLERANCE_BYTES:
        largest = max(sizes, key=lambda node: sizes[node])
        on_progress(
            msg(
                "volume_workflow.larger_disk",
                "{node} has the larger disk; {size} of it will be unused",
                node=largest,
                size=format_size(max(sizes.values()) - min(sizes.values())),
            )
        )
    return plan


def _backing_device(request: VolumeRequest, node: str, minor: int) -> str:
    return requested_disk(request, node) or loop_device(minor)


def build_objects(request: VolumeRequest, minor: int, group: pb.Group | None) -> Sequence[pb.Object]:
    """Return the objects to apply. ``group`` is the group to create, or None if it exists."""
    volume = pb.ReplicatedVolume()
    volume.metadata.name, volume.metadata.group = request.name, request.group
    volume.spec.drbd_resource, volume.spec.device = request.name, f"/dev/drbd{minor}"
    volume.spec.mount_point, volume.spec.fs_type = request.mount, request.fs
    return [*([wrap(group)] if group is not None else []), wrap(volume)]


async def _apply_objects_or_refuse(cluster: Client, objects: Sequence[pb.Object], *, dry_run: bool = False) -> None:
    try:
        await cluster.apply(objects, dry_run=dry_run)
    except Invalid as error:
        raise Refused(join_texts("; ", (fault.message for fault in error.faults)) or str(error)) from None


async def _resolve_group(cluster: Client, request: VolumeRequest) -> tuple[pb.Group | None, Sequence[str]]:
    """Return the group to create (None if it exists) and its two nodes, the preferred one first.

    Raises :class:`Refused`.
    """
    existing = [
        item.group for item in (await cluster.list("Group")).objects if item.group.metadata.name == request.group
    ]
    if existing:
        nodes = [node.name for node in sorted(existing[0].spec.nodes, key=lambda node: -node.priority)]
    else:
        named = [node for node in request.disks if node]
        nodes = named if len(named) == 2 else list(await _default_nodes(cluster))
    if unknown := {node for node in (*request.disks, *request.addresses) if node} - set(nodes):
        raise Refused(
            msg(
                "volume_workflow.unknown_nodes",
                "not a node of group {group}: {names}; use {nodes}",
                group=request.group,
                names=", ".join(sorted(unknown)),
                nodes=", ".join(nodes),
            )
        )
    if len(nodes) != 2:
        raise Refused(
            msg(
                "volume_workflow.needs_two_nodes",
                "a replicated volume needs exactly two nodes, not {count} ({names}); a ReplicatedDirectory can "
                "have a replica on every node, including at other sites",
                count=len(nodes),
                names=", ".join(nodes),
            )
        )
    if existing:
        return None, nodes
    group = pb.Group()
    group.metadata.name = request.group
    for number, node in enumerate(nodes):
        group.spec.nodes.add(name=node, priority=100 - 10 * number)
    return group, nodes


async def _default_nodes(cluster: Client) -> Sequence[str]:
    """Return the nodes for a new group: those of the only site that has exactly two, or else all eligible nodes."""
    sites = {item.node.metadata.name: item.node.spec.site for item in (await cluster.list("Node")).objects}
    nodes = await eligible_nodes(cluster)
    by_site = [[node for node in nodes if sites[node] == site] for site in dict.fromkeys(sites.values())]
    pairs = [names for names in by_site if len(names) == 2]
    return pairs[0] if len(pairs) == 1 else nodes


async def replication_addresses(
    cluster: Client, request: VolumeRequest, replies: Mapping[str, HostFacts], remedy: str
) -> Mapping[str, str]:
    """Return each node's replication address: the requested one, or else its address in the first private network.

    Raises :class:`Refused` with ``remedy`` if the network is shared and the request does not allow that.
    """
    node_addresses = {
        item.node.metadata.name: item.node.spec.addresses for item in (await cluster.list("Node")).objects
    }
    candidates = list_candidates({node: node_addresses[node] for node in replies}, request.addresses)
    stored = [spec.address for spec in list_virtual_ips((await cluster.list(virtual_ip.KIND.name)).objects)]
    unrouted = {node: reply.get("unrouted") for node, reply in replies.items()}
    reasons = [explain_shared(each, unrouted, [*stored, *request.virtual_ips]) for each in candidates]
    if "" in reasons:
        return candidates[reasons.index("")]
    if request.allows_shared_network or any("plan" in reply for reply in replies.values()):  # It has been chosen.
        return candidates[0]
    raise Refused(
        msg(
            "volume_workflow.shared_network",
            "DRBD is not encrypted, so other machines on its network could read and change the data ({reason}); "
            "{advice}",
            reason=reasons[0],
            advice=remedy,
        )
    )


async def _active_node(cluster: Client, group: str) -> str:
    """Return the node on which the group runs, or "" if there is none."""
    return next((view.active for view in (await cluster.status(group)).groups if view.name == group), "")
