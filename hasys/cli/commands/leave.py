"""``hasys node leave``: remove this machine from its cluster."""

from pathlib import Path

import click

from hasys.cli.interrupts import multi_step
from hasys.cli.output_translation import echo, translate
from hasys.model.coded_messages import msg
from hasys.node.config_discovery import load_local_config
from hasys.node.installation.manager_systemd_units import describe_remaining_services
from hasys.node.membership.leave import check_quarantine_empty, leave_cluster


@click.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="The member's node.yaml. Default: this machine's, in /etc/hasys.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@multi_step(on_hangup="finish")
def leave(path: Path | None, yes: bool) -> None:
    """Remove this machine from its cluster.

    Its groups move gracefully to other servers, and it is removed from their node lists. Its membership then ends, its
    service is stopped and removed, and its keys and its replica of the cluster state are deleted. Application data is
    kept.

    The command is refused if the remaining members would have no majority or no node for a group. If it is interrupted,
    run it again to resume.

    To dissolve a cluster of two servers, run 'hasys unprotect GROUP' for each group, and then 'hasys node uninstall' on
    both servers.
    """
    config = load_local_config(path)
    check_quarantine_empty(config)
    if not yes:
        question = msg(
            "cli_leave.confirm",
            "{node} will leave cluster {cluster}, and its keys and data on this machine will be deleted. Continue",
            node=config.name,
            cluster=config.cluster,
        )
        click.confirm(translate(question, err=True), abort=True, err=True)
    leave_cluster(config, echo)
    for line in describe_remaining_services():
        echo(line, err=True)
