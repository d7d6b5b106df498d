"""A group's copy, taken hold of by one process: its directories, notes, lists and life."""

from __future__ import annotations

import ast
import os
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from hasys.directories import custody, exposure, forms, kernel
from hasys.directories.disk import DiskStore
from hasys.directories.forest import VirtualRoot, root_id
from hasys.directories.inspection import Finding
from hasys.directories.life import Incarnation, birth_time
from hasys.directories.lists import IntentLogFile
from hasys.directories.notes import METADATA_DIR, MetadataFile
from hasys.directories.parcel import SpoolFile
from hasys.directories.scribe import MetadataWriter
from hasys.directories.still import DiskStallDetector
from hasys.directories.talk import Directory, Settings
from hasys.directories.tree import Tree
from hasys.files import ensure_private_directory, replace_file
from hasys.fuse.loop import EventLoop
from hasys.model.copyset import Notes
from hasys.model.errors import Refused
from hasys.replication.outside import LocalReplica

MAX_SPOOL_BYTES = 10 << 30
"""Bytes of a round that are packed here before they are sent: what else has changed goes out at once."""
_METADATA_FILES = ("notes", "lists", "shape")
"""In one of the directories, for all of the group."""
_INCOMING_SPOOL = "round"


@dataclass(frozen=True, slots=True)
class Known:
    """What the node remembers of a copy, beside its own data: a disk that is not mounted looks like an empty one."""

    path: str = ""
    """The directory that has the notes; empty: an earlier version did not say."""
    left: bool = False
    """The node left the group, and anybody may have changed the files since."""


@dataclass(frozen=True, slots=True)
class AtSite:
    """What the node remembers of a copy that is not in step: 'hasys site recover' tells what is lost by it."""

    until: int = 0
    """Seconds since 1970: the copy is as the writer's was then; 0: nobody knows."""
    clock: str = ""
    """The node whose time that is."""
    mixed: bool = False
    """It was being brought up to date: old and new files are mixed."""
    modified: bool = False
    """Another program has changed its files. ``mixed`` is set as well, so the replica does not start by itself."""


def read_lag(data_dir: Path, group: str) -> AtSite | None:
    """None: nothing is to be said of the copy on this node."""
    try:
        lag: AtSite = forms.decode(AtSite, lag_file(data_dir, group).read_bytes())
    except (FileNotFoundError, forms.DecodeError):
        return None
    return lag


def lag_file(data_dir: Path, group: str) -> Path:
    """Where that stands."""
    return marker_file(data_dir, group).with_suffix(".site")


class OpenReplica:
    """From its beginning to the end of the process. One directory has the notes and the lists of all: the first one by
    name when there was no copy."""

    def __init__(
        self,
        settings: Settings,
        loop: EventLoop,
        run_dir: Path,
        on_failed: Callable[[str], None],
        on_layout_mismatch: Callable[[], None] = lambda: None,
    ) -> None:
        """``on_failed``: the life of the copy is over; ``on_layout_mismatch``: a writer has other directories. Raises
        :class:`Refused`, OSError."""
        self.settings = settings
        directories = sorted(settings.directories, key=lambda entry: entry.name)
        if not directories:
            raise Refused("the group has no directory")
        for directory in directories:
            exposure.unmount(directory.path, fail_if_busy=True, keep_view=True)
            exposure.check_replicable(directory.path)
        self._marker_file = marker_file(Path(settings.data_dir), settings.group)
        marker = _read_marker(self._marker_file)
        directories.sort(
            key=lambda entry: (
                marker is None or entry.path != marker.path,
                not os.path.exists(f"{entry.path}/{METADATA_DIR}/notes"),
            )
        )
        self._metadata_path = directories[0].path
        self._old_metadata_path = ""
        """Another directory that had the notes before, and is none of the group's any more."""
        self._lag = read_lag(Path(settings.data_dir), settings.group)
        self._marker_written = marker == Known(self._metadata_path)
        self.incarnation = incarnation_of(run_dir, settings.group)
        self._roots: dict[str, int] = {}
        self._mount_ids: dict[str, int] = {}
        with ExitStack() as undo:  # what stays open would keep the disk from being unmounted
            for entry in directories:
                self._roots[entry.name], self._mount_ids[entry.name] = exposure.open_past_view(entry.path)
                undo.callback(os.close, self._roots[entry.name])
            if marker is not None and not os.path.exists(f"{self._metadata_path}/{METADATA_DIR}/notes"):
                self._migrate_metadata(marker.path or self._metadata_path, self._roots[directories[0].name])
            last_record = _last_record(f"{self._metadata_path}/{METADATA_DIR}")
            self._metadata_writer = MetadataWriter(loop, on_failed)
            self._open_metadata(directories, self._metadata_writer, undo)
            layout_file = Path(f"/proc/self/fd/{self._metadata_fd}/shape")
            self.write_tracker = custody.WriteTracker(run_dir, settings.group, directories, self._roots, undo)
            self.write_tracker.prepare(self._previous_directories(layout_file), last_record, self._is_idle())
            self.disks: dict[str, DiskStore] = {}
            for entry in directories:
                tree = Tree(self._roots[entry.name], [os.fsencode(path) for path in entry.exclude], root_id(entry.name))
                tree.birth_time = self._birth_times[entry.name]
                self.disks[entry.name] = DiskStore(tree, loop, on_failed)
                undo.callback(self.disks[entry.name].close)
            self.virtual_root = VirtualRoot(self.disks, on_layout_mismatch)
            self.replica = LocalReplica(
                settings.node, self.incarnation.name(self._mount_ids), self.virtual_root, self.log, self.metadata_file
            )
            self._check_layout(layout_file, left=marker is not None and marker.left)
            undo.pop_all()

    def _open_metadata(
        self, directories: Sequence[Directory], metadata_writer: MetadataWriter, undo: ExitStack
    ) -> None:
        """Open what there is, and hold the lock; ``undo`` lets go of it."""
        settings = self.settings

        for fd in self._roots.values():
            os.makedirs(f"/proc/self/fd/{fd}/{METADATA_DIR}", 0o700, exist_ok=True)
            _disable_cow(f"/proc/self/fd/{fd}/{METADATA_DIR}")
        self._birth_times = {name: birth_time(fd, METADATA_DIR) for name, fd in self._roots.items()}
        flags = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
        self._metadata_fd = os.open(METADATA_DIR, flags, dir_fd=self._roots[directories[0].name])
        undo.callback(os.close, self._metadata_fd)
        self.metadata_file = MetadataFile(self._metadata_fd, metadata_writer)
        undo.callback(self.metadata_file.close)
        if not self.metadata_file.initialized:
            self.metadata_file.metadata = Notes(settings.identity)
        elif self.metadata_file.metadata.identity != settings.identity:
            other_identity = self.metadata_file.metadata.identity
            raise Refused(
                f"{self._metadata_path} has a copy of {other_identity}: if that is gone, move {self._metadata_path}/{METADATA_DIR} out of it;"
                " files that were set aside are in there"
            )
        self.log = IntentLogFile(self._metadata_fd, metadata_writer)
        undo.callback(self.log.close)

    def _check_layout(self, file: Path, *, left: bool) -> None:
        """Of another directory, one that was excluded, or files that were moved to another disk, no list says anything:
        then everything is compared, and what a join would take away is set aside."""
        directories = self.settings.directories
        layout = repr(
            sorted(
                (directory.name, sorted(directory.exclude), self._birth_times[directory.name])
                for directory in directories
            )
        ).encode()
        if left or not file.exists() or file.read_bytes() != layout:
            if self.metadata_file.initialized:
                metadata = self.metadata_file.metadata
                self.metadata_file.write(replace(metadata, line="", released=metadata.released or left), lambda: None)
            self.log.clear(partial(replace_file, file, layout))

    def _previous_directories(self, layout_file: Path) -> Mapping[str, Collection[str]]:
        """Return the directories that the previous worker held, by name, each with its excluded paths."""
        if not self.metadata_file.metadata.copies.generation:
            return {}
        try:
            return {name: exclude for name, exclude, _ in ast.literal_eval(layout_file.read_text("utf-8"))}
        except (FileNotFoundError, SyntaxError, TypeError, ValueError):
            return {directory.name: () for directory in self.settings.directories}

    def _is_idle(self) -> bool:
        """Return whether hasys has changed nothing since the last checkpoint."""
        checkpoints = self.log.durable_checkpoints()
        return (
            bool(checkpoints)
            and not self.metadata_file.metadata.joining
            and not any(True for _ in self.log.records_since(checkpoints[-1].name))
        )

    def invalidate(self, finding: Finding, on_done: Callable[[], None]) -> None:
        """Make the next resync compare every file and quarantine what differs. Raises ``OSError``.

        Call this before anything uses :attr:`replica`. ``on_done`` is called when the decision is durable.
        """
        self.incarnation.end()
        self.replica = replace(self.replica, incarnation=self.incarnation.name(self._mount_ids))
        with suppress(FileNotFoundError):
            os.unlink(
                _INCOMING_SPOOL, dir_fd=self._metadata_fd
            )  # Applying a pending batch would declare the replica consistent.
        metadata = self.metadata_file.metadata
        self.metadata_file.write(
            replace(metadata, line="", modified=metadata.modified or finding.certain), lambda: None
        )
        self.log.clear(on_done)

    @property
    def roots(self) -> Mapping[str, int]:
        """Return the open, writable directories by name."""
        return self._roots

    def record_lag(self) -> None:
        """Of a copy that is not in step, on the node's own disk."""
        metadata = self.metadata_file.metadata
        mixed = metadata.joining or metadata.modified
        lag = (
            AtSite(metadata.until // 10**9, metadata.clock, mixed, metadata.modified)
            if metadata.until or mixed
            else None
        )
        if lag == self._lag:
            return
        self._lag, file = lag, lag_file(Path(self.settings.data_dir), self.settings.group)
        if lag is None:
            file.unlink(missing_ok=True)
        else:
            ensure_private_directory(file.parent)
            replace_file(file, forms.encode(lag))

    def incoming_spool(self) -> SpoolFile:
        """Rounds that another site sends: half of the free space is left for what they change."""
        return SpoolFile(self._metadata_fd, _INCOMING_SPOOL, self._metadata_writer, 0.5, sys.maxsize)

    def outgoing_spool(self, node: str) -> SpoolFile:
        """Rounds for the copy on a node at another site. The disk belongs to the application."""
        return SpoolFile(self._metadata_fd, f"round-{node}", self._metadata_writer, 0.1, MAX_SPOOL_BYTES)

    def stall_detectors(self) -> Sequence[DiskStallDetector]:
        """To see whether they stand still."""
        by_device = {os.fstat(fd).st_dev: fd for fd in self._roots.values()}
        metadata_dirs = (os.open(METADATA_DIR, os.O_RDONLY | os.O_DIRECTORY, dir_fd=fd) for fd in by_device.values())
        return [DiskStallDetector(metadata_dir) for metadata_dir in metadata_dirs]

    def seconds_since_verification(self) -> float:
        """Seconds since this copy was last compared with another one; 0 when it begins to count."""
        try:
            return max(0.0, time.time() - os.stat("compared", dir_fd=self._metadata_fd).st_mtime)
        except FileNotFoundError:
            self.record_verification()
            return 0.0

    def record_verification(self) -> None:
        """Now. It outlives this worker: a group may move more often than it is compared."""
        os.close(os.open("compared", os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600, dir_fd=self._metadata_fd))
        os.utime("compared", dir_fd=self._metadata_fd)

    def mark_untrusted(self) -> None:
        """Others may have written to the copy: the next worker begins another life, and all files are compared."""
        self.write_tracker.mark_unprotected()
        with suppress(FileNotFoundError):
            os.unlink("shape", dir_fd=self._metadata_fd)
        os.fsync(self._metadata_fd)
        self.incarnation.end()

    def _migrate_metadata(self, path: str, target_fd: int) -> None:
        """From the directory that had them: its object was deleted, and the others are still the same copy."""
        try:
            metadata = Path(path, METADATA_DIR, "notes").read_bytes()
        except FileNotFoundError:
            raise Refused(
                f"{path} has lost its copy: mount its disk; if that is a new one, remove {self._marker_file}"
            ) from None
        metadata_dir = Path(f"/proc/self/fd/{target_fd}", METADATA_DIR)
        ensure_private_directory(metadata_dir)
        replace_file(metadata_dir / "notes", metadata)
        exposure.unmount(path, fail_if_busy=True)
        self._old_metadata_path = path

    def write_marker(self) -> None:
        """There is a copy on this node from now on."""
        if self.metadata_file.initialized and not self._marker_written:
            self._marker_written = True
            ensure_private_directory(self._marker_file.parent)
            replace_file(self._marker_file, forms.encode(Known(self._metadata_path)))
            for name in _METADATA_FILES if self._old_metadata_path else ():
                with suppress(OSError):  # the file that was just written says that they do not count
                    Path(self._old_metadata_path, METADATA_DIR, name).unlink(missing_ok=True)


def _last_record(metadata: str) -> int:
    """Return when a worker last wrote the notes or the lists, in nanoseconds since the epoch."""
    files = (Path(metadata, name) for name in ("notes", "lists"))
    return max((file.stat().st_mtime_ns for file in files if file.exists()), default=0)


def _disable_cow(metadata_dir: str) -> None:
    """btrfs writes elsewhere what is written again, for which a full disk has no room: not for new files in here."""
    fd = os.open(metadata_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    with suppress(OSError):  # other file systems know no such flag
        kernel.set_flags(fd, on=kernel.NO_COW)
    os.close(fd)


def release_replica(data_dir: Path, run_dir: Path, group: str, paths: Collection[str]) -> None:
    """This node keeps no copy any more, and anybody may change its files: should it come back, all of it is compared.
    Raises OSError."""
    file = marker_file(data_dir, group)
    marker = _read_marker(file) or next(
        (Known(path) for path in paths if os.path.exists(f"{path}/{METADATA_DIR}/notes")), None
    )
    if marker is not None:
        custody.release(run_dir, group, paths)
        ensure_private_directory(file.parent)
        replace_file(file, forms.encode(replace(marker, left=True)))
        incarnation_of(run_dir, group).end()


def marker_file(data_dir: Path, group: str) -> Path:
    """Where a node remembers its copy."""
    return data_dir / "directories" / f"{group}.known"


def incarnation_of(run_dir: Path, group: str) -> Incarnation:
    """Of the group's copy on this node."""
    return Incarnation(run_dir / "directories" / f"{group}.life")


def _read_marker(file: Path) -> Known | None:
    """None: there was no copy."""
    try:
        content = file.read_bytes()
    except FileNotFoundError:
        return None
    try:
        marker: Known = forms.decode(Known, content)
    except forms.DecodeError:
        return Known()  # an earlier version left it empty
    return marker
