"""The ``hasys drill`` command, which tests whether a group would start on another node."""

from __future__ import annotations

from collections.abc import Sequence

import click

from hasys.api.schema.json_output import drill_json
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_elapsed
from hasys.cli.cluster_connection import DurationParam, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.name_completion import GROUP, NODE
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.terminal_encoding import decode_argument
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.drill import run_drill

COLUMNS = ("STEP", "KIND", "RESULT", "AFTER", "REASON")


@click.command()
@click.argument("groups", type=GROUP, nargs=-1, required=True, metavar="GROUP...")
@click.option(
    "--on",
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
    help="Stop the drill after this time.",
)
@click.option(
    "--from-backup", is_flag=True, help="Restore the latest backup of each PostgreSQL database and test that."
)
@click.option("--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history.")
@output_option("table", "json")
@context_option
def drill(groups: tuple[str, ...], node: str, limit: float, from_backup: bool, reason: str, output: str) -> None:
    """Test whether GROUP would start on another node.

    The group keeps serving on its current node. Its steps run on the other node in a sandbox, with a clone of its data,
    and its monitors judge the result. Nothing in the sandbox is visible from outside, and all of it is discarded
    afterwards. The groups that GROUP depends on are started first. Exit status 1 means that something did not start.
    """
    report = run_with_client(lambda cluster: run_drill(cluster, groups, node, limit, reason, from_backup=from_backup))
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
                    "no monitor checked the data, so this drill shows only that the programs start; see 'hasys "
                    "docs monitors'",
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
