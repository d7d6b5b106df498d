"""Make one tree equal to another. The work can be interrupted anywhere and repeated."""

import errno
import os
import stat
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

from hasys.directories.paths import METADATA_DIR
from hasys.features.backups.restore import objects
from hasys.features.backups.restore.objects import opened
from hasys.model.directory_exclusions import EXCLUDED, EXCLUDED_ROOT, Exclusion, child_exclusion

RESERVED_NAMES = (METADATA_DIR, "lost+found")
ENTRY_BYTES = 4096
"""The size that an entry counts for in addition to its data."""
_CONCURRENT_SYNCS = 16


def list_data(
    directory: int, exclusion: Exclusion, *, is_root: bool
) -> Iterator[tuple[str, os.stat_result, Exclusion]]:
    """Yield the entries that belong to the replicated data."""
    entries = () if exclusion is EXCLUDED_ROOT else objects.list_replicated(directory, exclusion)
    return (entry for entry in entries if not (is_root and entry[0] in RESERVED_NAMES))


def walk(directory: int, exclusion: Exclusion = None, *, is_root: bool = True) -> Iterator[os.stat_result]:
    """Yield the status of each entry in a tree, which may be changing."""
    for name, status, inner in list_data(directory, exclusion, is_root=is_root):
        yield status
        if stat.S_ISDIR(status.st_mode):
            try:
                with opened(directory, name) as child:
                    yield from walk(child, inner, is_root=False)
            except FileNotFoundError, NotADirectoryError:
                continue


def weigh(status: os.stat_result) -> int:
    """Return a measure of the work for an entry that does not depend on the file system."""
    return ENTRY_BYTES + (status.st_size if stat.S_ISREG(status.st_mode) else 0)


@contextmanager
def concurrent_syncs() -> Iterator[Callable[[int], None]]:
    """Yield a function that syncs a descriptor by the end of the block. ``syncfs`` does not reach the replicas."""
    pending: deque[Future[None]] = deque()

    def sync_and_close(fd: int) -> None:
        try:
            os.fsync(fd)
        finally:
            os.close(fd)

    def submit(fd: int) -> None:
        pending.append(threads.submit(sync_and_close, os.dup(fd)))
        if len(pending) > 4 * _CONCURRENT_SYNCS:
            pending.popleft().result()

    with ThreadPoolExecutor(_CONCURRENT_SYNCS) as threads:
        yield submit
    for future in pending:
        future.result()


class Mirror:
    """One pass over two open directories. Excluded entries are neither copied nor removed."""

    def __init__(
        self,
        source: int,
        target: int,
        on_object: Callable[[int, bool], None] = lambda fd, is_changed: None,
        on_progress: Callable[[int], None] = lambda done: None,
    ) -> None:
        """Prepare the pass. ``on_object`` receives each finished file and directory, in order to sync it."""
        self._source, self._target = source, target
        self._on_object, self._on_progress = on_object, on_progress
        self._can_reflink = os.fstat(source).st_dev == os.fstat(target).st_dev
        self._done = 0
        self._path: list[str] = []
        self._first_names: dict[int, tuple[str, ...]] = {}
        """The path of each copied object that has several names, by its inode number in the source."""
        self._used_inodes: set[int] = set()
        """The objects with several names in the target that already stand for an object of the source."""

    def run(self, exclusion: Exclusion) -> None:
        """Raise ``OSError`` with the relative path of the object that has failed."""
        try:
            self._prune(
                self._source, self._target, exclusion
            )  # First, so that the disk never holds both sets of files.
            self._fill(self._source, self._target, exclusion)
        except OSError as error:
            raise OSError(error.errno, error.strerror, "/".join(self._path)) from error

    def _prune(self, source: int | None, target: int, exclusion: Exclusion) -> None:
        """Remove what ``source`` lacks or has with another type. With None, that is everything."""
        is_changed = False
        for name, status, inner in list_data(target, exclusion, is_root=not self._path):
            self._path.append(name)
            if source is None or not objects.is_same_type(source, target, name):
                is_changed = True
                if not stat.S_ISDIR(status.st_mode):
                    os.unlink(name, dir_fd=target)
                elif inner is not EXCLUDED_ROOT:
                    is_needed = source is not None and objects.find(source, name) is not None
                    self._remove_directory(target, name, inner, is_name_needed=is_needed)
            elif stat.S_ISDIR(status.st_mode):
                with opened(source, name) as source_child, opened(target, name) as child:
                    self._prune(source_child, child, inner)
            self._path.pop()
        if is_changed:
            self._on_object(target, True)

    def _remove_directory(self, parent: int, name: str, exclusion: Exclusion, *, is_name_needed: bool) -> None:
        with opened(parent, name) as directory:
            self._prune(None, directory, exclusion)
        try:
            os.rmdir(name, dir_fd=parent)
        except OSError as error:
            if error.errno != errno.ENOTEMPTY or exclusion is None:
                raise
            if is_name_needed:  # No backup has the excluded files in it.
                os.rename(name, f"{name[:50]}.excluded-{os.urandom(4).hex()}", src_dir_fd=parent, dst_dir_fd=parent)

    def _fill(self, source: int, target: int, exclusion: Exclusion, *, is_changed: bool = False) -> None:
        for name, status, inner in list_data(source, exclusion, is_root=not self._path):
            self._path.append(name)
            present = objects.find(target, name)
            if (
                not present
                or child_exclusion(exclusion, os.fsencode(name), stat.S_ISDIR(present.st_mode)) is not EXCLUDED
            ):
                is_changed |= self._copy_entry(source, target, status, present, inner)
            self._done += weigh(status)
            self._on_progress(self._done)
            self._path.pop()
        self._on_object(target, objects.copy_attributes(source, target) or is_changed)

    def _copy_entry(
        self, source: int, target: int, status: os.stat_result, present: os.stat_result | None, exclusion: Exclusion
    ) -> bool:
        """Copy the current entry, and return whether its directory must be synced."""
        name, kind = self._path[-1], stat.S_IFMT(status.st_mode)
        if kind != stat.S_IFDIR:
            if status.st_ino in self._first_names:
                return self._link(self._first_names[status.st_ino], target, present)
            if status.st_nlink > 1:
                self._first_names[status.st_ino] = tuple(self._path)
            if present and (present.st_ino in self._used_inodes or objects.is_privileged(status)):
                os.unlink(name, dir_fd=target)
                present = None
            elif present and present.st_nlink > 1:
                self._used_inodes.add(present.st_ino)
        is_new = present is None
        with (
            opened(source, name, kind) as original,
            objects.created_like(source, name, target, name)
            if is_new
            else opened(target, name, kind, os.O_RDWR) as copy,
        ):
            if kind == stat.S_IFDIR:
                self._fill(original, copy, exclusion, is_changed=is_new)
            elif kind == stat.S_IFREG:
                self._copy_file(original, copy, is_new=is_new)
            elif objects.copy_attributes(original, copy):
                os.utime(target)  # Such an object cannot be synced. The journal commits it with this later change.
                return True
        return is_new

    def _copy_file(self, original: int, copy: int, *, is_new: bool) -> None:
        is_changed = is_new
        if not (is_new and self._can_reflink and objects.try_reflink(original, copy)):
            is_changed |= objects.copy_content(original, copy, lambda offset: self._on_progress(self._done + offset))
        self._on_object(copy, objects.copy_attributes(original, copy) or is_changed)

    def _link(self, first_name: tuple[str, ...], target: int, present: os.stat_result | None) -> bool:
        with objects.opened_below(self._target, first_name[:-1]) as parent:
            if present and present.st_ino == os.lstat(first_name[-1], dir_fd=parent).st_ino:
                return False
            if present:
                os.unlink(self._path[-1], dir_fd=target)
            os.link(first_name[-1], self._path[-1], src_dir_fd=parent, dst_dir_fd=target, follow_symlinks=False)
        return True
