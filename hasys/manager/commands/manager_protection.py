"""The ``hasys manager protect`` and ``unprotect`` commands."""

import re
from collections.abc import Sequence
from contextlib import suppress

import click

from hasys.api.schema.node_steps import service_steps
from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.interrupts import multi_step
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.features.protect.commands import proposal
from hasys.features.protect.commands.terminal import create_session
from hasys.features.protect.commands.unprotect import unprotect as unprotect_command
from hasys.features.protect.steps.services import inspection
from hasys.features.protect.workflow import protect as workflow
from hasys.features.protect.workflow.procedures.rollback import apply_or_roll_back
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.verification import report_redundancy
from hasys.features.protect.workflow.unprotect import plan_unprotect
from hasys.manager.protection.settings import load_protection
from hasys.manager.steps import manager_steps
from hasys.manager.steps.manager_inspection import inspect_manager
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused
from hasys.model.manager_protection import DATA_DIRECTORY, MANAGER_UNIT, ManagerProtection
from hasys.node.address import complete_address, list_local_addresses
from hasys.node.step_runner import require_root
from hasys.workflows import manager_protection as steps

_HOSTNAME = re.compile(r"(?=.{1,253}$)([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?")


@click.command()
@click.option("--address", default="", metavar="ADDRESS", help="Unused address for the browsers, such as 192.0.2.50.")
@click.option("--hostname", default="", metavar="NAME", help="DNS name of that address, for links and the certificate.")
@click.option("--group", default="manager", show_default=True, metavar="NAME", help="Name of the group.")
@click.option(
    "--node", "nodes", multiple=True, metavar="NODE",
    help="Another server that may run the service. Can be repeated. Default: all servers.",
)  # fmt: skip
@click.option("--dry-run", is_flag=True, help="Inspect, check and show the proposal, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Apply without asking for confirmation.")
@timeout_option("10m", "until the service is running")
@context_option
@multi_step(on_hangup="interrupt")
def protect(
    address: str, hostname: str, group: str, nodes: Sequence[str], dry_run: bool, yes: bool, timeout: float
) -> None:
    """Make the web manager highly available (root).

    Run this command on the node that has the manager. The manager restarts once, and then runs in a group at a virtual
    IP, with its data replicated. While it cannot run, for example without a majority, each node serves an emergency
    instance at its own address.

    If the manager is already protected, the command updates the units and the emergency addresses on the group's nodes.
    See 'hasys help web-manager'.
    """
    require_root()
    if existing := run_with_client(steps.find_manager_group):
        _update(existing, address, dry_run=dry_run)
        return
    if not address:
        raise Refused(msg("protect.address_required", "add --address with an unused address for the clients"))
    if hostname and not _HOSTNAME.fullmatch(hostname := hostname.lower()):
        raise click.BadParameter(
            msg("manager_protection.invalid_hostname", "expected a DNS name, such as hasys.example.com"),
            param_hint="--hostname",
        )
    local_node, virtual_ip = local_node_name(), complete_address(address, list_local_addresses())
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, MANAGER_UNIT, group))
    selected = run_with_client(lambda cluster: workflow.select_nodes(cluster, local_node, nodes))
    cluster_name = run_with_client(lambda cluster: cluster.status()).cluster.name
    addresses = run_with_client(lambda cluster: steps.find_node_addresses(cluster, selected, virtual_ip))
    desired = ManagerProtection(cluster_name, group, str(virtual_ip.ip), 0, addresses, hostname)
    check, profile = inspect_manager(desired, local_node)
    plan = run_with_client(lambda cluster: workflow.plan_protect(cluster, profile, group, selected, virtual_ip))
    _check_placement(plan)
    warnings = run_with_client(lambda cluster: steps.check_nodes(cluster, selected[1:], check))
    proposal.print_group(group, workflow.load_manifest(plan.manifest).objects)
    for line in (*profile.findings.warnings, *warnings):
        warn(line)
    _print_consequences(check.protection)
    session = create_session(timeout, dry_run=dry_run, yes=yes)
    if not session.is_confirmed(default=True):
        return
    _apply(session, plan, check.protection)
    run_with_client(lambda cluster: steps.run_on_nodes(cluster, selected, service_steps.manager_start()))
    report_redundancy(session, group)
    _print_addresses(check.protection)


def _check_placement(plan: workflow.ProtectPlan) -> None:
    if len(plan.nodes) < 2:
        raise Refused(msg("manager_protection.one_node", "the web manager needs a second server; add one first"))
    if plan.addresses is not None and plan.addresses.remote_nodes:
        raise Refused(
            msg(
                "manager_protection.remote_nodes",
                "{names} cannot hold the virtual IP; choose the nodes of one site with --node",
                names=", ".join(plan.addresses.remote_nodes),
            )
        )


def _apply(session: Session, plan: workflow.ProtectPlan, protection: ManagerProtection) -> None:
    """Create the group. After a failure, the manager runs as before, and the other nodes are cleaned up."""

    def create_group() -> None:
        run_with_client(
            lambda cluster: steps.run_on_nodes(cluster, plan.nodes, service_steps.manager_install(protection))
        )
        run_with_client(
            lambda cluster: workflow.execute_protect(
                cluster, plan, session.timeout, inspection.is_listening, print_message
            )
        )

    try:
        apply_or_roll_back(session, plan.profile, plan.group, create_group)
    except Refused:
        with suppress(HasysError):  # The first error is the one to report.
            if not run_with_client(steps.find_manager_group):
                run_with_client(
                    lambda cluster: steps.run_on_nodes(cluster, plan.nodes[1:], service_steps.manager_remove())
                )
        raise


def _update(group: str, address: str, *, dry_run: bool) -> None:
    protection = load_protection()
    is_other_address = protection is not None and address.partition("/")[0] not in ("", protection.address)
    if not dry_run and not is_other_address:
        protection = run_with_client(lambda cluster: steps.update_nodes(cluster, group))
    if protection is None or is_other_address:
        raise Refused(
            msg(
                "manager_protection.already_protected",
                t"group {group} already runs the web manager; to change its settings, run 'hasys manager unprotect' "
                t"first",
            )
        )
    _print_addresses(protection)


def _print_consequences(protection: ManagerProtection) -> None:
    print_message(
        msg(
            "manager_protection.consequences",
            "The web manager will restart at {url}, where users log in again. Its database and its keys will be "
            "replicated to {nodes}.",
            url=protection.url,
            nodes=", ".join(protection.nodes),
        )
    )
    if not protection.certificate:
        print_message(
            msg("manager_protection.new_certificate", "It gets a new self-signed certificate for the new addresses.")
        )


def _print_addresses(protection: ManagerProtection) -> None:
    print_message(msg("manager_protection.url", t"The web manager is at {protection.url}"))
    print_message(
        msg(
            "manager_protection.emergency_urls",
            "Write down these emergency addresses. They also work when the cluster has no majority:",
        )
    )
    for node, url in protection.emergency_urls.items():
        click.echo(f"  {node}  {url}")


@click.command()
@click.option("--local", is_flag=True, help="Clean up only this node, after the group or its cluster is gone.")
@click.option("--dry-run", is_flag=True, help="Show what would happen, without changing anything.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@timeout_option("10m", "for the group to stop")
@context_option
@click.pass_context
def unprotect(ctx: click.Context, local: bool, dry_run: bool, yes: bool, timeout: float) -> None:
    """Run the web manager on a single node again (root).

    The manager restarts once, at the own address of the node that has its current data. The group, the virtual IP and
    the emergency instances are removed. No data is deleted.

    If this command is interrupted, run it again. On a node that was unreachable at the time, run it with --local.
    """
    require_root()
    if local:
        _clean_up_this_node(dry_run=dry_run)
        return
    protection = load_protection()
    group = run_with_client(steps.find_manager_group) or (protection.group if protection else "manager")
    with suppress(NotFound):
        if MANAGER_UNIT in run_with_client(lambda cluster: plan_unprotect(cluster, group)).handback.units:
            ctx.invoke(unprotect_command, group=group, dry_run=dry_run, yes=yes, timeout=timeout)
            return
    _clean_up_this_node(dry_run=dry_run)


def _clean_up_this_node(*, dry_run: bool) -> None:
    if load_protection() is None:
        raise NotFound(msg("manager_protection.not_protected", "the web manager is not protected"))
    if is_write_protected(DATA_DIRECTORY):
        raise Refused(
            msg(
                "manager_protection.still_replicated",
                "this node still replicates the web manager's data; run this command without --local, or stop the "
                "node first",
            )
        )
    if not dry_run:
        manager_steps.remove_standby()
        manager_steps.remove_unused_manager_unit()
        print_message(msg("manager_protection.cleaned_up", "removed the emergency instance from this node"))
