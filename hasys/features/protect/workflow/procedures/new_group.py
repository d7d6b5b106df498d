"""Create a group: confirm, prepare the Standbys, take the service over or roll back, and prove the result."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial

from hasys.features.protect.workflow.disks import check_links, check_standbys
from hasys.features.protect.workflow.jobs import add_jobs, wait_for_runs
from hasys.features.protect.workflow.procedures.rollback import apply_or_roll_back
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.procedures.standbys import Standbys
from hasys.features.protect.workflow.procedures.verification import ProofPlan, verify
from hasys.features.protect.workflow.protect import ProtectPlan, execute_protect, require_new_group
from hasys.model.scheduled_jobs import JobPlan
from hasys.model.service_protection import Listener, ServiceProfile
from hasys.workflows.installation.modules import InstallPlan, execute_install
from hasys.workflows.per_site_virtual_ips import VirtualAddress


@dataclass(frozen=True, slots=True)
class NewGroup:
    """The parts of a proposal that do not depend on whether a module is used."""

    name: str
    profile: ServiceProfile
    address: VirtualAddress | None
    jobs: JobPlan
    standbys: Standbys
    proof: ProofPlan | None
    save_manifest: Callable[[], None]
    """Is called before the first change, and also in a dry run."""
    change_settings: Callable[[], AbstractContextManager[None]] = nullcontext
    """Makes the running services durable, and restores their settings if its block fails."""


def create_from_inspection(
    session: Session, group: NewGroup, plan: ProtectPlan, is_listening: Callable[[Listener, str], bool]
) -> None:
    """Create a group without a module. ``is_listening`` is that of :func:`execute_protect`."""

    def take_over() -> None:
        session.run(lambda cluster: execute_protect(cluster, plan, session.timeout, is_listening, session.on_progress))

    if _is_confirmed(session, group):
        _prepare_standbys(session, group, plan.nodes[1:])
        if plan.profile.disks:
            session.run(
                lambda cluster: check_standbys(cluster, plan.nodes[1:], plan.profile.disks, plan.profile.aliases)
            )
        with group.change_settings():
            apply_or_roll_back(session, group.profile, group.name, take_over)
        verify(session, group.name, group.proof, group.address)


def create_from_module(
    session: Session,
    group: NewGroup,
    plan: InstallPlan,
    plan_again: Callable[[], InstallPlan] | None,
    on_installed: Callable[[InstallPlan], None],
) -> None:
    """Install a module. ``plan_again`` replaces a provisional plan once the Standbys have what they lacked."""
    if not _is_confirmed(session, group):
        return
    _prepare_standbys(session, group, plan.nodes[1:])
    if plan_again is not None:
        shown, plan = plan.warnings, plan_again()
        for line in (line for line in plan.warnings if line not in shown):
            session.on_warning(line)
    holders = [""]
    install = partial(_install, session, group, plan, holders.append)
    with group.change_settings():
        # The data may have moved, so only the module knows what is safe.
        if plan.values.get("data") in ("volume", "disk"):
            install()
        else:
            apply_or_roll_back(session, group.profile, group.name, install, lambda: holders[-1])
    on_installed(plan)
    verify(session, group.name, group.proof, group.address)


def _prepare_standbys(session: Session, group: NewGroup, nodes: Sequence[str]) -> None:
    group.standbys.prepare(session)
    # Someone may have taken the name since the plan. A takeover would replace that group, and a rollback delete it.
    session.run(lambda cluster: require_new_group(cluster, group.name))
    if group.profile.data_links:  # The preparation may have been skipped, or have failed with only a warning.
        session.run(lambda cluster: check_links(cluster, nodes, group.profile.data_links))


def _is_confirmed(session: Session, group: NewGroup) -> bool:
    is_confirmed = session.is_confirmed(default=True)
    group.save_manifest()
    return is_confirmed


def _install(session: Session, group: NewGroup, plan: InstallPlan, on_given_back: Callable[[str], None]) -> None:
    source, timeout, on_progress, on_warning = plan.nodes[0], session.timeout, session.on_progress, session.on_warning
    session.run(lambda cluster: wait_for_runs(cluster, group.name, source, group.jobs, on_progress))
    session.run(
        lambda cluster: execute_install(
            cluster, plan, timeout, dry_run_first=False, on_progress=on_progress, on_warning=on_warning,
            on_given_back=on_given_back,
        )
    )  # fmt: skip
    session.run(lambda cluster: add_jobs(cluster, group.name, source, group.jobs, timeout, on_warning))
