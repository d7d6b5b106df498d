"""The ``hasys unprotect`` command."""

from collections.abc import Sequence

import click

from hasys.cli.cluster_connection import timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import GROUP
from hasys.features.protect.commands.orphaned_jobs import find_gated_node
from hasys.features.protect.commands.terminal import create_session
from hasys.features.protect.workflow.procedures.handback import remove_group
from hasys.features.protect.workflow.procedures.removal import remove_parts


@click.command()
@click.argument("group", type=GROUP)
@click.option("--unit", "units", multiple=True, metavar="UNIT", help="Remove only this unit or job. Can be repeated.")
@click.option(
    "--path", "paths", multiple=True, metavar="PATH", help="Only stop replicating this path. Can be repeated."
)
@click.option("--dry-run", is_flag=True, help="Show what would happen, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@timeout_option("10m", "for the group to stop")
@context_option
@multi_step(on_hangup="finish")
def unprotect(group: str, units: Sequence[str], paths: Sequence[str], dry_run: bool, yes: bool, timeout: float) -> None:
    """Delete GROUP and return its service to systemd.

    The service is restarted once. It then runs, and starts at boot, on the node that has the current data. It stays
    disabled on the other nodes, which keep their replicas. The virtual IP is removed, and no data is deleted.

    If this command is interrupted, run it again. See 'hasys help protect-a-service'.
    """
    session = create_session(timeout, dry_run=dry_run, yes=yes)
    if units or paths:
        remove_parts(session, group, units, paths)
    else:
        remove_group(session, group, find_gated_node)
