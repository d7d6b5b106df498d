"""Remove some parts from a group: check, report the plan, confirm, and change the group."""

import posixpath
import shlex
from collections.abc import Sequence

from hasys.api.schema.kinds.scheduled_jobs import list_sources
from hasys.api.schema.local_paths import add_local_paths
from hasys.api.schema.monitor_validation import monitor_type
from hasys.api.schema.node_steps import group_change_steps, service_steps
from hasys.features.protect.workflow.group_change import checks, effects, execution
from hasys.features.protect.workflow.group_change.editor import GroupEditor
from hasys.features.protect.workflow.group_change.transition import GroupChange, holder_of
from hasys.features.protect.workflow.jobs import remove_jobs, split_jobs
from hasys.features.protect.workflow.procedures.session import Session
from hasys.model.coded_messages import concat, msg, verbatim
from hasys.model.errors import NotFound, Refused
from hasys.model.scheduled_jobs import source_of
from hasys.v1 import monitors_pb2 as mpb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout
from hasys.workflows.installation.rollback import SERVICE_KINDS
from hasys.workflows.node_calls import call_step


def remove_parts(session: Session, group: str, names: Sequence[str], paths: Sequence[str]) -> None:
    """Return units and jobs to the node that has the data, and stop replicating paths."""
    (names, timers), (paths, files) = split_jobs(names), split_jobs(paths)
    if relative := [path for path in paths if not posixpath.isabs(path)]:
        raise Refused(
            msg("group_change.relative_path", "--path needs an absolute path, not {path!r}", path=relative[0])
        )
    stored = session.run(lambda cluster: checks.fetch_changeable(cluster, group))
    before = layouts.layout_of(stored.values())
    units, paths = [_find_unit(before, group, name) for name in names], sorted(set(map(posixpath.normpath, paths)))
    change = GroupChange(group, holder_of(stored, group), before, _remove(before, group, units, paths))
    session.run(lambda cluster: checks.check_change(cluster, change))
    change.sockets = {
        unit: _read_sockets(session, change.holder, unit) for unit in layouts.added_units(change.after, before)
    }
    _check_remaining_paths(session, change, units, paths)
    if jobs := timers + files:
        _check_jobs(session, change, jobs)
        session.on_progress(
            msg(
                "group_change.plan_jobs_removed",
                "{names} will run only on {node}, wherever the group runs.",
                names=", ".join(jobs),
                node=change.holder,
            )
        )
    for line in effects.describe_effects(change, stored):
        session.on_progress(line)
    _warn(session, change, units)
    if not session.is_confirmed(default=False):
        return
    session.run(lambda cluster: execution.execute_change(cluster, change, session.timeout, session.on_progress))
    if jobs:
        session.run(lambda cluster: remove_jobs(cluster, group, change.holder, jobs, session.timeout))
    session.on_progress(msg("group_change.done", t"Group {group} was changed."))


def _check_jobs(session: Session, change: GroupChange, jobs: Sequence[str]) -> None:
    """Refuse an unknown job, and an unreachable node, on which the job would still follow the group."""
    resources = [obj.scheduled_jobs for obj in change.before.values()]
    known = {source_of(name) for item in resources for name in (*list_sources(item), *item.spec.ignored)}
    if unknown := [name for name in jobs if source_of(name) not in known]:
        raise NotFound(
            msg(
                "jobs.not_in_group",
                "group {group} has no job {name}; see 'hasys config get jobs'",
                group=change.group,
                name=unknown[0],
            )
        )
    session.run(lambda cluster: checks.check_reachable(cluster, change))


def _find_unit(layout: Layout, group: str, name: str) -> str:
    """Return the unit that a name stands for. The name of a template stands for its only instance."""
    units, stem = layouts.units(layout), name.removesuffix(".service")
    found = [unit for unit, ref in units.items() if stem in (unit.removesuffix(".service"), ref.name)]
    found = found or [unit for unit in units if unit.startswith(f"{stem}@")]
    if len(found) != 1:
        raise Refused(
            msg(
                "group_change.unit_not_found",
                "{group} has no unit {unit}; its units are: {names}",
                group=group,
                unit=name,
                names=", ".join(units) or "-",
            )
        )
    return found[0]


def _remove(before: Layout, group: str, units: Sequence[str], paths: Sequence[str]) -> Layout:
    editor = GroupEditor(before, group)
    editor.remove([layouts.units(before)[unit] for unit in units])
    if units:  # A proof would fail without the unit that answers its request, or whose check it repeats.
        editor.remove(
            [
                ref
                for ref, obj in editor.layout.items()
                if _is_orphaned_proof(obj.monitor.spec, before, editor.layout, units)
            ]
        )
    if units and not any(ref.kind in SERVICE_KINDS for ref in editor.layout):
        raise Refused(msg("group_change.last_unit", t"{group} would have no service; run 'hasys unprotect {group}'"))
    for path in reversed(paths):
        editor.remove_path(path)
    add_local_paths(editor.spec, paths)
    return editor.finish({})


def _is_orphaned_proof(spec: mpb.MonitorSpec, before: Layout, after: Layout, units: Sequence[str]) -> bool:
    if not spec.HasField("proof"):
        return False
    # The last unit has the port. Without a backend, the group still serves the page, and a failure is a true result.
    if spec.proof.reaches and spec.proof.reaches[-1] in units:
        return True
    kind, removed = monitor_type(spec), (obj.monitor.spec for ref, obj in before.items() if ref not in after)
    return spec.service.unit in units or any(getattr(other, kind) == getattr(spec, kind) for other in removed)


def _read_sockets(session: Session, node: str, unit: str) -> tuple[str, ...]:
    return tuple(session.run(lambda cluster: call_step(cluster, node, service_steps.sockets(unit))))


def _check_remaining_paths(session: Session, change: GroupChange, units: Sequence[str], paths: Sequence[str]) -> None:
    """Refuse to leave a unit's data in the group, which takes it away at its next stop."""
    remaining = layouts.mount_points(change.after)
    step = group_change_steps.find_written(list(change.sockets), remaining)
    if units and (used := session.run(lambda cluster: call_step(cluster, change.holder, step))):
        options = [*(f"--unit={unit}" for unit in units), *(f"--path={path}" for path in (*paths, *used))]
        problem = msg(
            "group_change.unit_uses_path",
            "{names} uses {paths}, which is writable only while the group runs on that node; remove both together:",
            names=", ".join(units),
            paths=", ".join(used),
        )
        raise Refused(concat(problem, "\n  ", verbatim(shlex.join(["hasys", "unprotect", change.group, *options]))))


def _warn(session: Session, change: GroupChange, units: Sequence[str]) -> None:
    if units and (paths := layouts.mount_points(change.after)):
        session.on_warning(
            msg(
                "group_change.paths_remain",
                "{paths} will stay in the group, and be read-only on a Standby; add --path for any that {names} writes",
                paths=", ".join(paths),
                names=", ".join(units),
            )
        )
    if any(ref not in change.after and obj.monitor.spec.HasField("proof") for ref, obj in change.before.items()):
        session.on_warning(
            msg(
                "group_change.proof_deleted",
                t"the proof checks a unit that leaves the group, and will be deleted; to prove the rest afterwards, "
                t"run 'hasys protect --group {change.group} --proof drill' on the Active",
            )
        )
    databases = layouts.databases(change.before).items()
    if any(ref not in change.after and spec.HasField("backup") for ref, spec in databases):
        session.on_warning(
            msg(
                "unprotect.plan_backups", "hasys will stop archiving the WAL and taking backups; the repository is kept"
            )
        )
