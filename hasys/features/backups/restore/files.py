"""Put single files back into a directory that is in use. Nothing is deleted, and each file changes atomically."""

import fcntl
import os
import signal
import stat
from collections.abc import Collection, Iterator
from contextlib import ExitStack, suppress
from typing import NamedTuple

from hasys.features.backups.restore import objects
from hasys.features.backups.restore.mirror import list_data
from hasys.features.backups.restore.objects import opened, opened_below
from hasys.model.coded_messages import msg
from hasys.model.directory_exclusions import RENAME_PREFIX, Exclusion
from hasys.model.errors import Refused
from hasys.model.output_decoding import decode_output
from hasys.model.protected_paths import is_within

_DATABASE_DIRECTORIES = ("ibdata1", "aria_log_control", "PG_VERSION", "WiredTiger", "dump.rdb", "appendonlydir")
"""The entries by which the data directory of a database server is recognized."""
_SQLITE_SUFFIXES = ("-wal", "-shm", "-journal")
_TEMPORARY = f"{RENAME_PREFIX.decode()}restore"
"""No exclusion matches this name. It is always the same, so that crashes do not accumulate files."""


class _Change(NamedTuple):
    names: tuple[str, ...]
    kind: int
    present: os.stat_result | None
    is_replaced: bool
    """False if at most the attributes differ."""


class Overlay:
    """A staged tree, laid over the replicated directory at ``path``. Raises ``Refused`` and ``OSError``."""

    def __init__(
        self, group: str, path: str, source: int, target: int, selected: Collection[str], exclusion: Exclusion
    ) -> None:
        """Compare the trees, and refuse what a running service would not survive. This changes nothing."""
        self._group, self._path, self._source, self._target, self._selected = group, path, source, target, selected
        self._changes = list(self._compare(source, target, exclusion, (), is_database=False))
        self._first_names: dict[int, tuple[str, ...]] = {}

    @property
    def displaced(self) -> dict[tuple[str, ...], os.stat_result]:
        """The present objects that will be replaced."""
        return {change.names: change.present for change in self._changes if change.is_replaced and change.present}

    def _compare(
        self, source: int, target: int | None, exclusion: Exclusion, parents: tuple[str, ...], *, is_database: bool
    ) -> Iterator[_Change]:
        sides = [fd for fd in (source, target) if fd is not None]
        is_database |= any(objects.find(fd, name) for fd in sides for name in _DATABASE_DIRECTORIES)
        for name, status, inner in list_data(source, exclusion, is_root=not parents):
            names, kind = (*parents, name), stat.S_IFMT(status.st_mode)
            present = None if target is None else objects.find(target, name)
            is_same = target is not None and objects.is_same_type(source, target, name)
            if is_same and kind == stat.S_IFREG:
                with opened(source, name, kind) as first, opened(target, name, kind) as second:
                    is_same = objects.is_same_content(first, second)
            if is_same and present and objects.is_privileged(status):
                if (present.st_mode, present.st_uid, present.st_gid) == (status.st_mode, status.st_uid, status.st_gid):
                    continue
                is_same = False
            if not is_same:
                self._check_replaceable(
                    target, names, present, is_database or any(_is_sqlite(fd, name) for fd in sides)
                )
            if not is_same or any(is_within(os.path.join(self._path, *names), path) for path in self._selected):
                yield _Change(names, kind, present, not is_same)
            if kind == stat.S_IFDIR:
                with opened(source, name) as child, ExitStack() as stack:
                    other = stack.enter_context(opened(target, name)) if is_same else None
                    yield from self._compare(child, other, inner, names, is_database=is_database)

    def _check_replaceable(
        self, parent: int | None, names: tuple[str, ...], present: os.stat_result | None, is_database: bool
    ) -> None:
        if is_database:
            raise Refused(
                msg(
                    "data_restore.database_file",
                    "{path} belongs to a database, whose files fit only together; restore the whole group with "
                    "'hasys data restore {group}', or copy the file elsewhere with --save-to",
                    path=self._display(names),
                    group=self._group,
                )
            )
        if present and stat.S_ISDIR(present.st_mode):
            raise Refused(
                msg(
                    "data_restore.directory_in_the_way",
                    "{path} is now a directory; rename it, and repeat the restore",
                    path=self._display(names),
                )
            )
        if present and _is_open_for_writing(parent, names[-1], present):
            raise self._in_use_error(names)

    def keep_present(self, directory: int) -> None:
        """Copy the objects that will be replaced. The caller syncs them before it calls :meth:`apply`."""
        for names, present in self.displaced.items():
            for depth, name in enumerate(names[:-1]):
                with opened_below(directory, names[:depth]) as parent, suppress(FileExistsError):
                    os.mkdir(name, 0o700, dir_fd=parent)
            with opened_below(self._target, names[:-1]) as source, opened_below(directory, names[:-1]) as parent:
                _copy_object(source, names[-1], stat.S_IFMT(present.st_mode), parent, names[-1])

    def apply(self) -> int:
        """Put the files in place durably, and return how many of them have changed."""
        for change in self._changes:
            if change.is_replaced:
                self._replace(change)
        count = 0
        for names, kind, _, is_replaced in reversed(self._changes):
            with (
                opened_below(self._source, names[:-1]) as source,
                opened_below(self._target, names[:-1]) as parent,
                opened(source, names[-1], kind) as original,
                opened(parent, names[-1], kind) as copy,
            ):
                is_changed = (kind == stat.S_IFDIR or not is_replaced) and objects.copy_attributes(original, copy)
                if is_changed or is_replaced:
                    os.fsync(copy if is_changed and kind in (stat.S_IFDIR, stat.S_IFREG) else parent)
                    count += kind != stat.S_IFDIR
        return count

    def _replace(self, change: _Change) -> None:
        *parents, name = change.names
        with opened_below(self._source, parents) as source, opened_below(self._target, parents) as parent:
            if change.kind == stat.S_IFDIR:
                self._check_unchanged(parent, change)
                if change.present:
                    os.unlink(name, dir_fd=parent)
                _copy_object(source, name, change.kind, parent, name)
                os.fsync(parent)
                return
            _remove_temporary(parent)
            try:
                self._write_temporary(source, parent, change)
                self._check_unchanged(parent, change)
                os.rename(_TEMPORARY, name, src_dir_fd=parent, dst_dir_fd=parent)
            finally:
                _remove_temporary(parent)

    def _write_temporary(self, source: int, parent: int, change: _Change) -> None:
        first = self._first_names.setdefault(os.lstat(change.names[-1], dir_fd=source).st_ino, change.names)
        if first != change.names:
            with opened_below(self._target, first[:-1]) as other:
                os.link(first[-1], _TEMPORARY, src_dir_fd=other, dst_dir_fd=parent, follow_symlinks=False)
            return
        with ExitStack() as stack:
            name, replaced = change.names[-1], None
            if objects.is_same_type(source, parent, name):
                replaced = stack.enter_context(opened(parent, name, change.kind, os.O_PATH))
            _copy_object(source, name, change.kind, parent, _TEMPORARY, replaced)
        if change.kind == stat.S_IFREG:
            with opened(parent, _TEMPORARY, change.kind) as fd:
                os.fsync(fd)

    def _check_unchanged(self, parent: int, change: _Change) -> None:
        """Refuse to replace a version that is newer than the one that was kept."""
        name = change.names[-1]
        now = objects.find(parent, name)
        first, second = (
            status and (status.st_ino, status.st_size, status.st_mtime_ns) for status in (change.present, now)
        )
        if first != second or (now and _is_open_for_writing(parent, name, now)):
            raise self._in_use_error(change.names)

    def _in_use_error(self, names: tuple[str, ...]) -> Refused:
        return Refused(
            msg(
                "data_restore.file_in_use",
                "a program is writing to {path}; close it and repeat the restore, or copy it elsewhere with --save-to",
                path=self._display(names),
            )
        )

    def _display(self, names: tuple[str, ...]) -> str:
        return decode_output(os.fsencode(os.path.join(self._path, *names)))


def _copy_object(source: int, name: str, kind: int, parent: int, new_name: str, replaced: int | None = None) -> None:
    with opened(source, name, kind) as original, objects.created_like(source, name, parent, new_name) as copy:
        if kind == stat.S_IFREG:
            objects.copy_content(original, copy)
        objects.copy_attributes(original, copy, replaced)


def _remove_temporary(parent: int) -> None:
    with suppress(FileNotFoundError):
        os.unlink(_TEMPORARY, dir_fd=parent)


def _is_sqlite(directory: int, name: str) -> bool:
    """Return whether the file is an SQLite database with a journal, or such a journal."""
    others = [name.removesuffix(suffix) if name.endswith(suffix) else name + suffix for suffix in _SQLITE_SUFFIXES]
    return any(os.access(other, os.F_OK, dir_fd=directory, follow_symlinks=False) for other in others)


def _is_open_for_writing(parent: int | None, name: str, status: os.stat_result) -> bool:
    """Ask the kernel, which grants no read lease in that case. Unlike /proc, it also knows of the NFS server."""
    if not stat.S_ISREG(status.st_mode):
        return False
    with opened(parent, name, stat.S_IFREG) as fd:
        fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)  # The default signal for a broken lease ends the process.
        try:
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False
