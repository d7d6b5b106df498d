"""The ``hasys doctor what-if`` command, and the ``--dry-run`` option of the commands that request an operation."""

from collections.abc import Collection, Iterator
from typing import Any

import click
from rich.text import Text

from hasys.api.schema.json_output import pick_fields
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_duration, format_elapsed
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import NODE
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.output_translation import translate
from hasys.config import GATEWAY
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.two_node_assumptions import assumption_of, describe_assumption
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.sites.switchover import FIRST_SITE_LABEL

_COLUMNS = ("GROUP", "NOW", "THEN", "EXPECTED", "AT MOST", "REASON")
"""EXPECTED and AT MOST are durations of the outage."""


@click.command("what-if")
@click.argument("node", type=NODE, required=False, default="")
@click.option("--interface", default="", metavar="NAME", help="Assume that only this interface of NODE loses its link.")
@click.option("--site", is_flag=True, help="Assume that every member at NODE's site fails.")
@output_option("table", "json")
@context_option
def what_if(node: str, interface: str, site: bool, output: str) -> None:
    """Predict what would happen if NODE failed now.

    Without NODE, each node is considered in turn. The command changes nothing.

    EXPECTED is the duration of the outage, estimated from the last move or start. AT MOST is the upper bound that
    follows from the settings.

    To predict the effect of an operation, use its --dry-run option: hasys switchover GROUP --dry-run.
    """
    if interface and not node:
        raise click.UsageError(
            msg("cli_what_if.interface_needs_node", "--interface requires the NODE that has the interface")
        )
    if site and (interface or not node):
        raise click.UsageError(
            msg(
                "cli_what_if.site_needs_node",
                "--site requires a NODE at that site and cannot be combined with --interface",
            )
        )

    async def forecast(cluster: ClusterClient) -> tuple[api.ClusterView, list[tuple[str, api.WhatIfResponse]]]:
        status = await cluster.status()
        return status.cluster, await _forecast_failures(cluster, status, node, interface, site=site)

    view, responses = run_with_client(forecast)
    if output == "json":
        forecasts = [(name, [_forecast_json(group) for group in response.groups]) for name, response in responses]
        shared = {"interface": interface, "assumption": assumption_of(view.policy, view.arbiter)}
        print_json([{"lost": name, **shared, "groups": groups} for name, groups in forecasts])
        return
    rows = [row for name, response in responses for row in _failure_rows(f"{name} {interface}".rstrip(), response)]
    print_table(("LOST", *_COLUMNS), rows)
    if assumption := describe_assumption(view.policy, view.arbiter):
        print_message(assumption)
    if view.policy == GATEWAY:
        print_message(
            msg(
                "cli_what_if.gateway_limit",
                "the Active of a redundant group stops if it loses the router and its peer together, and does not "
                "start again without the peer or 'hasys failover --force'",
            )
        )


def print_dry_run(spec: pb.OperationSpec, title: str) -> None:
    """Print what an operation would do. Raise ``Refused`` if the operation would be refused."""
    response = run_with_client(lambda cluster: cluster.what_if(api.WhatIfRequest(operation=spec)))
    if response.refused:
        raise Refused(
            msg(
                "cli_operation.refused",
                "{operation} was refused: {reason}",
                operation=title,
                reason=get_prose(response, "message"),
            )
        )
    print_message(
        msg("cli_operation.dry_run", "dry run, nothing was changed: {operation}", operation=title)
        + ((": " + get_prose(response, "message")) if response.message else "")
    )
    if response.groups:
        print_table(_COLUMNS, [_forecast_row(group) for group in response.groups])
        moving = {group.name for group in response.groups if group.target and group.target != group.node}
        for note in run_with_client(lambda cluster: _database_status_messages(cluster, moving)) if moving else ():
            print_message(note)


async def _database_status_messages(cluster: ClusterClient, groups: Collection[str]) -> list[str]:
    """Return the status messages of the groups' databases, which name what a move loses, such as replication slots."""
    return [
        concat(resource.name, ": ", get_prose(resource, "message"))
        for group in (await cluster.status()).groups
        for resource in group.resources
        if group.name in groups and resource.kind == "PostgreSQL" and resource.message
    ]


async def _forecast_failures(
    cluster: ClusterClient, status: api.StatusResponse, node: str, interface: str, *, site: bool
) -> list[tuple[str, api.WhatIfResponse]]:
    """Return the name of each simulated failure with the leader's forecast for it."""
    if site:
        site_by_node = {view.name: view.site or FIRST_SITE_LABEL for view in status.nodes}
        return [(site_by_node.get(node, node), await cluster.what_if(api.WhatIfRequest(site_of=node)))]
    if interface:
        unplugged = api.NodeInterface(node=node, interface=interface)
        return [(node, await cluster.what_if(api.WhatIfRequest(unplugged=unplugged)))]
    names = [node] if node else [view.name for view in status.nodes]
    return [(name, await cluster.what_if(api.WhatIfRequest(lost=name))) for name in names]


def _failure_rows(node: str, response: api.WhatIfResponse) -> Iterator[list[str | Text]]:
    if not response.groups:
        yield [
            Text(node),
            *["-"] * (len(_COLUMNS) - 1),
            Text(translate(msg("cli_what_if.no_change", "nothing would change"))),
        ]
    for group in response.groups:
        yield [Text(node), *_forecast_row(group)]


def _forecast_row(group: api.GroupForecast) -> list[str | Text]:
    obstacles = [concat(node, ": ", obstacle) for node, obstacle in get_prose(group, "obstacles").items()]
    reasons = [get_prose(group, "reason")] if group.reason else obstacles
    if group.differences:
        reasons.append(get_prose(group, "differences"))
    if group.alone:
        reasons.append(
            msg("cli_what_if.not_redundant", "not redundant afterwards: {cause}", cause=get_prose(group, "alone"))
        )
    return [
        Text(group.name),
        Text(group.node or "-"),
        Text(group.target or "-"),
        format_elapsed(group.expected) or "-",
        format_elapsed(group.longest) or "-",
        Text(translate(join_texts("; ", reasons))),
    ]


def _forecast_json(group: api.GroupForecast) -> dict[str, Any]:
    """Return the JSON representation of a group's forecast, as documented in docs/reference/json.md."""
    return {
        **pick_fields(group, "name", "node", "target", "reason", "alone"),
        "obstacles": dict(sorted(group.obstacles.items())),
        "gates": dict(sorted(group.gates.items())),
        **({"differences": group.differences} if group.differences else {}),
        "expected": format_duration(group.expected) if group.HasField("expected") else "",
        "longest": format_duration(group.longest) if group.HasField("longest") else "",
    }
