"""Clone a directory that keeps changing, in passes that each copy what changed since the previous one.

The final pass requires the directory to be frozen, and must be short. It can therefore skip the subdirectories in which
no earlier pass has seen a change. If those are still unchanged after the freeze, they were also unchanged during it.
Changes are detected by ctime, which no program can set. On file systems with reflinks (XFS, btrfs), files are cloned
without copying their data.

This serves PostgreSQL replicas and older directory workers. Others use :mod:`hasys.directories.clone`.
"""

import errno
import fcntl
import os
import shutil
import stat
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

from hasys.directories.fs.removal import remove_tree
from hasys.directories.paths import DRILL_CLONE, DRILL_WORKSPACE, METADATA_DIR
from hasys.features.drills.sandbox.disk_space import check_space_for_copy
from hasys.linux.file_attributes import copy_attributes, read_xattrs
from hasys.linux.syscalls import copy_range
from hasys.model.value_class import value_class

CLONE_SUBDIR = DRILL_CLONE
"""The location of the clone inside the directory itself, where it is hidden and on the same file system."""
_FICLONE, _GET_FLAGS, _SET_FLAGS, _NO_COW = 0x40049409, 0x80086601, 0x40086602, 0x00800000
"""Constants from linux/fs.h."""
_UNSUPPORTED_ERRNOS = (errno.EOPNOTSUPP, errno.ENOTTY, errno.EXDEV, errno.EINVAL, errno.ENOSYS)
_CTIME_MARGIN_NS = 100_000_000
"""A file that changed within this time may change again without getting a different ctime."""
_SKIPPED_TYPES = (stat.S_IFSOCK, stat.S_IFBLK, stat.S_IFCHR)
"""File types that are not cloned. A cloned socket would have no listener, and devices belong to the machine."""


@value_class
class _FileVersion:
    """The identity of a file or directory at the time it was cloned."""

    inode: int
    ctime_ns: int
    size: int


class DirectoryClone:
    """The clone of one directory, kept in its subdirectory :data:`CLONE_SUBDIR`."""

    def __init__(self, path: str, last: Sequence[str] = ()) -> None:
        """Create an empty clone, discarding any earlier one.

        ``last`` names the files to clone after all others, in that order. Raises ``OSError``.
        """
        self.path = path
        self._last = last
        self.clone_path = f"{path}/{CLONE_SUBDIR}"
        remove_clone(path)
        os.makedirs(self.clone_path, 0o700)
        _enable_cow(self.clone_path)
        self._cloned: dict[str, _FileVersion] = {}
        self._hard_links: dict[int, str] = {}
        """Maps the inode of each file with several hard links to its first name."""
        self._has_reflinks: bool | None = None
        self._is_first_pass = True
        self._busy: set[str] = set()
        """The directories in or below which a later pass has found a change."""
        self._skipped: list[str] | None = None
        """The directories that the latest pass has skipped, or None if it was a complete one."""

    def clone_changed_files(self, *, only_busy: bool = False) -> int:
        """Clone the files that have changed since the previous pass, and return their number.

        With ``only_busy``, the clone is complete only if :meth:`count_missed_directories` returns 0 afterward.
        Raises ``Refused`` or ``OSError``.
        """
        self._hard_links.clear()
        self._skipped = [] if only_busy else None
        count = self._clone_directory("", os.lstat(self.path))
        self._is_first_pass = False
        for name in self._last:
            with suppress(FileNotFoundError):
                count += self._clone_entry(name, os.lstat(f"{self.path}/{name}"))
        return count

    def count_missed_directories(self) -> int:
        """Return how many of the skipped directories have changed since they were cloned. Raises ``OSError``."""
        return sum(not self._is_tree_unchanged(prefix) for prefix in self._skipped or ())

    def _is_tree_unchanged(self, prefix: str) -> bool:
        return self._matches_source(prefix) and all(
            self._is_tree_unchanged(f"{prefix}{entry.name}/")
            if entry.is_dir(follow_symlinks=False)
            else self._matches_source(f"{prefix}{entry.name}")
            for entry in list(os.scandir(f"{self.clone_path}/{prefix}"))
        )

    def _matches_source(self, name: str) -> bool:
        try:
            return self._has_version(name, os.lstat(f"{self.path}/{name}".rstrip("/")))
        except FileNotFoundError, NotADirectoryError:
            return False

    def _clone_directory(self, prefix: str, info: os.stat_result) -> int:
        source, target, count = f"{self.path}/{prefix}", f"{self.clone_path}/{prefix}", 0
        version = _FileVersion(info.st_ino, info.st_ctime_ns, info.st_size)
        has_changed = self._cloned.get(prefix) != version
        with suppress(FileNotFoundError):  # If it was removed meanwhile, the next pass removes the clone.
            entries = {entry.name: entry for entry in os.scandir(source) if prefix or entry.name != METADATA_DIR}
            is_directory = {entry.name: entry.is_dir(follow_symlinks=False) for entry in os.scandir(target)}
            for name in is_directory.keys() - entries.keys() if has_changed else ():
                _remove(f"{target}{name}")
            for name, entry in entries.items():
                with suppress(FileNotFoundError):
                    # A frozen pass may visit every file, so an unchanged one must cost only this system call.
                    path, found = f"{prefix}{name}", entry.stat(follow_symlinks=False)
                    if is_directory.get(name) and stat.S_ISDIR(found.st_mode):
                        count += self._update_subdirectory(f"{path}/", found)
                    elif is_directory.get(name) is not False or not self._is_unchanged(path, found):
                        count += self._clone_entry(path, found)
            if has_changed or count:
                _copy_attributes(source, target, info)
                self._mark_busy(prefix)
            self._record_cloned_version(prefix, version)
        return count

    def _update_subdirectory(self, prefix: str, info: os.stat_result) -> int:
        if self._skipped is None or prefix in self._busy or not self._has_version(prefix, info):
            return self._clone_directory(prefix, info)
        self._skipped.append(prefix)
        return 0

    def _mark_busy(self, prefix: str) -> None:
        if not self._is_first_pass:
            self._busy.update(prefix[: index + 1] for index, character in enumerate(prefix) if character == "/")

    def _is_unchanged(self, name: str, info: os.stat_result) -> bool:
        """Return whether a file was cloned in this version. One with hard links is examined in every pass."""
        return info.st_nlink <= 1 and self._has_version(name, info)

    def _has_version(self, name: str, info: os.stat_result) -> bool:
        if (known := self._cloned.get(name)) is None:
            return False
        return (known.inode, known.ctime_ns, known.size) == (info.st_ino, info.st_ctime_ns, info.st_size)

    def _clone_entry(self, name: str, info: os.stat_result) -> int:
        source, target, kind = f"{self.path}/{name}", f"{self.clone_path}/{name}", stat.S_IFMT(info.st_mode)
        if kind in _SKIPPED_TYPES:
            return 0
        version = _FileVersion(info.st_ino, info.st_ctime_ns, info.st_size)
        with suppress(FileNotFoundError):
            if stat.S_IFMT(os.lstat(target).st_mode) != kind or (
                kind != stat.S_IFDIR and name in self._cloned and self._cloned[name].inode != version.inode
            ):
                _remove(target)
        if kind == stat.S_IFDIR:
            with suppress(FileExistsError):
                os.mkdir(target, 0o700)
            return self._clone_directory(f"{name}/", info)
        first_name = self._hard_links.setdefault(info.st_ino, name) if info.st_nlink > 1 else name
        if first_name != name:
            return self._link(first_name, name)
        if self._cloned.get(name) == version and os.path.lexists(target):
            return 0
        if kind == stat.S_IFREG:
            self._clone_data(source, target, info)
        else:
            _remove(target)
            if kind == stat.S_IFLNK:
                os.symlink(os.readlink(source), target)
            else:
                os.mkfifo(target)
        _copy_attributes(source, target, info)
        self._record_cloned_version(name, version)
        return 1

    def _link(self, first_name: str, name: str) -> int:
        """Give a cloned file a further name, and return 1 if the file of that name has changed."""
        _remove(f"{self.clone_path}/{name}")
        os.link(f"{self.clone_path}/{first_name}", f"{self.clone_path}/{name}", follow_symlinks=False)
        before, version = self._cloned.pop(name, None), self._cloned.get(first_name)
        if version is not None:
            self._cloned[name] = version
        return int(version is None or version != before)

    def _record_cloned_version(self, name: str, version: _FileVersion) -> None:
        """Record the cloned version of a file, unless it changed too recently. Directory names end with a slash."""
        if time.time_ns() - version.ctime_ns > _CTIME_MARGIN_NS:
            self._cloned[name] = version
        else:
            self._cloned.pop(name, None)

    def _clone_data(self, source: str, target: str, info: os.stat_result) -> None:
        with open(source, "rb", buffering=0) as source_file:
            target_fd = os.open(target, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
            try:
                if (
                    info.st_size
                    and self._has_reflinks is not False
                    and self._try_reflink(source_file.fileno(), target_fd)
                ):
                    return
                if info.st_size and self._has_reflinks is None:
                    self._has_reflinks = False
                    check_space_for_copy(self.path, sum(_allocated_sizes(self.path)))
                _copy_sparse(source_file.fileno(), target_fd)
            finally:
                os.close(target_fd)

    def _try_reflink(self, source_fd: int, target_fd: int) -> bool:
        for can_retry in (True, False):
            try:
                os.ftruncate(target_fd, 0)
                fcntl.ioctl(target_fd, _FICLONE, source_fd)
            except OSError as e:
                if e.errno not in _UNSUPPORTED_ERRNOS:
                    raise
                if not (can_retry and e.errno == errno.EINVAL and _match_cow_flag(source_fd, target_fd)):
                    return False
            else:
                self._has_reflinks = True
                return True
        return False


def remove_clone(path: str) -> None:
    """Remove the clone of a directory, if there is one. Raises ``OSError``."""
    _remove(f"{path}/{CLONE_SUBDIR}")
    _remove(f"{path}/{DRILL_WORKSPACE}")
    with suppress(OSError):  # A replicated directory keeps other files there.
        os.rmdir(f"{path}/{METADATA_DIR}")


def _remove(path: str) -> None:
    try:
        if stat.S_ISDIR(os.lstat(path).st_mode):
            shutil.rmtree(path)
        else:
            os.unlink(path)
    except RecursionError:
        remove_tree(path)  # It is not the first choice, because it needs /proc on older kernels.
    except FileNotFoundError:
        return


def _allocated_sizes(path: str) -> Iterator[int]:
    for directory, subdirectories, files in os.walk(path):
        if directory == path and METADATA_DIR in subdirectories:
            subdirectories.remove(METADATA_DIR)
        for name in files:
            with suppress(OSError):
                yield os.lstat(f"{directory}/{name}").st_blocks * 512


def _copy_sparse(source_fd: int, target_fd: int) -> None:
    """Copy the data of a file, preserving its holes."""
    size, offset = os.fstat(source_fd).st_size, 0
    os.ftruncate(target_fd, 0)
    os.ftruncate(target_fd, size)
    while offset < size:
        try:
            start = os.lseek(source_fd, offset, os.SEEK_DATA)
        except OSError as e:
            if e.errno == errno.ENXIO:  # Only a hole is left.
                return
            raise
        offset = os.lseek(source_fd, start, os.SEEK_HOLE)
        while start < offset:
            copied = copy_range(source_fd, target_fd, offset - start, start)
            if not copied:  # The file has shrunk. The next pass copies it again.
                return
            start += copied


def _copy_attributes(source: str, target: str, info: os.stat_result) -> None:
    copy_attributes(info, read_xattrs(source, follow_symlinks=False), target, follow_symlinks=False)


def _match_cow_flag(source_fd: int, target_fd: int) -> bool:
    """Give the target the source's no-copy-on-write flag, and return whether it changed.

    btrfs creates a reflink only between files that agree on this flag.
    """
    try:
        source_flags, target_flags = (_get_flags(fd) for fd in (source_fd, target_fd))
        if (source_flags ^ target_flags) & _NO_COW:
            _set_flags(target_fd, target_flags ^ _NO_COW)
            return True
    except OSError:  # The file system has no such flag.
        return False
    return False


def _enable_cow(directory: str) -> None:
    """Make new files in the directory copy-on-write, even if the files around it are written in place."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        _set_flags(fd, _get_flags(fd) & ~_NO_COW)
    except OSError:  # The file system has no such flag.
        return
    finally:
        os.close(fd)


def _get_flags(fd: int) -> int:
    raw = bytearray(8)
    fcntl.ioctl(fd, _GET_FLAGS, raw)
    return int.from_bytes(raw, sys.byteorder)


def _set_flags(fd: int, flags: int) -> None:
    fcntl.ioctl(fd, _SET_FLAGS, flags.to_bytes(8, sys.byteorder))
