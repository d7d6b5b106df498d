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
from hasys.directories.disk import Disk
from hasys.directories.forest import Forest, root_id
from hasys.directories.inspection import Finding
from hasys.directories.life import Life, birth
from hasys.directories.lists import ListsFile
from hasys.directories.notes import FOLDER, NotesFile
from hasys.directories.parcel import ParcelFile
from hasys.directories.scribe import Scribe
from hasys.directories.still import Still
from hasys.directories.talk import Directory, Settings
from hasys.directories.tree import Tree
from hasys.files import private_folder, replace_file
from hasys.fuse.loop import Loop
from hasys.model.copyset import Notes
from hasys.model.errors import Refused
from hasys.replication.outside import Copy

ASIDE = 10 << 30
"""Bytes of a round that are packed here before they are sent: what else has changed goes out at once."""
_FILES = ("notes", "lists", "shape")
"""In one of the directories, for all of the group."""
_ROUND = "round"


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


def at_site(data_dir: Path, group: str) -> AtSite | None:
    """None: nothing is to be said of the copy on this node."""
    try:
        found: AtSite = forms.read(AtSite, site_file(data_dir, group).read_bytes())
    except (FileNotFoundError, forms.BadForm):
        return None
    return found


def site_file(data_dir: Path, group: str) -> Path:
    """Where that stands."""
    return known_file(data_dir, group).with_suffix(".site")


class Holding:
    """From its beginning to the end of the process. One directory has the notes and the lists of all: the first one by
    name when there was no copy."""

    def __init__(
        self,
        settings: Settings,
        loop: Loop,
        run_dir: Path,
        failed: Callable[[str], None],
        differ: Callable[[], None] = lambda: None,
    ) -> None:
        """``failed``: the life of the copy is over; ``differ``: a writer has other directories. Raises
        :class:`Refused`, OSError."""
        self.settings = settings
        directories = sorted(settings.directories, key=lambda one: one.name)
        if not directories:
            raise Refused("the group has no directory")
        for directory in directories:
            exposure.uncover(directory.path, gently=True, keep=True)
            exposure.check(directory.path)
        self._file = known_file(Path(settings.data_dir), settings.group)
        known = _read(self._file)
        directories.sort(
            key=lambda one: (known is None or one.path != known.path, not os.path.exists(f"{one.path}/{FOLDER}/notes"))
        )
        self._path = directories[0].path
        self._outdated = ""
        """Another directory that had the notes before, and is none of the group's any more."""
        self._state = at_site(Path(settings.data_dir), settings.group)
        self._remembered = known == Known(self._path)
        self.life = life_of(run_dir, settings.group)
        self._opened: dict[str, int] = {}
        self._mounts: dict[str, int] = {}
        with ExitStack() as undo:  # what stays open would keep the disk from being unmounted
            for one in directories:
                self._opened[one.name], self._mounts[one.name] = exposure.take(one.path)
                undo.callback(os.close, self._opened[one.name])
            if known is not None and not os.path.exists(f"{self._path}/{FOLDER}/notes"):
                self._bring_notes(known.path or self._path, self._opened[directories[0].name])
            last_record = _last_record(f"{self._path}/{FOLDER}")
            self._scribe = Scribe(loop, failed)
            self._take(directories, self._scribe, undo)
            shape = Path(f"/proc/self/fd/{self._folder}/shape")
            self.custody = custody.Custody(run_dir, settings.group, directories, self._opened, undo)
            self.custody.prepare(self._replicated(shape), last_record, self._is_idle())
            self.disks: dict[str, Disk] = {}
            for one in directories:
                tree = Tree(self._opened[one.name], [os.fsencode(path) for path in one.exclude], root_id(one.name))
                tree.birth = self._births[one.name]
                self.disks[one.name] = Disk(tree, loop, failed)
                undo.callback(self.disks[one.name].close)
            self.forest = Forest(self.disks, differ)
            self.copy = Copy(settings.node, self.life.name(self._mounts), self.forest, self.lists, self.notes)
            self._look_at_shape(shape, left=known is not None and known.left)
            undo.pop_all()

    def _take(self, directories: Sequence[Directory], scribe: Scribe, undo: ExitStack) -> None:
        """Open what there is, and hold the lock; ``undo`` lets go of it."""
        settings = self.settings

        for fd in self._opened.values():
            os.makedirs(f"/proc/self/fd/{fd}/{FOLDER}", 0o700, exist_ok=True)
            _write_in_place(f"/proc/self/fd/{fd}/{FOLDER}")
        self._births = {name: birth(fd, FOLDER) for name, fd in self._opened.items()}
        flags = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
        self._folder = os.open(FOLDER, flags, dir_fd=self._opened[directories[0].name])
        undo.callback(os.close, self._folder)
        self.notes = NotesFile(self._folder, scribe)
        undo.callback(self.notes.close)
        if not self.notes.known:
            self.notes.notes = Notes(settings.identity)
        elif self.notes.notes.identity != settings.identity:
            whose = self.notes.notes.identity
            raise Refused(
                f"{self._path} has a copy of {whose}: if that is gone, move {self._path}/{FOLDER} out of it;"
                " files that were set aside are in there"
            )
        self.lists = ListsFile(self._folder, scribe)
        undo.callback(self.lists.close)

    def _look_at_shape(self, file: Path, *, left: bool) -> None:
        """Of another directory, one that was excluded, or files that were moved to another disk, no list says anything:
        then everything is compared, and what a join would take away is set aside."""
        directories = self.settings.directories
        shape = repr(sorted((one.name, sorted(one.exclude), self._births[one.name]) for one in directories)).encode()
        if left or not file.exists() or file.read_bytes() != shape:
            if self.notes.known:
                notes = self.notes.notes
                self.notes.write(replace(notes, line="", released=notes.released or left), lambda: None)
            self.lists.clear(partial(replace_file, file, shape))

    def _replicated(self, shape: Path) -> Mapping[str, Collection[str]]:
        """Return the directories that the previous worker held, by name, each with its excluded paths."""
        if not self.notes.notes.copies.generation:
            return {}
        try:
            return {name: exclude for name, exclude, _ in ast.literal_eval(shape.read_text("utf-8"))}
        except (FileNotFoundError, SyntaxError, TypeError, ValueError):
            return {one.name: () for one in self.settings.directories}

    def _is_idle(self) -> bool:
        """Return whether hasys has changed nothing since the last checkpoint."""
        marks = self.lists.marks()
        return bool(marks) and not self.notes.notes.joining and not any(True for _ in self.lists.since(marks[-1].name))

    def invalidate(self, finding: Finding, then: Callable[[], None]) -> None:
        """Make the next resync compare every file and quarantine what differs. Raises ``OSError``.

        Call this before anything uses :attr:`copy`. ``then`` is called when the decision is durable.
        """
        self.life.end()
        self.copy = replace(self.copy, life=self.life.name(self._mounts))
        with suppress(FileNotFoundError):
            os.unlink(_ROUND, dir_fd=self._folder)  # Applying a pending batch would declare the replica consistent.
        notes = self.notes.notes
        self.notes.write(replace(notes, line="", modified=notes.modified or finding.certain), lambda: None)
        self.lists.clear(then)

    @property
    def roots(self) -> Mapping[str, int]:
        """Return the open, writable directories by name."""
        return self._opened

    def remember_state(self) -> None:
        """Of a copy that is not in step, on the node's own disk."""
        notes = self.notes.notes
        mixed = notes.joining or notes.modified
        state = AtSite(notes.until // 10**9, notes.clock, mixed, notes.modified) if notes.until or mixed else None
        if state == self._state:
            return
        self._state, file = state, site_file(Path(self.settings.data_dir), self.settings.group)
        if state is None:
            file.unlink(missing_ok=True)
        else:
            private_folder(file.parent)
            replace_file(file, forms.written(state))

    def collected(self) -> ParcelFile:
        """Rounds that another site sends: half of the free space is left for what they change."""
        return ParcelFile(self._folder, _ROUND, self._scribe, 0.5, sys.maxsize)

    def packed(self, node: str) -> ParcelFile:
        """Rounds for the copy on a node at another site. The disk belongs to the application."""
        return ParcelFile(self._folder, f"round-{node}", self._scribe, 0.1, ASIDE)

    def disks_below(self) -> Sequence[Still]:
        """To see whether they stand still."""
        by_device = {os.fstat(fd).st_dev: fd for fd in self._opened.values()}
        folders = (os.open(FOLDER, os.O_RDONLY | os.O_DIRECTORY, dir_fd=fd) for fd in by_device.values())
        return [Still(folder) for folder in folders]

    def compared(self) -> float:
        """Seconds since this copy was last compared with another one; 0 when it begins to count."""
        try:
            return max(0.0, time.time() - os.stat("compared", dir_fd=self._folder).st_mtime)
        except FileNotFoundError:
            self.note_comparison()
            return 0.0

    def note_comparison(self) -> None:
        """Now. It outlives this worker: a group may move more often than it is compared."""
        os.close(os.open("compared", os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600, dir_fd=self._folder))
        os.utime("compared", dir_fd=self._folder)

    def distrust(self) -> None:
        """Others may have written to the copy: the next worker begins another life, and all files are compared."""
        self.custody.lose()
        with suppress(FileNotFoundError):
            os.unlink("shape", dir_fd=self._folder)
        os.fsync(self._folder)
        self.life.end()

    def _bring_notes(self, path: str, to: int) -> None:
        """From the directory that had them: its object was deleted, and the others are still the same copy."""
        try:
            notes = Path(path, FOLDER, "notes").read_bytes()
        except FileNotFoundError:
            raise Refused(
                f"{path} has lost its copy: mount its disk; if that is a new one, remove {self._file}"
            ) from None
        folder = Path(f"/proc/self/fd/{to}", FOLDER)
        private_folder(folder)
        replace_file(folder / "notes", notes)
        exposure.uncover(path, gently=True)
        self._outdated = path

    def remember(self) -> None:
        """There is a copy on this node from now on."""
        if self.notes.known and not self._remembered:
            self._remembered = True
            private_folder(self._file.parent)
            replace_file(self._file, forms.written(Known(self._path)))
            for name in _FILES if self._outdated else ():
                with suppress(OSError):  # the file that was just written says that they do not count
                    Path(self._outdated, FOLDER, name).unlink(missing_ok=True)


def _last_record(metadata: str) -> int:
    """Return when a worker last wrote the notes or the lists, in nanoseconds since the epoch."""
    files = (Path(metadata, name) for name in ("notes", "lists"))
    return max((file.stat().st_mtime_ns for file in files if file.exists()), default=0)


def _write_in_place(folder: str) -> None:
    """btrfs writes elsewhere what is written again, for which a full disk has no room: not for new files in here."""
    fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    with suppress(OSError):  # other file systems know no such flag
        kernel.set_flags(fd, on=kernel.NO_COW)
    os.close(fd)


def let_go(data_dir: Path, run_dir: Path, group: str, paths: Collection[str]) -> None:
    """This node keeps no copy any more, and anybody may change its files: should it come back, all of it is compared.
    Raises OSError."""
    file = known_file(data_dir, group)
    known = _read(file) or next((Known(path) for path in paths if os.path.exists(f"{path}/{FOLDER}/notes")), None)
    if known is not None:
        custody.release(run_dir, group, paths)
        private_folder(file.parent)
        replace_file(file, forms.written(replace(known, left=True)))
        life_of(run_dir, group).end()


def known_file(data_dir: Path, group: str) -> Path:
    """Where a node remembers its copy."""
    return data_dir / "directories" / f"{group}.known"


def life_of(run_dir: Path, group: str) -> Life:
    """Of the group's copy on this node."""
    return Life(run_dir / "directories" / f"{group}.life")


def _read(file: Path) -> Known | None:
    """None: there was no copy."""
    try:
        content = file.read_bytes()
    except FileNotFoundError:
        return None
    try:
        known: Known = forms.read(Known, content)
    except forms.BadForm:
        return Known()  # an earlier version left it empty
    return known
