"""The ``hasys doctor drill`` command, which tests whether a group would start on another node."""

import os
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import click

from hasys.api.schema.json_output import drill_json
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed
from hasys.cli.cluster_connection import DurationParam, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import GROUP, NODE, CompletedNameParam
from hasys.cli.output.drill_report import format_kept_sandbox
from hasys.cli.output.printing import make_time_formatter, output_option, print_json, print_message, print_table
from hasys.cli.output_translation import warn
from hasys.cli.terminal_encoding import decode_argument
from hasys.cli.time_arguments import TimeParam
from hasys.features.drills.workflow import cancel_drill, inspect_in_drill, run_drill, sandbox_node
from hasys.model.coded_messages import msg
from hasys.model.drill_options import BACKUP_NAME, MAX_KEEP_SECONDS, MAX_LIMIT_SECONDS, DrillOptions
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.snapshots import unknown_snapshot
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.progress import Heartbeat

COLUMNS = ("STEP", "KIND", "RESULT", "AFTER", "REASON")


class _GroupOrCommandParam(CompletedNameParam):
    """The names of groups, except that a command follows the first one after ``--exec``."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        return str(value) if ctx and ctx.params.get("is_client") is True else GROUP.convert(value, param, ctx)


@click.command()
@click.argument("groups", type=_GroupOrCommandParam("Group"), nargs=-1, required=True, metavar="GROUP...")
@click.option(
    "--node",
    "node",
    type=NODE,
    default="",
    metavar="NODE",
    help="Node to run the drill on. Default: the group's other node.",
)
@click.option(
    "--limit",
    type=DurationParam(),
    default="30m",
    show_default=True,
    metavar="DURATION",
    help="Stop the drill after this time. The progress of a restore extends only the default of 30m.",
)
@click.option("--from-backup", is_flag=True, help="Restore the latest backup of the data and test that.")
@click.option("--time", type=TimeParam(future=False), metavar="TIME",
              help="Restore the data of this time, such as '2030-01-31 14:05:30', 14:05 or 10m.")  # fmt: skip
@click.option("--backup", default="", metavar="ID", help="Restore this backup. With --time, replay the logs from it.")
@click.option("--for", "keep", type=DurationParam(), metavar="DURATION",
              help="Keep the sandbox running for this time, so that it can be queried.")  # fmt: skip
@click.option("--exec", "is_client", is_flag=True, is_eager=True,
              help="Run the command after GROUP and -- in the kept sandbox (as root on its node).")  # fmt: skip
@click.option("--cancel", is_flag=True, help="End the running drill or the kept sandbox of GROUP.")
@click.option("--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history.")
@output_option("table", "json")
@context_option
def drill(
    groups: tuple[str, ...],
    node: str,
    limit: float,
    from_backup: bool,
    time: datetime | None,
    backup: str,
    keep: float | None,
    is_client: bool,
    cancel: bool,
    reason: str,
    output: str,
) -> None:
    """Test whether GROUP would start on another node.

    The group keeps serving on its current node. Its steps run on the other node in a sandbox, with a clone of its data,
    and its monitors judge the result. Nothing in the sandbox is visible from outside, and all of it is discarded
    afterwards. The groups that GROUP depends on are started first. Exit status 1 means that something did not start.

    With --for, the sandbox remains as a copy for reports, or for fetching one table from a backup.
    """
    is_inspection = bool(time or backup or keep is not None)
    if sum((is_inspection or from_backup, is_client, cancel)) > 1:
        raise click.UsageError(
            msg("cli_drill.one_action", "give --exec or --cancel alone, after another command has started the drill")
        )
    if is_client:
        click.get_current_context().exit(_run_client(groups[0], groups[1:], node))
    if cancel:
        _cancel(groups, node, reason, output)
        return
    heartbeat = Heartbeat(warn, describe=_describe_wait)
    if is_inspection:
        options = _make_options(limit, from_backup, time, backup, keep)
        report = run_with_client(
            lambda cluster: heartbeat.during(inspect_in_drill(cluster, groups, node, options, reason))
        )
    else:
        report = run_with_client(
            lambda cluster: heartbeat.during(run_drill(cluster, groups, node, limit, reason, from_backup=from_backup))
        )
    try:
        _print_report(groups, report, output)
    finally:
        if report.HasField("kept_until") and output != "json":
            _print_sandbox_usage(groups[0], report)


def _describe_wait(seconds: float) -> str:
    return msg(
        "cli_drill.still_running",
        t"the drill has been running for {seconds:.0f} s; it has a low priority, and takes longer on a busy node",
    )


def _make_options(
    limit: float, from_backup: bool, time: datetime | None, backup: str, keep: float | None
) -> DrillOptions:
    for option, value, maximum in (("--limit", limit, MAX_LIMIT_SECONDS), ("--for", keep, MAX_KEEP_SECONDS)):
        if value is not None and not 1 <= value <= maximum:
            raise click.UsageError(
                msg(
                    "cli_drill.duration_range",
                    "{option} must be from 1s to {hours}h",
                    option=option,
                    hours=maximum // 3600,
                )
            )
    if time and time > datetime.now(UTC):
        raise click.UsageError(msg("cli_drill.future_time", "{time} is in the future", time=time.isoformat()))
    if backup and not BACKUP_NAME.fullmatch(backup):
        raise unknown_snapshot(backup)
    seconds = max(0.0, time.timestamp()) if time else None
    return DrillOptions(int(limit), bool(from_backup or time or backup), seconds, backup, int(keep or 0))


def _run_client(group: str, command: Sequence[str], node: str) -> int:
    from hasys.features.drills.sandbox.clients import describe_no_sandbox, run_client
    from hasys.node.config_discovery import load_local_config

    if not command or node:
        raise click.UsageError(
            msg(
                "cli_drill.exec_usage",
                t"on the node of the sandbox, run 'hasys doctor drill {group} --exec -- COMMAND'",
            )
        )
    config, problem = None, describe_no_sandbox(group)
    with suppress(HasysError):
        config = load_local_config() if sys.platform == "linux" and not os.geteuid() else None
    try:
        if config is not None:
            for number in (signal.SIGTERM, signal.SIGHUP):  # The client has its own session, and must end too.
                signal.signal(number, signal.default_int_handler)
            return run_client(config.run_dir, group, command)
    except NotFound as e:
        problem = str(e)
    node = sandbox_node(run_with_client(lambda cluster: cluster.get("Group", group)).group)
    if node and (config is None or node != config.name):
        problem = msg("cli_drill.other_node", t"run this command as root on {node}, which has the sandbox")
    raise Refused(problem)


def _cancel(groups: Sequence[str], node: str, reason: str, output: str) -> None:
    node = run_with_client(lambda cluster: cancel_drill(cluster, groups, node, reason))
    if output == "json":
        print_json({"cancelledOn": [node]})
    else:
        print_message(
            msg("cli_drill.cancelled", "no drill of {names} runs on {node} now", names=", ".join(groups), node=node)
        )


def _print_sandbox_usage(group: str, report: pb.DrillReport) -> None:
    print_message(format_kept_sandbox(report, make_time_formatter()))
    print_message(
        msg(
            "cli_drill.kept",
            "To run a client in it, as root on {node}:\n  hasys doctor drill {group} --exec -- COMMAND\nTo end it "
            "sooner:\n  hasys doctor drill {group} --cancel",
            node=report.node,
            group=group,
        )
    )


def _print_report(groups: Sequence[str], report: pb.DrillReport, output: str) -> None:
    if output == "json":
        print_json(drill_json(report))
    else:
        print_table(COLUMNS, [_step_row(step, len(report.groups) > 1) for step in report.steps])
    names = ", ".join(groups)
    if report.trouble:
        raise Refused(
            msg(
                "cli_drill.failed",
                "the drill of {names} failed on {node}: {cause}",
                names=names,
                node=report.node,
                cause=get_prose(report, "trouble"),
            )
        )
    if output != "json":
        print_message(
            msg(
                "cli_drill.passed",
                "{names} started on {node} in {duration}",
                names=names,
                node=report.node,
                duration=format_elapsed(report.took),
            )
        )
        if not any(step.kind == "Monitor" and step.outcome == "Ok" for step in report.steps):
            print_message(
                msg(
                    "cli_drill.no_monitor",
                    "no monitor checked the data, so this drill shows only that the programs start; see 'hasys help "
                    "own-program'",
                )
            )


def _step_row(step: pb.DrillStep, with_group: bool) -> Sequence[str]:
    name = f"{step.group}/{step.name}" if with_group else step.name
    return (
        name,
        step.kind,
        step.outcome,
        format_elapsed(step.took) if step.outcome == "Ok" else "-",
        get_prose(step, "message") or "-",
    )
