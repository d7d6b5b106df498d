"""The generated units and the plans for the other nodes in the proposal of ``hasys protect``."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.features.protect.commands import new_units
from hasys.features.protect.steps.services.generated.handover import installing
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.standbys import Standbys, plan_standbys
from hasys.model.preparation import Needs
from hasys.model.service_protection import Findings, Prerequisites


def propose_standbys(
    session: Session, needs: Needs, needed: Prerequisites, nodes: Sequence[str], report: ProposalReport
) -> Standbys:
    """Print the new units and the plans, and add them to the report."""
    units = new_units.derive(needs)
    new_units.print_plan(units, report)
    install = partial(installing, units) if units else None
    standbys = plan_standbys(session, new_units.complete(needs, units), needed, nodes, install)
    report.standby_steps = {plan.node: list(plan.steps) for plan in standbys.plans if plan.steps}
    return replace(standbys, findings=sum((item.findings for item in units), Findings()) + standbys.findings)
