"""What stands on the disk of a copy: its control data, its history of lines, and a note of hasys beside it.

All of it may block: it is called in threads.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

from hasys.files import sync_directory
from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.ownfiles import copy_file, write_file
from hasys.resources.port import PermanentError

PLACEHOLDER_REASON = "not used here"
"""The reason in a history file that only takes a number."""
FIRST_USER_OID = 16384
"""Every object that is created after ``initdb`` has at least this OID."""
_HISTORY = re.compile(r"([0-9A-F]{8})\.history")


def parse_lsn(text: str) -> int:
    """``0/3000060`` in bytes."""
    high, _, low = text.partition("/")
    return int(high, 16) << 32 | int(low, 16)


def format_lsn(position: int) -> str:
    """As PostgreSQL writes it."""
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


@dataclass(frozen=True, slots=True)
class ControlData:
    """What ``pg_controldata`` says."""

    system_id: str
    state: str
    timeline: int
    checkpoint: int
    """Where the last one begins."""
    min_recovery_lsn: int
    """A standby must replay so far before it can be read, so it has been there; 0: it is no standby."""
    min_recovery_timeline: int

    @property
    def was_primary(self) -> bool:
        """It was a primary when it ran last."""
        return self.state in ("in production", "shut down", "shutting down", "in crash recovery")

    @property
    def is_clean_shutdown(self) -> bool:
        """It was stopped as a primary and wrote everything."""
        return self.state == "shut down"


def read_control_fields(cluster: PostgresCluster) -> dict[str, str]:
    """All that ``pg_controldata`` says; nothing if there are no data, or they cannot be read."""
    result = subprocess.run(
        [cluster.program("pg_controldata"), "-D", cluster.data],
        capture_output=True,
        text=True,
        timeout=30,
        env={"LC_ALL": "C", "PATH": "/usr/bin:/bin"},
    )
    return {key: value.strip() for key, _, value in (line.partition(":") for line in result.stdout.splitlines())}


def read_control(cluster: PostgresCluster) -> ControlData | None:
    """None: there are no data, or they cannot be read."""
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
    except (KeyError, ValueError):
        return None


class MarkerKind(StrEnum):
    """What a copy is when it is not simply a standby."""

    NONE = ""
    COPYING = "copying"
    REWINDING = "rewinding"
    """Half-made, both: it is never started, only copied anew."""
    PRIMARY = "primary"
    """It was opened by hasys, and may hold commits that nobody else has."""


@dataclass(frozen=True, slots=True)
class ReplicaMarker:
    """The note beside the data; it survives a power cut, and goes when the copy streams."""

    note: MarkerKind = MarkerKind.NONE
    line: int = 0
    """Of a primary: that it was opened on."""
    spaces: tuple[str, ...] = ()
    """Of one that is being copied: directories of tablespaces that are its own, though nothing else may say so."""
    wal: str = ""
    """During a clone, the WAL directory if it lies outside the data directory. The link to it is removed meanwhile."""
    preserved: str = ""
    """Identifies the state of the data that is already in the quarantine."""


def read_marker(cluster: PostgresCluster) -> ReplicaMarker:
    """Raises ``PermanentError`` for a note that cannot be read: what it forbids is not known."""
    file = _marker_path(cluster)
    try:
        stored = json.loads(file.read_bytes())
        spaces, wal, preserved = tuple(stored.get("spaces", ())), stored.get("wal", ""), stored.get("preserved", "")
        return ReplicaMarker(MarkerKind(stored["note"]), int(stored["line"]), spaces, str(wal), str(preserved))
    except FileNotFoundError:
        return ReplicaMarker()
    except (OSError, ValueError, KeyError, TypeError) as e:
        raise PermanentError(f"{file} cannot be read ({e}): remove it to have this copy made anew") from None


def set_marker(cluster: PostgresCluster, kind: MarkerKind, timeline: int = 0, tablespaces: Iterable[str] = ()) -> None:
    """On disk when it returns."""
    write_marker(cluster, ReplicaMarker(kind, timeline, tuple(tablespaces)))


def write_marker(cluster: PostgresCluster, marker: ReplicaMarker) -> None:
    """Replace the note durably. An empty note has no file."""
    if marker == ReplicaMarker():
        _marker_path(cluster).unlink(missing_ok=True)
        sync_directory(_marker_path(cluster).parent)
    else:
        write_file(_marker_path(cluster), json.dumps(asdict(marker)) + "\n", cluster.user)


def _marker_path(cluster: PostgresCluster) -> Path:
    return cluster.data.with_name(f"{cluster.data.name}.hasys")


def write_standby_signal(cluster: PostgresCluster) -> None:
    """Whoever starts this directory next gets a standby."""
    write_file(cluster.data / "standby.signal", "", cluster.user)


def remove_signal_files(cluster: PostgresCluster) -> None:
    """``pg_rewind`` recovers it alone, which a standby cannot."""
    for name in ("standby.signal", "recovery.signal"):
        (cluster.data / name).unlink(missing_ok=True)


def drop_slots(cluster: PostgresCluster) -> None:
    """A former primary follows without them, as after a rewind: who uses them is with the new one."""
    for slot in (cluster.data / "pg_replslot").iterdir():
        shutil.rmtree(slot)


def history_files(cluster: PostgresCluster) -> dict[int, Path]:
    """The history files that are here."""
    matches = (_HISTORY.fullmatch(name) for name in os.listdir(cluster.data / "pg_wal"))
    return {int(match[1], 16): cluster.data / "pg_wal" / match[0] for match in matches if match}


def parse_history(history: str) -> dict[int, int]:
    """A history file: each earlier line and where it was left."""
    rows = (line.split("\t") for line in history.splitlines() if line.strip() and not line.startswith("#"))
    return {int(row[0]): parse_lsn(row[1]) for row in rows if len(row) > 1}


def reserve_timelines(cluster: PostgresCluster, after: int, below: int) -> None:
    """PostgreSQL gives a new line the first number that has no history: see that this is ``below``."""
    existing = history_files(cluster)
    for timeline in range(after + 1, below):
        if timeline not in existing:
            write_file(
                cluster.data / "pg_wal" / f"{timeline:08X}.history", f"1\t0/0\t{PLACEHOLDER_REASON}\n", cluster.user
            )


def remove_placeholders(cluster: PostgresCluster) -> None:
    """A standby takes the newest history that it has: that must not be one which only takes a number."""
    for _, file in sorted(history_files(cluster).items(), reverse=True):
        if PLACEHOLDER_REASON not in file.read_text("utf-8", "replace"):
            break
        file.unlink()


def restore_partial_segments(cluster: PostgresCluster) -> None:
    """PostgreSQL with an archive renames the file in which a line was left. A standby that was away for two changes of
    lines in one file still asks for it: let it have a copy. The archive, which takes the renamed one, does not get it.
    """
    for partial in (cluster.data / "pg_wal").glob("*.partial"):
        segment = partial.with_suffix("")
        if not segment.exists():
            write_file(partial.with_name("archive_status") / f"{segment.name}.done", "", cluster.user)
            copy_file(partial, segment, cluster.user)
