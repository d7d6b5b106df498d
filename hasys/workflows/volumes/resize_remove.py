"""Grow and remove a replicated volume."""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import volume_steps
from hasys.model.coded_messages import join_texts, msg
from hasys.model.drbd_status import PRIMARY, UP_TO_DATE
from hasys.model.drbd_volume_config import format_size, from_json
from hasys.model.errors import NotFound, Refused
from hasys.workflows.node_calls import call_step
from hasys.workflows.node_selection import eligible_nodes
from hasys.workflows.progress import ProgressCallback, ignore_progress
from hasys.workflows.volumes.lookup import VolumeInfo, list_volumes, query_states
from hasys.workflows.wait import wait_until_gone

if TYPE_CHECKING:
    from hasys.api.client import Client


RELEASE_TIMEOUT_SECONDS = 90.0
"""How long to wait for a group to release its volume."""


async def grow(cluster: Client, volume: VolumeInfo, size: int, on_progress: ProgressCallback = ignore_progress) -> None:
    """Grow a volume's file system while it is in use.

    ``size`` is the new size of the backing storage in bytes, or 0 if that storage has already been enlarged.
    """
    description, by_node = f"hasys data volume grow {volume.name}", await query_states(cluster, volume)
    for state in by_node.values():
        if "down" in state or state["disk"] != UP_TO_DATE or any(p["disk"] != UP_TO_DATE for p in state["peers"]):
            raise Refused(
                msg(
                    "volume_workflow.not_up_to_date",
                    "{volume} is not UpToDate on both nodes; see 'hasys data status {volume}'",
                    volume=volume.name,
                )
            )
    active = next((node for node, state in by_node.items() if state["role"] == PRIMARY), "")
    if not active:
        raise Refused(
            msg(
                "volume_workflow.not_mounted",
                "{volume} is not mounted on any node; start its group first",
                volume=volume.name,
            )
        )
    for step in (volume_steps.may_extend, volume_steps.extend) if size else ():
        await asyncio.gather(
            *(call_step(cluster, node, step(volume.name, node, size), description) for node in volume.nodes)
        )
    reply = await call_step(cluster, active, volume_steps.grow(*volume.drbd), description)
    if reply["after"] <= reply["before"]:
        raise Refused(
            msg(
                "volume_workflow.size_unchanged",
                "{volume} is still {size}; enlarge the disk on both nodes first",
                volume=volume.name,
                size=format_size(reply["after"]),
            )
        )
    on_progress(
        msg(
            "volume_workflow.grown",
            "{volume} grew from {old_size} to {size}",
            volume=volume.name,
            old_size=format_size(reply["before"]),
            size=format_size(reply["after"]),
        )
    )


async def remove(
    cluster: Client, name: str, group: str, on_progress: ProgressCallback = ignore_progress, *, erase: bool
) -> None:
    """Delete the volume object, then the DRBD resource on each node. The data is kept unless ``erase`` is set."""
    description, matches = f"hasys data volume remove {name}", await list_volumes(cluster, name, group)
    nodes: Sequence[str] = matches[0].nodes if matches else await eligible_nodes(cluster)
    replies = await asyncio.gather(*(call_step(cluster, node, volume_steps.known(name), description) for node in nodes))
    plans = {node: from_json(reply["plan"]) for node, reply in zip(nodes, replies, strict=True) if "plan" in reply}
    if not plans and not matches:
        raise NotFound(
            msg(
                "volume_workflow.not_found",
                "replicated volume {volume} does not exist; 'hasys data status' lists the volumes",
                volume=name,
            )
        )
    for volume in matches:
        ref = Ref("ReplicatedVolume", volume.group, volume.name)
        try:
            await cluster.delete(ref)
        except Invalid as error:
            raise Refused(join_texts("; ", (fault.message for fault in error.faults)) or str(error)) from None
        await wait_until_gone(cluster, [ref], RELEASE_TIMEOUT_SECONDS)
    for node in plans:
        data_path = await call_step(cluster, node, volume_steps.unmake(name, node, erase), description)
        on_progress(
            msg("volume_workflow.data_kept", "{node}: the data remains on {path}", node=node, path=data_path)
            if data_path
            else msg("volume_workflow.erased", t"{node}: erased")
        )
    on_progress(msg("volume_workflow.removed", "removed {volume}", volume=name))
