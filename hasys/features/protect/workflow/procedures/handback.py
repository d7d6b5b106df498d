"""Remove the protection of a whole group: report the plan, confirm, and return everything to systemd."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import schedule_steps
from hasys.features.protect.workflow.handback import unprotect_group
from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.unprotect import UnprotectPlan, plan_unprotect
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound, Refused, TimedOut
from hasys.model.service_protection import Handback
from hasys.workflows.installation.rollback import find_group
from hasys.workflows.node_calls import call_step, reachable_servers

if TYPE_CHECKING:
    from hasys.api.client import Client


def remove_group(session: Session, group: str, find_gated_node: Callable[[str], str]) -> None:
    """Unprotect a group. If it is gone, ``find_gated_node`` names the node that gets its jobs back, or returns ""."""
    try:
        plan = session.run(lambda cluster: plan_unprotect(cluster, group))
    except NotFound:
        if not (holder := find_gated_node(group)):
            raise
        _release_orphaned_jobs(session, group, holder)
        return
    _report_plan(session, plan)
    if not session.is_confirmed(default=False):
        return
    try:
        handback = session.run(
            lambda cluster: unprotect_group(cluster, group, session.timeout, session.on_progress, session.on_warning)
        )
    except HasysError as error:
        advice = msg("unprotect.unfinished", t"{error}; to continue, run 'hasys unprotect {group}' again")
        raise (TimedOut if isinstance(error, TimedOut) else Refused)(advice) from None
    if names := _service_names(handback):
        session.on_progress(
            msg("unprotect.done", "systemd now runs {names} on {node}", names=names, node=handback.holder)
        )
    for name in handback.guests:
        session.on_progress(
            msg("guest.returned", "libvirt now runs {guest} on {node}", guest=name, node=handback.holder)
        )


def _service_names(handback: Handback) -> str:
    databases = (f"PostgreSQL {name}" for name in handback.databases if not name.startswith("/"))
    return ", ".join((*handback.units, *databases))


def _report_plan(session: Session, plan: UnprotectPlan) -> None:
    handback = plan.handback
    if plan.undo is not None:
        session.on_progress(
            msg("unprotect.plan_undo", t"The unfinished installation of {handback.group} will be undone.")
        )
        return
    session.on_progress(
        msg(
            "unprotect.plan_group",
            "Group {group} will be deleted. {node} has its current data.",
            group=handback.group,
            node=handback.holder,
        )
    )
    if names := _service_names(handback):
        session.on_progress(
            msg(
                "unprotect.plan_services",
                "{names} will restart on {node} under systemd, and stay disabled on the other nodes.",
                names=names,
                node=handback.holder,
            )
        )
    for disk in handback.disks:
        session.on_progress(
            msg(
                "protect_disk.plan_return",
                "{node} will mount {path} through /etc/fstab, without a reservation. Never mount that disk on another "
                "node, and first power off any node that is paused or hung.",
                node=handback.holder,
                path=disk.mount_point,
            )
        )
    for name, folder in handback.guests.items():
        session.on_progress(
            msg(
                "guest.plan_return",
                "{guest} will restart on {node} under libvirt, and start there at boot. Its files stay in {path}. Do "
                "not start it on another node, whose replica will become outdated.",
                guest=name,
                node=handback.holder,
                path=folder,
            )
        )
    if plan.addresses:
        session.on_progress(
            msg(
                "unprotect.plan_addresses",
                "{addresses} will be removed. Clients must then connect to the address of {node}.",
                addresses=", ".join(plan.addresses),
                node=handback.holder,
            )
        )
    if handback.databases:
        session.on_progress(
            msg(
                "unprotect.plan_database",
                "Only your own listen_addresses and pg_hba.conf rules will apply. Check that they admit your clients.",
            )
        )
    if plan.has_backups:
        session.on_warning(
            msg(
                "unprotect.plan_backups",
                "hasys will stop archiving the WAL and taking backups; the repository is kept",
            )
        )
    if plan.abandoned:
        session.on_warning(
            msg(
                "unprotect.plan_abandoned",
                "these resources have no systemd unit and will stay stopped: {names}",
                names=", ".join(map(str, plan.abandoned)),
            )
        )


def _release_orphaned_jobs(session: Session, group: str, holder: str) -> None:
    """Let ``holder`` run the jobs of a deleted group. The store no longer knows which node has its data."""
    session.on_progress(
        msg(
            "jobs.plan_orphaned",
            "Group {group} was deleted. Its scheduled jobs will run on {node} again, and stay off on the other nodes. "
            "Check that {node} has the current data.",
            group=group,
            node=holder,
        )
    )
    if not session.is_confirmed(default=False):
        return

    async def release(cluster: Client) -> None:
        if await find_group(cluster, group) is not None:  # The prompt may have waited for long.
            raise Refused(
                msg("preparation.outdated", "a node has changed since the plan was made, so nothing was done")
            )
        # The holder is last, because its gate is what makes the command repeatable.
        for node in (*(node for node in await reachable_servers(cluster) if node != holder), holder):
            await call_step(cluster, node, schedule_steps.release(group, None, holder))

    session.run(release)
