"""Detect mass changes by comparing a sample of the files with their state in an earlier snapshot.

restic's own figures do not suffice. They count every file as changed on another node, omit removed files, cannot tell a
busy database from an encrypted one, and exist only after an upload that a mass change may cause to fail.
"""

import heapq
import os
import stat
import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import NamedTuple

from hasys.features.backups.restic.jobs import Summary
from hasys.util.altered_names import note_backup

DIRECTORY_SAMPLES, SUBDIRECTORY_SAMPLES, MAX_SUBDIRECTORIES = 1000, 50, 100
MIN_SUBDIRECTORY_FILES = 20
HEAD_BYTES, TEXT_BYTES = 64, 4096
DIRECTORY_THRESHOLD, SUBDIRECTORY_THRESHOLD = 0.3, 0.8
"""By how much the share of lost files must exceed the usual one."""
MIN_LOST_FILES, MIN_LOST_BYTES = 5, 1 << 20
"""A smaller loss is never a mass change."""
DAY_SECONDS = 86_400
IDLE_SECONDS = 7 * DAY_SECONDS
MIN_GRADUAL_SHARE = 0.02
ROUTINE_DAYS, ROUTINE_MEMORY_SECONDS, ROUTINE_TOLERANCE_SECONDS = 3, 22 * DAY_SECONDS, 5400
"""A loss is routine once it has happened on that many days at about the same time of day."""
MIN_HISTORY, MAX_HISTORY = 12, 168
_VOLATILE_NAMES = frozenset({"cache", ".cache", "tmp", "temp", "sessions", "log", "logs", "pg_wal", "#innodb_redo"})
"""Subdirectories that applications empty by themselves."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The state of one file."""

    size: int
    mtime: int
    head: str
    """The first bytes, in hexadecimal."""
    checksum: int
    """The CRC-32 of the first :data:`TEXT_BYTES`."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The share of files that were lost in the interval that began at ``time``."""

    time: float
    share: float


class _Comparison(NamedTuple):
    """Shares of an area's files."""

    changed: float
    lost: float
    lost_idle: float
    """The lost files that had not changed for a day. No file counts twice in a day, so these shares can be added."""


@dataclass(frozen=True, slots=True)
class Area:
    """A replicated directory, or one of its immediate subdirectories."""

    directory: str
    files: int
    samples: Mapping[str, Sample]
    history: tuple[float, ...] = ()
    """The share of lost files in each of the last intervals."""
    peaks: tuple[Loss, ...] = ()
    """The losses above the threshold, from which a nightly job is recognized."""
    gradual: tuple[Loss, ...] = ()
    """The losses of idle files in the last day that have not caused an alert yet."""


@dataclass(frozen=True, slots=True)
class Survey:
    """The areas of one snapshot by their paths. It is stored in the snapshot."""

    time: float
    areas: Mapping[str, Area]


@dataclass
class _Sampler:
    """Counts files, and keeps those with the highest hashes, which are the same on every node."""

    limit: int
    count: int = 0
    chosen: list[tuple[int, str]] = field(default_factory=list)

    def add(self, path: str) -> None:
        self.count += 1
        item = zlib.crc32(os.fsencode(path)), path
        if len(self.chosen) < self.limit:
            heapq.heappush(self.chosen, item)
        else:
            heapq.heappushpop(self.chosen, item)

    def read(self, directory: str) -> Area:
        paths = sorted(path for _, path in self.chosen)
        return Area(directory, self.count, {path: sample for path in paths if (sample := _read_sample(path))})


def take_survey(directories: Sequence[str], time: float, references: Sequence[Survey]) -> tuple[Survey, Summary]:
    """Survey directories that do not change. Raises ``OSError``.

    The first reference is the previous survey. A return to the state of any other one is no mass change.
    """
    areas: dict[str, Area] = {}
    mass_changes: dict[str, float] = {}
    files, sizes, changed, total, began = {}, {}, 0.0, 0, time
    for directory in directories:
        files[directory], sizes[directory] = _scan(directory, areas)
    for path, before in references[0].areas.items() if references else ():
        if before.directory not in directories:
            continue
        comparison, is_whole = _compare(before, references[0].time), path == before.directory
        if is_whole:
            changed, total = changed + comparison.changed * before.files, total + before.files
        record, loss = _judge(
            before, comparison, references[0].time, DIRECTORY_THRESHOLD if is_whole else SUBDIRECTORY_THRESHOLD
        )
        if loss and any(_has_returned(other, path, before.directory) for other in references[1:]):
            record = replace(before, gradual=())
        elif loss and before.directory not in mass_changes:
            mass_changes[os.fsencode(path).decode(errors="replace")], began = loss.share, min(began, loss.time)
        if path in areas:
            areas[path] = replace(record, files=areas[path].files, samples=areas[path].samples)
    notes = note_backup(directories)
    return Survey(time, areas), Summary(files, sizes, changed / (total or 1), mass_changes, began, notes)


def _judge(area: Area, comparison: _Comparison, since: float, threshold: float) -> tuple[Area, Loss | None]:
    """Return the area with the interval in its records, and the mass change if there is one."""
    peaks = [peak for peak in area.peaks if since - peak.time < ROUTINE_MEMORY_SECONDS]
    usual = max(_usual(area.history), _routine(peaks, since))
    gradual = [loss for loss in area.gradual if since - loss.time < DAY_SECONDS]
    if (unexplained := comparison.lost_idle - _routine(peaks, since)) >= MIN_GRADUAL_SHARE:
        gradual.append(Loss(since, unexplained))
    total, found = sum(loss.share for loss in gradual), None
    if comparison.lost >= usual + threshold or total >= threshold:
        found, gradual = Loss(gradual[0].time if gradual else since, min(1.0, max(total, comparison.lost))), []
    if comparison.lost >= threshold:
        peaks.append(Loss(since, comparison.lost))
    history = (*area.history, round(comparison.lost, 2))[-MAX_HISTORY:]
    return replace(area, history=history, peaks=tuple(peaks[-MAX_HISTORY:]), gradual=tuple(gradual)), found


def walk_files(directory: str) -> Iterator[os.DirEntry[str]]:
    """Yield the regular files below a directory. Raises ``OSError``."""
    pending = [directory]
    while pending:
        with os.scandir(pending.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    pending.append(entry.path)
                elif entry.is_file(follow_symlinks=False):
                    yield entry


def _scan(directory: str, areas: dict[str, Area]) -> tuple[int, int]:
    """Add the areas of a directory, and return the number and the size of its files."""
    whole, count, size = _Sampler(DIRECTORY_SAMPLES), 0, 0
    parts: dict[str, _Sampler] = {}
    for entry in walk_files(directory):
        info = entry.stat(follow_symlinks=False)
        count, size = count + 1, size + info.st_size // info.st_nlink  # A restore needs that space only once.
        parents = entry.path[len(directory) + 1 :].split("/")[:-1]
        if _VOLATILE_NAMES.isdisjoint(parents):
            whole.add(entry.path)
            if parents:
                if parts and parents[0] not in parts and next(reversed(parts.values())).count < MIN_SUBDIRECTORY_FILES:
                    parts.popitem()  # The walk has left it, and there can be a million such subdirectories.
                parts.setdefault(parents[0], _Sampler(SUBDIRECTORY_SAMPLES)).add(entry.path)
    areas[directory] = whole.read(directory)
    for name in heapq.nlargest(MAX_SUBDIRECTORIES, parts, key=lambda name: (parts[name].count, name)):
        if parts[name].count >= MIN_SUBDIRECTORY_FILES:
            areas[f"{directory}/{name}"] = parts[name].read(directory)
    return count, size


def _read_sample(path: str) -> Sample | None:
    """Return None unless the path leads to a regular file without passing a symbolic link."""
    try:
        info = os.lstat(path)
    except OSError:
        return None
    if not stat.S_ISREG(info.st_mode) or not _is_free_of_links(os.path.dirname(path)):
        return None
    with open(path, "rb") as file:
        start = file.read(TEXT_BYTES)
    return Sample(info.st_size, int(info.st_mtime), start[:HEAD_BYTES].hex(), zlib.crc32(start))


@cache
def _is_free_of_links(directory: str) -> bool:
    return os.path.realpath(directory) == directory


def _compare(area: Area, time: float) -> _Comparison:
    """Compare the present files with their samples from ``time``."""
    changed = [(path, old, new) for path, old in area.samples.items() if (new := _read_sample(path)) != old]
    lost = [old for path, old, new in changed if new is None or _is_overwritten(path, old, new, time)]
    count = len(area.samples) or 1
    if len(lost) < MIN_LOST_FILES and (len(lost) < count or sum(old.size for old in lost) < MIN_LOST_BYTES):
        lost = []
    idle = sum(time - old.mtime > DAY_SECONDS for old in lost)
    return _Comparison(len(changed) / count, len(lost) / count, idle / count)


def _is_overwritten(path: str, old: Sample, new: Sample, time: float) -> bool:
    """Tell a loss of content from ordinary work: a database keeps most of its header, and a log only grows."""
    old_head, new_head = bytes.fromhex(old.head), bytes.fromhex(new.head)
    if path.endswith(".MYD"):  # The rows of MyISAM have no header. The table's other two files show an attack.
        return False
    if 0 in old_head:
        same = sum(a == b for a, b in zip(old_head, new_head, strict=False))
        is_sparse = min(old_head.count(0), new_head.count(0)) >= HEAD_BYTES // 8  # Unlike ciphertext or text.
        return any(old_head) and not (any(new_head) and (is_sparse or same * 3 >= len(old_head)))
    with open(path, "rb") as file:
        has_same_start = zlib.crc32(file.read(min(old.size, TEXT_BYTES))) == old.checksum
    was_idle = time - old.mtime > IDLE_SECONDS
    return not has_same_start or new.size < old.size or (was_idle and 0 < old.size < new.size)


def _usual(history: Sequence[float]) -> float:
    """Return the upper quartile. A queue thus stops raising alerts, but a few attacks do not become the norm."""
    shares = sorted([*history, *[0.0] * (MIN_HISTORY - len(history))], reverse=True)
    return shares[len(shares) // 4]


def _routine(peaks: Sequence[Loss], time: float) -> float:
    """Return the share that a nightly or weekly job removes at this time of day."""
    by_day = {
        days: peak.share
        for peak in peaks
        if (days := round((time - peak.time) / DAY_SECONDS))
        and abs(time - peak.time - days * DAY_SECONDS) <= ROUTINE_TOLERANCE_SECONDS
    }
    return sorted(by_day.values())[-ROUTINE_DAYS] if len(by_day) >= ROUTINE_DAYS else 0.0


def _has_returned(survey: Survey, path: str, directory: str) -> bool:
    area = survey.areas.get(path) or survey.areas.get(directory)
    return area is not None and area.files > 0 and _compare(area, survey.time).lost < DIRECTORY_THRESHOLD
