"""The ``hasys protect`` command."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.module import parameters
from hasys.cli.commands.module.proposal_report import ProposalReport, proposal_options, report_proposal
from hasys.cli.commands.module.sources import localized
from hasys.cli.commands.new.display_name_option import display_name_option, with_display_name
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.commands.new.site_address_option import site_address_option
from hasys.cli.commands.protect import proposal
from hasys.cli.interrupts import multi_step
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import echo, translate, warn
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import Findings, ServiceProfile
from hasys.modules import templates
from hasys.modules.builtin import builtin_modules
from hasys.modules.definition import Module
from hasys.node.protection import inspection
from hasys.node.protection.address import complete_address, list_local_addresses
from hasys.node.protection.candidates import list_candidates
from hasys.node.protection.module_choice import (
    ModuleChoice,
    choose_module,
    find_data_outside,
    find_postgresql_directory,
)
from hasys.util.cancellation import finish_despite_cancellation
from hasys.util.files import create_and_sync_file
from hasys.workflows.installation import modules
from hasys.workflows.protection import protect as workflow
from hasys.workflows.protection import service_manifest
from hasys.workflows.protection.per_site_virtual_ips import VirtualAddress
from hasys.workflows.tracking import Superseded

_PATH = click.Path(exists=True, resolve_path=True)


@dataclass(frozen=True, slots=True)
class _Request:
    """The inspected service and the options of one invocation."""

    profile: ServiceProfile
    group: str
    nodes: Sequence[str]
    address: VirtualAddress | None
    site_addresses: Sequence[str]
    out: Path | None
    dry_run: bool
    force: bool
    yes: bool
    timeout: float
    display_name: str
    report: ProposalReport


@click.command()
@click.argument("unit", required=False)
@click.option("--list", "list_only", is_flag=True, help="Only list this server's unprotected services.")
@click.option("--address", default="", metavar="ADDRESS", help="Unused address for the clients, such as 192.0.2.120.")
@site_address_option
@click.option("--group", default="", metavar="NAME", help="Name of the group. Default: the name of the service.")
@display_name_option
@click.option(
    "--node", "nodes", multiple=True, metavar="NODE",
    help="Another server that may run the service. Can be repeated. Default: all servers.",
)  # fmt: skip
@click.option(
    "--path", "added", multiple=True, type=_PATH, metavar="PATH",
    help="Also replicate this directory or file. Can be repeated. Implies --no-module.",
)  # fmt: skip
@click.option(
    "--skip", "skipped", multiple=True, type=_PATH, metavar="PATH",
    help="Neither replicate nor require this directory or file. Can be repeated. Implies --no-module.",
)  # fmt: skip
@click.option(
    "--set", "settings", multiple=True, metavar="NAME=ANSWER", help="Set a parameter of the module. Can be repeated."
)
@click.option("--no-module", is_flag=True, help="Build the group from the inspection even if a module fits.")
@click.option("--force", is_flag=True, help="Continue although the inspection has found obstacles.")
@click.option("--dry-run", is_flag=True, help="Inspect, check and show the proposal, without changing anything.")
@click.option(
    "--out", type=click.Path(path_type=Path), metavar="FILE", help="Also write the group's manifest to this new file."
)
@click.option("--yes", is_flag=True, help="Apply without asking for confirmation.")
@proposal_options
@timeout_option("10m", "until the service is running")
@context_option
@multi_step(on_hangup="interrupt")
def protect(
    unit: str | None, list_only: bool, address: str, elsewhere: Sequence[str], group: str, display_name: str,
    nodes: Sequence[str], added: Sequence[str], skipped: Sequence[str], settings: Sequence[str], no_module: bool,
    force: bool, dry_run: bool, out: Path | None, yes: bool, output: str, expect: str, timeout: float,
) -> None:  # fmt: skip
    """Make a running systemd service highly available.

    Run this command on the server that has the service's data. It finds the ports, users, configuration and data of
    the service, proposes a group, and names what the other servers lack. It uses a module if one fits. Applying the
    proposal restarts the service once. If that fails, the service is returned to systemd.

    This is the recommended way to protect a service. 'hasys unprotect' undoes it. See 'hasys docs protect-a-service'.
    """
    if os.geteuid() != 0:
        raise Refused(msg("volume_step.root_required", "this command requires root; run it as root or with sudo"))
    if list_only:
        protected = run_with_client(workflow.list_protected_units)
        proposal.print_candidates([item for item in list_candidates() if item.unit not in protected], output)
        return
    if unit is None:
        raise click.UsageError(msg("protect.unit_required", "name the service; 'hasys protect --list' lists them"))
    if out is not None and out.exists():
        raise Refused(msg("cli_module.file_exists", "{path} already exists; choose another --out", path=out))
    name = group or service_manifest.default_group_name(unit)
    with report_proposal(output, expect, dry_run=dry_run) as report:
        profile, selected = _inspect(unit, name, nodes, added, skipped)
        report.unit, report.ports = profile.unit, list(dict.fromkeys(map(str, profile.listeners)))
        choice = None if no_module or added or skipped else choose_module(profile)
        if settings and choice is None:
            raise click.UsageError(msg("protect.set_without_module", "--set applies only if a module is used"))
        proposal.print_service(profile)
        virtual_ip = _choose_address(address, profile, is_required=choice is not None)
        request = _Request(
            profile, name, selected, virtual_ip, elsewhere, out, dry_run, force, yes, timeout, display_name, report
        )
        if choice is not None and (values := _resolve_module_values(request, choice, settings)) is not None:
            _protect_with_module(request, builtin_modules()[choice.name], values)
        else:
            _protect_without_module(request)


def _inspect(
    unit: str, group: str, nodes: Sequence[str], added: Sequence[str], skipped: Sequence[str]
) -> tuple[ServiceProfile, list[str]]:
    """Return the profile of a service that is not protected yet, and the nodes of its group."""
    local_node = local_node_name()
    candidate = inspection.resolve_unit(unit)
    database = find_postgresql_directory(candidate["Id"])
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, candidate["Id"], database=database))
    status = inspection.find_running_unit(candidate)
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, status["Id"], group))
    selected = run_with_client(lambda cluster: workflow.select_nodes(cluster, local_node, nodes))
    return inspection.inspect_service(status, local_node, added, skipped), selected


def _resolve_module_values(request: _Request, choice: ModuleChoice, settings: Sequence[str]) -> dict[str, str] | None:
    """Return the parameters of the module, or None if the module would leave some of the service's data behind."""
    definition = builtin_modules()[choice.name]
    given = parameters.parse_set_arguments(settings, definition)
    explicit = {"address": str(request.address), **choice.values, **given}
    values = parameters.resolve_values(definition, explicit, {}, request.group, interactive=False)
    outside = find_data_outside(request.profile, values["folder"]) if "folder" in values else []
    if outside:
        request.report.warn(
            msg(
                "protect.data_outside_module",
                "the module {module} would not replicate {path}",
                module=definition.name,
                path=outside[0],
            )
        )
    if not outside or (settings and request.force):
        return values
    if settings:
        raise Refused(msg("protect.move_data", "move that file to {path}, or omit --set", path=values["folder"]))
    return None


def _choose_address(text: str, profile: ServiceProfile, *, is_required: bool) -> VirtualAddress | None:
    """Return the virtual IP, prompting for it if necessary. A service without a port needs none."""
    if not text and (is_required or profile.listeners):
        if not proposal.can_prompt():
            raise Refused(msg("protect.address_required", "add --address with an unused address for the clients"))
        text = click.prompt(translate(msg("protect.address_prompt", "Unused address for the clients (virtual IP)")))
    return complete_address(text, list_local_addresses()) if text else None


def _protect_without_module(request: _Request) -> None:
    profile = request.profile
    plan = run_with_client(
        lambda cluster: workflow.plan_protect(
            cluster, profile, request.group, request.nodes, request.address, request.site_addresses
        )
    )
    plan = replace(plan, manifest=with_display_name(plan.manifest, request.display_name))
    objects = workflow.load_manifest(plan.manifest).objects
    request.report.propose(plan.manifest, objects)
    proposal.print_group(request.group, objects)
    if not profile.data_directories:
        request.report.warn(
            msg("protect.no_data", "no data directory was found; data that is only in memory is lost at each move")
        )
    if plan.addresses is not None:
        plan.addresses.report_site_address_hints(echo)
        ports = service_manifest.udp_ports_without_reply_address(profile)
        if ports and not service_manifest.can_route_replies(plan.addresses):
            request.report.warn(
                msg(
                    "protect.udp_reply_address",
                    "replies from UDP port {port} may not come from the virtual IP; configure the service to listen "
                    "on that address",
                    port=ports[0],
                )
            )
    _check_findings(request, profile)
    if _is_confirmed(request, plan.manifest):
        apply_or_roll_back(
            profile,
            request.group,
            request.timeout,
            lambda: run_with_client(
                lambda cluster: workflow.execute_protect(
                    cluster, plan, request.timeout, inspection.is_listening, print_message
                )
            ),
        )
        _report_result(request)


def _protect_with_module(request: _Request, definition: Module, values: dict[str, str]) -> None:
    profile, group = request.profile, request.group
    needed = profile.prerequisites
    unit_files = {path: value for path, value in needed.identical_files.items() if "/systemd/" in path}
    needed, findings = replace(needed, identical_files=unit_files), Findings(profile.findings.obstacles)
    if values.get("data") == "copies":  # PostgreSQL replicates by itself, and hasys sets its listen_addresses.
        note = msg(
            "protect.postgresql_shared_configuration",
            "the other nodes get this postgresql.conf and pg_hba.conf; their own go to the quarantine if they differ",
        )
        needed, findings = replace(needed, users=(), groups=()), Findings(warnings=(note,))
    _check_findings(request, replace(profile, prerequisites=needed, findings=findings))
    plan = run_with_client(
        lambda cluster: modules.plan_install(
            cluster, definition, group, request.nodes, values, site_addresses=request.site_addresses,
            on_progress=print_message,
        )
    )  # fmt: skip
    plan = replace(plan, manifest=with_display_name(plan.manifest, request.display_name))
    plan = replace(plan, command="hasys protect", display_name=request.display_name)
    manifests = modules.load_manifest(definition, plan.manifest)
    request.report.propose(plan.manifest, manifests.objects, plan.values)
    run_with_client(lambda cluster: workflow.check_manifests(cluster, manifests))
    proposal.print_group(group, manifests.objects)
    for line in plan.warnings:
        request.report.warn(line)
    if plan.addresses is not None:
        plan.addresses.report_site_address_hints(echo)
    if plan.volume is not None:
        print_message(
            msg(
                "cli_module.plan_volume",
                "first: {device} is created on both servers and filled with the contents of {directory} on {node}",
                device=plan.volume.plan.device,
                directory=plan.volume.directory,
                node=plan.nodes[0],
            )
        )
    if not _is_confirmed(request, plan.manifest):
        return

    def install() -> None:
        run_with_client(
            lambda cluster: modules.execute_install(
                cluster, plan, request.timeout, dry_run_first=False, on_progress=print_message, on_warning=warn
            )
        )

    if values.get("data") in ("volume", "disk"):  # The data may have moved, so only the module knows what is safe.
        install()
    else:
        apply_or_roll_back(profile, group, request.timeout, install)
    if definition.notes:
        print_message(localized(templates.render_post_install_notes(definition, plan.values, group)))
    _report_result(request)


def _check_findings(request: _Request, profile: ServiceProfile) -> None:
    """Print the warnings about this node and the others, and refuse if there is an obstacle."""
    others = run_with_client(lambda cluster: workflow.check_other_nodes(cluster, request.nodes, profile.prerequisites))
    obstacles = (*profile.findings.obstacles, *others.obstacles)
    for line in (*profile.findings.warnings, *others.warnings, *(obstacles if request.force else ())):
        request.report.warn(line)
    if obstacles and not request.force:
        request.report.obstacles += obstacles
        summary = msg("protect.obstacles", "nothing was changed; fix the following, then run this command again")
        raise Refused(concat(summary, *(concat("\n", line) for line in obstacles)))


def _is_confirmed(request: _Request, manifest: str) -> bool:
    """State what applying does, and return whether to apply."""
    print_message(
        msg(
            "protect.consequences",
            "{unit} will be disabled on {nodes} and restarted under hasys. The other nodes get the data of {node}, and "
            "keep a backup of the files that this replaces.",
            unit=request.profile.unit,
            nodes=", ".join(request.nodes),
            node=request.nodes[0],
        )
    )
    if not (request.dry_run or request.yes):
        proposal.confirm(default=True)
    if request.out is not None:
        create_and_sync_file(request.out, manifest)
    return not request.dry_run


def apply_or_roll_back(profile: ServiceProfile, group: str, timeout: float, apply: Callable[[], None]) -> None:
    """Call ``apply``. If it fails or is interrupted, return the service to systemd."""
    # The prompt may have waited for long, and a rollback must not delete a group that another user has created since.
    run_with_client(lambda cluster: workflow.check_not_protected(cluster, profile.unit, group))
    unit = profile.unit
    try:
        apply()
    except Superseded:
        raise
    except (HasysError, OSError, KeyboardInterrupt) as error:
        cause = str(error) or msg("protect.interrupted", "interrupted")
        warn(msg("protect.rolling_back", "returning {unit} to systemd", unit=unit))
        try:
            node = run_with_client(
                lambda cluster: finish_despite_cancellation(workflow.roll_back(cluster, profile, group, timeout))
            )
        except HasysError as failure:
            raise Refused(
                msg(
                    "protect.rollback_failed",
                    "{cause}\n{unit} could not be returned to systemd ({error}); run 'hasys unprotect {group}'",
                    cause=cause,
                    unit=unit,
                    error=failure,
                    group=group,
                )
            ) from None
        outcome = msg("protect.rolled_back", "{unit} runs on {node} again, without protection", unit=unit, node=node)
        raise Refused(concat(cause, "\n", outcome)) from None


def report_redundancy(group: str) -> None:
    """Wait briefly for a new group to become redundant, and print the result."""
    if reason := run_with_client(lambda cluster: workflow.wait_for_redundancy(cluster, group)):
        print_message(
            msg(
                "protect.not_redundant_yet",
                "Group {group} is running, but is not redundant yet ({reason}). See 'hasys status {group}'.",
                group=group,
                reason=reason,
            )
        )
    else:
        print_message(msg("protect.redundant", "Group {group} is running and redundant.", group=group))


def _report_result(request: _Request) -> None:
    report_redundancy(request.group)
    if request.address is not None:
        print_message(msg("protect.client_address", "Point the clients at {address}.", address=request.address.ip))
