"""The ``hasys doctor monitor`` command, which runs a stored or not yet stored monitor once and prints the result."""

import asyncio
from collections.abc import Sequence
from typing import Any

import click
from rich.text import Text

from hasys.api.schema.json_output import pick_fields
from hasys.api.schema.manifest import load
from hasys.api.schema.monitor_validation import monitored_nodes
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_duration, format_elapsed
from hasys.cli import exit_codes
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.current_status import fetch_status
from hasys.cli.manifest_sources import file_option, read_manifest_files
from hasys.cli.name_completion import NODE, ObjectNameParam, group_option
from hasys.cli.object_selection import Selection, parse_targets, raise_if_not_found
from hasys.cli.output.printing import output_option, print_json, print_table
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb


@click.command("try")
@click.argument("monitors", metavar="[MONITOR]...", nargs=-1, type=ObjectNameParam("Monitor"))
@file_option(required=False)
@group_option("The object's group, if several groups have an object of that name.")
@click.option(
    "--node",
    type=NODE,
    default="",
    metavar="NODE",
    help="Node to run the monitor on. Default: where it would normally run now.",
)
@output_option("table", "json")
@context_option
def try_(monitors: Sequence[str], names: Sequence[str], group: str, node: str, output: str) -> int:
    """Run a MONITOR once and show the result.

    With -f, runs the monitors of a manifest, which need not be stored. The results trigger no action. Exit status 1
    means that at least one monitor failed.
    """
    if bool(monitors) == bool(names):
        raise click.UsageError(msg("cli_try.names_or_file", "specify either MONITOR... or -f FILE"))
    return run_with_client(lambda cluster: _try_monitors(cluster, monitors, names, group, node, output))


async def _try_monitors(
    cluster: ClusterClient, names: Sequence[str], files: Sequence[str], group: str, node: str, output: str
) -> int:
    status = await fetch_status(cluster)
    is_alone = status.cluster.observed
    if files:
        monitors = [obj.monitor for obj in load(read_manifest_files(files)).objects if obj.HasField("monitor")]
        if not monitors:
            raise Refused(msg("cli_try.no_monitor", "the input contains no monitor"))
    else:
        objects, not_found = await Selection(parse_targets(["monitor", *names]), group, stale=is_alone).fetch_named(
            cluster
        )
        raise_if_not_found(not_found)
        monitors = [obj.monitor for obj in objects]
    checks = [
        (checked, target_node)
        for checked in monitors
        for target_node in ([node] if node else await _monitor_nodes(cluster, checked, status))
    ]
    responses = await asyncio.gather(
        *(
            cluster.try_monitor(
                target_node, checked.metadata.group, checked.metadata.name, checked.spec if files else None
            )
            for checked, target_node in checks
        )
    )
    results = [(checked, response) for (checked, _), response in zip(checks, responses, strict=True)]
    if output == "json":
        print_json([_result_json(monitor, response) for monitor, response in results])
    else:
        rows: list[list[str | Text]] = [
            [monitor.metadata.name, response.node, _result_cell(response), format_elapsed(response.took)]
            for monitor, response in results
        ]
        print_table(("MONITOR", "NODE", "RESULT", "TOOK"), rows)
    return exit_codes.REFUSED if any(response.trouble for _, response in results) else 0


async def _monitor_nodes(cluster: ClusterClient, monitor: pb.Monitor, status: api.StatusResponse) -> list[str]:
    """Return the nodes on which the monitor would currently run, or else those to which it is limited."""
    if status.cluster.observed:  # The stored assignment may name the lost node.
        active = next((view.active for view in status.groups if view.name == monitor.metadata.group), "")
        return monitored_nodes(monitor.spec, [status.cluster.member], active) or [status.cluster.member]
    group = (await cluster.get("Group", monitor.metadata.group)).group
    nodes = [candidate.name for candidate in group.spec.nodes]
    return monitored_nodes(monitor.spec, nodes, group.status.assignment.node) or list(monitor.spec.nodes)


def _result_cell(response: api.TryMonitorResponse) -> Text:
    message = translate(get_prose(response, "trouble") or msg("cli_try.passed", "passed"))
    if response.detail:
        message += f" ({translate(get_prose(response, 'detail'))})"
    return Text(message, style="red" if response.trouble else "green")


def _result_json(monitor: pb.Monitor, response: api.TryMonitorResponse) -> dict[str, Any]:
    """Return the JSON representation of a monitor's result, as documented in docs/reference/json.md."""
    return {
        **pick_fields(monitor.metadata, "group", "name"),
        **pick_fields(response, "node", "trouble", "detail"),
        "took": format_duration(response.took),
    }
