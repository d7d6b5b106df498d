"""Reconnect a replicated volume, resolve its split brain, and verify its replicas."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from hasys.api.schema.diverged_writes import list_unresolved
from hasys.api.schema.kinds.replicated_volume import describe_revert
from hasys.api.schema.node_steps import volume_steps
from hasys.api.schema.node_steps.volume_steps import VolumeState
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.drbd_status import PRIMARY, STAND_ALONE, UP_TO_DATE, Peer
from hasys.model.drbd_volume_config import DEFAULT_BACKUP_DIR, SPLIT_BRAIN, format_size
from hasys.model.errors import HasysError, Refused, TimedOut
from hasys.model.progress import format_time_left
from hasys.util.waiting import Attempts
from hasys.workflows.node_calls import call_step
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.volumes.lookup import VolumeInfo, get_volume, query_states

if TYPE_CHECKING:
    from hasys.api.client import Client

REVERT_REPORT_SECONDS = 30.0
"""The time in which the agents must notice that a revert is resolved."""
FIRST_REPORT_SECONDS, REPORT_SECONDS = 60.0, 600.0
"""Each report of a verification is an operation, and frequent ones would crowd the history."""


async def connect(
    cluster: Client, volume: VolumeInfo, tries: int, every: float, on_progress: ProgressCallback = ignore_progress
) -> None:
    """Reconnect a DRBD volume's two nodes. Raises :class:`Refused` if they detect a split brain."""
    if volume.reverted:  # DRBD would not notice it.
        raise Refused(describe_revert(volume.reverted[0], volume.name))
    description, timeout = f"hasys data volume connect {volume.name}", tries * every + volume_steps.connect.timeout
    calls = (
        call_step(cluster, node, volume_steps.connect(*volume.drbd, tries, every), description, timeout=timeout)
        for node in volume.nodes
    )
    reasons = set(await asyncio.gather(*calls)) - {""}
    if SPLIT_BRAIN in reasons:
        names = "|".join(volume.nodes)
        raise Refused(
            msg(
                "volume_workflow.split_brain",
                "{volume}: split brain: both nodes wrote while disconnected. Choose the node whose changes are "
                "backed up and discarded: hasys data volume resolve {volume} --victim {names}",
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
    _check_victim(volume, victim)
    description, survivor = (
        f"hasys data volume resolve {volume.name} --victim {victim}",
        next(node for node in volume.nodes if node != victim),
    )
    by_node = await query_states(cluster, volume)
    for node, state in by_node.items():
        if "down" in state:
            raise Refused(concat(node, ": ", state["down"]))
    if not (volume.reverted or _stands_alone(by_node)):
        raise Refused(
            msg(
                "volume_workflow.no_split_brain",
                "{volume} has no split brain; see 'hasys data status {volume}'",
                volume=volume.name,
            )
        )
    try:
        await call_step(cluster, victim, volume_steps.let_go(*volume.drbd), description)
    except Refused:
        if by_node[victim]["role"] != PRIMARY:
            raise
        # allows promotion there
        await call_step(cluster, survivor, volume_steps.connect(*volume.drbd, tries=1, every=0), description)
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
    on_progress(msg("volume_workflow.victim_backed_up", t"the data of {victim} is backed up in {image} on {victim}"))
    on_progress(
        msg(
            "volume_workflow.inspect_image",
            "  to inspect it there: mount -o loop {image} /mnt",
            image=shell_word(image),
        )
    )
    quarantine = volume_steps.quarantine(volume.group, volume.name, volume.spec.device, image)
    try:
        entry = await call_step(cluster, victim, quarantine, description)
        on_progress(msg("volume_workflow.image_quarantined", t"the image is quarantine entry {entry}"))
    except Refused as error:  # Nodes of earlier releases have no quarantine. The image is still safe.
        on_progress(msg("volume_workflow.image_not_quarantined", t"the image is not listed in the quarantine: {error}"))
    if volume.reverted:
        for node in (victim, survivor):
            step = volume_steps.resolve_revert(volume.spec.drbd_resource, node == victim)
            await call_step(cluster, node, step, description)
        async for _ in Attempts(REVERT_REPORT_SECONDS):  # Until then, an agent would disconnect the volume again.
            if not (await get_volume(cluster, volume.name, volume.group)).reverted:
                break
    await call_step(cluster, victim, volume_steps.discard(volume.spec.drbd_resource), description)
    await connect(cluster, replace(volume, reverted=()), 3, 10, on_progress)
    diverged = list_unresolved((await cluster.get("Group", volume.group)).group.status)
    if ids := [
        writes.id for writes in diverged if writes.kind == "ReplicatedVolume" and volume.name in writes.resources
    ]:
        await cluster.resolve_divergence(volume.group, ids)


def _check_victim(volume: VolumeInfo, victim: str) -> None:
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


async def accept_revert(
    cluster: Client, volume: VolumeInfo, victim: str, on_progress: ProgressCallback = ignore_progress
) -> None:
    """Let a reverted replica serve without ``victim``, whose disk stays as it is. Raises ``HasysError``."""
    _check_victim(volume, victim)
    if (node := next((node for node in volume.reverted if node != victim), None)) is None:
        raise Refused(
            msg(
                "volume_workflow.no_revert",
                "--accept-loss starts a replica that was reverted to a snapshot, and {volume} has none except on the "
                "victim; see 'hasys status'",
                volume=volume.name,
            )
        )
    command = f"hasys data volume resolve {volume.name} --victim {victim}"
    await call_step(cluster, node, volume_steps.accept_revert(volume.spec.drbd_resource), f"{command} --accept-loss")
    on_progress(
        msg(
            "volume_workflow.revert_accepted",
            "{node} may now serve {volume} without the writes since its snapshot; start it with 'hasys failover "
            "{group} --force --accept-loss --to {node}'. When {victim} is back or replaced, run '{command}'",
            node=node,
            volume=volume.name,
            group=volume.group,
            victim=victim,
            command=command,
        )
    )


async def keep_serving_side(cluster: Client, group: str, name: str, victim: str, on_progress: ProgressCallback) -> None:
    """Resolve the split brain of a volume, unless somebody has done that with DRBD's own tools."""
    volume = await get_volume(cluster, name, group)
    if _disconnected_nodes(await query_states(cluster, volume)):
        await resolve(cluster, volume, victim, DEFAULT_BACKUP_DIR, on_progress)


def _stands_alone(by_node: dict[str, VolumeState]) -> bool:
    return any(peer["state"] == STAND_ALONE for state in by_node.values() for peer in state["peers"])


async def _back_up_replica_to_discard(
    cluster: Client, volume: VolumeInfo, victim: str, backup_dir: str, description: str, on_progress: ProgressCallback
) -> str:
    """Repeat the time-limited backup step until the image is complete, and return its path."""
    offset = 0
    while True:
        reply = await call_step(cluster, victim, volume_steps.set_aside(*volume.drbd, backup_dir, offset), description)
        if reply["image"]:
            return reply["image"]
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
    description, by_node = f"hasys data verify {volume.name}", await query_states(cluster, volume)
    if _disconnected_nodes(by_node):
        raise Refused(
            msg(
                "volume_workflow.not_connected",
                "{volume} is not connected; run 'hasys data volume connect {volume}'",
                volume=volume.name,
            )
        )
    node = next((node for node, state in by_node.items() if state["role"] == PRIMARY), volume.nodes[0])
    while True:
        state = await _follow_verification(cluster, node, volume, description, on_progress)
        peer = state["peers"][0]
        if _disconnected_nodes({node: state}) or {state["disk"], peer["disk"]} != {UP_TO_DATE}:
            if peer["behind"]:  # The next run cannot report these blocks.
                on_progress(
                    msg(
                        "volume_workflow.verify_partial",
                        "{volume}: {amount} differed so far or was written since the interruption; DRBD may resync it "
                        "when the nodes reconnect",
                        volume=volume.name,
                        amount=format_size(peer["behind"] * 1024),
                    )
                )
            raise Refused(
                msg(
                    "volume_workflow.verify_interrupted",
                    "{volume}: the comparison was interrupted; when both replicas are in sync, run 'hasys data "
                    "verify {volume}' again",
                    volume=volume.name,
                )
            )
        if not peer["state"].startswith("Verify"):
            break
        _report_time_left(volume, state, on_progress)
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
                "{volume}: the replicas differ in {amount}; to resync from the Active, run 'hasys data verify "
                "{volume} --repair'",
                volume=volume.name,
                amount=amount,
            )
        )
    if (await call_step(cluster, node, volume_steps.renew(*volume.drbd), description))["peers"][0]["behind"]:
        raise TimedOut(
            msg(
                "volume_workflow.repair_running",
                "{volume}: the resync is still running; see 'hasys data status {volume}'",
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


async def _follow_verification(
    cluster: Client, node: str, volume: VolumeInfo, description: str, on_progress: ProgressCallback
) -> VolumeState:
    """Run one long step, and report the progress meanwhile. Short steps could miss an interruption between them."""

    async def report() -> None:
        await asyncio.sleep(FIRST_REPORT_SECONDS)
        while True:
            with suppress(HasysError):  # The long step reports the errors that matter.
                state = await call_step(cluster, node, volume_steps.state(*volume.drbd), description)
                _report_time_left(volume, state, on_progress)
            await asyncio.sleep(REPORT_SECONDS)

    task = asyncio.create_task(report())
    try:
        return await call_step(cluster, node, volume_steps.verify(*volume.drbd), description)
    finally:
        task.cancel()


def _report_time_left(volume: VolumeInfo, state: VolumeState, on_progress: ProgressCallback) -> None:
    for peer in state.get("peers", ()):
        if peer["left"] is not None:  # DRBD has no estimate while the comparison is stalled.
            left = format_time_left(peer["left"])
            on_progress(msg("volume_workflow.verify_progress", "{volume}: {time} left", volume=volume.name, time=left))


def _disconnected_nodes(by_node: dict[str, VolumeState]) -> list[str]:
    """Return the nodes that are not connected to their peer."""
    return [
        node
        for node, state in by_node.items()
        if "down" in state or any(not Peer("", p["state"], "", "", 0).is_connected for p in state["peers"])
    ]
