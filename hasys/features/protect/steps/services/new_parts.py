"""Inspect the units and paths of this machine that are added to an existing group."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from hasys.features.protect.steps.services import inspection
from hasys.features.protect.steps.services.discovery import discover
from hasys.features.protect.steps.services.generated import offers
from hasys.features.protect.steps.services.job_search import find_jobs, scope_of
from hasys.features.protect.steps.services.module_choice import find_postgresql_directory
from hasys.features.protect.steps.services.service_survey import survey_services
from hasys.features.protect.workflow.protect import Claims
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import Findings, ServiceProfile
from hasys.model.unit_status import UnitStatus
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref


def inspect(
    names: Sequence[str], paths: Sequence[str], skipped: Sequence[str], node: str, group: str, layout: Layout,
    claims: Claims,
) -> ServiceProfile:  # fmt: skip
    """Describe the named units, those that they need, and the paths. Raises :class:`Refused`.

    ``layout`` has the group and those that are merged into it.
    """
    own, spec = layouts.mount_points(layout), layout[group_ref(group)].group.spec
    foreign = {path: owner for path, owner in claims.paths.items() if path not in own}
    for path in paths:
        for other, owner in foreign.items():
            if is_within(path, other) or is_within(other, path):
                raise Refused(_describe_owned(other, owner, group))
    paths = [path for path in paths if not any(is_within(path, root) for root in own)]
    if not names:
        return inspection.inspect_paths(paths, node, skipped)
    statuses = (status for name in names for status in offers.resolve(name) or [_resolve(name, group, claims)])
    named = list({status["Id"]: status for status in statuses}.values())
    left_out = {*skipped, *spec.local_units} - {status["Id"] for status in named}
    application = discover(named, left_out, claims.units)
    local = [p for p in (*skipped, *spec.local_paths) if p.startswith("/") and p not in paths]
    siblings = [unit for unit, owner in claims.units.items() if group_ref(owner) in layout]
    outsiders = [name for name in left_out if "/" not in name]
    profile = inspection.inspect_units(
        application.units,
        node,
        paths,
        local,
        foreign,
        joins_group=True,
        own_paths=own,
        siblings=siblings,
        left_out=outsiders,
    )
    linked = {unit: owner for unit, owner in application.protected.items() if group_ref(owner) not in layout}
    outside = [_describe_owned(unit, owner, group) for unit, owner in linked.items()]
    obstacles = (*application.obstacles, *profile.findings.obstacles)
    warnings = (*outside, *application.warnings, *profile.findings.warnings)
    return replace(profile, findings=Findings(obstacles, warnings), linked_units=tuple(linked))


def _resolve(name: str, group: str, claims: Claims) -> UnitStatus:
    def check(status: UnitStatus) -> UnitStatus:
        unit = status["Id"]
        owner = claims.units.get(unit) or claims.units.get(find_postgresql_directory(unit))
        if owner == group:
            raise Refused(
                msg("protect.already_protected", t"group {group} already protects {unit}; see 'hasys status {group}'")
            )
        if owner:
            raise Refused(_describe_owned(unit, owner, group))
        return status

    return check(inspection.find_running_unit(check(inspection.resolve_unit(name))))


def _describe_owned(name: str, owner: str, group: str) -> str:
    return msg(
        "group_change.owned_by_other",
        "group {other} already protects {name}; to let both groups move together, run 'hasys protect --group {group} "
        "--merge {other}'",
        other=owner,
        name=name,
        group=group,
    )


def find_new_jobs(
    profile: ServiceProfile, added: Sequence[str], skipped: Sequence[str], group: str, known: Collection[str]
) -> JobPlan:
    """Return the plan for the named jobs and for those of the new parts, without the ``known`` ones."""
    has_parts = bool(profile.parts or profile.directories)
    if not (has_parts or added or skipped):
        return JobPlan()
    scope = replace(scope_of(profile, profile.directories), units=tuple(part.unit for part in profile.parts))
    plan = find_jobs(scope, added, skipped, only_added=not has_parts, group=group)
    taken = tuple(job for job in plan.taken if job.name not in known)
    # The user has decided on the server's other jobs when the group was created.
    return replace(plan, taken=taken, left=(), ignored=tuple(skipped))


def find_uses(units: Collection[str]) -> dict[str, tuple[str, ...]]:
    """Return, for each of the units that run on this machine, those that must start before it."""
    graph = survey_services([]).graph
    running = [unit for unit in units if unit in graph.services]
    return dict(graph.find_start_order(running, graph.find_front(running))) if running else {}
