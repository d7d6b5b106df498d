"""``hasys maintenance``: start, end and list the maintenance mode of groups and nodes."""

from collections.abc import Callable
from datetime import datetime

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import DurationParam, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands import operations
from hasys.cli.commands.operations import format_outcome, reword_operation_errors
from hasys.cli.difference_warnings import differences_yes_option
from hasys.cli.name_completion import GROUP, NODE, fetch_object_names
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.output_translation import translate, warn
from hasys.cli.time_arguments import TimeParam
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import run_operation

_OWN_REASON = "hasys maintenance on"
"""Begins the reason of each drain and pause that a plain ``off`` may end. Unlike a field, it needs no cluster level."""
_MAX_REASON_CHARS = 256
_HOLD_TYPES = (pb.OperationSpec.Drain, pb.OperationSpec.Pause)
_RELEASE_TYPES = (pb.OperationSpec.Undrain, pb.OperationSpec.Resume)


def _complete_target(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in fetch_object_names(ctx, ("Group", "Node")) if name.startswith(incomplete)]


def _target_options[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    target = click.argument("target", metavar="GROUP|NODE", shell_complete=_complete_target)
    return target(operations.operation_options(command))


@click.group()
def maintenance() -> None:
    """Keep hasys from interfering while you work on a group or a node.

    To patch and reboot all servers in turn, use 'hasys cluster patch'. See 'hasys help --manual maintenance'.
    """


@maintenance.command("on", short_help="Begin work on a group or a node.")
@click.option("--evacuate", is_flag=True, help="Drain NODE: move all groups off it, and keep them off.")
@click.option("--failover-only", is_flag=True, help="Pause the automatic failover of GROUP, and nothing else.")
@click.option(
    "--for",
    "lasts",
    type=DurationParam(),
    metavar="DURATION",
    help="With --failover-only: end after this duration, such as 2h.",
)
@click.option(
    "--until",
    type=TimeParam(future=True),
    metavar="TIME",
    help="With --failover-only: end at this time, such as 06:00.",
)
@operations.job_wait_option
@differences_yes_option
@_target_options
@click.pass_context
def start_maintenance(
    ctx: click.Context, target: str, evacuate: bool, failover_only: bool, lasts: float | None, until: datetime | None,
    job_wait: float | None, yes: bool, reason: str, timeout: float,
) -> None:  # fmt: skip
    """Put a group, or a node with all of its groups, in maintenance mode.

    The groups stay where they are. hasys restarts nothing and moves nothing, and monitors are suspended, so you can
    stop and start the units with systemctl on the Active. Addresses, replication and fencing keep working. If the
    Active fails, the group stays down until you move it or end the maintenance. No group moves to a node in maintenance
    mode.

    Before you reboot or repair a server, use --evacuate instead, so that its groups keep running on another node.

    If a group and a node have the same name, write group/NAME or node/NAME.
    """
    _refuse_both(evacuate, failover_only)
    if (lasts is not None or until is not None) and not failover_only:
        ctx.fail(
            msg(
                "cli_maintenance.no_expiry",
                "--for and --until need --failover-only; other maintenance lasts until you end it, so that no"
                " service starts while you are still working",
            )
        )
    if job_wait is not None and not evacuate:
        ctx.fail(msg("cli_maintenance.job_wait", "--job-wait needs --evacuate"))
    if evacuate or failover_only:
        reason = f"{_OWN_REASON}: {reason}"[:_MAX_REASON_CHARS] if reason else _OWN_REASON
    if evacuate:
        operations.drain_node(NODE(target), job_wait, yes, reason, timeout)
    elif failover_only:
        operations.pause(GROUP(target), until, lasts, reason, timeout)
    else:
        spec = pb.OperationSpec(type=pb.OperationSpec.StartMaintenance, reason=reason)
        _locate(spec, target)
        _set_mode(spec, timeout)


@maintenance.command("off", short_help="Return a group or a node to normal operation.")
@click.option("--evacuate", is_flag=True, help="End only the drain of NODE.")
@click.option("--failover-only", is_flag=True, help="End only the pause of GROUP's automatic failover.")
@_target_options
def end_maintenance(target: str, evacuate: bool, failover_only: bool, reason: str, timeout: float) -> None:
    """End the maintenance mode, the drain or the failover pause of a group or a node.

    After maintenance mode, hasys adopts the services that are running, starts the others, and then resumes the
    monitors. After a drain, groups move back only with failback.

    If maintenance mode is on in addition to a drain or a pause, only the mode ends, and the command says what remains.

    A drain or a pause that 'hasys maintenance on' did not begin ends only with --evacuate or --failover-only.
    """
    _refuse_both(evacuate, failover_only)
    if not (evacuate or failover_only):
        spec = pb.OperationSpec(type=pb.OperationSpec.EndMaintenance, reason=reason)
        status = _locate(spec, target)
        has_mode = any(node.maintenance for node in status.nodes if node.name == spec.node) or any(
            group.maintenance for group in status.groups if group.name == spec.group
        )
        evacuate = bool(spec.node) and spec.node in _list_drained(status)
        failover_only = any(group.paused for group in status.groups if group.name == spec.group)
        if has_mode or not (evacuate or failover_only) or not _is_own_hold(spec, status):
            _set_mode(spec, timeout)
            if evacuate or failover_only:
                warn(_describe_drain(spec.node) if evacuate else _describe_pause(spec.group))
            return
        if any(group.in_maintenance for group in status.groups if group.name == spec.group):
            inherited = msg("status_view.node_maintenance", "its node is in maintenance mode")
            warn(concat(spec.group, ": ", inherited))
    if evacuate:
        operations.execute(pb.OperationSpec(type=pb.OperationSpec.Undrain, node=NODE(target), reason=reason), timeout)
    else:
        operations.execute(pb.OperationSpec(type=pb.OperationSpec.Resume, group=GROUP(target), reason=reason), timeout)


def _refuse_both(evacuate: bool, failover_only: bool) -> None:
    if evacuate and failover_only:
        raise click.UsageError(
            msg("cli_maintenance.one_kind", "--evacuate is for a node and --failover-only is for a group; choose one")
        )


def _list_drained(status: api.StatusResponse) -> list[str]:
    """Return the drained nodes. The status does not show the drain of a node that is down."""
    nodes = run_with_client(lambda cluster: cluster.list("Node", stale=not status.cluster.quorum))
    return [each.node.metadata.name for each in nodes.objects if each.node.spec.drained]


def _is_own_hold(target: pb.OperationSpec, status: api.StatusResponse) -> bool:
    """Return whether ``maintenance on`` made the latest request for the target's drain or pause.

    Any other belongs to a script or a command that ends it at the right time, or to the failover limit.
    """
    stored = (each.operation for each in run_with_client(lambda cluster: cluster.list("Operation")).objects)
    requests = [
        each
        for each in stored
        if each.spec.type in (*_HOLD_TYPES, *_RELEASE_TYPES)
        and (each.spec.group == target.group if target.group else each.spec.node == target.node)
        # A drain lasts even if it has failed, but that of a shutdown ends by itself.
        and (
            each.spec.reason != "shutdown"
            if each.spec.type == pb.OperationSpec.Drain
            else each.status.state != "Failed"
        )
    ]
    if not requests:
        return False
    last = max(requests, key=lambda each: int(each.metadata.uid.partition("-")[0], 16)).spec  # The order of creation.
    has_expired = last.HasField("until") and not any(
        group.HasField("paused_until") for group in status.groups if group.name == target.group
    )
    return last.type in _HOLD_TYPES and last.reason.partition(":")[0] == _OWN_REASON and not has_expired


def _describe_drain(node: str) -> str:
    return msg(
        "cli_maintenance.drained",
        t"{node} is still drained; to end that, run 'hasys maintenance off {node} --evacuate'",
    )


def _describe_pause(group: str) -> str:
    return msg(
        "cli_maintenance.paused",
        t"automatic failover of {group} is still paused; to end that, run 'hasys maintenance off "
        t"{group} --failover-only'",
    )


@maintenance.command("status")
@output_option("table", "json")
@context_option
def show_status(output: str) -> None:
    """List the groups and nodes that are in maintenance."""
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
        return
    notes = [*map(_describe_drain, _list_drained(status))]
    notes += [_describe_pause(group.name) for group in status.groups if group.paused]
    if entries:
        print_table(("KIND", "NAME", "REASON"), [(kind, name, translate(reason)) for kind, name, reason in entries])
    elif not notes:
        print_message(msg("cli_maintenance.none", "no group or node is in maintenance mode"))
    for note in notes:
        warn(note)


def _locate(spec: pb.OperationSpec, target: str) -> api.StatusResponse:
    """Set the group or the node of an operation, and return the status in which it was found."""
    with reword_operation_errors(spec):
        status = run_with_client(lambda cluster: cluster.status())
    spec.group, spec.node = resolve_target(target, status)
    return status


def _set_mode(spec: pb.OperationSpec, timeout: float) -> None:
    if operations.is_dry_run():
        operations.execute(spec, timeout)
        return
    with reword_operation_errors(spec):
        operation = run_with_client(lambda cluster: run_operation(cluster, spec, timeout))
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
