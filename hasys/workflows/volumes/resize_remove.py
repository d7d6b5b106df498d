"""Grow and remove a replicated volume."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.model.drbd_status import PRIMARY, UP_TO_DATE
from hasys.model.drbd_volume_config import format_size, from_json
from hasys.model.errors import NotFound, Refused
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.server_selection import eligible_nodes
from hasys.workflows.volumes.remote_steps import (
    MAX_STEP_SECONDS,
    VolumeInfo,
    list_volumes,
    query_states,
    run_remote_step,
)
from hasys.workflows.wait import wait_until_gone

if TYPE_CHECKING:
    from hasys.api.client import Client


RELEASE_TIMEOUT_SECONDS = 90.0
"""How long to wait for a group to release its volume."""


async def grow(cluster: Client, volume: VolumeInfo, size: int, on_progress: ProgressCallback = ignore_progress) -> None:
    """Grow a volume's file system while it is in use.

    ``size`` is the new size of the backing storage in bytes, or 0 if that storage has already been enlarged.
    """
    description, by_node = f"grow {volume.name}", await query_states(cluster, volume)
    for state in by_node.values():
        if "down" in state or state["disk"] != UP_TO_DATE or any(p["disk"] != UP_TO_DATE for p in state["peers"]):
            raise Refused(f"{volume.name} is not UpToDate on both nodes: hasys volume status {volume.name}")
    active = next((node for node, state in by_node.items() if state["role"] == PRIMARY), "")
    if not active:
        raise Refused(f"{volume.name} is mounted on no node: start its group first")
    for step in ("may_extend", "extend") if size else ():
        await asyncio.gather(
            *(
                run_remote_step(cluster, node, step, description, name=volume.name, node=node, size=size)
                for node in volume.nodes
            )
        )
    reply = await run_remote_step(
        cluster,
        active,
        "grow",
        description,
        MAX_STEP_SECONDS,
        resource=volume.spec.drbd_resource,
        device=volume.spec.device,
    )
    if reply["after"] <= reply["before"]:
        raise Refused(f"{volume.name} stays at {format_size(reply['after'])}: make the disk larger on both nodes first")
    on_progress(f"{volume.name} has {format_size(reply['after'])} now, {format_size(reply['before'])} before")


async def remove(
    cluster: Client, name: str, group: str, on_progress: ProgressCallback = ignore_progress, *, erase: bool
) -> None:
    """Delete the volume object, then the DRBD resource on each node. The data is kept unless ``erase`` is set."""
    description, matches = f"remove {name}", await list_volumes(cluster, name, group)
    nodes: Sequence[str] = matches[0].nodes if matches else await eligible_nodes(cluster)
    replies = await asyncio.gather(*(run_remote_step(cluster, node, "known", description, name=name) for node in nodes))
    plans = {node: from_json(reply["plan"]) for node, reply in zip(nodes, replies, strict=True) if "plan" in reply}
    if not plans and not matches:
        raise NotFound(f"there is no replicated volume {name}: hasys volume status lists them")
    for volume in matches:
        ref = Ref("ReplicatedVolume", volume.group, volume.name)
        try:
            await cluster.delete(ref)
        except Invalid as error:
            raise Refused("; ".join(fault.message for fault in error.faults) or str(error)) from None
        await wait_until_gone(cluster, [ref], RELEASE_TIMEOUT_SECONDS)
    for node in plans:
        data_path = (await run_remote_step(cluster, node, "unmake", description, name=name, node=node, erase=erase))[
            "left"
        ]
        on_progress(f"{node}: its data stay on {data_path}" if data_path else f"{node}: erased")
    on_progress(f"{name} is removed")
