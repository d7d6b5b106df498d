"""The reads that threads perform for a resync or a verification, ahead of the event loop."""

import heapq
import os
import stat as modes
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice

from hasys.directories import native
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.prefetch import Read, prefetch, read_xattrs, reopened
from hasys.directories.fs.tree import Tree
from hasys.directories.fuse.thread_pool import Threads
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.protocol.storage_interfaces import BLOCK_BYTES, SMALL_FILE_BYTES, Fingerprints
from hasys.directories.storage.bulk_io import replicated_names

MAX_RUNNING_READS = 8
"""Enough to keep a disk busy, and few enough to leave most threads to the application's reads."""
_NAMES_PER_SORT = 2048
"""A sort holds the interpreter lock, which the event loop needs too. This many names take less than a millisecond."""
CACHED_SECONDS = 10.0
"""How long the entries that a thread has read are assumed to stay in the cache."""
_MAX_REMEMBERED_READS = 4096


class BackgroundReads:
    """Runs the reads for one replicated directory. Errors are left for the event loop's own read to report."""

    def __init__(self, tree: Tree, threads: Threads) -> None:
        self._tree = tree
        self._threads = threads
        self._waiting: deque[tuple[ObjectId, Read, Callback]] = deque()
        self._running = 0
        self._is_starting = False
        self._read_at: OrderedDict[int, float] = OrderedDict()
        """When the latest reads of entries ended, by the hash of their arguments."""

    def start(self, id: ObjectId, read: Read, on_done: Callback) -> None:
        """Call ``read`` in a thread with a descriptor of the object, if it is still located then."""
        self._waiting.append((id, read, on_done))
        self._start_waiting_reads()

    def _start_waiting_reads(self) -> None:
        if self._is_starting:
            return  # a read has ended at once, inside the loop below
        self._is_starting = True
        while self._waiting and self._running < MAX_RUNNING_READS:
            id, read, on_done = self._waiting.popleft()
            if (node := self._tree.ids.get(id)) is None:
                on_done()
            else:
                self._running += 1
                prefetch(self._threads, node, read, partial(self._on_read_done, on_done))
        self._is_starting = False

    def _on_read_done(self, on_done: Callback, _used_disk: bool) -> None:
        self._running -= 1
        self._start_waiting_reads()
        on_done()

    def load_entries(self, directory: ObjectId, names: Sequence[bytes], with_data: bool, on_done: Callback) -> None:
        """Read entries ahead, unless that has just been done. Both phases of a resync ask for the same ones."""
        key = hash((directory, with_data, *names))
        if key in self._read_at and time.monotonic() - self._read_at.pop(key) < CACHED_SECONDS:
            return on_done()

        def on_read() -> None:
            if directory in self._tree.ids:
                self._read_at[key] = time.monotonic()
            if len(self._read_at) > _MAX_REMEMBERED_READS:
                self._read_at.popitem(last=False)
            on_done()

        return self.start(directory, partial(read_entries, names, with_data), on_read)

    def list_names(self, id: ObjectId, directories_only: bool, on_done: Callable[[list[bytes] | None], None]) -> None:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.list_ahead`."""
        if (node := self._tree.ids.get(id)) is None:
            return on_done(None)
        exclusion, is_root = node.inner, node is self._tree.root
        return self._compute(
            id,
            lambda fd: _sort_in_steps(replicated_names(fd, exclusion, is_root, directories_only)),
            lambda names: on_done(names if node.inner == exclusion else None),
        )

    def fingerprint_entries(
        self, directory: ObjectId, names: Sequence[bytes], on_done: Callable[[Fingerprints | None], None]
    ) -> None:
        """Implement :meth:`hasys.directories.protocol.storage_interfaces.ObjectStore.fingerprint_entries`."""
        if native.DISABLED_REASON or directory not in self._tree.ids:  # in Python, a listing is no slower
            return on_done(None)
        birth_time = self._tree.birth_time
        return self._compute(directory, lambda fd: native.extension.fingerprints(fd, list(names), birth_time), on_done)

    def _compute[T](self, id: ObjectId, compute: Callable[[int], T], on_done: Callable[[T | None], None]) -> None:
        """Like :meth:`start`, but pass the result of the read to ``on_done``, or None if there is none."""
        inode, result = self._tree.ids[id].inode, list[T]()

        def read(fd: int) -> None:
            if os.fstat(fd).st_ino == inode:  # after a rename, the thread may have opened another object
                result.append(compute(fd))

        self.start(id, read, lambda: on_done(result[0] if result else None))


def _sort_in_steps(names: Sequence[bytes]) -> list[bytes]:
    if len(names) <= _NAMES_PER_SORT:
        return sorted(names)
    runs, result = [], list[bytes]()
    for start in range(0, len(names), _NAMES_PER_SORT):
        runs.append(sorted(names[start : start + _NAMES_PER_SORT]))
        time.sleep(0)  # hands the interpreter lock to the event loop
    merged = heapq.merge(*runs)
    while len(result) < len(names):
        result += islice(merged, _NAMES_PER_SORT // 4)
        time.sleep(0)
    return result


def read_data(ranges: Sequence[tuple[int, int]], file: int) -> None:
    """Read ranges of a file, and the part of its layout that follows the first start."""
    with reopened(file) as fd, suppress(OverflowError):
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_RANDOM)  # the kernel would read far more than scattered pages
        reads = [(start, min(end - start, BLOCK_BYTES)) for start, end in ranges if start < end]
        for start, size in reads:  # let the disk read them in parallel
            os.posix_fadvise(fd, start, size, os.POSIX_FADV_WILLNEED)
        for start, size in reads:
            os.pread(fd, size, start)
        for start, _ in ranges[:1]:
            fs_syscalls.seek_data(fd, start)


def read_layout(ranges: Sequence[tuple[int, int]], blocks: int, file: int) -> None:
    """Skip the holes before the first ``blocks`` blocks of data in these ranges."""
    with reopened(file) as fd:
        for start, end in ranges:
            position = start
            while position < end and blocks:
                position, blocks = fs_syscalls.seek_data(fd, position) + BLOCK_BYTES, blocks - 1


def read_entries(names: Sequence[bytes], with_data: bool, directory: int) -> None:
    """Read the inodes and the extended attributes of entries and, with ``with_data``, the data of small files."""
    valid, max_size = [name for name in names if b"/" not in name and b"\0" not in name], with_data * SMALL_FILE_BYTES
    if not native.DISABLED_REASON:
        return native.extension.load_entries(directory, valid, max_size)
    for name in valid:
        with suppress(OSError):
            _read_entry(directory, name, max_size)
    return None


def _read_entry(directory: int, name: bytes, max_size: int) -> None:
    entry = fs_syscalls.open_beneath(directory, name, os.O_PATH)
    try:
        read_xattrs(entry)
        stat = os.fstat(entry)
        if modes.S_ISREG(stat.st_mode) and 0 < stat.st_size <= max_size:
            with reopened(entry) as fd:
                os.read(fd, max_size)
    finally:
        os.close(entry)
