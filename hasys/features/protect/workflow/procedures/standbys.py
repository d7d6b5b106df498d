"""Plan and carry out the preparation of the other nodes."""

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, replace

from hasys.features.protect.workflow import preparation
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.protect import check_other_nodes
from hasys.features.protect.workflow.repair import add_differences
from hasys.model import cluster_level
from hasys.model.coded_messages import concat, msg
from hasys.model.difference_rules import advise_connecting
from hasys.model.errors import NotFound, Refused
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.service_protection import Account, Findings, Prerequisites
from hasys.workflows.installation.preflight import can_prepare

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
    session: Session, needs: Needs, needed: Prerequisites, nodes: Sequence[str], install_units: UnitInstaller | None,
    directory_accounts: Collection[Account] = (),
) -> Standbys:  # fmt: skip
    """Report the plans. In a cluster with older members, whatever is ``needed`` and missing is an obstacle instead."""
    if not session.run(can_prepare):
        if install_units:
            feature = msg("feature.generated_unit", "protecting a Compose project or a program without a unit")
            raise Refused(cluster_level.upgrade_required_message(feature, cluster_level.APPLICATIONS))
        return Standbys(needs, (), _check_older_nodes(session, needed, nodes, directory_accounts))
    with suppress(NotFound):  # The group is new.
        needs = add_differences(needs, session.run(lambda cluster: cluster.differences(needs.group)).differences)
    plans = session.run(lambda cluster: preparation.plan_preparation(cluster, needs, nodes))
    plans = [_relax(session, plan, needed) for plan in plans]
    for plan in plans:
        for line in preparation.describe_plan(plan, needs.source):
            session.on_progress(line)
    return Standbys(needs, plans, sum((plan.findings for plan in plans), Findings()), install_units)


def _check_older_nodes(
    session: Session, needed: Prerequisites, nodes: Sequence[str], directory_accounts: Collection[Account]
) -> Findings:
    """Leave out the accounts of a directory service, of which the check would advise local copies."""
    users, groups = (tuple(a for a in items if a not in directory_accounts) for items in (needed.users, needed.groups))
    findings = session.run(
        lambda cluster: check_other_nodes(cluster, nodes, replace(needed, users=users, groups=groups))
    )
    names = ", ".join(sorted({account.name for account in directory_accounts})[:5])
    problem = msg("protect.directory_accounts", "{names} must come from a directory service on each node", names=names)
    others = [node for node in nodes if names and node != needed.source]
    return findings + Findings(
        warnings=tuple(concat(problem, "; ", advise_connecting(n, needed.source)) for n in others)
    )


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
    note = msg(
        "preparation.impossible", "{node} cannot be prepared, so it gets no users, packages or files", node=plan.node
    )
    return replace(plan, steps=(), findings=findings + Findings(warnings=(note,) if plan.steps else ()))
