"""Add parts to an existing group, prove it again, or resolve an interrupted change."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field

from hasys.api.schema.proofs import proof_monitors
from hasys.features.protect.workflow.disks import check_links
from hasys.features.protect.workflow.group_change import execution
from hasys.features.protect.workflow.group_change.transition import GroupChange
from hasys.features.protect.workflow.jobs import wait_for_runs
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.standbys import Standbys
from hasys.features.protect.workflow.procedures.verification import ProofPlan, report_redundancy, verify
from hasys.features.protect.workflow.proof import list_group_objects
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.model.scheduled_jobs import JobPlan
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.layout import Layout, node_names


@dataclass(frozen=True, slots=True)
class ChangePlan:
    """A change that has been checked and shown."""

    change: GroupChange
    standbys: Standbys
    jobs: JobPlan
    edit_again: Callable[[], Layout]
    """Returns the layout after the change, with the links between the units that run on the holder now."""
    data_links: Mapping[str, str] = field(default_factory=dict)
    """The symbolic links through which the new units reach their data, with their targets."""
    change_settings: Callable[[], AbstractContextManager[None]] = nullcontext
    """Makes the new units durable, and restores their settings if its block fails."""


def change_and_prove(
    session: Session,
    group: str,
    plan_change: Callable[[], ChangePlan | None] | None,
    plan_proof: Callable[[Sequence[pb.Object]], ProofPlan | None],
    *,
    is_proof_requested: bool,
    adds_units: bool,
) -> None:
    """Make the change, if there is one. Then prove the group on request, or if new units outdate an automatic proof.

    Each of the two callbacks shows its plan, and returns None if there is nothing to do.
    """
    if plan_change is not None:
        if (plan := plan_change()) is not None and session.is_confirmed(default=True):
            _change(session, plan)
        if session.dry_run or not (is_proof_requested or adds_units):
            return
    objects = session.run(lambda cluster: list_group_objects(cluster, group))
    if not (is_proof_requested or any(monitor.spec.proof.automatic for monitor in proof_monitors(objects))):
        return
    if (proof := plan_proof(objects)) is not None and (plan_change is not None or session.is_confirmed(default=True)):
        verify(session, group, proof)


def _change(session: Session, plan: ChangePlan) -> None:
    change, timeout, on_progress = plan.change, session.timeout, session.on_progress
    if session.run(lambda cluster: execution.gather_groups(cluster, change, timeout, on_progress)):
        change.after = plan.edit_again()  # All units run here now, and show their links.
    plan.standbys.prepare(session)
    moving = list_replicated_paths(change.before.values())  # A Standby cannot see a link on a disk of the group.
    links = {link: target for link, target in plan.data_links.items() if not any(is_within(link, p) for p in moving)}
    if links:  # The preparation may have been skipped, or have failed with only a warning.
        others = [node for node in node_names(change.after) if node != change.holder]
        session.run(lambda cluster: check_links(cluster, others, links))
    session.run(lambda cluster: wait_for_runs(cluster, change.group, change.holder, plan.jobs, on_progress))
    with plan.change_settings():
        session.run(lambda cluster: execution.execute_change(cluster, change, timeout, on_progress))
    report_redundancy(session, change.group)


def resolve_interrupted(session: Session, group: str) -> str:
    """Complete or undo an interrupted change, and return the sentence that has announced which."""
    change = session.run(lambda cluster: execution.find_unfinished(cluster, group))
    if change is None:
        raise Refused(
            msg(
                "group_change.no_parts",
                t"group {group} already exists; to change it, name a unit, or add --path, --skip or --merge",
            )
        )
    is_undo = not session.run(lambda cluster: execution.is_in_effect(cluster, change))
    effect = (
        msg("group_change.plan_undo", t"The interrupted change of {group} will be undone.")
        if is_undo
        else msg("group_change.plan_finish", t"The interrupted change of {group} will be completed.")
    )
    session.on_progress(effect)
    if session.is_confirmed(default=True):
        session.run(
            lambda cluster: execution.run_transition(
                cluster, change, session.timeout, session.on_progress, is_undo=is_undo
            )
        )
        if is_undo:
            session.on_progress(execution.describe_undone(change))
        else:
            report_redundancy(session, group)
    return effect
