"""The part of ``hasys protect`` that plans, shows and carries out the preparation of the other nodes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.features.protect.commands import new_units
from hasys.features.protect.steps.services.generated.unit_files import GeneratedUnit
from hasys.features.protect.workflow import preparation
from hasys.features.protect.workflow.protect import check_other_nodes
from hasys.features.protect.workflow.repair import add_differences
from hasys.model import cluster_level
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.service_protection import Findings, Prerequisites
from hasys.workflows.installation.preflight import can_prepare


@dataclass(frozen=True, slots=True)
class Standbys:
    """The plans for the other nodes."""

    needs: Needs
    plans: Sequence[StandbyPlan]
    findings: Findings
    generated: Sequence[GeneratedUnit] = ()
    """The units that are first written on this node, from where the others get them."""

    @property
    def has_work(self) -> bool:
        return any(plan.has_work for plan in self.plans)

    def prepare(self) -> None:
        plans = [replace(plan, has_work=True) for plan in self.plans] if self.generated else self.plans
        if self.has_work or self.generated:
            with new_units.installing(self.generated):
                run_with_client(lambda cluster: preparation.prepare_standbys(cluster, self.needs, plans, print_message))


def plan_standbys(needs: Needs, needed: Prerequisites, nodes: Sequence[str], report: ProposalReport) -> Standbys:
    """Print the plans. In a cluster with older members, whatever is ``needed`` and missing is an obstacle instead."""
    generated = new_units.derive(needs)
    new_units.print_plan(generated, report)
    needs = new_units.complete(needs, generated)
    if not run_with_client(can_prepare):
        if generated:
            feature = msg("feature.generated_unit", "protecting a Compose project or a program without a unit")
            raise Refused(cluster_level.upgrade_required_message(feature, cluster_level.APPLICATIONS))
        return Standbys(needs, (), run_with_client(lambda cluster: check_other_nodes(cluster, nodes, needed)))
    with suppress(NotFound):  # The group is new.
        needs = add_differences(needs, run_with_client(lambda cluster: cluster.differences(needs.group)).differences)
    plans = run_with_client(lambda cluster: preparation.plan_preparation(cluster, needs, nodes))
    plans = [_relax(plan, needed) for plan in plans]
    report.standby_steps = {plan.node: list(plan.steps) for plan in plans if plan.steps}
    for plan in plans:
        for line in preparation.describe_plan(plan, needs.source):
            print_message(line)
    found = [*(item.findings for item in generated), *(plan.findings for plan in plans)]
    return Standbys(needs, plans, sum(found, Findings()), generated)


def _relax(plan: StandbyPlan, needed: Prerequisites) -> StandbyPlan:
    """A node that cannot be prepared is left alone. That is no obstacle if it has what a lone service requires."""
    findings = plan.findings
    if plan.has_work or not findings.obstacles:
        return plan
    if (
        needed.unit
        and len(needed.units) == 1
        and not run_with_client(lambda cluster: check_other_nodes(cluster, [plan.node], needed)).obstacles
    ):
        findings = Findings(warnings=(*findings.warnings, *findings.obstacles))
    note = msg(
        "preparation.impossible", "{node} cannot be prepared, so it gets no users, packages or files", node=plan.node
    )
    return replace(plan, steps=(), findings=findings + Findings(warnings=(note,) if plan.steps else ()))
