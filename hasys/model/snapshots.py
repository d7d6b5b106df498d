"""The backups of a group, which are snapshots in a restic repository, and the choice among them."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused

METADATA_PATH = "/run/hasys-backup"
"""The directory of a snapshot that holds everything except the group's data."""
SCHEDULED, REQUESTED, UNDO = "scheduled", "requested", "undo"
"""The reasons for a snapshot. The last one preserves the state before a restore."""
INTACT_LABEL, EXCLUDE_LABEL = "intact", "exclude:"
RESTORED_LABEL, QUIESCED_LABEL = "restored", "quiesced"
MASS_CHANGE_SECONDS = 7 * 24 * 3600
"""A mass change with which the service has run for this long counts as intended."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """One backup of one group."""

    id: str
    time: float
    """The moment that the data shows, in seconds since the epoch."""
    cluster: str = ""
    group: str = ""
    owner: str = ""
    """Tells the group from every other one of its name, including that of a rebuilt cluster."""
    node: str = ""
    directories: tuple[str, ...] = ()
    reason: str = SCHEDULED
    files: int = 0
    """The number of regular files in the directories."""
    size_bytes: int = 0
    changed_share: float = 0.0
    """The share of the previous snapshot's files that were changed or removed, from 0 to 1."""
    mass_changes: tuple[str, ...] = ()
    """The directories in which unusually many files were overwritten or removed since the previous snapshot."""
    previous: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    directory_files: Mapping[str, int] = field(default_factory=dict)
    directory_bytes: Mapping[str, int] = field(default_factory=dict)
    """The apparent size of each directory, which is the space that a restore may need."""

    @property
    def short_id(self) -> str:
        return self.id[:8]

    @property
    def last_intact(self) -> str:
        """With a mass change, the ID of the last snapshot before it. A gradual change spans several snapshots."""
        return self.labels.get(INTACT_LABEL, self.previous)

    @property
    def restored_at(self) -> float:
        """The time of a completed restore before this snapshot, or 0 if it records none."""
        value = self.labels.get(RESTORED_LABEL, "")
        return float(value) if value.isdecimal() else 0.0

    @property
    def quiesced(self) -> bool | None:
        """Whether the applications with ``quiesce`` were frozen at that moment, or None if none was to be."""
        return self.labels[QUIESCED_LABEL] == "yes" if QUIESCED_LABEL in self.labels else None

    def exclusions(self, directory: str) -> list[str]:
        """Return the directory's ``exclude`` at that time. The snapshot says nothing about the files that match."""
        return self.labels.get(EXCLUDE_LABEL + directory, "").splitlines()


@dataclass(frozen=True, slots=True)
class Entry:
    """A file in a snapshot."""

    path: str
    type: str
    """restic's name for the type, such as ``file``, ``dir`` or ``symlink``."""
    size: int = 0
    mtime: float = 0.0
    mode: int = 0
    """The nine permission bits."""
    uid: int = 0
    gid: int = 0


@dataclass(frozen=True, slots=True)
class MassChange:
    """A mass change that may be damage. Ransomware can work for hours, so several snapshots may have found it."""

    found_in: tuple[Snapshot, ...] = ()
    """Oldest first. Empty if there is no such change."""
    intact: Snapshot | None = None
    """The last snapshot before the change, if one is left."""
    earlier: tuple[Snapshot, ...] = ()
    """The snapshots that found other recent changes. Those may have been updates, or the start of the same attack."""


def find_mass_change(history: Sequence[Snapshot], restored_at: float | None = None) -> MassChange:
    """Return the last mass change if it is recent, and its effect is still in the newest snapshot.

    ``history`` has the snapshots of one owner. ``restored_at`` is the time of the last restore, or 0. If that is
    unknown, the labels tell. A snapshot from before a restore proves none, because a cancelled restore leaves it too.
    """
    regular = sorted((item for item in history if item.reason != UNDO), key=lambda item: item.time)
    newest = regular[-1].time if regular else 0.0
    restores = [item.restored_at for item in history] if restored_at is None else [restored_at]
    since = max((newest - MASS_CHANGE_SECONDS, *(at for at in restores if at < newest)))
    recent = [item for item in regular if item.mass_changes and item.time >= since]
    last = recent[-1] if recent else None
    found_in: list[Snapshot] = []
    while last is not None and last.mass_changes:
        found_in.insert(0, last)
        earlier = regular[: regular.index(last)]
        last = {item.id: item for item in earlier}.get(last.last_intact, earlier[-1]) if earlier else None
    return MassChange(tuple(found_in), last, tuple(item for item in recent if last and item.time < last.time))


def format_time(time: float) -> str:
    """Return a time in a form that ``--time`` accepts."""
    return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%SZ}"


def select_snapshot(
    snapshots: Sequence[Snapshot], *, backup_id: str = "", time: float | None = None, owner: str = ""
) -> Snapshot:
    """Return the snapshot whose ID begins with ``backup_id``, or else the last one up to ``time``, or else the last.

    A snapshot from before a restore has the state that someone wanted to be rid of, so only its ID selects it. Times
    are displayed in whole seconds, so they are compared in whole seconds. With ``owner``, the snapshots of other
    groups of that name count only from before its first one. Raises :class:`Refused`.
    """
    if backup_id:
        return _select_by_id(snapshots, backup_id)
    candidates = sorted((item for item in snapshots if item.reason != UNDO), key=lambda item: item.time)
    first_own = next((item.time for item in candidates if item.owner == owner), math.inf)
    candidates = [item for item in candidates if item.owner == owner or item.time < first_own]
    if not candidates:
        raise NotFound(msg("group_backup.none", "the repository has no backup of this group"))
    if time is None:
        return _select_last(candidates, snapshots)
    if earlier := [item for item in candidates if int(item.time) <= time]:
        return earlier[-1]
    oldest = format_time(candidates[0].time)
    raise NotFound(msg("group_backup.none_that_old", "no backup is that old; the oldest is from {time}", time=oldest))


def _select_last(candidates: Sequence[Snapshot], snapshots: Sequence[Snapshot]) -> Snapshot:
    """A snapshot that another one has followed is not the last, even if a wrong clock gave it the latest time."""
    followed, predecessors = set[str](), {item.id: item.previous for item in snapshots}
    for item in candidates:
        earlier = item.previous
        while earlier and earlier not in followed:
            followed.add(earlier)
            earlier = predecessors.get(earlier, "")
    return max(reversed(candidates), key=lambda item: (item.id not in followed, item.time))


def _select_by_id(snapshots: Sequence[Snapshot], prefix: str) -> Snapshot:
    matches = [item for item in snapshots if item.id.startswith(prefix.lower())]
    if not matches:
        raise unknown_snapshot(prefix)
    if len(matches) > 1:
        raise Refused(msg("group_backup.ambiguous_id", "several backups begin with {id}; give more digits", id=prefix))
    return matches[0]


def unknown_snapshot(backup_id: str) -> NotFound:
    return NotFound(
        msg("group_backup.unknown_id", "backup {id} does not exist; 'hasys data backups' lists them", id=backup_id)
    )
