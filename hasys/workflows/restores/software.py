"""Bring back a group's settings and program files on its nodes, as part of a restore in place."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import kit_steps
from hasys.api.schema.node_steps.kit_steps import RepairReport
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.workflows.membership.group_nodes import node_names
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.progress import ProgressCallback
from hasys.workflows.protection.group_change import layout as layouts

if TYPE_CHECKING:
    from hasys.api.client import Client
    from hasys.workflows.restores.planning import Subject


@dataclass(frozen=True, slots=True)
class SoftwarePlan:
    """The changes to each node of a group."""

    group: str
    snapshot: str
    skipped: Sequence[str] = ()
    reports: Mapping[str, RepairReport] = field(default_factory=dict)
    has_leader: bool = True

    @property
    def has_work(self) -> bool:
        return any(report.steps for report in self.reports.values())

    def describe(self) -> Iterator[str]:
        for node, report in self.reports.items():
            if report.steps:
                yield msg(
                    "software_restore.heading",
                    "Settings and programs on {node} have changed since the backup (--skip PATH leaves one alone):",
                    node=node,
                )
            yield from (concat("- ", line) for line in report.steps)
            for line in report.warnings:
                yield msg("cli_member.warning", "warning: {message}", message=concat(node, ": ", line))


async def plan_software(cluster: Client, subject: Subject, snapshot: str, skipped: Sequence[str] = ()) -> SoftwarePlan:
    """Compare each node with a backup. A node that cannot be compared does not prevent the restore of the data."""
    group, nodes = subject.name, node_names(subject.group)
    if "/" in skipped or not snapshot:
        return SoftwarePlan(group, snapshot, skipped)

    async def compare(node: str) -> RepairReport:
        reason = msg("software_restore.unreachable", "it is not reachable")
        try:
            if node in subject.reachable:
                return await call_step(cluster, node, kit_steps.repair(group, snapshot, [*skipped], dry_run=True))
        except CallError as error:
            reason = error.reason
        warning = msg(
            "software_restore.not_compared",
            "its settings and programs are not restored ({reason}); check them later with 'hasys diff {group}'",
            reason=reason,
            group=group,
        )
        return RepairReport(warnings=(warning,))

    reports = await asyncio.gather(*map(compare, nodes))
    return SoftwarePlan(group, snapshot, skipped, dict(zip(nodes, reports, strict=True)), subject.has_leader)


async def restore_software(cluster: Client, plan: SoftwarePlan, on_progress: ProgressCallback) -> None:
    """Carry out a plan. After an interruption, a new plan has what is left. Raises ``HasysError``."""
    holders: dict[str, str] = {}
    for node in (node for node, report in plan.reports.items() if report.steps):
        on_progress(msg("software_restore.restoring", "restoring settings and programs on {node}", node=node))
        try:
            call = kit_steps.repair(plan.group, plan.snapshot, [*plan.skipped], dry_run=False)
            report = await call_step(cluster, node, call)
        except CallError as error:
            raise Refused(
                msg(
                    "software_restore.failed",
                    "{error}; the group is stopped, and its data is unchanged; repeat the command, or add "
                    "'--skip /' to restore only the data",
                    error=error,
                )
            ) from None
        holders |= dict.fromkeys(report.config_files, node)
        if entry := report.quarantine_entry:
            on_progress(
                msg(
                    "software_restore.quarantined",
                    "the quarantine entry {entry} on {node} has the previous files",
                    entry=entry,
                    node=node,
                )
            )
    if holders and not plan.has_leader:
        on_progress(
            msg(
                "software_restore.needs_leader",
                "warning: without a majority, the ConfigFile {names} is not restored; for that, run 'hasys recover' "
                "first",
                names=", ".join(holders),
            )
        )
        return
    for name, node in holders.items():
        saved = layouts.decode(
            await call_step(cluster, node, kit_steps.read_config_file(plan.group, plan.snapshot, name))
        )
        stored = layouts.layout_of((await cluster.list("ConfigFile", plan.group)).objects)
        for ref in saved.keys() & stored.keys():
            spec, old = stored[ref].config_file.spec, saved[ref].config_file.spec
            spec.content, spec.encoding = old.content, old.encoding
            await cluster.apply([stored[ref]])
