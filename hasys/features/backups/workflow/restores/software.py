"""Bring back a group's settings and program files on its nodes, as part of a restore in place."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import kit_steps, restore_steps
from hasys.api.schema.node_steps.kit_steps import RepairReport
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import SoftwareRequest, software_pending_message
from hasys.workflows.membership.group_nodes import node_names
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.progress import ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client
    from hasys.features.backups.workflow.restores.planning import Subject

_NO_TAKEOVER = msg(
    "data_restore.no_takeover",
    "if it takes over during the restore, the service stays down until it can read the backup",
)
_EARLIER_RESTORE = msg(
    "software_restore.earlier_restore", "revert the changes of an earlier restore, which this node may still receive"
)


@dataclass(frozen=True, slots=True)
class SoftwarePlan:
    """The changes to each node of a group."""

    group: str
    snapshot: str
    skipped: Sequence[str] = ()
    reports: Mapping[str, RepairReport] = field(default_factory=dict)
    has_leader: bool = True

    @property
    def changed_nodes(self) -> list[str]:
        return [node for node, report in self.reports.items() if report.steps]

    def describe(self) -> Iterator[str]:
        for node, report in self.reports.items():
            if report.steps:
                yield msg(
                    "software_restore.heading",
                    t"Settings and programs on {node} have changed since the backup (--skip PATH leaves one alone):",
                )
            yield from (concat("- ", line) for line in report.steps)
            for line in report.warnings:
                yield msg("cli_member.warning", "warning: {message}", message=concat(node, ": ", line))
            if report.config_files and not self.has_leader:
                yield msg(
                    "software_restore.needs_leader",
                    "warning: without a majority, the ConfigFile {names} is not restored; for that, run "
                    "'hasys recover' first",
                    names=", ".join(report.config_files),
                )


async def plan_software(cluster: Client, subject: Subject, snapshot: str, skipped: Sequence[str] = ()) -> SoftwarePlan:
    """Compare each node with a backup. A node that cannot be compared does not prevent the restore of the data."""
    group, nodes = subject.name, node_names(subject.group)
    if "/" in skipped or not snapshot:
        return SoftwarePlan(group, snapshot, skipped)

    async def compare(node: str) -> RepairReport:
        reason = msg("software_restore.unreachable", "it is not reachable")
        try:
            if node in subject.reachable:
                # In this order, the changes of an earlier restore are either announced or seen.
                is_behind = (await call_step(cluster, node, restore_steps.read_outcome(group))).awaits_software
                report = await call_step(cluster, node, kit_steps.repair(group, snapshot, [*skipped], dry_run=True))
                return replace(report, steps=(*report.steps, _EARLIER_RESTORE)) if is_behind else report
        except CallError as error:
            reason = error.reason
        warning = msg(
            "software_restore.not_compared",
            t"its settings and programs are not restored ({reason}); check them later with 'hasys doctor diff {group}'",
        )
        return RepairReport(warnings=(warning, _NO_TAKEOVER) if subject.is_in_sync(node) else (warning,))

    reports = await asyncio.gather(*map(compare, nodes))
    return SoftwarePlan(group, snapshot, skipped, dict(zip(nodes, reports, strict=True)), subject.has_leader)


async def request_software(cluster: Client, plan: SoftwarePlan, restore_id: str) -> None:
    """Tell each node what to restore once its replica has the restored data. Raises ``HasysError``."""
    for node in plan.changed_nodes:
        config_files = plan.reports[node].config_files if plan.has_leader else ()
        request = SoftwareRequest(restore_id, plan.snapshot, tuple(plan.skipped), config_files)
        await call_step(cluster, node, restore_steps.request_software(plan.group, request))


async def finish_software(cluster: Client, plan: SoftwarePlan, restore_id: str, on_progress: ProgressCallback) -> None:
    """Wait for the nodes, and report their results. They also finish without this."""
    for node in plan.changed_nodes:
        on_progress(msg("software_restore.restoring", t"restoring settings and programs on {node}"))
        try:
            entry = await call_step(cluster, node, restore_steps.finish_software(plan.group, restore_id))
        except CallError as error:
            warning = software_pending_message(plan.group, node, error.reason)
            on_progress(msg("cli_member.warning", "warning: {message}", message=warning))
            continue
        if entry:
            on_progress(
                msg("software_restore.quarantined", t"the quarantine entry {entry} on {node} has the previous files")
            )
