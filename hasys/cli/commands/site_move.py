"""The ``hasys site move`` command."""

from __future__ import annotations

from collections.abc import Iterator

import click

from hasys.cli.cluster_connection import DurationParam, run_with_client, timeout_option
from hasys.cli.context import context_option
from hasys.cli.language import echo
from hasys.model.timing import format_seconds
from hasys.workflows.site_switchover import (
    FIRST_SITE_LABEL,
    STOP_TIMEOUT_SECONDS,
    MovePlan,
    execute_move,
    plan_move,
    should_stay_stopped,
)


@click.command("move")
@click.argument("site")
@click.option(
    "--stop-time",
    type=DurationParam(),
    default=format_seconds(STOP_TIMEOUT_SECONDS),
    show_default=True,
    metavar="DURATION",
    help="How long the groups may take to stop. If they take longer, they start again where they were.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@timeout_option("5m", "until everything is running at SITE")
@context_option
def move(site: str, stop_time: float, yes: bool, timeout: float) -> None:
    """Move the whole cluster to SITE without losing data.

    The groups stop gracefully, SITE becomes the primary site, and the groups that may run there start there. Use the
    same command to move back.

    SITE is the name of the site or of one of its nodes. The first site may have no name.
    """
    plan = run_with_client(lambda cluster: plan_move(cluster, site))
    site_name = plan.leader.site or FIRST_SITE_LABEL
    for line in _describe_plan(plan):
        echo(line, err=True)
    echo(f"If they have not stopped within {format_seconds(stop_time)}, they start again where they were.", err=True)
    if not yes:
        click.confirm(f"Move everything to {site_name}", abort=True, err=True)
    run_with_client(lambda cluster: execute_move(cluster, plan, stop_time, timeout, echo))
    echo(f"everything has moved to {site_name}")


def _describe_plan(plan: MovePlan) -> Iterator[str]:
    site_nodes = {node.name for node in plan.status.nodes if node.site == plan.leader.site}
    for group in plan.status.groups:
        destinations = (
            [plan.destinations[group.name]]
            if group.name in plan.destinations
            else sorted(site_nodes & set(group.nodes))
        )
        if should_stay_stopped(group):
            yield f"  {group.name} is stopped, and stays so"
        elif destinations:
            yield f"  {group.name} stops on {group.active or 'no node'} and starts on {' or '.join(destinations)}"
        else:
            yield f"  {group.name} stops and starts again where it is: no node there may run it"
