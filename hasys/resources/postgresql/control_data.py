"""Read and change the on-disk state of a replica: control data, timeline history and hasys's marker file.

The functions that access files may block, so they are called in threads.
"""

import json
import os
import re
import stat
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from pathlib import Path

from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import DatabaseHistory, ReplicaRecord
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.atomic_file_io import copy_file, read_file, write_file, write_record
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util import commands
from hasys.util.files import is_directory, path_exists, read_or_empty, read_regular, sync_directory

PLACEHOLDER_REASON = "not used here"
"""The reason that is written to a history file which only reserves a timeline number."""
FIRST_USER_OID = 16384
"""Every object that is created after ``initdb`` has at least this OID."""
_OPTIONS_FILE = "postmaster.opts"
_PUT_BACK = re.compile(r"\.?hasys_put_back\.(\d+)(\.copy)?")
_HISTORY = re.compile(r"([0-9A-F]{8})\.history")
_marker_locks: dict[Path, threading.RLock] = {}
"""A lock for each marker file. An update that hangs on the disk must not overwrite a later marker when it resumes."""


def parse_lsn(text: str) -> int:
    """Convert an LSN such as ``0/3000060`` to a byte position."""
    high, _, low = text.partition("/")
    return int(high, 16) << 32 | int(low, 16)


def format_lsn(position: int) -> str:
    """Format a byte position as an LSN, the way PostgreSQL does."""
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


@dataclass(frozen=True, slots=True)
class ControlData:
    """The fields of ``pg_controldata`` that hasys uses."""

    system_id: str
    state: str
    timeline: int
    checkpoint: int
    """The position at which the latest checkpoint begins."""
    min_recovery_lsn: int
    """The position to which a standby must replay before it can be read, and so has reached before. 0 for a primary."""
    min_recovery_timeline: int

    @property
    def was_primary(self) -> bool:
        """Whether the server was a primary when it last ran."""
        return self.state in ("in production", "shut down", "shutting down", "in crash recovery")

    @property
    def is_clean_shutdown(self) -> bool:
        """Whether the server was shut down cleanly as a primary."""
        return self.state == "shut down"

    @property
    def is_clean_standby_shutdown(self) -> bool:
        """Whether the server was shut down cleanly as a standby."""
        return self.state == "shut down in recovery"


def read_control_fields(cluster: PostgresCluster) -> dict[str, str]:
    """Return all fields of ``pg_controldata``. The result is empty if the data is missing or unreadable."""
    argv = [*cluster.command("pg_controldata"), "-D", str(cluster.data)]
    result = commands.run(argv, timeout=30, check=False, environment=commands.MINIMAL_ENVIRONMENT)
    return {key: value.strip() for key, _, value in (line.partition(":") for line in result.stdout.splitlines())}


def read_control(cluster: PostgresCluster) -> ControlData | None:
    """Return the control data, or None if the data is missing or unreadable."""
    fields = read_control_fields(cluster)
    try:
        return ControlData(
            system_id=fields["Database system identifier"],
            state=fields["Database cluster state"],
            timeline=int(fields["Latest checkpoint's TimeLineID"]),
            checkpoint=parse_lsn(fields["Latest checkpoint location"]),
            min_recovery_lsn=parse_lsn(fields["Minimum recovery ending location"]),
            min_recovery_timeline=int(fields["Min recovery ending loc's timeline"]),
        )
    except KeyError, ValueError:
        return None


class ReplicaMarkerKind(StrEnum):
    """The special state of a replica that is not an ordinary standby. The values are stored on disk."""

    NONE = ""
    COPYING = "copying"
    REWINDING = "rewinding"
    """After an interrupted clone or rewind the data is inconsistent. It is never started, only cloned again."""
    PRIMARY = "primary"
    """hasys promoted this replica, so it may have commits that no other replica has."""


@dataclass(frozen=True, slots=True)
class ReplicaMarker:
    """The content of the marker file next to the data directory. The field names are its JSON keys.

    The file survives a power loss, and is removed once the replica streams.
    """

    note: ReplicaMarkerKind = ReplicaMarkerKind.NONE
    line: int = 0
    """For a primary, the timeline to which it was promoted.

    For a clone or a rewind, 0 until the tool has succeeded, and then the timeline of the source.
    """
    spaces: tuple[str, ...] = ()
    """During a clone, the tablespace directories that belong to this replica. Nothing else may show that meanwhile."""
    wal: str = ""
    """During a clone, the WAL directory if it lies outside the data directory. The link to it is removed meanwhile."""
    preserved: str = ""
    """A key that identifies the state of the data that is already in the quarantine."""
    may_have_local_commits: bool = False
    """Whether a former primary may have run in single-user mode, in which no commit waits for a standby."""
    followers: tuple[str, ...] = ()
    """For a primary, the recorded standbys and the nodes at other sites. Others can lack acknowledged commits."""
    confirmed: int = 0
    """For a primary, a recent position up to which its synchronous standbys have confirmed the WAL."""


def read_marker(cluster: PostgresCluster) -> ReplicaMarker:
    """Read the marker file, which records the special state of a replica that is not an ordinary standby.

    Raise ``PermanentError`` if it is unreadable, because it is then unknown what it forbids.
    """
    file = _marker_path(cluster)
    try:
        return records.read(file, _parse_marker, _removal_rule(file)) or ReplicaMarker()
    except (OSError, records.Damaged) as e:
        raise PermanentError(
            msg(
                "postgresql.marker_unreadable",
                "cannot read {path}: {error}; remove it to have this replica rebuilt",
                path=file,
                error=e,
            )
        ) from None


def _parse_marker(content: bytes) -> ReplicaMarker:
    stored = json.loads(content)
    spaces, wal, preserved = tuple(stored.get("spaces", ())), stored.get("wal", ""), stored.get("preserved", "")
    kind, is_local = ReplicaMarkerKind(stored["note"]), bool(stored.get("may_have_local_commits"))
    followers, confirmed = tuple(stored.get("followers", ())), int(stored.get("confirmed", 0))
    return ReplicaMarker(kind, int(stored["line"]), spaces, str(wal), str(preserved), is_local, followers, confirmed)


def _removal_rule(file: Path) -> records.IfRemoved:
    """The control file still shows a former primary, whereas data that is being rebuilt must never be started."""
    with suppress(ValueError, LookupError, TypeError, AttributeError):
        if _parse_marker(read_or_empty(records.copy_path(file))).note is ReplicaMarkerKind.PRIMARY:
            return records.IfRemoved.ACCEPT
    return records.IfRemoved.REFUSE


def set_marker(
    cluster: PostgresCluster, kind: ReplicaMarkerKind, timeline: int = 0, tablespaces: Iterable[str] = ()
) -> None:
    """Durably replace the marker file, which records a replica's special state, with one that has these fields."""
    write_marker(cluster, ReplicaMarker(kind, timeline, tuple(tablespaces)))


def write_marker(cluster: PostgresCluster, marker: ReplicaMarker) -> None:
    """Durably replace the marker file, which records a replica's special state. An empty marker has no file."""
    with _get_marker_lock(cluster):
        if marker == ReplicaMarker():
            records.remove(_marker_path(cluster))
        else:
            write_record(_marker_path(cluster), asdict(marker), cluster.user)


def update_primary_marker(cluster: PostgresCluster, change: Callable[[ReplicaMarker], ReplicaMarker]) -> None:
    """Apply ``change`` to the marker if it is that of a primary. Raise ``OSError`` or ``PermanentError``."""
    with _get_marker_lock(cluster):
        marker = read_marker(cluster)
        if marker.note is ReplicaMarkerKind.PRIMARY and (updated := change(marker)) != marker:
            write_marker(cluster, updated)


def _get_marker_lock(cluster: PostgresCluster) -> threading.RLock:
    return _marker_locks.setdefault(_marker_path(cluster), threading.RLock())


def record_rebuild_success(cluster: PostgresCluster, source_timeline: int) -> None:
    """Durably record that ``pg_basebackup`` or ``pg_rewind`` has succeeded. Call this before the server is started.

    The primary may make the server its synchronous standby as soon as it streams, which is before the marker is
    removed. The disk must show by then that the replica can be promoted.
    """
    write_marker(cluster, replace(read_marker(cluster), line=source_timeline))


def is_rebuild_incomplete(cluster: PostgresCluster, marker: ReplicaMarker) -> bool:
    """Return whether a clone or a rewind was interrupted before the server began to recover from its result.

    Both tools leave ``backup_label``, which PostgreSQL renames when the recovery begins. From then on, PostgreSQL
    itself accepts neither queries nor a promotion until the data is consistent.
    """
    return marker.note in (ReplicaMarkerKind.COPYING, ReplicaMarkerKind.REWINDING) and (
        not marker.line or path_exists(cluster.data / "backup_label")
    )


def is_data_incomplete(cluster: PostgresCluster, record: ReplicaRecord, node: str) -> bool:
    """Return whether an interrupted clone or rewind keeps the replica on this node from being promoted."""
    # Older versions did not record the success of a rebuild, but the synchronous standby has completed it.
    return record.partner != node and is_rebuild_incomplete(cluster, read_marker(cluster))


def _marker_path(cluster: PostgresCluster) -> Path:
    return cluster.data.with_name(f"{cluster.data.name}.hasys")


def write_standby_signal(cluster: PostgresCluster) -> None:
    """Make sure that the next start of this data directory, by anyone, results in a standby."""
    write_file(cluster.data / "standby.signal", "", cluster.user)
    _unlock_start(cluster)


def remove_signal_files(cluster: PostgresCluster) -> None:
    """Let the data start as a primary. ``pg_rewind`` needs single-user recovery, which a standby cannot do."""
    for name in ("standby.signal", "recovery.signal"):
        (cluster.data / name).unlink(missing_ok=True)
    _unlock_start(cluster)


def lock_start(cluster: PostgresCluster) -> None:
    """Durably make the next start of a running server fail, until :func:`replace_start_lock` is called.

    A former primary must not open for writing if someone starts it by hand. ``standby.signal`` prevents that, but every
    base backup would inherit the file. Backup tools skip ``postmaster.opts``, and a postmaster that cannot rewrite that
    file exits before it touches the data.
    """
    if not _is_start_locked(cluster):
        if not path_exists(cluster.data / _OPTIONS_FILE):
            write_file(cluster.data / _OPTIONS_FILE, "", cluster.user)
        _set_options_writable(cluster, is_writable=False)
        sync_directory(cluster.data)


def replace_standby_signal(cluster: PostgresCluster) -> None:
    """Protect a running primary with the start lock instead of ``standby.signal``."""
    lock_start(cluster)
    (cluster.data / "standby.signal").unlink(missing_ok=True)


def replace_start_lock(cluster: PostgresCluster) -> None:
    """Let a stopped primary start again, but only as a standby. Data without the start lock stays as it is."""
    if _is_start_locked(cluster):
        write_standby_signal(cluster)


def record_single_user_run(cluster: PostgresCluster) -> None:
    """Note in the marker if ``postgres --single``, which ignores the start lock, may have run on a stopped primary.

    Such a run ends with a clean shutdown, or leaves a negative PID. hasys removes the lock after its own shutdowns.
    """
    if not _is_start_locked(cluster):
        return
    control = read_control(cluster)
    if (control and control.is_clean_shutdown) or read_file(cluster.data / "postmaster.pid").startswith("-"):
        with suppress(PermanentError):  # An unreadable marker must not prevent a rebuild, which keeps all data.
            write_marker(cluster, replace(read_marker(cluster), may_have_local_commits=True))


def _is_start_locked(cluster: PostgresCluster) -> bool:
    try:
        return not (cluster.data / _OPTIONS_FILE).lstat().st_mode & stat.S_IWUSR
    except FileNotFoundError:
        return False


def _unlock_start(cluster: PostgresCluster) -> None:
    if _is_start_locked(cluster):
        _set_options_writable(cluster, is_writable=True)


def _set_options_writable(cluster: PostgresCluster, *, is_writable: bool) -> None:
    descriptor = os.open(cluster.data / _OPTIONS_FILE, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        mode = stat.S_IMODE(os.fstat(descriptor).st_mode)
        os.fchmod(descriptor, mode | stat.S_IWUSR if is_writable else mode & ~stat.S_IWUSR)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def record_put_back(cluster: PostgresCluster, highest_timeline: int) -> None:
    """Note in data from the quarantine which timelines had been allocated before it returned.

    Another server may have written different WAL under one of its timeline numbers, so a rewind would not be safe.
    """
    write_record(cluster.data / f"hasys_put_back.{highest_timeline}", None, cluster.user)


def precedes_put_back(primary_files: Iterable[str], timeline: int) -> bool:
    """Return whether a replica on ``timeline`` is older than a return of the primary's data from the quarantine."""
    return any(timeline <= int(match[1]) for match in map(_PUT_BACK.fullmatch, primary_files) if match)


def history_files(cluster: PostgresCluster) -> dict[int, Path]:
    """Return the timeline history files of this replica, by timeline."""
    matches = (_HISTORY.fullmatch(name) for name in os.listdir(cluster.data / "pg_wal"))
    return {int(match[1], 16): cluster.data / "pg_wal" / match[0] for match in matches if match}


def parse_history(history: str) -> dict[int, int]:
    """Parse a timeline history file into the position at which each earlier timeline ended."""
    rows = (line.split("\t") for line in history.splitlines() if line.strip() and not line.startswith("#"))
    return {int(row[0]): parse_lsn(row[1]) for row in rows if len(row) > 1}


def read_history(cluster: PostgresCluster) -> DatabaseHistory:
    """Return what the files say about the replica's past. The result is empty if the data cannot be started."""
    control, marker = read_control(cluster), read_marker(cluster)
    if control is None or is_rebuild_incomplete(cluster, marker) or not is_directory(cluster.data / "pg_wal"):
        return DatabaseHistory()
    # The control file records a new timeline only at a checkpoint, but a standby fetches its history file at once.
    fetched = [
        timeline
        for timeline, file in history_files(cluster).items()
        if PLACEHOLDER_REASON not in read_regular(file).decode(errors="replace")
    ]
    is_marked = marker.note is ReplicaMarkerKind.PRIMARY
    written = max(control.timeline, control.min_recovery_timeline, marker.line if is_marked else 0)
    was_primary = control.was_primary or (is_marked and written == marker.line and max(fetched, default=0) <= written)
    timeline = written if was_primary else max([written, *fetched])
    return DatabaseHistory(
        control.system_id, timeline, was_primary, was_primary and is_marked and written == marker.line
    )


def reserve_timelines(cluster: PostgresCluster, after: int, below: int) -> None:
    """Write placeholder history files so that the next promotion chooses the timeline ``below``.

    PostgreSQL gives a new timeline the first number that has no history file.
    """
    existing = history_files(cluster)
    for timeline in range(after + 1, below):
        if timeline not in existing:
            write_file(
                cluster.data / "pg_wal" / f"{timeline:08X}.history", f"1\t0/0\t{PLACEHOLDER_REASON}\n", cluster.user
            )


def remove_placeholder_history_files(cluster: PostgresCluster) -> None:
    """Remove the newest history files if they are placeholders, because a standby follows the newest one it has."""
    for _, file in sorted(history_files(cluster).items(), reverse=True):
        if PLACEHOLDER_REASON not in read_regular(file).decode(errors="replace"):
            break
        file.unlink()


def restore_partial_segments(cluster: PostgresCluster) -> None:
    """Copy every ``.partial`` segment back to its plain name.

    With archiving on, PostgreSQL renames the segment in which a timeline ended. A standby that missed two timeline
    switches within that segment still requests it. The copy is marked as archived, because the archive receives the
    renamed file.
    """
    for partial in (cluster.data / "pg_wal").glob("*.partial"):
        segment = partial.with_suffix("")
        if not path_exists(segment):
            write_file(partial.with_name("archive_status") / f"{segment.name}.done", "", cluster.user)
            copy_file(partial, segment, cluster.user)
