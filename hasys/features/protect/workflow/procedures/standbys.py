"""Plan and carry out the preparation of the other nodes."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, replace

from hasys.features.protect.workflow import preparation
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.protect import check_other_nodes
from hasys.features.protect.workflow.repair import add_differences
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.service_protection import Findings, Prerequisites

UnitInstaller = Callable[[], AbstractContextManager[None]]
"""Writes the generated units on this node, from where the others get them, and removes them if its block fails."""


@dataclass(frozen=True, slots=True)
class Standbys:
    """The plans for the other nodes."""

    needs: Needs
    plans: Sequence[StandbyPlan]
    findings: Findings
    install_units: UnitInstaller | None = None

    @property
    def has_work(self) -> bool:
        return any(plan.has_work for plan in self.plans)

    def prepare(self, session: Session) -> None:
        plans = [replace(plan, has_work=True) for plan in self.plans] if self.install_units else self.plans
        if self.has_work or self.install_units:
            with self.install_units() if self.install_units else nullcontext():
                session.run(
                    lambda cluster: preparation.prepare_standbys(cluster, self.needs, plans, session.on_progress)
                )


def plan_standbys(
    session: Session, needs: Needs, needed: Prerequisites, nodes: Sequence[str], install_units: UnitInstaller | None
) -> Standbys:
    """Plan the preparation of ``nodes``, and report the plans."""
    with suppress(NotFound):  # The group is new.
        needs = add_differences(needs, session.run(lambda cluster: cluster.differences(needs.group)).differences)
    plans = session.run(lambda cluster: preparation.plan_preparation(cluster, needs, nodes))
    plans = [_relax(session, plan, needed) for plan in plans]
    for plan in plans:
        for line in preparation.describe_plan(plan, needs.source):
            session.on_progress(line)
    return Standbys(needs, plans, sum((plan.findings for plan in plans), Findings()), install_units)


def _relax(session: Session, plan: StandbyPlan, needed: Prerequisites) -> StandbyPlan:
    """A node that cannot be prepared is left alone. That is no obstacle if it has what a lone service requires."""
    findings = plan.findings
    if plan.has_work or not findings.obstacles:
        return plan
    if (
        needed.unit
        and len(needed.units) == 1
        and not session.run(lambda cluster: check_other_nodes(cluster, [plan.node], needed)).obstacles
    ):
        findings = Findings(warnings=(*findings.warnings, *findings.obstacles))
    note = msg("preparation.impossible", t"{plan.node} cannot be prepared, so it gets no users, packages or files")
    return replace(plan, steps=(), findings=findings + Findings(warnings=(note,) if plan.steps else ()))
