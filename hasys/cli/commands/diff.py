"""The ``hasys doctor diff`` command, which shows, fixes and accepts the differences between the nodes of a group."""

import sys
from collections.abc import Iterator
from typing import Any

import click
from rich.text import Text

from hasys.api.schema.differences import BREAKING, needs_equal_nodes
from hasys.api.schema.json_output import pick_fields
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.module.proposal_report import expect_option, report_proposal
from hasys.cli.feature_table import FIX_DIFFERENCES
from hasys.cli.name_completion import GROUP
from hasys.cli.output.printing import output_option, print_json, print_message, print_table
from hasys.cli.output_translation import translate, warn
from hasys.cli.terminal_encoding import decode_argument
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.v1 import api_pb2 as api
from hasys.workflows.comparison import refresh_comparison


@click.command()
@click.argument("group", type=GROUP)
@click.option("--accept", multiple=True, metavar="KEY", help="Accept the difference in KEY as intended. Repeatable.")
@click.option("--accept-all", is_flag=True, help="Accept all current differences.")
@click.option("--revoke", multiple=True, metavar="KEY", help="Revoke the acceptance of KEY. Repeatable.")
@click.option("--reason", default="", metavar="TEXT", callback=decode_argument, help="Reason to record in the history.")
@click.option("--fix", is_flag=True, help="Give the other nodes the users, packages and files of the Active.")
@click.option("--dry-run", is_flag=True, help="With --fix: only show the plan.")
@click.option("-y", "--yes", is_flag=True, help="With --fix: do not ask for confirmation.")
@expect_option
@output_option("table", "json")
@context_option
def diff(
    group: str,
    accept: tuple[str, ...],
    accept_all: bool,
    revoke: tuple[str, ...],
    reason: str,
    fix: bool,
    dry_run: bool,
    yes: bool,
    expect: str,
    output: str,
) -> None:
    """Show how the other nodes of GROUP differ from its Active.

    hasys continuously compares what the group depends on: packages, units, configuration files, users, programs,
    libraries, mounts, certificates and limits. On a terminal and with --fix, an administrator gets a new comparison.
    Otherwise a change appears within about a minute.

    A breaking difference makes the group not redundant, but never prevents a failover. An accepted difference no longer
    counts, until it changes on either node.

    --fix shows a plan first, and keeps the files that it replaces in the quarantine. It fails if a breaking difference
    remains.
    """
    if bool(accept) + accept_all + bool(revoke) > 1:
        raise click.UsageError(msg("cli_diff.one_change", "--accept, --accept-all and --revoke cannot be combined"))
    if fix and (accept or accept_all or revoke):
        raise click.UsageError(
            msg("cli_diff.fix_alone", "--fix cannot be combined with --accept, --accept-all or --revoke")
        )
    if (dry_run or yes or expect) and not fix:
        raise click.UsageError(msg("cli_diff.fix_required", "--dry-run, --yes and --expect apply only to --fix"))
    if fix:
        with report_proposal(output, expect, dry_run=dry_run) as report:
            FIX_DIFFERENCES.require()(group, report, yes, dry_run)
    if dry_run:
        return

    async def fetch(cluster: ClusterClient) -> api.DifferencesResponse:
        if not (fix or accept or accept_all or revoke) and _is_interactive():  # A script may poll this list.
            await refresh_comparison(cluster, lambda view: view.name == group, warn)
        keys = dict.fromkeys(accept or revoke, "")
        if not keys:
            response = await cluster.differences(group)
            keys = {item.key: item.fingerprint for item in response.differences if accept_all and not item.accepted}
            if not keys:
                return response
        request = api.AcceptDifferencesRequest(group=group, keys=keys, reason=reason, revoke=bool(revoke))
        return await cluster.accept_differences(request)

    response = run_with_client(fetch)
    if output == "json":
        print_json(_response_json(response))
        return
    if response.differences:
        print_table(("NODE", "SEVERITY", "KEY", "DIFFERENCE"), [_row(item) for item in response.differences])
    for line in summary_lines(response):
        print_message(line)
    if fix and any(item.severity == BREAKING and not item.accepted for item in response.differences):
        raise Refused(
            msg(
                "cli_diff.remaining",
                t"breaking differences remain; correct them yourself, or accept intended ones with 'hasys doctor diff "
                t"{group} --accept KEY'",
            )
        )
    if any(map(needs_equal_nodes, response.differences)):
        print_message(
            msg(
                "cli_diff.advice",
                t"Make the nodes equal with 'hasys doctor diff {group} --fix', or accept an intended difference with "
                t"'hasys doctor diff {group} --accept KEY'.",
            )
        )


def _is_interactive() -> bool:
    return sys.stdin.isatty()


def _row(item: api.DifferenceView) -> list[str | Text]:
    message = get_prose(item, "message")
    if item.accepted:
        severity = Text(translate(msg("cli_diff.accepted", "Accepted")), style="dim")
        note = msg("cli_diff.accepted_by", t"accepted by {item.acceptance.actor}")
        message = concat(message, "; ", note, f": {item.acceptance.reason}" if item.acceptance.reason else "")
    elif item.severity == BREAKING:
        severity = Text(translate(msg("cli_diff.breaking", "Breaking")), style="red")
    else:
        severity = Text(translate(msg("cli_diff.notable", "Notable")), style="yellow")
    return [Text(item.node), severity, Text(item.key), Text(translate(message))]


def summary_lines(response: api.DifferencesResponse) -> Iterator[str]:
    """Yield what the list of differences does not show, such as the nodes that have not reported."""
    if response.omitted:
        yield msg("cli_diff.omitted", "{count} more differences are not listed", count=response.omitted)
    if response.unreported:
        yield msg(
            "cli_diff.unreported",
            "the comparison is incomplete: no recent report from {names}",
            names=", ".join(response.unreported),
        )
    elif not response.compared:
        yield msg("cli_diff.nothing", t"{response.group} runs no program, so there is nothing to compare")
    elif not response.differences:
        yield msg(
            "cli_diff.none",
            "no differences from {node} in {count} dependencies",
            node=response.active,
            count=response.compared,
        )


def _response_json(response: api.DifferencesResponse) -> dict[str, Any]:
    """Return the JSON representation of a comparison, as documented in docs/reference/json.md."""
    return {
        **pick_fields(response, "group", "active", "compared", "omitted"),
        "unreported": list(response.unreported),
        "differences": [
            {
                **pick_fields(item, "key", "node", "severity", "message", "accepted"),
                "acceptedBy": item.acceptance.actor,
                "acceptedAt": format_time(item.acceptance.time) if item.accepted else "",
                "reason": item.acceptance.reason,
            }
            for item in response.differences
        ],
    }
