"""The notes about the backups and the restore of a group in its status."""

from collections.abc import Iterator

from hasys.api.schema.prose_fields import get_prose
from hasys.cli.output.printing import TimeFormatter
from hasys.model.backup_setup import describe_uncovered
from hasys.model.coded_messages import msg
from hasys.model.data_restore import describe_activity
from hasys.v1 import api_pb2 as api


def list_notes(group: api.GroupView, format_time: TimeFormatter, includes_successes: bool) -> Iterator[str]:
    yield from summarize_restore(group)
    yield from summarize_backups(group.backup, format_time, includes_last=includes_successes)


def has_problem(group: api.GroupView, format_time: TimeFormatter) -> bool:
    return any(list_backup_problems(group.backup, format_time))


def summarize_restore(group: api.GroupView) -> Iterator[str]:
    """Yield the progress of a restore, or the way out of one that keeps the service from starting."""
    status = group.restore
    if status.unfinished and status.problem:
        if status.problem not in group.reason:
            yield get_prose(status, "problem")
    elif status.unfinished and group.stopped:
        yield msg("restore_summary.at_next_start", "a restore is unfinished, and continues at the next start")
    elif status.phase in ("Fetching", "Keeping", "Replacing"):
        yield describe_activity(status.phase, status.percent)


def summarize_backups(
    view: api.GroupBackupView, format_time: TimeFormatter, *, includes_last: bool = True
) -> Iterator[str]:
    """Yield the time of the last backup, and then the problems."""
    if view.status.backups and includes_last:
        yield msg("backup_summary.last", "last backup {time}", time=format_time(view.status.backups[-1].time))
    elif view.spec.repository and not view.status.backups:
        yield msg("backup_summary.none", "no backup yet")
    if view.status.running:
        yield msg("database_backups.running", "a backup is running")
    yield from list_backup_problems(view, format_time)
    yield from list_omissions(view)


def list_backup_problems(view: api.GroupBackupView, format_time: TimeFormatter) -> Iterator[str]:
    status = view.status
    if status.failure:
        yield msg("backup_summary.failed", "the last backup failed: {reason}", reason=get_prose(status, "failure"))
    if view.overdue:
        yield msg("backup_summary.overdue", "a backup is overdue")
    if first := next((backup for backup in status.backups if backup.id in view.recent_changes), None):
        yield msg("backup_summary.mass_change", "mass change of files before {time}", time=format_time(first.time))
    if status.warning:
        yield get_prose(status, "warning")


def list_omissions(view: api.GroupBackupView) -> Iterator[str]:
    """Yield what the backups lack. That can be intended, so it is not highlighted like a problem."""
    if view.status.notes:
        yield get_prose(view.status, "notes")
    if view.not_covered:
        yield describe_uncovered(view.not_covered)
