"""The input of the steps of ``hasys protect``."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hasys.cli.commands.module.proposal_report import ProposalReport
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.verification import ProofOptions
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import ServiceProfile
from hasys.workflows.per_site_virtual_ips import VirtualAddress


@dataclass(frozen=True, slots=True)
class Request:
    """The inspected service or application, and the options of one invocation."""

    profile: ServiceProfile
    group: str
    nodes: Sequence[str]
    address: VirtualAddress | None
    site_addresses: Sequence[str]
    out: Path | None
    force: bool
    session: Session
    display_name: str
    report: ProposalReport
    skipped: Sequence[str] = ()
    """The arguments of ``--skip``: real paths, and the names of units."""
    added_jobs: Sequence[str] = ()
    skipped_jobs: Sequence[str] = ()
    jobs: JobPlan = field(default_factory=JobPlan)
    proof: ProofOptions = field(default_factory=ProofOptions)
    keeps_settings: bool = False
