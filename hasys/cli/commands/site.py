"""``hasys cluster site``: let another site take over, and resolve the situations that follow from that."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import click

from hasys.api.schema.competing_survivors import describe_competing_survivors, describe_data_times
from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option, require_context_path
from hasys.cli.commands.site_checklist import checklist
from hasys.cli.commands.site_move import move
from hasys.cli.interrupts import multi_step
from hasys.cli.output_translation import echo, translate
from hasys.config import NodeConfig
from hasys.model.coded_messages import concat, msg
from hasys.model.timing import format_seconds
from hasys.node.recovery.site_takeover import execute_takeover, load_recovering_member, plan_takeover
from hasys.util import grpc_event_loop
from hasys.workflows.sites.recovery import (
    check_takeover_allowed,
    find_yielding_site,
    run_with_client_for_servers,
    surviving_servers_if_behind,
)
from hasys.workflows.sites.switchover import (
    FIRST_SITE_LABEL,
    advance_generation,
    serving_groups,
    stop_groups_and_step_down,
)

_KEEP_OFF_WARNING = msg(
    "cli_site.keep_others_off",
    "The other sites form a majority without this one. Keep them off until they can reach this site, or "
    "they will serve too.",
)
_YES_OPTION = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")


@click.group()
def site() -> None:
    """Manage disaster recovery between sites.

    Another site can take over when the primary site is lost. See 'hasys help disaster-recovery'.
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
@click.option("--dry-run", is_flag=True, help="Show where each group would start and what it would lose.")
@_YES_OPTION
@timeout_option("1m", "for this site to take over")
@context_option
@multi_step(on_hangup="finish")
def recover(path: Path | None, others_are_off: bool, dry_run: bool, yes: bool, timeout: float) -> None:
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
    site_name = config.me.site or msg("cli_site.this_site", "this site")
    group_forecasts = forecast_takeover(plan.state, config)
    for line in _takeover_warning(plan.state.next_generation_starter, config, plan.unreachable_seconds):
        echo(line, err=True)
    if plan.others_have_quorum:
        echo(_KEEP_OFF_WARNING, err=True)
    for group in group_forecasts:
        line = concat("  ", group.group, " ", group.text)
        echo(line, err=True)
    if dry_run:
        return
    if not yes:
        click.confirm(
            translate(msg("cli_site.confirm_takeover", "Let {site} take over", site=site_name), err=True),
            abort=True,
            err=True,
        )
        # Another operator may have started a takeover during the prompt.
        asyncio.run(check_takeover_allowed(context_path, config))
    unusable_groups = {group.group for group in group_forecasts if not group.local_is_usable}
    execute_takeover(context_path, config, unusable_groups, timeout)
    echo(
        msg("cli_site.taken_over", "{site} has taken over; watch the groups start with 'hasys status'", site=site_name)
    )


@site.command()
@_YES_OPTION
@context_option
def confirm(yes: bool) -> None:
    """Confirm that no other site took over while this site was down.

    Groups that could run at another site wait until that site answers or until you run this command.
    """
    if not yes:
        echo(
            msg(
                "cli_site.confirm_warning",
                "If another site is serving, both sites will serve, and the writes of one of them will be lost.",
            ),
            err=True,
        )
        click.confirm(
            translate(msg("cli_site.confirm_no_other_site", "Confirm that no other site is serving"), err=True),
            abort=True,
            err=True,
        )
    unreachable = run_with_client(lambda cluster: cluster.confirm_site()).silent
    echo(
        msg("cli_site.confirmed", "confirmed on behalf of {names}", names=", ".join(unreachable))
        if unreachable
        else msg("cli_site.nothing_to_confirm", "nothing was waiting for confirmation")
    )


@site.command("yield")
@click.argument("site", default="")
@_YES_OPTION
@timeout_option("5m", "for the site's groups to stop")
@context_option
@multi_step(on_hangup="finish")
def yield_(site: str, yes: bool, timeout: float) -> None:
    """Make SITE step down when two sites are serving after a takeover.

    Without SITE, the site that answers this command steps down. Its groups stop, and its members set their logs aside
    and copy the log of the other site. Data that was written at SITE since the takeover is set aside on its nodes.

    SITE is the name of the site or of one of its nodes. The first site may have no name.

    If two servers of one site have each continued alone after 'hasys recover', name the server that steps down.
    """
    context_path = require_context_path()
    servers, status = asyncio.run(find_yielding_site(context_path, site))
    site_name, groups = (
        status.cluster.home or FIRST_SITE_LABEL,
        ", ".join(serving_groups(status)) or msg("cli_site.no_group", "none"),
    )
    if describe_competing_survivors(status):
        site_name = site
        for line in describe_data_times(status):
            echo(line, err=True)
        echo(
            msg(
                "cli_site.survivor_yield_plan",
                "{name} will step down (groups running there: {groups}), and {node} continues. What {name} has written "
                "alone goes to its quarantine; promotable OCF resources other than Redis and MariaDB may "
                "overwrite it instead.",
                name=site,
                groups=groups,
                node=status.cluster.rival,
            ),
            err=True,
        )
    elif status.cluster.rival:
        echo(
            msg(
                "cli_site.yield_plan",
                "{site} will step down (groups running there: {groups}); {node} continues at the other site.",
                site=site_name,
                groups=groups,
                node=status.cluster.rival,
            ),
            err=True,
        )
        echo(
            msg(
                "cli_site.yield_data_warning",
                "Data that clients wrote there while both sites were serving will be set aside. Promotable OCF "
                "resources other than Redis and MariaDB are the exception, and may overwrite it.",
            ),
            err=True,
        )
    surviving_servers = asyncio.run(surviving_servers_if_behind(context_path, servers)) if status.cluster.rival else ()
    if surviving_servers:
        echo(
            msg(
                "cli_site.yield_restart_warning",
                "The groups at the other site will then restart once, so that {site} can replicate from it.",
                site=site_name,
            ),
            err=True,
        )
    if not yes:
        click.confirm(
            translate(msg("cli_site.confirm_yield", "Make {site} step down", site=site_name), err=True),
            abort=True,
            err=True,
        )
    successor = grpc_event_loop.run(
        run_with_client_for_servers(context_path, servers, lambda cluster: stop_groups_and_step_down(cluster, timeout))
    ).to
    echo(
        msg(
            "cli_site.yielded",
            "{site} is yielding to {successor}; within a minute, 'hasys status' shows this there too",
            site=site_name,
            successor=successor,
        )
    )
    if surviving_servers:
        grpc_event_loop.run(
            run_with_client_for_servers(
                context_path, surviving_servers, lambda cluster: advance_generation(cluster, timeout, echo)
            )
        )


site.add_command(move)
site.add_command(checklist)


def _takeover_warning(successor: str, config: NodeConfig, unreachable_seconds: float) -> Iterator[str]:
    if successor:
        yield msg(
            "cli_site.switchover_pending",
            t"Nothing has changed since the site switchover to {successor} began. If {successor} is "
            t"serving, both sites will serve.",
        )
        return
    # Replicas lag, so the loss begins before the last contact. Only the forecast of each group names a time.
    resolution = 60 if unreachable_seconds >= 60 else 1
    yield msg(
        "cli_site.last_contact",
        "{node} has had no contact with the other sites for at least {elapsed}.",
        node=config.name,
        elapsed=format_seconds(unreachable_seconds // resolution * resolution),
    )
    yield msg(
        "cli_site.takeover_loss_warning",
        "Changes that were not replicated here will be lost. If the other sites are still serving, "
        "both sites will serve.",
    )
