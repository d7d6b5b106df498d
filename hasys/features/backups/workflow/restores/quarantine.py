"""Plan the return of quarantined data into service. The entries take the place of a backup in an ordinary restore."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from hasys.api.schema.kinds import RESOURCES
from hasys.api.schema.node_steps import postgresql_steps, restore_steps
from hasys.features.backups.workflow.restores.planning import COMMAND, Plan, Subject
from hasys.model.coded_messages import concat, msg
from hasys.model.data_restore import describe_time
from hasys.model.errors import NotFound, Refused
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.model.quarantined_data import EntrySummary
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.postgresql.restore import Restore, has_all_commits

if TYPE_CHECKING:
    from hasys.api.client import Client

_DATABASE = "PostgreSQL"
_CLOCK_TOLERANCE_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class Part:
    """The directories or one database, as an entry has them."""

    entry: EntrySummary
    names: tuple[str, ...]
    changed: float
    """The time of the last change to the data, in seconds since the epoch."""


@dataclass(frozen=True, slots=True)
class PutBack:
    """A restore from the quarantine of ``node``. ``files`` includes ``database`` if there are both."""

    subject: Subject
    node: str
    parts: tuple[Part, ...]
    files: Plan | None
    database: Restore | None
    warnings: tuple[str, ...]
    newest_entry: float
    """The time of the group's newest whole entry on the node. Later ones hold the data that this restore replaces."""


async def plan_put_back(
    cluster: Client, subject: Subject, ids: Sequence[str], node: str = "", *, accept_loss: bool = False
) -> PutBack:
    """Plan the restore of these entries. Raises ``HasysError``, with the manual steps if they cannot be restored."""
    node, entries = await _find_entries(cluster, subject, tuple(ids), node)
    chosen = [entry for entry in entries if entry.id in ids]
    others = _one_for_each_copy([entry for entry in entries if entry.is_whole and entry.id not in ids])
    if unusable := next((entry for entry in chosen if not entry.is_whole and entry.kind != _DATABASE), None):
        raise Refused(concat(_describe_manual_steps(subject, unusable, node), _list_others(others)))
    chosen = _one_for_each_copy(chosen)
    if len({entry.kind for entry in chosen}) < len(chosen):
        raise Refused(msg("quarantine_restore.too_many", "name at most one entry with files and one with a database"))
    _check_in_sync(subject, node, not subject.paths or subject.is_in_sync(node))
    options = (*(f"--quarantine={entry.id}" for entry in chosen), *["--accept-loss"] * accept_loss)
    remedy = f"{COMMAND} {shlex.join([subject.name, *options])}"
    parts, files, database = list[Part](), None, None
    for entry in chosen:
        if entry.source is not None:
            paths = tuple(path for path in subject.paths if path in entry.paths)
            if not paths:
                raise Refused(_describe_manual_steps(subject, entry, node))
            files = Plan(subject, node, entry.source, paths, remedy=remedy)
            parts.append(Part(entry, paths, entry.source.time))
        else:
            part, database = await _plan_database(cluster, subject, node, entry, remedy)
            parts.append(part)
    warnings = _check_consistency(subject, parts, others, accept_loss=accept_loss)
    if database is not None and database.database.resource.spec.HasField("backup"):
        warnings.append(
            msg(
                "quarantine_restore.new_backup",
                "the WAL archive may not lead to this data; afterwards, run 'hasys data backup {group}'",
                group=subject.name,
            )
        )
    newest = max(entry.created for entry in entries)
    files = files and replace(files, database=database)
    return PutBack(subject, node, tuple(parts), files, database, tuple(warnings), newest)


async def format_way_back(cluster: Client, plan: PutBack) -> str:
    """Return the command that returns to the data which a finished restore has replaced."""
    entries = await call_step(cluster, plan.node, restore_steps.list_entries(plan.subject.name, ()), COMMAND)
    kinds = {part.entry.kind for part in plan.parts}
    new = {entry.kind: entry.id for entry in entries if entry.created > plan.newest_entry and entry.kind in kinds}
    return " ".join([COMMAND, plan.subject.name, *(f"--quarantine {name}" for name in new.values() or ["ID"])])


async def _find_entries(
    cluster: Client, subject: Subject, ids: tuple[str, ...], requested: str
) -> tuple[str, tuple[EntrySummary, ...]]:
    """Return the node that has all the entries, and those with the group's newest whole ones."""
    failure = None
    for node in [subject.choose_node(requested)] if requested else sorted(subject.reachable):
        try:
            entries = await call_step(cluster, node, restore_steps.list_entries(subject.name, ids), COMMAND)
        except CallError as error:
            failure = error
            continue
        if {entry.id for entry in entries} >= set(ids):
            return node, entries
    raise failure or NotFound(
        msg(
            "quarantine_restore.not_found",
            "no reachable node of {group} has all of these quarantine entries: {names}; start the node that has them, "
            "and check the IDs there with 'hasys data quarantine list'",
            group=subject.name,
            names=", ".join(ids),
        )
    )


def _one_for_each_copy(entries: Sequence[EntrySummary]) -> list[EntrySummary]:
    return list({entry.source or entry.id: entry for entry in entries}.values())


async def _plan_database(
    cluster: Client, subject: Subject, node: str, entry: EntrySummary, remedy: str
) -> tuple[Part, Restore]:
    database = next(
        (item for item in subject.databases if (_DATABASE, item.key[1]) == (entry.kind, entry.resource)), None
    )
    if database is None:
        raise Refused(_describe_manual_steps(subject, entry, node))
    if not subject.has_leader:
        raise Refused(msg("local_operation.needs_majority", "this requires a majority; run 'hasys recover'"))
    changed = await call_step(cluster, node, postgresql_steps.inspect_entry(*database.key, entry.id), COMMAND)
    _check_in_sync(subject, node, has_all_commits(database, node))
    target = RecoveryTarget(datetime.fromtimestamp(changed, UTC).isoformat(), entry=entry.id)
    part = Part(entry, (f"{_DATABASE}/{entry.resource}",), changed)
    return part, Restore(database, node, target, remedy=remedy)


def _check_in_sync(subject: Subject, node: str, is_in_sync: bool) -> None:
    if not is_in_sync:
        raise Refused(
            msg(
                "quarantine_restore.not_in_sync",
                "{node} has the entry, but cannot keep the present data, because its replica is not in sync; wait "
                "until 'hasys status {group}' shows it in sync, or move the group there",
                node=node,
                group=subject.name,
            )
        )


def _check_consistency(
    subject: Subject, parts: Sequence[Part], others: Sequence[EntrySummary], *, accept_loss: bool
) -> list[str]:
    """Refuse a mixture of two states, or with ``accept_loss`` return the warning about it."""
    if unchanged := set(subject.data_names).difference(*(part.names for part in parts)):
        problem = msg(
            "quarantine_restore.mixed_with_present",
            "the present data stays in {names}, and may not match the data that is put back",
            names=", ".join(sorted(unchanged)),
        )
    elif max(part.changed for part in parts) > min(part.entry.created for part in parts) + _CLOCK_TOLERANCE_SECONDS:
        problem = msg(
            "quarantine_restore.mixed_entries",
            "these entries are not of the same moment, because one was changed after the other was quarantined",
        )
    else:
        return []
    if accept_loss:
        return [problem]
    refusal = msg(
        "quarantine_restore.mixture",
        t"{problem}; give --quarantine once for the files and once for the database of the same moment, or accept the "
        t"mixture with --accept-loss",
    )
    raise Refused(concat(refusal, _list_others(others)))


def _list_others(entries: Sequence[EntrySummary]) -> str:
    names = ", ".join(f"{entry.id} ({entry.kind}, {describe_time(entry.created)})" for entry in entries)
    return names and msg("quarantine_restore.others", t"; these entries hold whole data: {names}")


def _describe_manual_steps(subject: Subject, entry: EntrySummary, node: str) -> str:
    if entry.path in subject.paths and not entry.is_whole:
        return msg(
            "quarantine_restore.only_differences",
            "entry {id} holds only some files, which together with the present ones would not be a consistent state; "
            "to get single files, run 'hasys data quarantine export {id} /var/tmp/found' on {node}, and copy those "
            "that you need into the directory on the Active",
            id=entry.id,
            node=node,
        )
    if (kind := RESOURCES.get(entry.kind)) and kind.describe_salvage:
        return kind.describe_salvage(node, entry.id, entry.location)
    return msg(
        "quarantine_restore.other_kind",
        t"entry {entry.id} holds none of the group's replicated directories or databases; on {node}, run 'hasys data "
        t"quarantine export {entry.id} /var/tmp/found', and copy what you need from there",
    )
