"""The implementation of ``hasys data status``, which shows the replicas as each node reports them."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import click

from hasys.api.schema.node_steps.volume_steps import VolumeState
from hasys.cli.cluster_connection import ClusterClient
from hasys.cli.output.printing import print_json, print_message, print_table
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import STAND_ALONE
from hasys.model.drbd_volume_config import format_size
from hasys.model.errors import NotFound
from hasys.model.progress import format_time_left
from hasys.workflows.volumes.lookup import (
    VolumeInfo,
    list_volumes,
    query_states,
)

COLUMNS = ("VOLUME", "NODE", "ROLE", "DISK", "CONNECTION", "OUT OF SYNC", "TIME LEFT")


async def print_status(cluster: ClusterClient, name: str, group: str, output: str) -> None:
    """Print the state of the matching volumes. Raises :class:`NotFound`."""
    matches = await list_volumes(cluster, name, group)
    if name and not matches:
        raise NotFound(
            msg("cli_volume.not_found", t"replicated volume {name} not found; list them with 'hasys data status'")
        )
    reports = await asyncio.gather(*(query_states(cluster, volume) for volume in matches))
    if output == "json":
        print_json([json_document(volume, by_node) for volume, by_node in zip(matches, reports, strict=True)])
        return
    if not matches:
        print_message(msg("cli_volume.none", "no replicated volumes; create one with 'hasys data volume create'"))
        return
    print_table(
        COLUMNS, [row for volume, by_node in zip(matches, reports, strict=True) for row in table_rows(volume, by_node)]
    )
    for volume, report in zip(matches, reports, strict=True):
        for line in problem_and_fix_lines(volume, report):
            print_message(line)
        print_fencing_advice(volume, report)


def table_rows(volume: VolumeInfo, by_node: dict[str, VolumeState]) -> Iterator[Sequence[str]]:
    """Yield one table row for each node."""
    for node, state in by_node.items():
        if "down" in state:
            yield volume.name, node, "-", "-", "-", "-", "-"
            continue
        for peer in state["peers"]:
            amount = format_size(peer["behind"] * 1024) if peer["behind"] else "-"
            time_left = "-" if peer["left"] is None else format_time_left(peer["left"])
            yield volume.name, node, state["role"], state["disk"], peer["state"], amount, time_left


def problem_and_fix_lines(volume: VolumeInfo, by_node: dict[str, VolumeState]) -> Iterator[str]:
    """Yield the problems of a volume, with a suggested command where there is one."""
    for node, state in by_node.items():
        if "down" in state:
            yield msg(
                "cli_volume.node_down",
                "{volume} on {node}: {cause}",
                volume=volume.name,
                node=node,
                cause=state["down"],
            )
    standalone = [
        node for node, state in by_node.items() if any(p["state"] == STAND_ALONE for p in state.get("peers", ()))
    ]
    if standalone:
        yield msg(
            "cli_volume.disconnected",
            "{volume} is not being replicated: {names} stopped reconnecting; run 'hasys data volume connect {volume}'",
            volume=volume.name,
            names=", ".join(standalone),
        )


def print_fencing_advice(volume: VolumeInfo, by_node: dict[str, VolumeState]) -> None:
    """Print the settings that a node lacks. hasys adds them only to a file that it has written itself."""
    nodes_by_settings: dict[tuple[str, ...], list[str]] = {}
    for node, state in by_node.items() if len(by_node) == 2 else ():
        if not state.get("waits_for_hold", True):
            nodes_by_settings.setdefault(tuple(state.get("fencing_settings", ())), []).append(node)
    for settings, names in nodes_by_settings.items():
        print_message(
            msg(
                "cli_volume.no_fencing",
                "{volume} can lose synced writes in a double failure, because DRBD on {names} lacks the fence-peer "
                "handler of hasys. In the resource file of {resource} there, put each setting below into its section, "
                "or add the section if there is none. Then run 'drbdadm adjust {resource}'; the volume stays in use.",
                volume=volume.name,
                names=", ".join(names),
                resource=volume.spec.drbd_resource,
            )
        )
        for setting in settings:
            click.echo(f"  {setting}")  # A line break would change the handler.


def json_document(volume: VolumeInfo, by_node: dict[str, VolumeState]) -> dict[str, Any]:
    """Return the volume's state for JSON output, with amounts in bytes and times in seconds."""
    nodes: list[dict[str, Any]] = []
    for node, state in by_node.items():
        if "down" in state:
            nodes.append({"name": node, "message": state["down"]})
            continue
        peer: Mapping[str, Any] = state["peers"][0] if state["peers"] else {"state": "", "behind": 0, "left": None}
        nodes.append({
            "name": node, "role": state["role"], "disk": state["disk"], "connection": peer["state"],
            "size": state["size"] * 1024, "outOfSync": peer["behind"] * 1024, "secondsLeft": peer["left"],
        })  # fmt: skip
    return {"name": volume.name, "group": volume.group, "nodes": nodes}
