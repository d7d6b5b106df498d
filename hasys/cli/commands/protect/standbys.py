"""The part of ``hasys protect`` that plans, shows and carries out the preparation of the other nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.cli.output.printing import print_message
from hasys.model.preparation import Needs, StandbyPlan
from hasys.model.service_protection import Findings, Prerequisites
from hasys.workflows.protection import preparation
from hasys.workflows.protection.protect import check_other_nodes


@dataclass(frozen=True, slots=True)
class Standbys:
    """The plans for the other nodes."""

    needs: Needs
    plans: Sequence[StandbyPlan]
    findings: Findings

    @property
    def has_work(self) -> bool:
        return any(plan.has_work for plan in self.plans)

    def prepare(self) -> None:
        if self.has_work:
            run_with_client(
                lambda cluster: preparation.prepare_standbys(cluster, self.needs, self.plans, print_message)
            )


def plan_standbys(needs: Needs, needed: Prerequisites, nodes: Sequence[str], report: ProposalReport) -> Standbys:
    """Print the plans. In a cluster with older members, whatever is ``needed`` and missing is an obstacle instead."""
    if not run_with_client(preparation.can_prepare):
        return Standbys(needs, (), run_with_client(lambda cluster: check_other_nodes(cluster, nodes, needed)))
    plans = run_with_client(lambda cluster: preparation.plan_preparation(cluster, needs, nodes))
    report.standby_steps = {plan.node: list(plan.steps) for plan in plans if plan.steps}
    for plan in plans:
        for line in preparation.describe_plan(plan, needs.source):
            print_message(line)
    obstacles = tuple(line for plan in plans for line in plan.findings.obstacles)
    return Standbys(needs, plans, Findings(obstacles, tuple(line for plan in plans for line in plan.findings.warnings)))
