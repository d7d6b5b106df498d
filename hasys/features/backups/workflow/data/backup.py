"""Back up all data of a group now."""

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from hasys.api.schema.group_backups import current_status
from hasys.api.schema.node_steps import backup_steps
from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS
from hasys.api.schema.prose_fields import get_prose
from hasys.features.backups.workflow.data.group_data import GroupData, find_group_data, not_set_up_message
from hasys.model.backup_setup import describe_uncovered
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import NotFound, Refused
from hasys.model.snapshots import Snapshot
from hasys.util.waiting import Attempts
from hasys.workflows.node_calls import CallFailed, call_step
from hasys.workflows.postgresql.backup import fetch_backup_status, run_backup
from hasys.workflows.progress import Heartbeat, ProgressCallback

if TYPE_CHECKING:
    from hasys.api.client import Client

_ARCHIVER_START_SECONDS = 15.0
_DATABASE_TIME_PRECISION_SECONDS = 1.0
"""pgBackRest records the end of a backup in whole seconds."""


async def back_up(
    cluster: Client, data: GroupData, report: ProgressCallback, warn: ProgressCallback, *, is_first: bool = False
) -> None:
    """Raise ``HasysError`` if any part fails, after trying the others.

    A restore returns the databases to the time of the snapshot, so their first backups must end before it.
    """
    if not data.has_backups:
        raise NotFound(not_set_up_message(data.name))
    errors = []
    if is_first and data.databases:
        errors += await _back_up_databases(cluster, data, report)
        await asyncio.sleep(_DATABASE_TIME_PRECISION_SECONDS)
    if data.spec.repository:
        try:
            _report_snapshot(await _take_snapshot(cluster, data, report, warn), report, warn)
            if notes := get_prose(current_status((await find_group_data(cluster, data.name)).group), "notes"):
                warn(notes)
        except Refused as error:
            errors.append(str(error))
    if not is_first:
        errors += await _back_up_databases(cluster, data, report)
    if names := data.list_uncovered():
        warn(describe_uncovered(names))
    if errors:
        raise Refused(join_texts("\n", errors))


async def _take_snapshot(
    cluster: Client, data: GroupData, report: ProgressCallback, warn: ProgressCallback
) -> Snapshot:
    async def take_on(node: str) -> Snapshot:
        report(msg("data_backup.starting", "backing up {group} on {node} ...", group=data.name, node=node))
        return await _with_progress(call_step(cluster, node, backup_steps.back_up(data.name)), report)

    *preferred, last = data.backup_nodes or data.list_reachable_nodes()
    for node in preferred:
        try:
            return await take_on(node)
        except CallFailed as error:
            warn(str(error))
    return await take_on(last)


def _report_snapshot(snapshot: Snapshot, report: ProgressCallback, warn: ProgressCallback) -> None:
    size = format_bytes(snapshot.size_bytes)
    content = msg("data_backup.content", "files: {count}, size: {size}", count=snapshot.files, size=size)
    if not snapshot.directories:
        content = msg("data_backup.plan_settings", "the group's software and the cluster's configuration")
    completed = msg("cli_postgresql_backup.completed", "backup {label} is complete", label=snapshot.short_id)
    report(concat(completed, " (", content, ")"))
    if snapshot.mass_changes:
        warn(describe_mass_change(snapshot))


def describe_mass_change(snapshot: Snapshot) -> str:
    return msg(
        "data_backup.mass_change",
        "mass change in {paths}; the last backup before it is {id}",
        id=(snapshot.last_intact or snapshot.previous)[:8],
        paths=", ".join(snapshot.mass_changes),
    )


async def _back_up_databases(cluster: Client, data: GroupData, report: ProgressCallback) -> list[str]:
    """Return the errors."""
    errors: list[str] = []
    for name, database in data.databases.items():
        if database.spec.HasField("backup"):
            try:
                await _back_up_database(cluster, name, report)
            except Refused as error:
                errors.append(concat(f"PostgreSQL {name}: ", error))
    return errors


async def _back_up_database(cluster: Client, name: str, report: ProgressCallback) -> None:
    report(msg("data_backup.starting_database", t"backing up PostgreSQL {name} ..."))
    async for _ in Attempts(_ARCHIVER_START_SECONDS, 0.5):  # The primary may just have restarted with new settings.
        if (await fetch_backup_status(cluster, name)).has_read_repository:
            break
    label = await _with_progress(run_backup(cluster, name, "diff", LONGEST_TIMEOUT_SECONDS), report)
    report(msg("cli_postgresql_backup.completed", t"backup {label} is complete"))


async def _with_progress[Result](work: Awaitable[Result], report: ProgressCallback) -> Result:
    def describe(seconds: float) -> str:
        return msg(
            "data_backup.still_running",
            t"running for {seconds:g} s; the backup continues if you interrupt this command",
        )

    return await Heartbeat(report, describe=describe).during(work)
