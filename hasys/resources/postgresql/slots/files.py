"""Install, identify and remove the copies of replication slots in a data directory.

A standby cannot create a logical slot at a past position, so hasys writes the slot's files while the server is stopped.
A marker file in the slot's directory distinguishes a copy from a slot that the user created on the standby. PostgreSQL
removes the marker together with the slot.

The functions access the disk, so they are called in threads.
"""

import json
import math
import os
import re
import shutil
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path

from hasys.resources.postgresql.atomic_file_io import owner_ids
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_settings
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, MEMBER_PREFIX
from hasys.resources.postgresql.slots.state_file import SlotState
from hasys.util.files import (
    MAX_NOTE_BYTES,
    path_exists,
    read_or_empty,
    replace_file,
    sync_directory,
)

_MARKER_NAME = "hasys-copy"
_INCOMPLETE_SUFFIX = ".tmp"
"""PostgreSQL removes a slot directory with this suffix when it starts."""
_SEGMENT_NAME = re.compile(r"[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})")


@dataclass(frozen=True, slots=True)
class CopyOrigin:
    """The point in the primary's history at which a slot was copied. The field names are stored as JSON keys."""

    timeline: int = 0
    position: int = 0
    """0 if the copy does not depend on any WAL that the standby had yet to receive."""

    def is_in_history(self, timeline: int, forks: Mapping[int, int]) -> bool:
        """Return whether the point precedes ``timeline``, whose ancestors ended at ``forks``, or lies on it."""
        return not self.position or self.timeline == timeline or self.position <= forks.get(self.timeline, -1)


@dataclass(frozen=True, slots=True)
class SlotFiles:
    """The files that recreate one slot of the primary."""

    state: SlotState
    origin: CopyOrigin
    segment_size: int
    decoding_files: Mapping[str, bytes] = field(default_factory=dict)
    """The serialized snapshots and rewrite mappings of a logical slot, by their path below ``pg_logical``."""


@dataclass(slots=True)
class StagedSlots:
    """The slots that a standby has fetched, and that are installed when its server is next stopped."""

    files: dict[str, SlotFiles] = field(default_factory=dict)
    restarted_at: float = -math.inf
    """The monotonic time at which the standby was last restarted to install slots."""


def list_copies(cluster: PostgresCluster) -> dict[str, CopyOrigin]:
    """Return the origin of each slot that is marked as a copy."""
    copies = {}
    for directory in _slot_directories(cluster):
        if content := read_or_empty(directory / _MARKER_NAME):
            with suppress(ValueError, TypeError):
                copies[directory.name] = CopyOrigin(**json.loads(content))
    return copies


def read_states(cluster: PostgresCluster) -> dict[str, SlotState]:
    """Return the state of each permanent slot, as it is on disk."""
    states = {
        path.name: SlotState.parse(read_or_empty(path / "state", MAX_NOTE_BYTES)) for path in _slot_directories(cluster)
    }
    return {name: state for name, state in states.items() if state is not None}


def mark_as_copy(cluster: PostgresCluster, name: str) -> None:
    """Mark a slot that was created on the running standby as a copy."""
    _write(cluster, _slots_directory(cluster) / name / _MARKER_NAME, json.dumps(asdict(CopyOrigin())).encode())


def remove_markers(cluster: PostgresCluster, names: Iterable[str]) -> None:
    """Turn copies into ordinary slots."""
    for name in names:
        with suppress(FileNotFoundError):
            (_slots_directory(cluster) / name / _MARKER_NAME).unlink()
            sync_directory(_slots_directory(cluster) / name)


def oldest_wal_position(cluster: PostgresCluster, segment_size: int) -> int:
    """Return the start of the oldest WAL segment of this replica."""
    matches = filter(None, map(_SEGMENT_NAME.fullmatch, os.listdir(cluster.data / "pg_wal")))
    return min(((int(match[1], 16) << 32) + int(match[2], 16) * segment_size for match in matches), default=0)


def install(cluster: PostgresCluster, staged: Mapping[str, SlotFiles]) -> None:
    """Install ``staged`` in the data directory of a stopped standby, in place of older copies.

    A slot is left out if its WAL is gone or the user has a slot of that name. PostgreSQL does not start with more slots
    than ``max_replication_slots``, or with a logical slot and a lower ``wal_level``, so such copies are removed.
    """
    states = read_states(cluster)
    copies = _copy_names(cluster, states)
    if not staged and not copies:
        return
    wal_level, capacity = query_settings(cluster, ["wal_level", "max_replication_slots"]).values()
    user_slots = states.keys() - copies
    usable = {
        name: files
        for name, files in staged.items()
        if name not in user_slots and files.state.restart_lsn >= oldest_wal_position(cluster, files.segment_size)
    }
    candidates = {name: states[name] for name in copies} | {name: files.state for name, files in usable.items()}
    allowed = [name for name, state in candidates.items() if wal_level == "logical" or not state.is_logical]
    allowed.sort(key=lambda name: (name.startswith(MEMBER_PREFIX), name))  # The user's slots matter most.
    kept = set(allowed[: max(0, int(capacity) - len(user_slots))])
    for name in copies - kept:
        _remove_slot(cluster, name)
    for name in kept & usable.keys():
        _install_slot(cluster, name, usable[name])


def remove_managed_slots(cluster: PostgresCluster, *, is_primary: bool) -> None:
    """Remove the slots that only hasys advances from a stopped server, because they would retain WAL forever."""
    states = read_states(cluster)
    names = {name for name, state in states.items() if name.startswith(MEMBER_PREFIX) and not state.is_logical}
    names |= states.keys() & {ARCHIVE_SLOT}
    for name in names if is_primary else names | _copy_names(cluster, states):
        _remove_slot(cluster, name)


def remove_all_slots(cluster: PostgresCluster) -> None:
    """Remove the slots of a stopped former primary, as a rewind does. Their consumers use the new primary.

    The archive slot stays, because this replica may be promoted again before its WAL is archived.
    """
    for directory in _slot_directories(cluster):
        if directory.name != ARCHIVE_SLOT:
            _remove_slot(cluster, directory.name)


def _copy_names(cluster: PostgresCluster, states: Mapping[str, SlotState]) -> set[str]:
    marked = list_copies(cluster)
    return {
        name for name, state in states.items() if name in marked or state.is_synced or name.startswith(MEMBER_PREFIX)
    }


def _install_slot(cluster: PostgresCluster, name: str, files: SlotFiles) -> None:
    for path, content in files.decoding_files.items():
        target = cluster.data / "pg_logical" / path
        if len(read_or_empty(target)) <= len(content):  # Replay may have appended to a mapping since it was fetched.
            _write(cluster, target, content)
    _remove_slot(cluster, name)
    directory = _slots_directory(cluster) / f"{name}{_INCOMPLETE_SUFFIX}"
    directory.mkdir()
    _set_permissions(cluster, directory, 0o750)
    _write(cluster, directory / "state", files.state.content)
    _write(cluster, directory / _MARKER_NAME, json.dumps(asdict(files.origin)).encode())
    directory.rename(directory.with_name(name))
    sync_directory(directory.parent)


def _remove_slot(cluster: PostgresCluster, name: str) -> None:
    """Remove a slot in such a way that a power loss leaves no partial directory, which would prevent a start."""
    directory = _slots_directory(cluster) / name
    incomplete = directory.with_name(f"{name}{_INCOMPLETE_SUFFIX}")
    shutil.rmtree(incomplete, ignore_errors=True)
    if path_exists(directory):
        directory.rename(incomplete)
        sync_directory(directory.parent)
        shutil.rmtree(incomplete)


def _write(cluster: PostgresCluster, path: Path, content: bytes) -> None:
    replace_file(path, content, 0o640 & cluster.data.stat().st_mode, owner=owner_ids(cluster.user))


def _set_permissions(cluster: PostgresCluster, path: Path, mode: int) -> None:
    """Give a new directory to the server's user. Its group gets access only if it has access to the data directory."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        os.fchmod(descriptor, mode & cluster.data.stat().st_mode)
        os.fchown(descriptor, *owner_ids(cluster.user))
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _slots_directory(cluster: PostgresCluster) -> Path:
    return cluster.data / "pg_replslot"


def _slot_directories(cluster: PostgresCluster) -> list[Path]:
    return [path for path in _slots_directory(cluster).glob("*") if path.suffix != _INCOMPLETE_SUFFIX]
