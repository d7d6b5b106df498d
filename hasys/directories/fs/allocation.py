"""One FALLOCATE request on the primary. A large range is changed in steps, between which other requests run.

The file system's search for free space cannot be prefetched. Steps are permitted because fallocate(2) is
not atomic. Each one is an ordinary change, so the receivers work in steps too. The kernel locks the file meanwhile.
"""

import os
import time
from functools import partial

from hasys.directories.fs import freed_ranges, prefetch
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.setid_bits import clear_setid_bits
from hasys.directories.fs.shared_fuse_handler_state import ChangeResult, RequestContext
from hasys.directories.fs.tree import Node
from hasys.directories.fuse.protocol import FALLOCATE_IN
from hasys.directories.fuse.thread_pool import Threads
from hasys.directories.protocol.changes import Allocated
from hasys.directories.protocol.storage_interfaces import TouchedRange

MIN_STEP_BYTES, MAX_STEP_BYTES = 256 << 20, 16 << 30
FAST_STEP_SECONDS = 0.01
"""A faster step doubles the size of the next one, and a slower step halves it."""
_KEEP_SIZE, _PUNCH_HOLE, _ZERO_RANGE = 1, 2, 16


def preparation(mode: int, offset: int, length: int) -> prefetch.Read:
    """Return what a thread can do ahead of one step."""
    return partial(freed_ranges.prepare if mode & _PUNCH_HOLE else prefetch.read_extents, offset, length)


def _is_valid_size(fd: int, size: int) -> bool:
    """Return whether the file system allows a file of this size."""
    try:
        os.lseek(fd, size, os.SEEK_SET)
    except OSError:
        return False
    os.lseek(fd, 0, os.SEEK_SET)
    return True


class Allocation:
    """A reservation of space, a hole or a zeroed range that is in progress."""

    def __init__(
        self, context: RequestContext, readers: Threads, unique: int, node: Node, body: memoryview, uid: int
    ) -> None:
        self._context = context
        self._readers = readers
        self._unique = unique
        self._node = node
        self._uid = uid
        _, self._offset, length, self._mode, _ = FALLOCATE_IN.unpack_from(body)
        self._end = self._offset + length
        self._step_bytes = MIN_STEP_BYTES

    def step(self) -> None:
        """Log, change and replicate the next part of the range. The last step replies. Raises ``OSError``."""
        context, node, offset = self._context, self._node, self._offset
        end = self._end if self._is_last_step() else offset - offset % MIN_STEP_BYTES + self._step_bytes
        self._offset, length = end, end - offset
        context.log_apply_and_replicate(
            self._unique,
            context.replicator_for_object(node),
            (TouchedRange(context.tree.get_or_assign_id(node), offset, length),),
            partial(self._apply, offset, length),
            node,
            (offset, self._erased_bytes(offset, end)),
            self._prefetch_next_step if end < self._end else None,
        )

    def _erased_bytes(self, offset: int, end: int) -> int:
        """Return how much existing data a step may erase. If the step fails, all of that is sent to the replicas."""
        if not self._mode & ~_KEEP_SIZE:
            return 0
        return max(0, min(end, self._context.tree.stat(self._node).st_size) - offset)

    def _is_last_step(self) -> bool:
        remaining: int = self._end - self._offset
        if remaining <= self._step_bytes:
            return True
        fd = self._context.tree.open(self._node)
        stat, space = os.fstat(fd), os.fstatvfs(fd)
        if self._mode & _PUNCH_HOLE:
            return bool(self._offset >= stat.st_size)
        if self._mode & _ZERO_RANGE and self._offset < stat.st_size:
            return not _is_valid_size(fd, self._end)  # An invalid range must be refused before any data is erased.
        # Some file systems refuse a range that cannot fit, whereas steps would fill the disk first.
        return remaining > space.f_bavail * space.f_frsize

    def _apply(self, offset: int, length: int) -> ChangeResult:
        tree, started = self._context.tree, time.monotonic()
        id, fd = tree.get_or_assign_id(self._node), tree.open(self._node)
        self._context.disk.record_write(self._node)  # A call that fails may have changed a part of the range.
        fs_syscalls.allocate(fd, self._mode, offset, length)
        # Zeroing fails on a full disk, so its steps stay small enough to be sent as data.
        if time.monotonic() - started < FAST_STEP_SECONDS and not self._mode & _ZERO_RANGE:
            self._step_bytes = min(self._step_bytes * 2, MAX_STEP_BYTES)
        else:
            self._step_bytes = max(self._step_bytes // 2, MIN_STEP_BYTES)
        stat = os.fstat(fd)
        # Unlike a write, this request does not say whether the caller may keep the setuid and setgid bits.
        mode_changes = clear_setid_bits(fd, id, stat) if self._uid else ()
        return (Allocated(id, self._mode, offset, length, stat.st_mtime_ns), *mode_changes), b""

    def _prefetch_next_step(self) -> None:
        read = preparation(self._mode, self._offset, min(self._step_bytes, self._end - self._offset))
        prefetch.prefetch(self._readers, self._node, read, self._continue)

    def _continue(self, _has_read_disk: bool) -> None:
        if self._context.connection.fd >= 0:
            try:
                self.step()
            except OSError as error:
                self._context.refuse(self._unique, error, self._context.replicator, None)
