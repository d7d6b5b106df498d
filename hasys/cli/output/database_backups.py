"""The table and the summary lines that show the backups of a PostgreSQL database."""

from collections.abc import Iterator

from rich.console import RenderableType
from rich.text import Text

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.output.printing import make_table, make_time_formatter
from hasys.cli.output_translation import translate
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

COLUMNS = ("BACKUP", "TYPE", "FINISHED", "TIMELINE", "DATABASE", "STORED", "MESSAGE")


def render_backups(status: pb.PostgreSQLBackupStatus) -> list[RenderableType]:
    """Return the table of backups and the lines below it."""
    format_time = make_time_formatter()
    rows = [
        (
            backup.label,
            Text(backup.type),
            format_time(backup.finished),
            str(backup.timeline),
            format_bytes(backup.database_bytes),
            format_bytes(backup.stored_bytes),
            _describe_limitation(backup),
        )
        for backup in status.backups
    ]
    lines = [summarize_status(status), get_prose(status, "warning")]
    if hidden := status.backup_count - len(rows):
        lines.insert(0, msg("database_backups.hidden", "older backups that are not shown: {count}", count=hidden))
    return [*([make_table(COLUMNS, rows)] if rows else []), *(Text(translate(line)) for line in lines if line)]


def describe_backups(database: api.DatabaseView) -> Iterator[str]:
    """Yield the lines about backups in the status of a database."""
    for replica in database.replicas:
        if replica.node == database.primary and replica.details.HasField("backup"):
            yield summarize_status(replica.details.backup)
    for replica in database.replicas:
        if replica.details.backup.warning:
            yield concat(replica.node, ": ", get_prose(replica.details.backup, "warning"))


def summarize_status(status: pb.PostgreSQLBackupStatus) -> str:
    format_time = make_time_formatter()
    if latest := next((backup for backup in reversed(status.backups) if backup.in_history), None):
        parts = [
            msg(
                "database_backups.latest",
                "Last backup: {label} at {time}",
                label=latest.label,
                time=format_time(latest.finished),
            )
        ]
    elif status.has_read_repository:
        parts = [msg("database_backups.none", "Last backup: none")]
    else:
        parts = [msg("database_backups.unknown", "Last backup: unknown until the primary has read the repository")]
    if status.running:
        parts.append(msg("database_backups.running", "a backup is running"))
    elif status.HasField("next_due"):
        parts.append(msg("database_backups.next", "the next one is due at {time}", time=format_time(status.next_due)))
    return join_texts("; ", parts)


def _describe_limitation(backup: pb.PostgreSQLBackupInfo) -> str:
    if backup.has_page_errors:
        return msg("database_backups.page_errors", "contains pages with a wrong checksum")
    if not backup.in_history:
        return msg("database_backups.other_history", "not in the history of the present database")
    return ""
