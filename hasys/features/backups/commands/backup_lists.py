"""The tables and the JSON of ``hasys data backups``."""

import stat
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from rich.console import RenderableType
from rich.text import Text

from hasys.api.schema import group_backups
from hasys.api.schema.json_output import backup_status_json, group_backup_json
from hasys.api.schema.prose_fields import get_prose
from hasys.cli.output.database_backups import render_backups, summarize_status
from hasys.cli.output.printing import make_table, make_time_formatter, stdout_console
from hasys.cli.output_translation import translate
from hasys.features.backups.status import list_backup_problems, list_omissions, summarize_backups
from hasys.features.backups.workflow.data.backup import describe_mass_change
from hasys.features.backups.workflow.data.group_data import GroupData, not_set_up_message
from hasys.features.backups.workflow.data.setup_plan import describe_settings
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.snapshots import UNDO, Entry, Snapshot, find_mass_change, format_time
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_TYPE_LETTERS = {"file": "-", "dir": "d", "symlink": "l", "fifo": "p", "dev": "b", "chardev": "c"}


@dataclass(slots=True)
class GroupListing:
    """What is known about the backups of one group."""

    data: GroupData
    snapshots: list[Snapshot] | None = None
    """None if the repository was not read."""
    databases: dict[str, pb.PostgreSQLBackupStatus] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)

    @property
    def view(self) -> api.GroupBackupView:
        return api.GroupBackupView(
            spec=self.data.spec,
            status=group_backups.current_status(self.data.group),
            overdue=group_backups.is_overdue(self.data.group, time.time()),
            recent_changes=group_backups.list_recent_changes(self.data.group),
            not_covered=self.data.list_uncovered(),
        )


def render_overview(listings: Sequence[GroupListing]) -> Iterator[RenderableType]:
    rows = []
    for listing in listings:
        data, notes = listing.data, [*summarize_backups(listing.view, make_time_formatter()), *listing.errors]
        for name, status in listing.databases.items():
            notes += [concat(f"PostgreSQL {name}: ", summarize_status(status)), get_prose(status, "warning")]
        message = join_texts("; ", filter(None, notes)) if data.has_backups else not_set_up_message(data.name)
        rows.append([Text(data.name), Text(data.spec.repository or "-"), _text(message)])
    nothing = msg("backup_lists.no_data", "no group has data to back up")
    yield make_table(("GROUP", "REPOSITORY", "MESSAGE"), rows) if rows else _text(nothing)


def render_group(listing: GroupListing) -> Iterator[RenderableType]:
    view, short_time = listing.view, make_time_formatter()
    if view.spec.repository:
        if listing.snapshots is not None:
            yield render_snapshots(listing.snapshots, with_origin=False)
        parts = [describe_settings(listing.data.name, view.spec)]
        if view.status.running:
            parts.append(msg("database_backups.running", "a backup is running"))
        elif view.spec.every.seconds and view.status.HasField("next_due"):
            due = short_time(view.status.next_due)
            parts.append(msg("database_backups.next", "the next one is due at {time}", time=due))
        yield _text(join_texts("; ", parts))
    yield from (_text(line, "yellow") for line in list_backup_problems(view, short_time))
    yield from map(_text, list_omissions(view))
    for name, status in listing.databases.items():
        yield Text(f"\nPostgreSQL {name}", "bold")
        yield from render_backups(status)


def render_snapshots(snapshots: Sequence[Snapshot], *, with_origin: bool) -> RenderableType:
    rows = []
    for item in snapshots:
        origin = (_printable(item.cluster), _printable(item.group)) if with_origin else ()
        changed = f"{item.changed_share * 100:.0f} %" if item.previous else "-"
        cells = (item.short_id, _full_time(item.time), *origin, str(item.files), format_bytes(item.size_bytes), changed)
        note = msg("backup_lists.before_restore", "taken before a restore") if item.reason == UNDO else ""
        note = describe_mass_change(item) if item.mass_changes and not note else note
        if item.quiesced is False:
            note = join_texts("; ", filter(None, (note, msg("backup_lists.not_quiesced", "only crash-consistent"))))
        rows.append([*map(Text, cells), Text(_printable(translate(note)), "yellow")])
    columns = ("BACKUP", "TIME", *(("CLUSTER", "GROUP") if with_origin else ()), "FILES", "SIZE", "CHANGED", "MESSAGE")
    return make_table(columns, rows) if rows else _text(msg("backup_summary.none", "no backup yet"))


def render_files(snapshot: Snapshot, entries: Sequence[Entry]) -> Iterator[RenderableType]:
    yield _text(
        msg("backup_lists.heading", "Backup {id} of {time}", id=snapshot.short_id, time=_full_time(snapshot.time))
    )
    rows = (
        (
            _TYPE_LETTERS.get(entry.type, "?") + stat.filemode(entry.mode)[1:],
            format_bytes(entry.size) if entry.type == "file" else "-",
            _full_time(entry.mtime),
            _printable(entry.path),
        )
        for entry in entries
    )
    yield make_table(("MODE", "SIZE", "MODIFIED", "PATH"), (list(map(Text, row)) for row in rows))


def group_json(listing: GroupListing) -> dict[str, Any]:
    return {
        "group": listing.data.name,
        **group_backup_json(listing.view),
        **({} if listing.snapshots is None else {"backups": list(map(snapshot_json, listing.snapshots))}),
        "databases": {name: backup_status_json(status) for name, status in listing.databases.items()},
        "errors": listing.errors,
    }


def repository_json(repository: str, snapshots: Sequence[Snapshot]) -> dict[str, Any]:
    """``recentChanges`` has the IDs of the backups that found a mass change that a group's newest backup still has."""
    owners = {item.group: item.owner for item in snapshots if item.reason != UNDO}
    changes = (find_mass_change([item for item in snapshots if item.owner == owner]) for owner in owners.values())
    return {
        "repository": repository,
        "backups": list(map(snapshot_json, snapshots)),
        "recentChanges": [item.id for change in changes for item in change.found_in],
    }


def snapshot_json(snapshot: Snapshot) -> dict[str, Any]:
    return {
        **{key: getattr(snapshot, key) for key in ("id", "cluster", "group", "node", "reason", "directories", "files")},
        "time": format_time(snapshot.time),
        "sizeBytes": snapshot.size_bytes,
        "changedShare": snapshot.changed_share,
        "massChange": bool(snapshot.mass_changes),
        "lastIntact": snapshot.last_intact if snapshot.mass_changes else None,
        "quiesced": snapshot.quiesced,
    }


def files_json(snapshot: Snapshot, entries: Sequence[Entry]) -> dict[str, Any]:
    keys = ("path", "type", "size", "mode", "uid", "gid")
    files = [{**{key: getattr(entry, key) for key in keys}, "mtime": format_time(entry.mtime)} for entry in entries]
    return {"backup": snapshot_json(snapshot), "files": files}


def _full_time(moment: float) -> str:
    """Return a time that ``--time`` accepts. Unlike other short times, it always has the date and the seconds."""
    if stdout_console().is_terminal and 0 <= moment < 2**33:
        return f"{datetime.fromtimestamp(moment, UTC).astimezone():%Y-%m-%d %H:%M:%S}"
    return format_time(moment)


def _printable(name: str) -> str:
    """An intruder may have chosen the names of files, so they must not control the terminal."""
    return name if name.isprintable() else repr(name)


def _text(line: str, style: str = "") -> Text:
    return Text(translate(line), style)
