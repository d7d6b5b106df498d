"""Find the WAL files that the archive lacks, and hand them to the archiver of the primary.

With ``archive_mode = on``, a standby marks all WAL as archived, so a new primary never archives what its predecessor
left unfinished. ``archive_mode = always`` is no solution, because two servers that push the same file write to the same
temporary file in the repository.
"""

import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass

from hasys.model.postgresql_restore import COPY_TIMELINE_JUMP
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.backup.repository import Backup
from hasys.resources.postgresql.control_data import PLACEHOLDER_REASON, parse_history
from hasys.resources.postgresql.divergence import history_spans
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.restore.wal_inventory import history_name, segment_name, segment_start
from hasys.util.files import path_exists

_SEGMENT_NAME_LENGTH = 24


@dataclass(frozen=True, slots=True)
class PrimaryWal:
    """The WAL of a primary at one moment."""

    timeline: int
    position: int
    segment_size: int
    forks: Mapping[int, int]
    """The position at which each earlier timeline in its history ended."""
    files: frozenset[str]
    """The names in pg_wal."""
    ready: frozenset[str]
    """The files that wait for the archiver."""

    def has_in_history(self, backup: Backup) -> bool:
        """Return whether a recovery from ``backup`` can reach the present state of the database."""
        return backup.timeline == self.timeline or backup.stop_lsn <= self.forks.get(backup.timeline, -1)

    def continues_archive(self, last_segment: str) -> bool:
        """Return whether an archive that ends with this segment is this database's, and not that of its original."""
        timeline = int(last_segment[:8], 16)
        end = self.position if timeline == self.timeline else self.forks.get(timeline, 0)
        successor = min((later for later in (*self.forks, self.timeline) if later > timeline), default=timeline)
        return segment_start(last_segment, self.segment_size) < end and successor <= timeline + COPY_TIMELINE_JUMP

    def complete_segments(self, start: int) -> list[str]:
        """Return the complete segments that a recovery from the position ``start`` reads, in order.

        The segment in which a timeline ends is not among them, because the next timeline begins with a copy of it.
        """
        size = self.segment_size
        return [
            segment_name(span.timeline, number * size, size)
            for span in history_spans(self.forks, self.timeline)
            for number in range(max(span.start, start) // size, (span.end or self.position) // size)
        ]

    @property
    def first_unarchived_position(self) -> int:
        """The start of the oldest segment that waits for the archiver or is still being written."""
        waiting = (segment_start(name, self.segment_size) for name in self.ready if len(name) == _SEGMENT_NAME_LENGTH)
        return min([self.position - self.position % self.segment_size, *waiting])


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """The steps that make the archive complete."""

    to_archive: tuple[str, ...] = ()
    to_skip: tuple[str, ...] = ()
    """Waiting files that the archiver must not push."""
    lost: tuple[str, ...] = ()
    """Files that neither the archive nor this server has."""
    is_final: bool = True
    """Whether nothing remains to be done once the archiver has pushed the waiting files."""


def plan_repair(
    wal: PrimaryWal, segments: Collection[str], first_timeline: int, archived: Collection[str]
) -> RepairPlan:
    """Compare the archive with what a recovery needs: ``segments``, and the timelines from ``first_timeline``.

    ``archived`` must have been listed after ``wal`` was read, so that a file that was pushed meanwhile is in one of
    them.
    """
    timelines = range(max(first_timeline, 2), wal.timeline + 1)  # The first timeline has no history file.
    used = [history_name(number) for number in timelines if number == wal.timeline or number in wal.forks]
    missing = [name for name in (*used, *segments) if name not in archived and name not in wal.ready]
    # PostgreSQL looks for the latest timeline by counting upwards until a history file is missing, and hasys skips
    # the number of a promotion that failed. The placeholder of such a number must never be the newest file.
    unused = [name for name in map(history_name, timelines) if name not in {*used, *archived, *wal.ready}]
    can_fill = history_name(wal.timeline) in archived
    return RepairPlan(
        to_archive=(*(name for name in missing if name in wal.files), *(unused if can_fill else ())),
        # Another server may have pushed other bytes under the same name, such as the partial segment of another
        # promotion from the same timeline. pgBackRest would then reject this file forever, and all WAL after it.
        to_skip=tuple(sorted(name for name in wal.ready if name in archived and int(name[:8], 16) < wal.timeline)),
        lost=tuple(name for name in missing if name not in wal.files),
        is_final=can_fill or not unused,
    )


def read_primary_wal(cluster: PostgresCluster, timeline: int, position: int, segment_size: int) -> PrimaryWal:
    """Read pg_wal of a primary that had flushed its WAL up to ``position`` before this call."""
    directory = cluster.data / "pg_wal"
    ready = (
        name.removesuffix(".ready") for name in os.listdir(directory / "archive_status") if name.endswith(".ready")
    )
    forks = parse_history(read_file(directory / history_name(timeline)))
    return PrimaryWal(timeline, position, segment_size, forks, frozenset(os.listdir(directory)), frozenset(ready))


def apply_plan(cluster: PostgresCluster, plan: RepairPlan) -> None:
    """Change the status files of the archiver as ``plan`` says. Raise ``OSError`` on failure."""
    directory = cluster.data / "pg_wal"
    for name in plan.to_archive:
        if name.endswith(".history") and not path_exists(directory / name):
            write_file(directory / name, f"1\t0/0\t{PLACEHOLDER_REASON}\n", cluster.user)
        status = directory / "archive_status" / name
        try:
            os.rename(f"{status}.done", f"{status}.ready")
        except FileNotFoundError:
            write_file(status.with_name(f"{name}.ready"), "", cluster.user)
    mark_archived(cluster, plan.to_skip)


def mark_archived(cluster: PostgresCluster, names: Collection[str]) -> None:
    """Remove waiting files from the queue of a running archiver."""
    for name in names:
        status = cluster.data / "pg_wal/archive_status" / name
        with suppress(FileNotFoundError):
            os.rename(f"{status}.ready", f"{status}.done")
