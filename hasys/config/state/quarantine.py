"""The quarantine: data that hasys had to take out of use and could not prove to exist elsewhere.

Each node keeps an index with one JSON record per entry. The data itself stays on the file system it came from whenever
possible, so that quarantining it is a rename. hasys never deletes a complete entry by itself; an administrator does so
with ``hasys data quarantine delete``. The agent raises one ``DataQuarantined`` event for each new entry.

Every function blocks on disk I/O. Call it from a worker thread in asynchronous code.
"""

import errno
import json
import os
import shutil
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any
from zlib import crc32

from hasys.config.state import records
from hasys.config.state.divergences import Divergence, DivergenceIndex
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.errors import NotFound, Refused
from hasys.model.value_class import value_class
from hasys.util import commands
from hasys.util.files import is_directory, nearest_existing, path_exists, replace_file, sync_directory

_PATHS_PER_COPY = 200
MAX_RESERVE_BYTES = 1 << 30
"""A copy leaves 5 % of the file system free, up to this many bytes, so that it never fills the disk of a service."""


class NoSpace(Refused):
    """The data does not fit into the quarantine. The caller must leave it untouched and report this error."""


@value_class
class Origin:
    """Where quarantined data came from, and why it was taken out of use."""

    kind: str
    """The kind of the resource, such as ``PostgreSQL``."""
    group: str
    resource: str
    path: str
    """The directory, file or device that held the data."""
    reason: str
    """One clause for the administrator, such as "its timeline diverged from that of n1"."""
    is_expected: bool = False
    """Whether the setup of a Standby has replaced data that hasys never served. This is no reason for a warning."""


@value_class
class QuarantineEntry:
    """The record of one set of files that hasys took out of use and keeps until an administrator deletes it."""

    id: str
    created: float
    """Seconds since the epoch."""
    origin: Origin
    location: Path
    """The directory or file that holds the data."""
    complete: bool
    """False while the data is being moved or copied, and after a crash that interrupted this."""
    covered_by: str = ""
    """The path of the replicated directory whose mount hides ``location``, if there is one."""


class Quarantine:
    """One node's index of the data that hasys took out of use but kept, because it may exist nowhere else.

    Several processes can use the index at once, because each record is a file of its own.
    """

    def __init__(self, index: Path) -> None:
        self._index = index
        self.divergences = DivergenceIndex(index.parent)
        """The quarantined writes that this node had acknowledged, and that wait for a user's choice."""

    def move(
        self, origin: Origin, sources: Mapping[str, Path], parent: Path, previous: QuarantineEntry | None = None
    ) -> QuarantineEntry:
        """Move files and directories into a new entry below ``parent``, each to the relative name that is its key.

        A source on another file system is copied and synced before it is removed. After a crash, the same call
        continues with the same entry. Raises :class:`NoSpace` before it changes anything, and ``OSError``.

        ``previous`` is the entry that has held the data so far. If it was reported, the new one raises no event.
        """
        present = {name: path for name, path in sources.items() if os.path.lexists(path)}
        device = nearest_existing(parent).stat().st_dev
        entry = self.begin(origin, parent, sum(disk_usage(p) for p in present.values() if p.lstat().st_dev != device))
        for name, source in present.items():
            target = _unused_name(entry.location / name)
            try:
                source.rename(target)
            except OSError as error:
                if error.errno != errno.EXDEV:
                    raise
                copy_tree(source, target)
                _remove(source)
        if previous is not None and (generation := self._reported_cluster_generation(previous)) is not None:
            replace_file(self._reported_marker_path(entry), generation.encode())
        entry = self.mark_entry_complete(entry)
        for directory in {source.parent for source in present.values() if is_directory(source.parent)}:
            sync_directory(directory)
        return entry

    def copy(self, origin: Origin, sources: Mapping[str, Path], parent: Path) -> QuarantineEntry:
        """Copy files and directories into a new entry, for a caller that is about to change them in place.

        The copy is durable when this returns. Raises :class:`NoSpace` before it changes anything, and ``OSError``.
        """
        present = {name: path for name, path in sources.items() if os.path.lexists(path)}
        entry = self.begin(origin, parent, sum(map(disk_usage, present.values())))
        paths = set(present.values())
        separate = [
            name for name, path in present.items() if path == Path("/", name) and paths.isdisjoint(path.parents)
        ]
        _copy_together(separate, entry.location)
        for name in sorted(present.keys() - separate, key=list(present).index):
            copy_tree(present[name], _unused_name(entry.location / name))
        return self.mark_entry_complete(entry)

    def begin(self, origin: Origin, parent: Path, needed: int = 0) -> QuarantineEntry:
        """Create an incomplete entry for the caller to fill, or return the one that a crash left for this data.

        The record is written first, so that no data ever lies in a directory that the index does not list.
        Raises :class:`NoSpace` if ``needed`` bytes do not fit below ``parent``.
        """
        check_space(parent, needed, origin.path)
        key = replace(origin, reason="")
        earlier = (e for e in self.entries() if not e.complete and replace(e.origin, reason="") == key)
        entry = next((e for e in earlier if e.location.parent == parent), None)
        if entry is None:
            name = _new_id()
            entry = self._write_record(QuarantineEntry(name, time.time(), origin, parent / name, complete=False))
        parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        entry.location.mkdir(mode=0o700, exist_ok=True)
        sync_directory(parent)
        return entry

    def mark_entry_complete(self, entry: QuarantineEntry) -> QuarantineEntry:
        """Make the data of an entry durable and mark the entry complete."""
        _sync_file_system(entry.location)
        return self._write_record(replace(entry, complete=True))

    def register(self, origin: Origin, location: Path, covered_by: str = "") -> QuarantineEntry:
        """Record data that the caller has already put in a safe place. A location is recorded only once."""
        existing = next((entry for entry in self.entries() if entry.location == location), None)
        return existing or self._write_record(
            QuarantineEntry(_new_id(), time.time(), origin, location, True, covered_by)
        )

    @staticmethod
    def describe_divergence(
        group: str, kind: str, resources: Sequence[str], state: str, since: int, commits: int = 0
    ) -> Divergence:
        """Return the record for acknowledged writes that are about to get entries, dated by the same clock.

        ``state`` identifies the data of the replica, so that a repeated attempt to rejoin gives the same ID.
        """
        checksum = crc32(" ".join((group, kind, *resources, state)).encode())
        return Divergence(f"{since:x}-{checksum:08x}", group, kind, tuple(resources), since, int(time.time()), commits)

    def entries(self) -> list[QuarantineEntry]:
        """Return every readable entry, the oldest first."""
        entries = [entry for _, entry in self._read_index() if isinstance(entry, QuarantineEntry)]
        return sorted(entries, key=lambda entry: (entry.created, entry.id))

    def damaged(self) -> dict[Path, str]:
        """Return the records that cannot be read, each with the cause. Their data is still on the disk."""
        return {file: str(error) for file, error in self._read_index() if isinstance(error, Exception)}

    def _read_index(self) -> Iterator[tuple[Path, QuarantineEntry | Exception | None]]:
        for file in (self._index / name for name in records.list_names(self._index) if name.endswith(".json")):
            # An earlier version that deletes an entry leaves the copy of its record, but never this marker.
            was_kept = path_exists(file.with_suffix(".reported"))
            if_removed = records.IfRemoved.RESTORE if was_kept else records.IfRemoved.REFUSE
            try:
                yield file, records.read(file, partial(_parse_entry, file.stem), if_removed)
            except (OSError, records.Damaged) as error:
                yield file, error

    def get(self, entry_id: str) -> QuarantineEntry:
        """Return the entry with this ID. Raises :class:`NotFound`."""
        for entry in self.entries():
            if entry.id == entry_id:
                return entry
        raise NotFound(
            msg(
                "quarantine_store.entry_not_found",
                t"this node has no quarantine entry {entry_id}; 'hasys data quarantine list' shows its entries",
            )
        )

    def delete(self, entry: QuarantineEntry, location: Path | None = None) -> None:
        """Delete the data and then the record. ``location`` is the path to data that a mount hides."""
        data = location or entry.location
        if os.path.lexists(data):
            _remove(data)
            sync_directory(data.parent)
        self._delete_record(entry)

    def forget_entry_keeping_data(self, location: Path) -> None:
        """Delete the record of a location, but not the data that is there now."""
        for entry in self.entries():
            if entry.location == location:
                self._delete_record(entry)

    def _delete_record(self, entry: QuarantineEntry) -> None:
        records.remove(self._record_path(entry))
        self._reported_marker_path(entry).unlink(missing_ok=True)
        sync_directory(self._index)

    def unreported(self, generation: int = 0) -> list[QuarantineEntry]:
        """Return the complete entries for which no event was raised in this generation of the cluster.

        A takeover by another site or a restore starts a new generation, whose log may lack the earlier events.
        """
        return [
            entry
            for entry in self.entries()
            if entry.complete and self._reported_cluster_generation(entry) != str(generation)
        ]

    def mark_reported(self, entry: QuarantineEntry, generation: int = 0) -> None:
        """Record that this generation of the cluster has accepted the event about the entry."""
        replace_file(self._reported_marker_path(entry), str(generation).encode())

    def _reported_cluster_generation(self, entry: QuarantineEntry) -> str | None:
        try:
            return self._reported_marker_path(entry).read_text("ascii", "replace")
        except FileNotFoundError:
            return None

    def _record_path(self, entry: QuarantineEntry) -> Path:
        return self._index / f"{entry.id}.json"

    def _reported_marker_path(self, entry: QuarantineEntry) -> Path:
        return self._index / f"{entry.id}.reported"

    def _write_record(self, entry: QuarantineEntry) -> QuarantineEntry:
        if not is_directory(self._index):
            self._index.mkdir(mode=0o700, parents=True, exist_ok=True)
            sync_directory(self._index.parent)
        records.write(self._record_path(entry), json.dumps(asdict(entry), default=str, indent=2).encode())
        return entry


def check_space(parent: Path, needed: int, source: str) -> None:
    """Raise :class:`NoSpace` unless ``needed`` bytes and a reserve are free on the file system of ``parent``."""
    if not has_space(parent, needed):
        raise NoSpace(
            msg(
                "quarantine_store.no_space",
                "cannot quarantine {source} because {parent} has too little free space for {needed}; free some space "
                "there, or delete old entries with 'hasys data quarantine delete'",
                source=source,
                parent=parent,
                needed=format_bytes(needed),
            )
        )


def has_space(directory: Path, needed: int) -> bool:
    """Return whether ``needed`` bytes fit on the file system of ``directory`` and leave the reserve free."""
    usage = shutil.disk_usage(nearest_existing(directory))
    return not needed or usage.free >= needed + min(usage.total // 20, MAX_RESERVE_BYTES)


def disk_usage(path: Path) -> int:
    """Return the bytes that a file or a tree occupies. Holes do not count, and hard links count once."""
    total, seen, pending = 0, set[tuple[int, int]](), [os.fspath(path)]
    while pending:
        current = pending.pop()
        try:
            status = os.lstat(current)
            if (status.st_dev, status.st_ino) not in seen:
                total += status.st_blocks * 512
            if os.path.isdir(current) and not os.path.islink(current):
                pending.extend(os.path.join(current, name) for name in os.listdir(current))
            elif status.st_nlink > 1:
                seen.add((status.st_dev, status.st_ino))
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENAMETOOLONG):
                raise
    return total


def copy_tree(source: Path, target: Path) -> None:
    """Copy a file or a tree durably, with owners, modes, extended attributes, links and holes. Raises ``OSError``.

    ``target`` appears only when the copy is complete.
    """
    staged = target.with_name(f"{target.name}.partial")
    if os.path.lexists(staged):
        _remove(staged)
    try:
        _run("cp", "--archive", "--reflink=auto", "--no-target-directory", "--", source, staged)
        _sync_file_system(target.parent)
    except OSError:
        if os.path.lexists(staged):
            _remove(staged)
        raise
    staged.rename(target)
    sync_directory(target.parent)


def _copy_together(names: Sequence[str], directory: Path) -> None:
    """Copy paths that are relative to / like :func:`copy_tree`, with one flush. A program can have thousands."""
    if not names:
        return
    staged = directory / ".partial"
    _remove(staged)
    staged.mkdir(mode=0o700)
    # With --parents, cp of coreutils 9.1 fails on absolute paths.
    copy = ("cp", "--archive", "--reflink=auto", "--parents", "--target-directory", staged.absolute(), "--")
    try:
        for start in range(0, len(names), _PATHS_PER_COPY):
            _run(*copy, *names[start : start + _PATHS_PER_COPY], cwd="/")
        _sync_file_system(staged)
        for name in names:
            (staged / name).rename(_unused_name(directory / name))
    finally:
        _remove(staged)


def can_link(source: Path, target: Path) -> bool:
    """Return whether the two paths, which need not exist yet, are on the same file system."""
    return len({nearest_existing(path).stat().st_dev for path in (source, target)}) == 1


def link_tree(source: Path, target: Path, exclude: Collection[str] = ()) -> None:
    """Durably fill the directory ``target`` with hard links to the files in ``source``, or else with copies.

    The files are shared afterwards, so the caller must delete one of the trees before either is changed. ``exclude``
    names entries of ``source`` to leave out. Raises ``OSError``.
    """
    if not path_exists(target):
        status = source.stat()
        target.mkdir(mode=status.st_mode & 0o777)
        os.chown(target, status.st_uid, status.st_gid)
    entries = [path for path in source.iterdir() if path.name not in exclude]
    # A copy that outlived this process would write into the directory while the next attempt fills it.
    copy = ("setpriv", "--pdeathsig=KILL", "cp", "--archive", "--remove-destination", "--target-directory", target)
    if entries:
        try:
            _run(*copy, "--link", "--", *entries)
        except OSError:
            _run(*copy, "--reflink=auto", "--", *entries)
    _sync_file_system(target)


def _remove(path: Path) -> None:
    # rm removes trees of any depth; shutil.rmtree recurses, and fails at about a thousand levels.
    _run("rm", "--recursive", "--force", "--one-file-system", "--", path)


def _sync_file_system(path: Path) -> None:
    _run("sync", "--file-system", "--", path)


def _run(*argv: str | Path, **options: Any) -> None:
    result = commands.run(argv, timeout=commands.UNTIL_STALLED, check=False, **options)
    if result.status:
        raise OSError(errno.EIO, next(iter(result.stderr.splitlines()), f"{argv[0]} exited with {result.status}"))


def _unused_name(path: Path) -> Path:
    """Return ``path``, with a numeric suffix if an interrupted attempt has used it, and create its parent."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    candidate, number = path, 0
    while os.path.lexists(candidate):
        number += 1
        candidate = path.with_name(f"{path.name}.{number}")
    return candidate


def _new_id() -> str:
    return f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-{os.urandom(2).hex()}"


def _parse_entry(entry_id: str, content: bytes) -> QuarantineEntry:
    """Return the entry in a record. Fields of later releases are ignored."""
    record: dict[str, Any] = json.loads(content)
    texts = {name: str(record["origin"][name]) for name in ("kind", "group", "resource", "path", "reason")}
    origin = Origin(**texts, is_expected=record["origin"].get("is_expected") is True)
    if not (location := Path(record["location"])).is_absolute():
        raise ValueError(f"location: {location}")
    covered_by = str(record.get("covered_by", ""))
    return QuarantineEntry(entry_id, float(record["created"]), origin, location, bool(record["complete"]), covered_by)
