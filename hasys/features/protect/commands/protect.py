"""The ``hasys protect`` command."""

import os
import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from hasys.cli.cluster_connection import run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.command_table import PROTECT_FORMS
from hasys.cli.commands.module import parameters
from hasys.cli.commands.module.proposal_report import (
    ProposalReport,
    keep_settings_option,
    proposal_options,
    report_proposal,
)
from hasys.cli.commands.new.display_name_option import display_name_option
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.interrupts import multi_step
from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.output_translation import translate
from hasys.cli.site_address_option import site_address_option
from hasys.features.protect.commands import addition, flow, guest, jobs, proposal, selection, storage_choice
from hasys.features.protect.commands.directory_checks import with_directory_obstacles
from hasys.features.protect.commands.proof import proof_options
from hasys.features.protect.commands.request import Request
from hasys.features.protect.commands.terminal import create_session
from hasys.features.protect.steps.guests.libvirt import list_guests
from hasys.features.protect.steps.services import inspection
from hasys.features.protect.steps.services.application_paths import HOMES
from hasys.features.protect.steps.services.candidates import list_candidates
from hasys.features.protect.steps.services.module_choice import (
    ModuleChoice,
    choose_module,
    find_data_outside,
    find_directories_outside,
    is_web_server,
)
from hasys.features.protect.workflow import protect as workflow
from hasys.features.protect.workflow import service_manifest
from hasys.features.protect.workflow.jobs import split_jobs
from hasys.features.protect.workflow.procedures.verification import DRILL, ProofOptions
from hasys.model.coded_messages import msg
from hasys.model.compose import LAYER_PATH
from hasys.model.errors import Refused
from hasys.model.scheduled_jobs import is_job_name
from hasys.model.service_protection import ServiceProfile
from hasys.modules.builtin import builtin_modules
from hasys.node.address import complete_address, list_local_addresses
from hasys.node.programs import show_unit
from hasys.workflows.per_site_virtual_ips import VirtualAddress


class _PathOrJob(click.Path):
    """A real path, or the name of a job, which may be a line of a crontab or a link in /etc/cron.daily."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        name = next(filter(is_job_name, (value, os.path.abspath(value))), None)
        return name or super().convert(value, param, ctx)


_PATH = _PathOrJob(resolve_path=True)
"""A path that is reported for an existing group may exist only on a former Active."""


def _require_paths(added: Sequence[str], skipped: Sequence[str]) -> None:
    """Raise a usage error for a path of a new group that does not exist. A skipped home may be on a Standby only."""
    context, existing = click.get_current_context(), _PathOrJob(exists=True)
    paths = {"added": added, "skipped": [path for path in _only_paths(skipped) if os.path.dirname(path) != HOMES]}
    for option in context.command.params:
        for path in paths.get(option.name or "", ()):
            existing.convert(path, option, context)


def _resolve_skipped(words: Sequence[str], *, prefers_paths: bool = False) -> tuple[str, ...]:
    """Resolve the paths among the arguments of ``--skip``. Any other word names a unit."""

    def resolve(word: str) -> str:
        if LAYER_PATH.match(word) or ("/" not in word and not os.path.exists(word)):
            return word
        if "/" not in word and not prefers_paths and show_unit(f"{word.removesuffix('.service')}.service").is_active:
            raise click.UsageError(
                msg(
                    "protect.ambiguous_skip",
                    "{name} is both a path and a unit; write ./{name} for the path, or change the directory",
                    name=word,
                )
            )
        return str(_PATH.convert(word, None, None))

    return tuple(map(resolve, words))


@click.command(cls=CommandWithForms, forms=PROTECT_FORMS)
@click.argument("unit", nargs=-1)
@click.option(
    "--list", "list_only", is_flag=True, help="Only list this server's unprotected services, applications and guests."
)
@click.option("--address", default="", metavar="ADDRESS", help="Unused address for the clients, such as 192.0.2.120.")
@site_address_option
@click.option(
    "--group",
    default="",
    metavar="NAME",
    help="Name of the new group, or an existing group to add to. Default: the name of the service.",
)
@display_name_option
@click.option(
    "--node", "nodes", multiple=True, metavar="NODE",
    help="Another server that may run the service. Can be repeated. Default: all servers.",
)  # fmt: skip
@click.option(
    "--path", "added", multiple=True, type=_PATH, metavar="PATH",
    help="Also replicate this directory or file, or add this job. Can be repeated. A path implies --no-module.",
)  # fmt: skip
@click.option(
    "--skip", "skipped", multiple=True, metavar="PATH|UNIT",
    help="Leave out this directory, file, unit or job. Can be repeated. A path implies --no-module.",
)  # fmt: skip
@click.option(
    "--set", "settings", multiple=True, metavar="NAME=ANSWER",
    help="Set a parameter of the module. Can be repeated. Without a module, only data=disk or data=directory.",
)  # fmt: skip
@click.option(
    "--merge", "merged", multiple=True, metavar="GROUP", help="Merge this group into --group. Can be repeated."
)
@click.option(
    "--module", metavar="MODULE", expose_value=False,
    help="Use this module instead of inspecting a running service. See 'hasys protect --module --help'.",
)  # fmt: skip
@click.option(
    "--from", metavar="PRODUCT", expose_value=False,
    help="Take over from keepalived, pacemaker or patroni. See 'hasys protect --from --help'.",
)  # fmt: skip
@click.option("--no-module", is_flag=True, help="Build the group from the inspection even if a module fits.")
@keep_settings_option
@click.option("--force", is_flag=True, help="Continue although the inspection has found obstacles.")
@click.option("--dry-run", is_flag=True, help="Inspect, check and show the proposal, without changing anything.")
@click.option(
    "--save-to",
    "out",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Also write the group's manifest to this new file.",
)
@click.option("-y", "--yes", is_flag=True, help="Apply without asking for confirmation.")
@proof_options
@proposal_options
@timeout_option("10m", "until the service is running")
@context_option
@multi_step(on_hangup="interrupt")
def protect(
    unit: Sequence[str], list_only: bool, address: str, elsewhere: Sequence[str], group: str, display_name: str,
    nodes: Sequence[str], added: Sequence[str], skipped: Sequence[str], settings: Sequence[str], no_module: bool,
    force: bool, dry_run: bool, out: Path | None, yes: bool, output: str, expect: str, timeout: float,
    merged: Sequence[str], keep_settings: bool,
    url: str, client: str, proof: str | None,
) -> None:  # fmt: skip
    """Make a running application, systemd service or virtual machine highly available.

    Run this command on the server that has the data. It finds the services that belong with each UNIT, such as PHP and
    a local database, and their ports, users, configuration and data. Without UNIT, it proposes the applications of this
    server. With --yes or --dry-run, a single UNIT is protected alone. A lone service uses a module if one fits.
    Applying the proposal restarts the services once. If that fails, they are returned to systemd.

    UNIT can also name a libvirt guest, which is protected as a whole and keeps its own address.

    This is the recommended way to protect a service. 'hasys unprotect' undoes it. See 'hasys help protect-a-service'.
    """
    if os.geteuid() != 0:
        raise Refused(msg("volume_step.root_required", "this command requires root; run it as root or with sudo"))
    if list_only:
        protected = run_with_client(workflow.read_claims).units
        candidates = [item for item in list_candidates() if item.unit not in protected]
        guests = [name for name in list_guests() if name not in protected]
        proposal.print_candidates(candidates, selection.list_applications(), guests, output)
        return
    if out is not None and out.exists():
        raise Refused(msg("cli_module.file_exists", "{path} already exists; choose another --save-to", path=out))
    if url and client:
        raise click.UsageError(msg("proof.two_requests", "a proof has one request; use either --url or --client"))
    session, proof_settings = create_session(timeout, dry_run=dry_run, yes=yes), ProofOptions(url, proof or "", client)
    with report_proposal(output, expect, dry_run=dry_run) as report:
        describes_new_group = any((address, elsewhere, display_name, nodes, settings, out))
        if group and not describes_new_group and (merged or addition.group_exists(group)):
            skipped = _resolve_skipped(skipped)
            addition.change_group(
                addition.Addition(
                    group, unit, added, skipped, sorted(set(merged)), force, session, report, keep_settings
                ),
                proof_settings,
            )
            return
        if merged:
            raise click.UsageError(
                msg(
                    "group_change.merge_usage", "--merge needs --group, and no option for a new group such as --address"
                )
            )
        if name := guest.find_guest(unit):
            if added or skipped or no_module or url or client:
                raise click.UsageError(
                    msg("guest.usage", "--path, --skip, --no-module, --url and --client do not apply to a guest")
                )
            host_address = str(complete_address(address, list_local_addresses())) if address else ""
            options = (nodes, settings, host_address, elsewhere, display_name, out, force, proof_settings)
            group = group or service_manifest.default_group_name(name)
            guest.protect_guest(guest.GuestRequest(name, group, *options), session, report)
            return
        is_scripted = selection.is_scripted_service(split_jobs(unit)[0], asks=not (yes or dry_run))
        skipped = _resolve_skipped(skipped, prefers_paths=is_scripted)
        _require_paths(added, skipped)
        # Scripts rely on any file to rule out the module, even that of a job.
        names_files = not settings and any(map(os.path.isfile, _only_paths((*added, *skipped))))
        unit, added, added_jobs = jobs.separate_added_jobs(unit, added)
        skipped, skipped_jobs = split_jobs(skipped)
        allows_module = not (no_module or added or _only_paths(skipped) or (is_scripted and names_files))
        storage = settings[0] if tuple(settings) in ((storage_choice.DISK,), (storage_choice.DIRECTORY,)) else ""
        is_alone = is_scripted or (bool(settings) and allows_module)
        if not unit:
            application = selection.choose_application(skipped, may_ask=output != "json")
            unit, group = application.units, group or application.name
        name = group or service_manifest.default_group_name(unit[0])
        profile, selected = _inspect(
            unit, name, nodes, added, skipped, report, force=force, is_alone=is_alone, allows_module=allows_module
        )
        report.units = {part.unit: part.reason for part in profile.parts}
        report.unit, report.ports = profile.unit, list(dict.fromkeys(map(str, profile.listeners)))
        choice = choose_module(profile) if allows_module and not profile.parts else None
        if settings and not storage and choice is None:
            raise click.UsageError(msg("protect.set_without_module", "--set applies only if a module is used"))
        proposal.print_service(profile)
        if storage != storage_choice.DIRECTORY and (storage or not settings):
            # A script keeps the group that it has always got, and a module may remove the inspection's obstacles.
            is_wanted = not (yes or dry_run or expect or settings or (choice and profile.findings.obstacles))
            is_wanted = is_wanted and proof != DRILL and proposal.can_prompt()
            profile = storage_choice.choose_storage(
                profile, name, selected, _only_paths(skipped), report,
                is_wanted=is_wanted, is_required=bool(storage) and choice is None,
            )  # fmt: skip
        if profile.disks:  # A module can mount only an ext4 file system, at the data directory itself.
            choice = None
        if profile.parts:
            profile = with_directory_obstacles(profile, selected[1:])
        virtual_ip = _choose_address(address, profile, is_required=choice is not None)
        request = Request(
            profile,
            name,
            selected,
            virtual_ip,
            elsewhere,
            out,
            force,
            session,
            display_name,
            report,
            skipped,
            added_jobs=added_jobs,
            skipped_jobs=skipped_jobs,
            proof=proof_settings,
            keeps_settings=keep_settings,
        )
        if choice and (values := _resolve_module_values(request, choice, settings, is_alone=is_alone)) is not None:
            flow.protect_with_module(request, builtin_modules()[choice.name], values)
        else:
            flow.protect_without_module(request)


def _inspect(
    units: Sequence[str],
    group: str,
    nodes: Sequence[str],
    added: Sequence[str],
    skipped: Sequence[str],
    report: ProposalReport,
    *,
    force: bool,
    is_alone: bool,
    allows_module: bool,
) -> tuple[ServiceProfile, list[str]]:
    """Return the profile of an application or service that is not protected yet, and the nodes of its group."""
    local_node, claims = local_node_name(), run_with_client(workflow.read_claims)
    found = selection.find_units(units, group, skipped, claims, report, force=force, is_alone=is_alone)
    selected = run_with_client(lambda cluster: workflow.select_nodes(cluster, local_node, nodes))
    # A second data directory would cost a web server its module.
    keeps_module = is_alone and allows_module and all(map(is_web_server, found.names))
    profile = inspection.inspect_units(
        found.units,
        local_node,
        added,
        _only_paths(skipped),
        claims.paths,
        left_out=selection.find_skipped_units(skipped),
        adds_found_data=not keeps_module,
    )
    return replace(profile, linked_units=(*found.protected, *found.omitted)), selected


def _only_paths(skipped: Sequence[str]) -> list[str]:
    return [word for word in skipped if word.startswith("/")]


def _resolve_module_values(
    request: Request, choice: ModuleChoice, settings: Sequence[str], *, is_alone: bool
) -> dict[str, str] | None:
    """Return the parameters of the module, or None if the module would leave some of the service's data behind."""
    definition = builtin_modules()[choice.name]
    given = parameters.parse_set_arguments(settings, definition)
    explicit = {"address": str(request.address), **choice.values, **given}
    values = parameters.resolve_values(definition, explicit, {}, request.group, interactive=False)
    outside = find_data_outside(request.profile, values["folder"]) if "folder" in values else []
    left = find_directories_outside(request.profile, choice)
    for path in (*outside[:1], *left):
        request.report.warn(
            msg(
                "protect.data_outside_module",
                "the module {module} would not replicate {path}",
                module=definition.name,
                path=path,
            )
        )
    if left and choice.name == "website" and not is_alone:
        return None
    if not outside or (settings and request.force):
        if left:
            options = (word for path in left for word in ("--path", path))
            request.report.warn(
                msg(
                    "protect.add_directories",
                    "to replicate {paths} too, use --no-module, or run this afterwards:\n  {command}",
                    paths=", ".join(left),
                    command=shlex.join(["hasys", "protect", "--group", request.group, *options]),
                )
            )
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
