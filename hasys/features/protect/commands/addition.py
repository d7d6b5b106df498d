"""The proposal of ``hasys protect`` for an existing group: add units, jobs and paths, ignore some, or merge groups."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from hasys.api.schema.kinds import Ref
from hasys.api.schema.local_paths import remove_local_paths
from hasys.api.schema.node_steps import schedule_steps
from hasys.api.schema.render import to_yaml
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.commands.new.replicated_postgresql import local_node_name
from hasys.cli.output.printing import print_message
from hasys.features.protect.commands import data_origin, jobs, later_proof, selection
from hasys.features.protect.commands.durability import plan_settings
from hasys.features.protect.commands.standbys import propose_standbys
from hasys.features.protect.steps.services import new_parts, path_changes
from hasys.features.protect.steps.services.application_paths import HOMES
from hasys.features.protect.workflow import protect as workflow
from hasys.features.protect.workflow import service_manifest
from hasys.features.protect.workflow.group_change import checks, effects
from hasys.features.protect.workflow.group_change.editor import GroupEditor, part_skipped_error
from hasys.features.protect.workflow.group_change.transition import GroupChange, holder_of
from hasys.features.protect.workflow.jobs import split_jobs
from hasys.features.protect.workflow.preparation import derive_needs
from hasys.features.protect.workflow.procedures.existing_group import ChangePlan, change_and_prove, resolve_interrupted
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.standbys import Standbys
from hasys.features.protect.workflow.procedures.verification import ProofOptions
from hasys.model.coded_messages import concat, msg
from hasys.model.compose import LAYER_PATH
from hasys.model.errors import Refused
from hasys.model.group_change import PathCheck
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import Findings, ServiceProfile
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref
from hasys.workflows.new_services.directory import allows_split_brain
from hasys.workflows.node_calls import call_step


@dataclass(frozen=True, slots=True)
class Addition:
    """The options of one invocation."""

    group: str
    units: Sequence[str]
    paths: Sequence[str]
    skipped: Sequence[str]
    merged: Sequence[str]
    force: bool
    session: Session
    report: ProposalReport
    keeps_settings: bool = False
    added_jobs: Sequence[str] = ()
    skipped_jobs: Sequence[str] = ()


def group_exists(name: str) -> bool:
    groups = run_with_client(lambda cluster: cluster.list("Group")).objects
    return any(obj.group.metadata.name == name for obj in groups)


def change_group(request: Addition, options: ProofOptions) -> None:
    """Change or prove the group. If the request asks for neither, resolve an interrupted change."""
    session, group, report = request.session, request.group, request.report
    has_parts = any((request.units, request.paths, request.skipped, request.merged))
    if not (has_parts or options.is_requested):
        report.effects = [resolve_interrupted(session, group)]
        return
    change_and_prove(
        session,
        group,
        partial(_plan_change, request) if has_parts else None,
        partial(later_proof.plan_proof, group, options, report),
        is_proof_requested=options.is_requested,
        adds_units=bool(request.units or request.merged),
    )


def _plan_change(request: Addition) -> ChangePlan | None:
    """Print and return the plan, or None if the group already has everything."""
    group, node = request.group, local_node_name()
    stored = run_with_client(lambda cluster: checks.fetch_changeable(cluster, group, request.merged))
    before, claims = layouts.layout_of(stored.values()), run_with_client(workflow.read_claims)
    request = _classify_words(request)
    data_origin.check_present(request.paths, layouts.node_names(before), node)
    profile = new_parts.inspect(request.units, request.paths, request.skipped, node, group, before, claims)
    sockets = {part.unit: part.sockets for part in profile.parts}
    job_plan, gained_jobs = _plan_jobs(request, stored, profile)
    change = GroupChange(group, node, before, _edit(request, stored, profile, job_plan), sockets, jobs=gained_jobs)
    if change.after == before and not gained_jobs:
        request.report.effects = [msg("group_change.nothing_to_do", t"{group} already has this; nothing was changed")]
        print_message(request.report.effects[0])
        return None
    run_with_client(lambda cluster: checks.check_change(cluster, change))
    obstacles = data_origin.check_origin(change, stored, request.paths)
    _print_plan(request, change, stored, profile)
    jobs.print_jobs(job_plan, request.report)
    standbys = _plan_standbys(request, change, profile, job_plan)
    _check_findings(
        request, change, profile, replace(standbys.findings, obstacles=(*obstacles, *standbys.findings.obstacles))
    )
    units, objects = [part.unit for part in profile.parts], list(change.after.values())
    settings = plan_settings(units, objects, request.report, keeps_settings=request.keeps_settings)
    request.report.seal(plan.fingerprint for plan in standbys.plans if plan.has_work)
    edit_again = partial(_edit, request, stored, profile, job_plan)
    return ChangePlan(change, standbys, job_plan, edit_again, profile.data_links, settings)


def _classify_words(request: Addition) -> Addition:
    """Separate the jobs from the units and paths, and complete the names of the skipped units."""
    (units, timers), (paths, files) = split_jobs(request.units), split_jobs(request.paths)
    skipped, skipped_jobs = split_jobs(request.skipped)
    skipped = [*(word for word in skipped if "/" in word), *selection.find_skipped_units(skipped)]
    return replace(
        request, units=units, paths=paths, skipped=skipped, added_jobs=timers + files, skipped_jobs=skipped_jobs
    )


def _plan_jobs(
    request: Addition, stored: Mapping[Ref, pb.Object], profile: ServiceProfile
) -> tuple[JobPlan, dict[str, tuple[str, ...]]]:
    """Return the plan for the jobs of the new parts, and all jobs that the group gains by their former group."""

    def list_names(group: str) -> tuple[str, ...]:
        step = schedule_steps.list_names(group)
        return tuple(run_with_client(lambda cluster: call_step(cluster, holder_of(stored, group), step)))

    specs = {ref.group: obj.scheduled_jobs.spec for ref, obj in stored.items() if obj.HasField("scheduled_jobs")}
    gained = {group: list_names(group) for group in specs}
    own = {*gained.pop(request.group, ()), *specs.get(request.group, pb.ScheduledJobsSpec()).files}
    if refused := own.intersection(request.skipped_jobs):
        raise part_skipped_error(request.group, "--unit", min(refused))
    known = own | ({name for spec in specs.values() for name in spec.ignored} - {*request.added_jobs})
    plan = new_parts.find_new_jobs(profile, request.added_jobs, request.skipped_jobs, request.group, known)
    return plan, gained | ({"": tuple(plan.names)} if plan.taken else {})


def _edit(request: Addition, stored: Mapping[Ref, pb.Object], profile: ServiceProfile, job_plan: JobPlan) -> Layout:
    """Return the layout after the change."""
    group, node = request.group, profile.prerequisites.source
    # A database would inherit the replica record of a deleted one that had its name.
    editor = GroupEditor(layouts.layout_of(stored.values()), group, stored[group_ref(group)].group.status.copies)
    for other in request.merged:
        editor.merge(other)
    both_may_write = run_with_client(allows_split_brain)
    manifest = service_manifest.render_parts(
        profile, group, node, has_address=editor.has_address, both_may_write=both_may_write
    )
    editor.add(workflow.load_manifest(manifest).objects)
    editor.link(profile.linked_units)
    for path in request.paths:
        editor.include(path)
    remove_local_paths(editor.spec, request.paths)
    for name in request.skipped:
        if LAYER_PATH.match(name) and not any(part.runs_in for part in profile.parts):
            raise Refused(
                msg(
                    "group_change.skips_layer",
                    t"{name} can be skipped only when its project is added; find its key with 'hasys doctor diff "
                    t"{group}', and run 'hasys doctor diff {group} --accept KEY'",
                )
            )
        editor.ignore(name)
    if job_plan.taken or job_plan.ignored:
        editor.add_jobs(job_plan)
    return editor.finish(new_parts.find_uses(layouts.units(editor.layout)) if profile.parts or request.merged else {})


def _print_plan(
    request: Addition, change: GroupChange, stored: Mapping[Ref, pb.Object], profile: ServiceProfile
) -> None:
    report, objects = request.report, [change.after[ref] for ref in sorted(change.after)]
    report.units = {part.unit: part.reason for part in profile.parts}
    report.effects = effects.describe_effects(change, stored)
    report.restart_on = change.holder if layouts.needs_restart(change.before, change.after) else ""
    report.propose("".join((*report.effects, *(to_yaml(obj, status=False) for obj in objects))), objects)
    print_message(msg("group_change.plan", t"Proposed change of group {request.group}:"))
    for line in (*(concat(unit, ": ", reason) for unit, reason in report.units.items()), *report.effects):
        print_message(concat("  ", line))


def _plan_standbys(request: Addition, change: GroupChange, profile: ServiceProfile, job_plan: JobPlan) -> Standbys:
    """Print what the other nodes need for the new parts."""
    needed = profile.prerequisites
    needs = derive_needs(request.group, needed, list(change.after.values()), job_plan, request.skipped)
    needs = replace(needs, units=tuple(part.unit for part in profile.parts), databases=())
    has_needs = needs.units or needs.users or needs.groups or needs.jobs
    nodes = layouts.node_names(change.after) if has_needs else ()
    return propose_standbys(request.session, needs, needed, nodes, request.report)


def _check_findings(request: Addition, change: GroupChange, profile: ServiceProfile, known: Findings) -> None:
    """Print the warnings, and refuse if there is an obstacle."""
    paths = [p for p in effects.gained_paths(change.before, change.after) if p in layouts.mount_points(change.after)]
    local = [os.path.basename(path) for path in profile.excluded if os.path.dirname(path) == HOMES]
    homes = (*os.listdir(HOMES), *local) if HOMES in paths else ()
    check = PathCheck(tuple(paths), size=path_changes.measure(paths, profile.excluded), homes=homes)
    obstacles = [*known.obstacles, *profile.findings.obstacles]
    obstacles += run_with_client(lambda cluster: checks.check_new_paths(cluster, change, check))
    warnings = run_with_client(lambda cluster: checks.find_changed_roles(cluster, request.group, request.merged))
    if ports := service_manifest.udp_ports_without_reply_address(profile):
        warnings.append(
            msg(
                "protect.udp_reply_address",
                "replies from UDP port {port} may not come from the virtual IP; configure the service to listen "
                "on that address",
                port=ports[0],
            )
        )
    for line in (*profile.findings.warnings, *known.warnings, *warnings, *(obstacles if request.force else ())):
        request.report.warn(line)
    if obstacles and not request.force:
        request.report.obstacles += obstacles
        request.report.fixes += known.fixes
        summary = msg("protect.obstacles", "nothing was changed; fix the following, then run this command again")
        raise Refused(concat(summary, *(concat("\n", line) for line in obstacles)))
