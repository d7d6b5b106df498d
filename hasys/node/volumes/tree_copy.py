"""Copy a directory tree like ``cp -a``, in parts that survive an interruption.

A journal in the target says how much of each file is on the disk. Its keys cover the path, inode, size and times of the
source, because the service may run between two attempts. Whatever has no matching key is removed and copied again.
"""

import errno
import hashlib
import os
import shutil
import stat
import struct
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from hasys.linux.file_attributes import copy_attributes, read_xattrs
from hasys.util import commands
from hasys.util.files import read_or_empty, replace_file

JOURNAL_NAME = ".hasys-copied"
CHUNK_BYTES = 16 << 20
_ENTRY_BYTES = 512
"""The amount that each file adds to the progress, so that empty files count too."""
_RECORD = struct.Struct("<16sq")
_COMPLETE = -1
"""The offset of a file whose data and attributes are both copied."""
_PORTABLE_XATTRS = ("user.", "trusted.", "security.", "system.posix_acl_")
"""Any other extended attribute is a setting of one type of file system."""


class TreeCopy:
    """One part of a copy into the existing directory ``target``. The methods raise ``OSError``."""

    def __init__(self, source: Path, target: Path) -> None:
        self.done = self.total = 0
        """The progress in bytes."""
        self._source, self._target = source.resolve(), target
        self._offsets: dict[bytes, int] = {}
        self._links: dict[tuple[int, int], Path] = {}
        """A complete copy of each inode that has several names."""
        self._began_ns = time.time_ns()

    def survey(self) -> None:
        """Measure the work, and remove from the target whatever does not match the source. Call this first."""
        journal = read_or_empty(self._target / JOURNAL_NAME)
        entries = journal[: -_RECORD.size]
        recorded = dict(_RECORD.iter_unpack(entries)) if journal == _with_checksum(entries) else {}
        for source, target, status in self._walk():
            if stat.S_ISDIR(status.st_mode):
                self._prepare_directory(source, target)
                continue
            self.total += _weigh(status, _COMPLETE)
            if (offset := recorded.get(_identify(source, status))) and os.path.lexists(target):
                self._record(source, target, status, offset)
                self.done += _weigh(status, offset)
            else:
                _remove(target)
        self.save()  # An outdated key would match again if a renamed directory got its name back.

    def run(self, should_pause: Callable[[], bool]) -> bool:
        """Copy until ``should_pause`` returns True, and return whether the copy is complete. Either is durable."""
        for source, target, status in self._walk():
            offset = _COMPLETE if stat.S_ISDIR(status.st_mode) else self._offsets.get(_identify(source, status), 0)
            while offset != _COMPLETE:
                previous, offset = offset, self._copy_part(source, target, status, offset)
                self._record(source, target, status, offset)
                self.done += _weigh(status, offset) - _weigh(status, previous)
                if should_pause():
                    self.save()
                    return False
        self.save()
        for source, target, status in self._walk():  # Last, because each new entry changes its directory's time.
            if stat.S_ISDIR(status.st_mode):
                _copy_attributes(source, target, status)
        self._sync()
        return True

    def save(self) -> None:
        """Write the journal, after the data that it describes."""
        self._sync()
        entries = b"".join(_RECORD.pack(*item) for item in self._offsets.items())
        replace_file(self._target / JOURNAL_NAME, _with_checksum(entries), 0o600)

    def _sync(self) -> None:
        commands.run(("sync", "--file-system", "--", self._target), timeout=commands.UNTIL_STALLED)

    def _walk(self) -> Iterator[tuple[Path, Path, os.stat_result]]:
        """Yield each entry with its copy and its status, a directory before its entries."""
        pending = [(self._source, self._target)]
        yield self._source, self._target, self._source.lstat()
        while pending:
            directory, copy = pending.pop()
            for name in sorted(os.listdir(directory)):
                source, target = directory / name, copy / name
                yield source, target, (status := source.lstat())
                if stat.S_ISDIR(status.st_mode):
                    pending.append((source, target))

    def _prepare_directory(self, source: Path, target: Path) -> None:
        if target.is_symlink() or not target.is_dir():
            _remove(target)
            target.mkdir(0o700)
        for name in set(os.listdir(target)).difference(os.listdir(source)):
            if target / name != self._target / JOURNAL_NAME:
                _remove(target / name)

    def _record(self, source: Path, target: Path, status: os.stat_result, offset: int) -> None:
        if not self._began_ns <= status.st_ctime_ns <= time.time_ns():  # A file in use can change with equal times.
            self._offsets[_identify(source, status)] = offset
        if offset == _COMPLETE and status.st_nlink > 1:
            self._links[status.st_dev, status.st_ino] = target

    def _copy_part(self, source: Path, target: Path, status: os.stat_result, offset: int) -> int:
        """Copy the next part of an entry that is no directory, and return the new offset."""
        other_name = self._links.get((status.st_dev, status.st_ino), target)
        if not offset or other_name != target:
            _remove(target)
        if other_name != target:
            os.link(other_name, target, follow_symlinks=False)
            return _COMPLETE
        if stat.S_ISLNK(status.st_mode):
            os.symlink(os.readlink(source), target)
        elif not stat.S_ISREG(status.st_mode):
            os.mknod(target, status.st_mode, status.st_rdev)
        elif (offset := _copy_chunk(source, target, offset, status.st_size)) < status.st_size:
            return offset
        _copy_attributes(source, target, status)
        return _COMPLETE


def _copy_chunk(source: Path, target: Path, offset: int, size: int) -> int:
    """Copy the next data at or after ``offset``, leaving holes, and return the offset that follows it."""
    with (
        open(os.open(source, os.O_RDONLY | os.O_NOFOLLOW), "rb", buffering=0) as reader,
        open(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600), "wb", buffering=0) as writer,
    ):
        try:
            start = reader.seek(offset, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            writer.truncate(size)
            return size
        length = min(reader.seek(start, os.SEEK_HOLE) - start, CHUNK_BYTES)
        writer.seek(start)
        return start + os.sendfile(writer.fileno(), reader.fileno(), start, length)


def _copy_attributes(source: Path, target: Path, status: os.stat_result) -> None:
    xattrs = read_xattrs(source, follow_symlinks=False)
    portable = {name: value for name, value in xattrs.items() if name.startswith(_PORTABLE_XATTRS)}
    copy_attributes(status, portable, target, follow_symlinks=False)


def _identify(source: Path, status: os.stat_result) -> bytes:
    numbers = (status.st_ino, status.st_mode, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
    return hashlib.blake2b(os.fsencode(f"{numbers}{source}"), digest_size=16).digest()


def _with_checksum(entries: bytes) -> bytes:
    """A wrong offset would leave a hole in a file. Earlier versions take the checksum for the key of no file."""
    return entries + _RECORD.pack(hashlib.blake2b(entries, digest_size=16).digest(), 0)


def _weigh(status: os.stat_result, offset: int) -> int:
    size = min(status.st_blocks * 512, status.st_size) // max(1, status.st_nlink)
    return size + _ENTRY_BYTES if offset == _COMPLETE else size * offset // max(1, status.st_size)


def _remove(path: Path) -> None:
    try:
        path.unlink(missing_ok=True)
    except IsADirectoryError:
        shutil.rmtree(path)
