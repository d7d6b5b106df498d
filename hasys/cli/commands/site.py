"""The ``hasys site`` commands, which let another site take over and resolve the situations that follow from that."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.commands.site_checklist import checklist
from hasys.cli.commands.site_move import move
from hasys.cli.context import context_option, require_context_path
from hasys.cli.language import echo
from hasys.config import NodeConfig
from hasys.node.site_takeover import execute_takeover, load_recovering_member, plan_takeover
from hasys.v1 import api_pb2 as api
from hasys.workflows.site_recovery import (
    check_takeover_allowed,
    find_yielding_site,
    run_on_servers,
    surviving_servers_if_behind,
)
from hasys.workflows.site_switchover import (
    FIRST_SITE_LABEL,
    advance_generation,
    serving_groups,
    stop_and_yield,
)

_KEEP_OFF_WARNING = (
    "The other sites form a majority without this one. Keep them off until they can reach this site, "
    "or they will serve too."
)
_YES_OPTION = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


@click.group()
def site() -> None:
    """Manage disaster recovery between sites.

    Another site can take over when the primary site is lost. See 'hasys docs reference/sites'.
    """


@site.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="The node.yaml of this machine's member, if it is not under /etc/hasys.")  # fmt: skip
@click.option(
    "--others-are-off",
    is_flag=True,
    help="Confirm that the other sites are powered off, instead of waiting until they have been unreachable "
    "for 10 minutes.",
)
@_YES_OPTION
@timeout_option("1m", "for this site to take over")
@context_option
def recover(path: Path | None, others_are_off: bool, yes: bool, timeout: float) -> None:
    """Make this site take over after the primary site is lost.

    Run this command as root on a member at the site that is to take over. The site starts with all data that was
    replicated to it. Later changes at the other sites are lost.

    The command is refused while any reachable member is in contact with a leader, and until the other sites have been
    unreachable for 10 minutes.
    """
    from hasys.cli.output.site_takeover_forecast import forecast_takeover

    config = load_recovering_member(path)
    context_path = require_context_path()
    plan = plan_takeover(context_path, config, others_are_off=others_are_off)
    group_forecasts = forecast_takeover(plan.state, config)
    for line in _takeover_warning(plan.status, plan.state.successor, config, plan.unreachable_seconds):
        echo(line, err=True)
    if plan.others_have_quorum:
        echo(_KEEP_OFF_WARNING, err=True)
    for group in group_forecasts:
        line = f"  {group.group} {group.text}"
        echo(line, err=True)
    if not yes:
        click.confirm(f"Let {config.me.site or 'this site'} take over", abort=True, err=True)
        # Another operator may have started a takeover during the prompt.
        asyncio.run(check_takeover_allowed(context_path, config))
    unusable_groups = {group.group for group in group_forecasts if not group.local_is_usable}
    execute_takeover(context_path, config, unusable_groups, timeout)
    echo(f"{config.me.site or 'this site'} has taken over: 'hasys status' shows the groups start")


@site.command()
@_YES_OPTION
@context_option
def confirm(yes: bool) -> None:
    """Confirm that no other site took over while this site was down.

    Groups that could run at another site wait until that site answers or until you run this command.
    """
    if not yes:
        echo("If another site serves, both will, and what one of them writes is lost.", err=True)
        click.confirm("No other site serves", abort=True, err=True)
    unreachable = run_with_client(lambda cluster: cluster.confirm_site()).silent
    echo(f"confirmed in place of {', '.join(unreachable)}" if unreachable else "nothing waited for it")


@site.command("yield")
@click.argument("site", default="")
@_YES_OPTION
@timeout_option("5m", "for the site's groups to stop")
@context_option
def yield_(site: str, yes: bool, timeout: float) -> None:
    """Make SITE step down when two sites are serving after a takeover.

    Without SITE, the site that answers this command steps down. Its groups stop, and its members set their logs aside
    and copy the log of the other site. Data that was written at SITE since the takeover is set aside on its nodes.

    SITE is the name of the site or of one of its nodes. The first site may have no name.
    """
    context_path = require_context_path()
    servers, status = asyncio.run(find_yielding_site(context_path, site))
    site_name, groups = status.cluster.home or FIRST_SITE_LABEL, ", ".join(serving_groups(status)) or "no group"
    if status.cluster.rival:
        echo(f"{site_name} ends, where {groups} runs now; {status.cluster.rival} goes on at the other site.", err=True)
        echo("What clients wrote there since both serve is set aside.", err=True)
    surviving_servers = asyncio.run(surviving_servers_if_behind(context_path, servers)) if status.cluster.rival else ()
    if surviving_servers:
        echo(f"Then the groups at the other site stop and start once: else {site_name} could not follow it.", err=True)
    if not yes:
        click.confirm(f"End {site_name}", abort=True, err=True)
    successor = asyncio.run(run_on_servers(context_path, servers, lambda cluster: stop_and_yield(cluster, timeout))).to
    echo(f"{site_name} makes room for {successor}: in a minute 'hasys status' shows it from there too")
    if surviving_servers:
        asyncio.run(
            run_on_servers(context_path, surviving_servers, lambda cluster: advance_generation(cluster, timeout, echo))
        )


site.add_command(move)
site.add_command(checklist)


def _takeover_warning(
    status: api.StatusResponse, successor: str, config: NodeConfig, unreachable_seconds: float
) -> Iterator[str]:
    if successor:
        yield f"Nothing was changed since all was to go on with {successor}. If it serves, both sites will."
        return
    last_contact = status.cluster.time.ToDatetime() - timedelta(seconds=unreachable_seconds)
    yield f"{config.name} has not heard the others since {last_contact:%Y-%m-%d %H:%M:%S} UTC by its clock, or longer."
    yield "Lost is whatever changed since: if they went on, all of it. If they still serve, both sites will."
