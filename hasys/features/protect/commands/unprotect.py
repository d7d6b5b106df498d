"""The ``hasys unprotect`` command."""

from __future__ import annotations

import os
from collections.abc import Sequence

import click

from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.confirmation import confirm
from hasys.cli.interrupts import multi_step
from hasys.cli.name_completion import GROUP
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.features.protect.commands.orphaned_jobs import release_orphaned_jobs
from hasys.features.protect.commands.removal import remove_parts
from hasys.features.protect.workflow.unprotect import UnprotectPlan, plan_unprotect, unprotect_group
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused, TimedOut
from hasys.model.scheduled_jobs import gate_program
from hasys.model.service_protection import Handback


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
    if units or paths:
        remove_parts(group, units, paths, timeout, dry_run=dry_run, yes=yes)
        return
    try:
        plan = run_with_client(lambda cluster: plan_unprotect(cluster, group))
    except NotFound:
        if not os.path.exists(gate_program(group)):
            raise
        release_orphaned_jobs(group, dry_run=dry_run, yes=yes)
        return
    _print_plan(plan)
    if dry_run:
        return
    if not yes:
        confirm(default=False)
    try:
        handback = run_with_client(lambda cluster: unprotect_group(cluster, group, timeout, print_message, warn))
    except HasysError as error:
        advice = msg(
            "unprotect.unfinished",
            "{error}; to continue, run 'hasys unprotect {group}' again",
            error=error,
            group=group,
        )
        raise (TimedOut if isinstance(error, TimedOut) else Refused)(advice) from None
    if names := _service_names(handback):
        print_message(msg("unprotect.done", "systemd now runs {names} on {node}", names=names, node=handback.holder))


def _service_names(handback: Handback) -> str:
    databases = (f"PostgreSQL {name}" for name in handback.databases if not name.startswith("/"))
    return ", ".join((*handback.units, *databases))


def _print_plan(plan: UnprotectPlan) -> None:
    handback = plan.handback
    if plan.undo is not None:
        print_message(
            msg("unprotect.plan_undo", "The unfinished installation of {group} will be undone.", group=handback.group)
        )
        return
    print_message(
        msg(
            "unprotect.plan_group",
            "Group {group} will be deleted. {node} has its current data.",
            group=handback.group,
            node=handback.holder,
        )
    )
    if names := _service_names(handback):
        print_message(
            msg(
                "unprotect.plan_services",
                "{names} will restart on {node} under systemd, and stay disabled on the other nodes.",
                names=names,
                node=handback.holder,
            )
        )
    if plan.addresses:
        print_message(
            msg(
                "unprotect.plan_addresses",
                "{addresses} will be removed. Clients must then connect to the address of {node}.",
                addresses=", ".join(plan.addresses),
                node=handback.holder,
            )
        )
    if handback.databases:
        print_message(
            msg(
                "unprotect.plan_database",
                "Only your own listen_addresses and pg_hba.conf rules will apply. Check that they admit your clients.",
            )
        )
    if plan.has_backups:
        warn(
            msg(
                "unprotect.plan_backups",
                "hasys will stop archiving the WAL and taking backups; the repository is kept",
            )
        )
    if plan.abandoned:
        warn(
            msg(
                "unprotect.plan_abandoned",
                "these resources have no systemd unit and will stay stopped: {names}",
                names=", ".join(map(str, plan.abandoned)),
            )
        )
