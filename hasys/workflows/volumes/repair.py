"""Reconnect a replicated volume, resolve its split brain, and verify its replicas."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.drbd_status import PRIMARY, STAND_ALONE, Peer
from hasys.model.drbd_volume_config import SPLIT_BRAIN, format_size
from hasys.model.errors import Refused, TimedOut
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.volumes.remote_steps import (
    MAX_STEP_SECONDS,
    SHORT_STEP_SECONDS,
    VolumeInfo,
    format_time_left,
    query_states,
    run_remote_step,
)

if TYPE_CHECKING:
    from hasys.api.client import Client


async def connect(
    cluster: Client, volume: VolumeInfo, tries: int, every: float, on_progress: ProgressCallback = ignore_progress
) -> None:
    """Reconnect a DRBD volume's two nodes. Raises :class:`Refused` if they detect a split brain."""
    description, timeout = f"connect {volume.name}", tries * every + SHORT_STEP_SECONDS
    calls = (
        run_remote_step(
            cluster, node, "connect", description, timeout, **_drbd_arguments(volume), tries=tries, every=every
        )
        for node in volume.nodes
    )
    reasons = {reply["why"] for reply in await asyncio.gather(*calls)} - {""}
    if SPLIT_BRAIN in reasons:
        names = "|".join(volume.nodes)
        raise Refused(
            msg(
                "volume_workflow.split_brain",
                "{volume}: split brain: both nodes wrote while disconnected. Choose the node whose changes are "
                "backed up and discarded: hasys volume resolve {volume} --victim {names}",
                volume=volume.name,
                names=names,
            )
        )
    if reasons:
        raise Refused(
            msg(
                "volume_workflow.connect_failed",
                "{volume} is not connected: {reason}",
                volume=volume.name,
                reason=join_texts(", ", sorted(reasons)),
            )
        )
    if disconnected := _disconnected_nodes(await query_states(cluster, volume)):
        raise TimedOut(
            msg(
                "volume_workflow.still_connecting",
                "{volume} is not connected yet; waiting for the peer on {names}",
                volume=volume.name,
                names=", ".join(disconnected),
            )
        )
    on_progress(msg("volume_workflow.connected", "{volume} is connected", volume=volume.name))


async def resolve(
    cluster: Client, volume: VolumeInfo, victim: str, backup_dir: str, on_progress: ProgressCallback = ignore_progress
) -> None:
    """Resolve a volume's split brain by replacing the data on node ``victim`` with the other node's data.

    The victim's data is first backed up to an image. Raises ``HasysError``.
    """
    if victim not in volume.nodes:
        raise Refused(
            msg(
                "volume_workflow.unknown_victim",
                "{node} is not a node of group {group}; use {names}",
                node=victim,
                group=volume.group,
                names=", ".join(volume.nodes),
            )
        )
    description, survivor = (
        f"resolve {volume.name} --victim {victim}",
        next(node for node in volume.nodes if node != victim),
    )
    by_node = await query_states(cluster, volume)
    for node, state in by_node.items():
        if "down" in state:
            raise Refused(concat(node, ": ", state["down"]))
    if not any(peer["state"] == STAND_ALONE for state in by_node.values() for peer in state["peers"]):
        raise Refused(
            msg(
                "volume_workflow.no_split_brain",
                "{volume} has no split brain; see 'hasys volume status {volume}'",
                volume=volume.name,
            )
        )
    try:
        await run_remote_step(cluster, victim, "let_go", description, **_drbd_arguments(volume))
    except Refused:
        if by_node[victim]["role"] != PRIMARY:
            raise
        # allows promotion there
        await run_remote_step(cluster, survivor, "connect", description, **_drbd_arguments(volume), tries=1, every=0)
        raise Refused(
            msg(
                "volume_workflow.victim_is_active",
                "{group} is running on {victim}, on the data to be discarded; run 'hasys failover {group} "
                "--force --accept-loss --to {survivor}', then repeat this command",
                group=volume.group,
                victim=victim,
                survivor=survivor,
            )
        ) from None
    image = await _back_up_replica_to_discard(cluster, volume, victim, backup_dir, description, on_progress)
    on_progress(
        msg(
            "volume_workflow.victim_backed_up",
            "the data of {victim} is backed up in {image} on {victim}",
            victim=victim,
            image=image,
        )
    )
    on_progress(msg("volume_workflow.inspect_image", "  to inspect it there: mount -o loop {image} /mnt", image=image))
    origin = {"group": volume.group, "name": volume.name, "device": volume.spec.device, "image": image}
    try:
        on_progress(
            msg(
                "volume_workflow.image_quarantined",
                "the image is quarantine entry {entry}",
                entry=(await run_remote_step(cluster, victim, "quarantine", description, **origin))["id"],
            )
        )
    except Refused as error:  # Nodes of earlier releases have no quarantine. The image is still safe.
        on_progress(
            msg(
                "volume_workflow.image_not_quarantined",
                "the image is not listed in the quarantine: {error}",
                error=error,
            )
        )
    await run_remote_step(cluster, victim, "discard", description, resource=volume.spec.drbd_resource)
    await connect(cluster, volume, 3, 10, on_progress)


async def _back_up_replica_to_discard(
    cluster: Client, volume: VolumeInfo, victim: str, backup_dir: str, description: str, on_progress: ProgressCallback
) -> str:
    """Repeat the time-limited backup step until the image is complete, and return its path."""
    offset = 0
    while True:
        reply = await run_remote_step(
            cluster,
            victim,
            "set_aside",
            description,
            MAX_STEP_SECONDS,
            **_drbd_arguments(volume),
            folder=backup_dir,
            offset=offset,
        )
        if reply["image"]:
            return str(reply["image"])
        offset = reply["done"]
        on_progress(
            msg(
                "volume_workflow.backup_progress",
                "{victim}: backed up {done} of {total}",
                victim=victim,
                done=format_size(offset),
                total=format_size(reply["size"]),
            )
        )


async def verify(
    cluster: Client, volume: VolumeInfo, on_progress: ProgressCallback = ignore_progress, *, repair: bool
) -> None:
    """Compare all blocks of both replicas. Raises :class:`Refused` if some differ and ``repair`` is not set."""
    description, by_node = f"verify {volume.name}", await query_states(cluster, volume)
    if _disconnected_nodes(by_node):
        raise Refused(
            msg(
                "volume_workflow.not_connected",
                "{volume} is not connected; run 'hasys volume connect {volume}'",
                volume=volume.name,
            )
        )
    node = next((node for node, state in by_node.items() if state["role"] == PRIMARY), volume.nodes[0])
    while True:
        peer = (
            await run_remote_step(cluster, node, "verify", description, MAX_STEP_SECONDS, **_drbd_arguments(volume))
        )["peers"][0]
        if peer["left"] is None:
            break
        on_progress(
            msg(
                "volume_workflow.verify_progress",
                "{volume}: {time} left",
                volume=volume.name,
                time=format_time_left(peer["left"]),
            )
        )
    if not peer["behind"]:
        on_progress(
            msg("volume_workflow.replicas_identical", "{volume}: the replicas are identical", volume=volume.name)
        )
        return
    amount = format_size(peer["behind"] * 1024)
    if not repair:
        raise Refused(
            msg(
                "volume_workflow.replicas_differ",
                "{volume}: the replicas differ in {amount}; to resync from the Active, run 'hasys volume "
                "verify {volume} --repair'",
                volume=volume.name,
                amount=amount,
            )
        )
    if (await run_remote_step(cluster, node, "renew", description, MAX_STEP_SECONDS, **_drbd_arguments(volume)))[
        "peers"
    ][0]["behind"]:
        raise TimedOut(
            msg(
                "volume_workflow.repair_running",
                "{volume}: the resync is still running; see 'hasys volume status {volume}'",
                volume=volume.name,
            )
        )
    on_progress(
        msg(
            "volume_workflow.repaired",
            "{volume}: resynced {amount} of differing data from {node}",
            volume=volume.name,
            amount=amount,
            node=node,
        )
    )


def _drbd_arguments(volume: VolumeInfo) -> dict[str, Any]:
    return {"resource": volume.spec.drbd_resource, "device": volume.spec.device}


def _disconnected_nodes(by_node: dict[str, Any]) -> list[str]:
    """Return the nodes that are not connected to their peer."""
    return [
        node
        for node, state in by_node.items()
        if "down" in state or any(not Peer("", p["state"], "", "", 0).is_connected for p in state["peers"])
    ]
