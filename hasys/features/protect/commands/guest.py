"""Build, check and print the proposal of ``hasys protect`` for a libvirt guest, and carry it out."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.api.schema.node_steps import service_steps
from hasys.cli.commands.module import parameters
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.commands.new.display_name_option import with_display_name
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.output.printing import print_message
from hasys.features.protect.commands import flow, proposal
from hasys.features.protect.commands.proof import plan_guest_proof
from hasys.features.protect.steps.guests import hardware, libvirt
from hasys.features.protect.steps.guests.host import check_host
from hasys.features.protect.steps.guests.inspection import Guest, count_bytes_to_transfer, inspect_guest
from hasys.features.protect.steps.services.generated import offers
from hasys.features.protect.workflow import guests
from hasys.features.protect.workflow import protect as workflow
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.verification import ProofOptions, verify
from hasys.model.coded_messages import concat, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import Refused
from hasys.model.guests import MODULE, GuestMove, HostReport
from hasys.model.service_protection import Findings
from hasys.modules.builtin import builtin_modules
from hasys.node.programs import show_unit
from hasys.workflows.installation import modules
from hasys.workflows.node_calls import call_step

WRITE_MODE = "WriteBack"
"""Only a flush waits for the other nodes. A guest relies on nothing else, as with a disk that has a cache."""
_LARGE_BYTES = 100 << 20


@dataclass(frozen=True, slots=True)
class GuestRequest:
    """The options of one invocation."""

    name: str
    group: str
    nodes: Sequence[str]
    settings: Sequence[str]
    address: str
    site_addresses: Sequence[str]
    display_name: str
    out: Path | None
    force: bool
    proof: ProofOptions


def find_guest(words: Sequence[str]) -> str:
    """Return the guest that the arguments name, or "". A running service of the same name takes precedence."""
    if len(words) != 1 or words[0] not in libvirt.list_guests("--all"):
        return ""
    return "" if show_unit(f"{words[0]}.service").is_active or offers.resolve(words[0]) else words[0]


def protect_guest(request: GuestRequest, session: Session, report: ProposalReport) -> None:
    """Propose a group of the module ``kvm``, and create it once the user agrees."""
    module, name, group = builtin_modules()[MODULE], request.name, request.group
    given = parameters.parse_set_arguments(request.settings, module)
    if given.get("data", "directory") != "directory" or given.get("domain", name) != name:
        raise Refused(msg("guest.use_module", "for other storage or another guest, run 'hasys protect --module kvm'"))
    session.run(lambda cluster: workflow.check_not_protected(cluster, name, group))
    nodes = session.run(lambda cluster: workflow.select_nodes(cluster, local_node_name(), request.nodes))
    session.run(lambda cluster: guests.check_libvirt(cluster, module, name, nodes))
    guest = inspect_guest(name, given.get("folder", ""))
    others = {node: _check_node(session, node, guest) for node in nodes[1:]}
    adjustments = _adjust_hardware(guest, others, migrates=given.get("move") != "restart")
    explicit = {**_detect_values(guest, adjustments, request.address), **given, "folder": guest.needs.folder}
    if not explicit.get("port") and "guest-address" not in given:
        del explicit["guest-address"]
    values = parameters.resolve_values(module, explicit, {}, group, interactive=False)
    site_warnings = session.run(lambda cluster: guests.warn_of_other_sites(cluster, nodes))
    findings = guest.findings + Findings(warnings=(*_warn_of_gaps(guest, values), *site_warnings))
    findings = sum((other.findings.on_node(node) for node, other in others.items()), findings)
    findings = sum((item.findings for item in adjustments), findings)
    report.unit, report.ports = name, [f"{values['port']}/tcp"] if values["port"] else []
    flow.report_findings(report, findings, force=request.force)

    edits = (*guest.edits, *(edit for item in adjustments for edit in item.edits))
    move = GuestMove(name, nodes[0], guest.needs.folder, values["tpm-folder"], tuple(guest.files), edits)
    plan = session.run(lambda cluster: guests.plan(cluster, module, move, group, nodes, values, request.site_addresses))
    manifest = with_display_name(plan.manifest, request.display_name)
    plan = replace(plan, manifest=manifest, display_name=request.display_name)
    objects = modules.load_manifest(module, manifest).objects
    report.propose(manifest, objects, plan.values)
    session.run(lambda cluster: modules.validate_plan(cluster, plan, session.timeout))
    proposal.print_group(group, objects)
    report.effects = list(_describe_effects(guest, nodes, values, adjustments))
    for line in report.effects:
        print_message(concat("- ", line))
    for line in plan.warnings:
        report.warn(line)
    proof = plan_guest_proof(group, name, request.proof, report, has_agent=values["agent"] == "yes")
    report.seal([repr(move)])
    is_confirmed = session.is_confirmed(default=True)
    flow.save_manifest(request.out, manifest)
    if is_confirmed:
        session.on_progress(msg("guest.restarting", "restarting {guest} in group {group}", guest=name, group=group))
        session.run(
            lambda cluster: modules.execute_install(
                cluster, plan, session.timeout, on_progress=session.on_progress, on_warning=session.on_warning
            )
        )
        verify(session, group, proof)
        flow.make_offers(session, group, objects)


def _check_node(session: Session, node: str, guest: Guest) -> HostReport:
    return session.run(lambda cluster: call_step(cluster, node, service_steps.check_guest_host(guest.needs)))


def _adjust_hardware(guest: Guest, reports: Mapping[str, HostReport], *, migrates: bool) -> list[hardware.Adjustment]:
    own = check_host(guest.needs)
    others = {node: report for node, report in reports.items() if report.machine_types}  # The rest has no hypervisor.
    return [
        hardware.adjust_processor(guest.definition, guest.needs, own, others, migrates=migrates),
        hardware.adjust_machine_type(guest.definition, own, others),
    ]


def _detect_values(guest: Guest, adjustments: Sequence[hardware.Adjustment], address: str) -> dict[str, str]:
    must_restart = any(item.must_restart for item in adjustments)
    return {
        "domain": guest.needs.name,
        "address": address,
        "data": "directory",
        "write-mode": WRITE_MODE,
        "tpm-folder": guest.tpm_directory,
        "move": "restart" if must_restart else "save" if guest.tpm_directory else "live",
        "agent": "yes" if guest.has_agent else "no",
        "port": str(guest.port or ""),
        "guest-address": guest.address,
    }


def _warn_of_gaps(guest: Guest, values: Mapping[str, str]) -> Iterator[str]:
    if not guest.has_agent:
        yield msg(
            "guest.no_agent",
            "the QEMU guest agent does not answer, so a crashed guest is not restarted, backups are as after a power "
            "loss, and there is no proof; see 'hasys help vms-and-containers'",
        )
    if not values["port"] and guest.definition.find("devices/interface[@type='direct']") is not None:
        yield msg(
            "guest.macvtap", "no port of the guest is watched, because a host cannot reach its guest over macvtap"
        )
    elif not values["port"]:
        yield msg(
            "guest.no_port",
            "found no port of the guest to watch; name one with --set port=PORT --set guest-address=ADDRESS",
        )


def _describe_effects(
    guest: Guest, nodes: Sequence[str], values: Mapping[str, str], adjustments: Sequence[hardware.Adjustment]
) -> Iterator[str]:
    yield msg(
        "guest.effect_restart",
        "{guest} shuts down once, and boots under hasys with the same addresses. If it ignores the shutdown for 4 "
        "minutes, its power is cut.",
        guest=guest.needs.name,
    )
    for file in guest.files:
        source, target = file.source, file.target
        if file.is_copy:
            yield msg("guest.effect_copy", t"{source} is copied to {target}.")
        elif (size := count_bytes_to_transfer(file)) >= _LARGE_BYTES:
            yield msg(
                "guest.effect_transfer",
                "{source} moves to {target}, on another file system. The guest is down while {size} is copied and "
                "compared.",
                size=format_bytes(size),
                source=source,
                target=target,
            )
        else:
            yield msg("guest.effect_move", t"{source} moves to {target}.")
    if nodes[1:]:
        yield msg(
            "guest.effect_replicas",
            "{paths}: replicated to {nodes}, where different files are quarantined, not deleted.",
            paths=", ".join(filter(None, (values["folder"], values["tpm-folder"]))),
            nodes=", ".join(nodes[1:]),
        )
    if guest.has_unsafe_cache:
        yield msg("guest.effect_cache", "The disk cache 'unsafe' ignores the guest's flushes, and becomes 'writeback'.")
    yield from filter(None, (item.sentence for item in adjustments))
    if values["move"] == "live":
        yield msg("guest.effect_live", "A planned move is a live migration.")
    elif values["move"] == "save":
        yield msg(
            "guest.effect_save",
            "A planned move pauses the guest while its memory is saved and restored. A guest with a TPM cannot "
            "migrate live.",
        )
