"""``hasys maintenance``: start, end and list the maintenance mode of groups and nodes."""

from __future__ import annotations

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import ClusterClient, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import CommandFunction, context_option
from hasys.cli.commands.operations import format_outcome, reword_operation_errors
from hasys.cli.name_completion import GROUP, NODE, fetch_object_names
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.output_translation import translate
from hasys.cli.terminal_encoding import decode_argument
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation


def _complete_target(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in fetch_object_names(ctx, ("Group", "Node")) if name.startswith(incomplete)]


def _target_options(command: CommandFunction) -> CommandFunction:
    target = click.argument("target", metavar="GROUP|NODE", shell_complete=_complete_target)
    reason = click.option(
        "--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history."
    )
    return target(reason(timeout_option("90s", "for the operation to finish")(context_option(command))))  # type: ignore[return-value]


@click.group()
def maintenance() -> None:
    """Suspend restarts and failovers while you work on a service.

    In maintenance mode, hasys restarts no service and moves no group by itself, and monitors are suspended. Addresses,
    replication and fencing keep working. See 'hasys docs maintenance'.
    """


@maintenance.command("on")
@_target_options
def start_maintenance(target: str, reason: str, timeout: float) -> None:
    """Put a group, or a node with all of its groups, in maintenance mode.

    You can then stop and start the group's units with systemctl on the Active. If the Active fails, the group stays
    down until you move it or end the maintenance. No group moves to a node in maintenance mode.

    If a group and a node have the same name, write group/NAME or node/NAME.
    """
    _set_mode(pb.OperationSpec(type=pb.OperationSpec.StartMaintenance, reason=reason), target, timeout)


@maintenance.command("off")
@_target_options
def end_maintenance(target: str, reason: str, timeout: float) -> None:
    """End the maintenance mode of a group or a node.

    hasys adopts the services that are running, starts the others, and then resumes the monitors.
    """
    _set_mode(pb.OperationSpec(type=pb.OperationSpec.EndMaintenance, reason=reason), target, timeout)


@maintenance.command("status")
@output_option("table", "json")
@context_option
def show_status(output: str) -> None:
    """List the groups and nodes that are in maintenance mode."""
    status = run_with_client(lambda cluster: cluster.status())
    entries = [("Node", node.name, get_prose(node, "maintenance")) for node in status.nodes if node.maintenance]
    inherited = msg("status_view.node_maintenance", "its node is in maintenance mode")
    entries += [
        ("Group", group.name, get_prose(group, "maintenance") or inherited)
        for group in status.groups
        if group.in_maintenance
    ]
    if output == "json":
        print_json([{"kind": kind, "name": name, "reason": reason} for kind, name, reason in entries])
    elif entries:
        print_table(("KIND", "NAME", "REASON"), [(kind, name, translate(reason)) for kind, name, reason in entries])
    else:
        print_message(msg("cli_maintenance.none", "no group or node is in maintenance mode"))


def _set_mode(spec: pb.OperationSpec, target: str, timeout: float) -> None:
    async def request(cluster: ClusterClient) -> pb.Operation:
        spec.group, spec.node = resolve_target(target, await cluster.status())
        return await run_operation(cluster, spec, timeout)

    with reword_operation_errors(spec):
        operation = run_with_client(request)
    outcome = format_outcome(spec, operation)  # Raises if the operation failed.
    print_message(get_prose(operation.status, "message") or outcome)


def resolve_target(target: str, status: api.StatusResponse) -> tuple[str, str]:
    """Return the group and the node that ``target`` names, one of which is empty."""
    if "/" in target:
        try:
            return "", NODE.convert(target, None, None)
        except click.BadParameter:
            return GROUP.convert(target, None, None), ""
    is_node = any(node.name == target for node in status.nodes)
    is_group = any(group.name == target.partition("@")[0] for group in status.groups)
    if is_node and is_group:
        raise Refused(
            msg(
                "cli_maintenance.ambiguous",
                "{name} is both a group and a node; write group/{name} or node/{name}",
                name=target,
            )
        )
    if not (is_node or is_group):
        raise NotFound(
            msg("cli_maintenance.unknown", "no group or node is named {name}; 'hasys status' lists them", name=target)
        )
    return ("", target) if is_node else (target, "")
