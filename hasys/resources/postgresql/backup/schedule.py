"""Decide when the next backup is due, and how many full backups to keep.

The decisions depend only on the backups in the repository, so a new primary continues the schedule of the former one.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, time, timedelta

from hasys.resources.postgresql.backup.repository import Backup, Stanza
from hasys.v1 import objects_pb2 as pb

FULL, DIFFERENTIAL = "full", "diff"
"""The types of backup that hasys takes, under pgBackRest's names."""
DAY_SECONDS = 24 * 3600
MIN_GRACE_SECONDS = 3600
"""The shortest time by which a backup may be late before it is overdue."""


@dataclass(frozen=True, slots=True)
class DueBackup:
    """The next backup of the schedule."""

    type: str
    time: float
    """The time at which it is due, in seconds since the epoch. It is 0 if there is no backup yet."""


def next_backup(spec: pb.PostgreSQLBackup, backups: Sequence[Backup], now: float) -> DueBackup | None:
    """Return the next backup, or None if the schedule is off. ``backups`` are those that can restore the database."""
    if not spec.full_every.seconds:
        return None
    # A backup from a node whose clock was far ahead must not suspend the schedule.
    backups = [backup for backup in backups if backup.started <= now + DAY_SECONDS]
    full_starts = [backup.started for backup in backups if backup.type == FULL]
    if not full_starts:
        return DueBackup(FULL, 0)
    full_due = _due_after(max(full_starts), spec.full_every.seconds, spec.start_at)
    if spec.differential_every.seconds and full_due > now:
        latest = max(backup.started for backup in backups)
        if (due := _due_after(latest, spec.differential_every.seconds, spec.start_at)) < full_due:
            return DueBackup(DIFFERENTIAL, due)
    return DueBackup(FULL, full_due)


def is_overdue(due: DueBackup, backups: Sequence[Backup], now: float) -> bool:
    """Return whether a backup should have finished by now, judging by how long the earlier ones took."""
    longest = max((backup.finished - backup.started for backup in backups), default=0)
    return due.time > 0 and now > due.time + max(MIN_GRACE_SECONDS, 2 * longest)


def _due_after(previous: float, interval: int, start_at: str) -> float:
    """Return the end of the interval. An interval of at least a day ends at the last ``start_at`` within it."""
    if interval < DAY_SECONDS or not start_at:
        return previous + interval
    # Local times without a zone keep the time of day when daylight saving time begins or ends.
    end = datetime.fromtimestamp(previous) + timedelta(seconds=interval)  # noqa: DTZ006
    due = datetime.combine(end.date(), time.fromisoformat(start_at))
    return (due if due <= end else due - timedelta(days=1)).timestamp()


def count_to_keep(stanza: Stanza, backup_type: str, keep_full: int) -> int:
    """Return ``repo1-retention-full`` for the next backup.

    A major upgrade and its rollback each begin a new archive with a full backup. Those do not count toward
    ``keep_full``, or an upgrade that goes wrong would delete the backups from before it.
    """
    archives = [b.archive for b in stanza.backups if b.type == FULL and b.archive.repository == 1]
    archives += [a for a in stanza.archives if a.repository == 1 and (backup_type == FULL or a not in archives)]
    count = keep_full
    for age in range(1, len(archives)):
        if age <= count and archives[-age] != archives[-age - 1]:
            count += 1
    return count
