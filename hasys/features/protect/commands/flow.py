"""Build, check and print the proposal of ``hasys protect`` for a new group, and pass it to its procedure."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.commands.module.sources import localized
from hasys.cli.commands.new.display_name_option import with_display_name
from hasys.cli.feature_table import NEW_GROUP_OFFERS
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import echo
from hasys.comparison.machine import Machine
from hasys.features.protect.commands import jobs, proposal
from hasys.features.protect.commands.durability import plan_settings
from hasys.features.protect.commands.local_parts import with_local_parts
from hasys.features.protect.commands.proof import plan_proof
from hasys.features.protect.commands.request import Request
from hasys.features.protect.commands.standbys import propose_standbys
from hasys.features.protect.steps.proof.client_request import find_client_files
from hasys.features.protect.steps.services import inspection
from hasys.features.protect.workflow import protect as workflow
from hasys.features.protect.workflow import service_manifest
from hasys.features.protect.workflow.jobs import extend_manifest
from hasys.features.protect.workflow.preparation import derive_needs
from hasys.features.protect.workflow.procedures.new_group import NewGroup, create_from_inspection, create_from_module
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.standbys import Standbys
from hasys.features.protect.workflow.procedures.verification import NONE, ProofPlan
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.service_protection import Findings, ServiceProfile
from hasys.modules import templates
from hasys.modules.definition import Module
from hasys.util.features import find_all
from hasys.util.files import create_and_sync_file
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation import modules


def protect_without_module(request: Request) -> None:
    """Build the group from the inspection."""
    profile = request.profile
    points = [disk.mount_point for disk in profile.disks]
    request = jobs.plan_jobs(request, (*profile.directories, *points, *(file.path for file in profile.files)))
    plan = run_with_client(
        lambda cluster: workflow.plan_protect(
            cluster, profile, request.group, request.nodes, request.address, request.site_addresses
        )
    )
    plan = replace(plan, manifest=_complete_manifest(plan.manifest, request), jobs=request.jobs)
    objects = workflow.load_manifest(plan.manifest).objects
    request.report.propose(plan.manifest, objects)
    proposal.print_group(request.group, objects)
    for point in points:
        plan_text = msg(
            "protect_disk.plan",
            "All nodes reach the disk of {path}, so hasys neither replicates nor backs it up. The whole file system "
            "will be mounted only on the Active, and commented out in /etc/fstab on every node. To replicate the data "
            "instead, use '--no-module --set data=directory'.",
            path=point,
        )
        print_message(plan_text)
    if not (profile.data_directories or points):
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
    standbys = _check_findings(request, profile, objects)
    new_group = _complete_proposal(request, plan.manifest, objects, standbys)
    create_from_inspection(request.session, new_group, plan, inspection.is_listening)
    make_offers(request.session, request.group, objects)


def protect_with_module(request: Request, definition: Module, values: dict[str, str]) -> None:
    """Build the group of a lone service from its module."""
    profile, group = request.profile, request.group
    folder = [values["folder"]] if "folder" in values else profile.data_directories
    request = jobs.plan_jobs(request, (*profile.config_directories, *folder))
    needed = profile.prerequisites
    unit_files = {path: value for path, value in needed.identical_files.items() if "/systemd/" in path}
    needed, findings = replace(needed, identical_files=unit_files), Findings(profile.findings.obstacles)
    if (
        is_streaming := values.get("data") == "copies"
    ):  # PostgreSQL replicates by itself, and hasys sets its listen_addresses.
        note = msg(
            "protect.postgresql_shared_configuration",
            "the other nodes get this postgresql.conf and pg_hba.conf; their own go to the quarantine if they differ",
        )
        needed, findings = replace(needed, users=(), groups=()), Findings(warnings=(note,))
    if findings.obstacles and not request.force:  # The module's own checks would report only one of them.
        report_findings(request.report, findings, force=False)
    try:
        plan, refusal = _plan_module(request, definition, values), None
    except Refused as error:  # The preparation may install what another node lacks.
        plan, refusal = _plan_module(request, definition, values, is_provisional=True), error
    manifests = modules.load_manifest(definition, plan.manifest)
    request.report.propose(plan.manifest, manifests.objects, plan.values)
    run_with_client(lambda cluster: workflow.check_manifests(cluster, manifests))
    proposal.print_group(group, manifests.objects)
    standbys = _check_findings(request, replace(profile, prerequisites=needed, findings=findings), manifests.objects)
    if refusal is not None and not standbys.has_work:
        raise refusal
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

    def print_notes(installed: modules.InstallPlan) -> None:
        if definition.notes:
            print_message(localized(templates.render_post_install_notes(definition, installed.values, group)))

    new_group = _complete_proposal(request, plan.manifest, manifests.objects, standbys, is_streaming=is_streaming)
    plan_again = None if refusal is None else partial(_plan_module, request, definition, values)
    create_from_module(request.session, new_group, plan, plan_again, print_notes)
    make_offers(request.session, request.group, manifests.objects)


def _plan_module(
    request: Request, definition: Module, values: dict[str, str], *, is_provisional: bool = False
) -> modules.InstallPlan:
    plan = run_with_client(
        lambda cluster: modules.plan_install(
            cluster, definition, request.group, request.nodes, values, site_addresses=request.site_addresses,
            is_provisional=is_provisional, on_progress=print_message,
        )
    )  # fmt: skip
    manifest = _complete_manifest(plan.manifest, request)
    return replace(plan, manifest=manifest, command="hasys protect", display_name=request.display_name)


def _complete_manifest(manifest: str, request: Request) -> str:
    named = with_display_name(manifest, request.display_name)
    return with_local_parts(named, request.skipped, request.profile.linked_units)


def _check_findings(request: Request, profile: ServiceProfile, objects: Sequence[pb.Object]) -> Standbys:
    """Print the plans for the other nodes and the warnings about all, and refuse if there is an obstacle."""
    needs = derive_needs(request.group, profile.prerequisites, objects, request.jobs, request.skipped)
    client_files, _ = find_client_files(request.proof.client, Machine())
    needs = replace(needs, paths=(*needs.paths, *client_files))
    standbys = propose_standbys(request.session, needs, profile.prerequisites, request.nodes, request.report)
    report_findings(request.report, profile.findings + standbys.findings, force=request.force)
    return standbys


def report_findings(report: ProposalReport, findings: Findings, *, force: bool) -> None:
    """Print the warnings, and refuse if there is an obstacle."""
    obstacles = findings.obstacles
    for line in (*findings.warnings, *(obstacles if force else ())):
        report.warn(line)
    if obstacles and not force:
        report.obstacles += obstacles
        report.fixes += findings.fixes
        summary = msg("protect.obstacles", "nothing was changed; fix the following, then run this command again")
        raise Refused(concat(summary, *(concat("\n", line) for line in obstacles)))


def _plan_proof(request: Request, objects: Sequence[pb.Object]) -> ProofPlan | None:
    profile = request.profile
    listeners = [*profile.listeners, *(listener for part in profile.parts for listener in part.listeners)]
    options = request.proof
    if profile.linked_units and not options.method:  # A drill would wait minutes for the units that the group lacks.
        options = replace(options, method=NONE)
    return plan_proof(request.group, objects, profile.units, listeners, options, request.report)


def _complete_proposal(
    request: Request, manifest: str, objects: Sequence[pb.Object], standbys: Standbys, *, is_streaming: bool = False
) -> NewGroup:
    """Plan the changes of settings and the proof, and state what applying does."""
    settings = plan_settings(
        request.profile.units, objects, request.report, keeps_settings=request.keeps_settings,
        is_streaming=is_streaming,
    )  # fmt: skip
    proof = _plan_proof(request, objects)
    jobs.print_jobs(request.jobs, request.report)
    request.report.seal(plan.fingerprint for plan in standbys.plans if plan.has_work)
    print_message(
        msg(
            "protect.consequences",
            "{unit} will be disabled on {nodes} and restarted under hasys. The other nodes get the data of {node}, and "
            "keep a backup of the files that this replaces.",
            unit=", ".join(request.profile.units),
            nodes=", ".join(request.nodes),
            node=request.nodes[0],
        )
    )
    save = partial(save_manifest, request.out, extend_manifest(manifest, request.group, request.jobs))
    return NewGroup(request.group, request.profile, request.address, request.jobs, standbys, proof, save, settings)


def save_manifest(path: Path | None, manifest: str) -> None:
    if path is not None:
        create_and_sync_file(path, manifest)


def make_offers(session: Session, group: str, objects: Sequence[pb.Object]) -> None:
    if not session.dry_run:
        for offer in find_all(NEW_GROUP_OFFERS):
            offer(group, objects, not session.yes)
