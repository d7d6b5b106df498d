"""The ``hasys node uninstall`` command, which is ``hasys install --remove`` for this machine's member."""

import asyncio
from pathlib import Path

import click

from hasys.cli.commands.install import install
from hasys.cli.interrupts import multi_step
from hasys.cli.job_warnings import warn_about_gated_jobs
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.node.config_discovery import load_local_config
from hasys.node.installation.manager_systemd_units import describe_remaining_services
from hasys.node.installation.systemd_unit_installer import UNIT_DIR
from hasys.node.membership.leave import was_removed


@click.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="The member's node.yaml. Default: this machine's, in /etc/hasys.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--unit-dir", type=click.Path(path_type=Path), default=UNIT_DIR, hidden=True)
@click.pass_context
@multi_step(on_hangup="finish")
def uninstall(ctx: click.Context, path: Path | None, yes: bool, unit_dir: Path) -> None:
    """Stop this machine's node and remove its systemd units (root).

    The node hands over its groups first. Its keys and data are kept, and so is the hasys program. This is the same as
    'hasys install --config FILE --remove', and 'hasys install --config FILE --start' undoes it.

    The machine remains a member of its cluster, and counts as down. To take it out of a cluster that keeps running, use
    'hasys node leave' instead.

    To stop using hasys, first delete this cluster's notification rules, and run 'hasys manager alerts --remove' on the
    web manager's server. Otherwise the removal is reported as an outage. Then run 'hasys unprotect' for each group. For
    all steps, see 'hasys help --manual install'.
    """
    config = load_local_config(path)
    if asyncio.run(was_removed(config)):
        question = msg(
            "cli_uninstall.confirm_removed",
            "{node} is no longer a member of cluster {cluster}. It will stop, and its units will be removed. Continue",
            node=config.name,
            cluster=config.cluster,
        )
        next_steps = msg("cli_uninstall.remove_program", "to remove the program, see 'hasys help --manual install'")
    else:
        if config.me.runs_groups:
            from hasys.node.restored_data import check_no_restore  # A witness may run on Windows.

            check_no_restore(config)
        warn_about_gated_jobs()
        question = msg(
            "cli_uninstall.confirm",
            "{node} will stop, and cluster {cluster} will count it as down. If the other members have no majority, "
            "their groups may stop too. Continue",
            node=config.name,
            cluster=config.cluster,
        )
        next_steps = msg(
            "cli_uninstall.next_steps",
            "to end its membership, run 'hasys node remove {node}' on another server; to remove the program, see "
            "'hasys help --manual install'",
            node=config.name,
        )
    if not yes:
        click.confirm(translate(question, err=True), abort=True, err=True)
    ctx.invoke(install, path=config.path, remove=True, unit_dir=unit_dir)
    echo(next_steps)
    for line in describe_remaining_services():
        echo(line, err=True)
