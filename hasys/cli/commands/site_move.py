"""The ``hasys cluster site move`` command."""

from collections.abc import Iterator

import click

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.cluster_connection import DurationParam, relax_default_timeout, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.difference_warnings import format_warning
from hasys.cli.interrupts import multi_step
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import concat, msg
from hasys.model.timing import format_seconds
from hasys.util.commands import IdleTimeout
from hasys.workflows.sites.switchover import (
    FIRST_SITE_LABEL,
    STOP_TIMEOUT_SECONDS,
    SiteSwitchoverPlan,
    execute_site_switchover,
    plan_site_switchover,
    should_stay_stopped,
)


@click.command("move")
@click.argument("site")
@click.option(
    "--stop-time",
    type=DurationParam(),
    default=format_seconds(STOP_TIMEOUT_SECONDS),
    callback=relax_default_timeout,
    show_default=True,
    metavar="DURATION",
    help="How long the groups may take to stop. If they take longer, they start again where they were. "
    "The default is extended while a stop makes progress.",
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@timeout_option("5m", "until everything is running at SITE")
@context_option
@multi_step(on_hangup="finish")
def move(site: str, stop_time: float, yes: bool, timeout: float) -> None:
    """Move the whole cluster to SITE without losing data.

    The groups stop gracefully, SITE becomes the primary site, and the groups that may run there start there. Use the
    same command to move back.

    SITE is the name of the site or of one of its nodes. The first site may have no name.
    """
    plan = run_with_client(lambda cluster: plan_site_switchover(cluster, site))
    site_name = plan.leader.site or FIRST_SITE_LABEL
    for line in _describe_plan(plan, site):
        echo(line, err=True)
    echo(
        msg(
            "cli_site_move.stop_timeout",
            "If the groups have not stopped within {duration}, they start again on their current nodes.",
            duration=format_seconds(stop_time),
        ),
        err=True,
    )
    if isinstance(stop_time, IdleTimeout):
        echo(msg("cli_site_move.stop_extended", "A stop that makes progress extends this limit."), err=True)
    if not yes:
        click.confirm(
            translate(msg("cli_site_move.confirm", "Move the cluster to {site}", site=site_name), err=True),
            abort=True,
            err=True,
        )
    run_with_client(lambda cluster: execute_site_switchover(cluster, plan, stop_time, timeout, echo))
    echo(msg("cli_site_move.done", "the cluster has moved to {site}", site=site_name))


def _describe_plan(plan: SiteSwitchoverPlan, site: str) -> Iterator[str]:
    """Yield the lines that describe what happens to each group. ``site`` is the site or node that the user named."""
    site_nodes = {node.name for node in plan.status.nodes if node.site == plan.leader.site}
    for group in plan.status.groups:
        destinations = (
            [plan.destinations[group.name]]
            if group.name in plan.destinations
            else sorted(site_nodes & set(group.nodes))
        )
        names = ", ".join(destinations)
        if len(destinations) > 1:
            names = msg("cli_site_move.one_of", t"one of {names}")
        if should_stay_stopped(group):
            yield msg("cli_site_move.group_stays_stopped", "  {group} is stopped and stays stopped", group=group.name)
        elif destinations:
            yield (
                msg(
                    "cli_site_move.group_moves",
                    "  {group} stops on {node} and starts on {names}",
                    group=group.name,
                    node=group.active,
                    names=names,
                )
                if group.active
                else msg(
                    "cli_site_move.group_starts",
                    "  {group} is not running and starts on {names}",
                    group=group.name,
                    names=names,
                )
            )
            for node, summary in get_prose(group, "differences").items():
                if node in destinations:
                    yield concat("    ", format_warning(group.name, node, summary))
            candidates = site_nodes & set(group.nodes)
            if group.name in plan.destinations and len(candidates) > 1 and site not in destinations:
                yield msg(
                    "cli_site_move.destination_rule",
                    "    {node} is chosen by this order: usable nodes with in-sync replicas first, then priority",
                    node=names,
                )
                if site in candidates:
                    yield msg(
                        "cli_site_move.named_node_selects_site",
                        "    {node} only selects the site; after the move, run 'hasys switchover {group} --to {node}'",
                        node=site,
                        group=group.name,
                    )
        else:
            yield msg(
                "cli_site_move.group_stays",
                "  {group} restarts on its current node: no node at the new site can run it",
                group=group.name,
            )
