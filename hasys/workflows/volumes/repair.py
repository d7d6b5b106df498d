"""Reconnect a replicated volume, resolve its split brain, and verify its replicas."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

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
    """Reconnect both nodes. Raises :class:`Refused` if they detect a split brain."""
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
            f"{volume.name}: split brain: both nodes wrote while they were apart."
            f" Whose changes are set aside? hasys volume resolve {volume.name} --victim {names}"
        )
    if reasons:
        raise Refused(f"{volume.name} is not connected: {', '.join(sorted(reasons))}")
    if disconnected := _disconnected_nodes(await query_states(cluster, volume)):
        raise TimedOut(f"{volume.name} is not connected yet: {', '.join(disconnected)} looks for the other one")
    on_progress(f"{volume.name} is connected")


async def resolve(
    cluster: Client, volume: VolumeInfo, victim: str, backup_dir: str, on_progress: ProgressCallback = ignore_progress
) -> None:
    """Back up the victim's data to an image, then replace it with the other node's data. Raises ``HasysError``."""
    if victim not in volume.nodes:
        raise Refused(f"{victim} is no node of {volume.group}: use {', '.join(volume.nodes)}")
    description, survivor = (
        f"resolve {volume.name} --victim {victim}",
        next(node for node in volume.nodes if node != victim),
    )
    by_node = await query_states(cluster, volume)
    for node, state in by_node.items():
        if "down" in state:
            raise Refused(f"{node}: {state['down']}")
    if not any(peer["state"] == STAND_ALONE for state in by_node.values() for peer in state["peers"]):
        raise Refused(f"{volume.name} has no split brain: hasys volume status {volume.name}")
    try:
        await run_remote_step(cluster, victim, "let_go", description, **_drbd_arguments(volume))
    except Refused:
        if by_node[victim]["role"] != PRIMARY:
            raise
        # allows promotion there
        await run_remote_step(cluster, survivor, "connect", description, **_drbd_arguments(volume), tries=1, every=0)
        raise Refused(
            f"{volume.group} runs on {victim}, with what is to be set aside:"
            f" hasys failover {volume.group} --force --accept-loss --to {survivor}, then the same again"
        ) from None
    image = await _back_up_victim(cluster, volume, victim, backup_dir, description, on_progress)
    on_progress(f"what {victim} had is in {image} on {victim}")
    on_progress(f"  to look into it there: mount -o loop {image} /mnt")
    origin = {"group": volume.group, "name": volume.name, "device": volume.spec.device, "image": image}
    try:
        on_progress(
            f"the image is quarantine entry "
            f"{(await run_remote_step(cluster, victim, 'quarantine', description, **origin))['id']}"
        )
    except Refused as error:  # Nodes of earlier releases have no quarantine. The image is still safe.
        on_progress(f"the image is not listed in the quarantine: {error}")
    await run_remote_step(cluster, victim, "discard", description, resource=volume.spec.drbd_resource)
    await connect(cluster, volume, 3, 10, on_progress)


async def _back_up_victim(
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
        on_progress(f"{victim}: {format_size(offset)} of {format_size(reply['size'])} are set aside")


async def verify(
    cluster: Client, volume: VolumeInfo, on_progress: ProgressCallback = ignore_progress, *, repair: bool
) -> None:
    """Compare all blocks of both replicas. Raises :class:`Refused` if some differ and ``repair`` is not set."""
    description, by_node = f"verify {volume.name}", await query_states(cluster, volume)
    if _disconnected_nodes(by_node):
        raise Refused(f"{volume.name} is not connected: hasys volume connect {volume.name}")
    node = next((node for node, state in by_node.items() if state["role"] == PRIMARY), volume.nodes[0])
    while True:
        peer = (
            await run_remote_step(cluster, node, "verify", description, MAX_STEP_SECONDS, **_drbd_arguments(volume))
        )["peers"][0]
        if peer["left"] is None:
            break
        on_progress(f"{volume.name}: {format_time_left(peer['left'])} left")
    if not peer["behind"]:
        on_progress(f"{volume.name}: both copies are the same")
        return
    amount = format_size(peer["behind"] * 1024)
    if not repair:
        raise Refused(
            f"{volume.name}: {amount} differ: take them from the Active: hasys volume verify {volume.name} --repair"
        )
    if (await run_remote_step(cluster, node, "renew", description, MAX_STEP_SECONDS, **_drbd_arguments(volume)))[
        "peers"
    ][0]["behind"]:
        raise TimedOut(f"{volume.name}: the blocks are still copied: hasys volume status {volume.name}")
    on_progress(f"{volume.name}: {amount} differed, and were taken from {node}")


def _drbd_arguments(volume: VolumeInfo) -> dict[str, Any]:
    return {"resource": volume.spec.drbd_resource, "device": volume.spec.device}


def _disconnected_nodes(by_node: dict[str, Any]) -> list[str]:
    """Return the nodes that are not connected to their peer."""
    return [
        node
        for node, state in by_node.items()
        if "down" in state or any(not Peer("", p["state"], "", "", 0).is_connected for p in state["peers"])
    ]
