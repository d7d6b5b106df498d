"""FUSE requests that read, write and sync file data."""

import errno
import os
from functools import partial

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.allocation import Allocation
from hasys.directories.fs.replicated_write import ReplicatedWrite
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import Node
from hasys.directories.fuse.connection import Handler
from hasys.directories.fuse.protocol import (
    FSYNC_DATA_ONLY,
    FSYNC_IN,
    LSEEK_IN,
    MAX_IO_BYTES,
    READ_IN,
    UINT64,
    WRITE_IN,
    Op,
)
from hasys.directories.fuse.thread_pool import Threads
from hasys.linux.syscalls import read_cached


class FileHandlers:
    """Handles the FUSE requests for the data of a file."""

    def __init__(self, context: RequestContext, readers: Threads) -> None:
        self._context = context
        self._readers = readers
        self._buffer = memoryview(bytearray(MAX_IO_BYTES))
        self._supports_nowait = True
        self._tree = context.tree
        self.handlers: dict[int, Handler] = {
            Op.READ: self.read,
            Op.WRITE: self.write,
            Op.FALLOCATE: self.allocate,
            Op.LSEEK: self.seek,
            Op.FSYNC: self.fsync,
            Op.FSYNCDIR: self.fsync,
        }

    def read(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle READ. The reply is short only at the end of the file.

        Data that is not in the page cache is read in a thread, so that other requests can continue.
        """
        _, offset, size, _, _, _, _ = READ_IN.unpack_from(body)
        fd, buffer = self._tree.open(self._context.node(node_id)), self._buffer[:size]
        try:
            count = read_cached(fd, buffer, offset) if self._supports_nowait else os.preadv(fd, (buffer,), offset)
        except BlockingIOError:
            count = -1
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            self._supports_nowait = False  # the file system does not support RWF_NOWAIT
            count = os.preadv(fd, (buffer,), offset)
        if count == size or (count >= 0 and offset + count >= os.fstat(fd).st_size):
            self._context.connection.reply_zero_copy(unique, buffer[:count])
        else:
            self._readers.run_in_thread(
                partial(_blocking_read, os.dup(fd), size, offset), partial(self._on_read_done, unique)
            )

    def _on_read_done(self, unique: int, result: bytes | OSError) -> None:
        if isinstance(result, bytes):
            self._context.connection.reply_zero_copy(unique, result)
        else:
            self._context.refuse(unique, result, self._context.replicator, None)

    def write(self, unique: int, node_id: int, body: memoryview, uid: int, gid: int) -> None:
        """Handle WRITE. The reply reports as many bytes as the disk has accepted."""
        _, offset, size, flags, _, open_flags, _ = WRITE_IN.unpack_from(body)
        node = self._context.node(node_id)
        write = ReplicatedWrite(self._context, unique, node, offset, size, flags, open_flags, uid, gid)
        write.start(body[WRITE_IN.size : WRITE_IN.size + size])

    def allocate(self, unique: int, node_id: int, body: memoryview, uid: int, _gid: int) -> None:
        """Handle FALLOCATE: reserve space, punch a hole or zero a range."""
        Allocation(self._context, self._readers, unique, self._context.node(node_id), body, uid).step()

    def seek(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle LSEEK: find the next data or the next hole. Dirty pages must not be taken for a hole."""
        _, offset, whence, _ = LSEEK_IN.unpack_from(body)
        self._seek(unique, self._context.node(node_id), offset, whence, None)

    def _seek(self, unique: int, node: Node, offset: int, whence: int, flushed: int | None) -> None:
        """Reply once the hole that decides the answer is flushed. ``flushed`` is the start of the last such hole.

        Only holes are flushed, because the kernel also drops the pages from its cache.
        """
        fd = self._tree.open(node)
        size = os.fstat(fd).st_size
        start = os.lseek(fd, offset, whence) if whence == os.SEEK_HOLE and 0 <= offset < size else offset
        end = fs_syscalls.seek_data(fd, start)
        is_hole = start < end or (
            end >= size and self._context.connection.write_back
        )  # The kernel's size may be larger.
        if is_hole and start != flushed:
            again = partial(self._seek, unique, node, offset, whence, start)
            self._context.after_dirty_pages(unique, node, again, start, end - start if end < size else 0)
        else:
            self._context.connection.reply(unique, UINT64.pack(os.lseek(fd, offset, whence)))

    def fsync(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle FSYNC and FSYNCDIR on all required replicas."""
        _, flags, _ = FSYNC_IN.unpack_from(body)
        node = self._context.node(node_id)
        id = self._tree.get_or_assign_id(node)
        replicator = self._context.replicator_for_object(node)
        if node.name is None and node.inner is None and self._context.connection.write_back:
            replicator = self._context.replicator  # The fsync covers the removal and all earlier changes.
        replicator.flush(id, bool(flags & FSYNC_DATA_ONLY), partial(self._on_synced, unique))

    def _on_synced(self, unique: int, error: str) -> None:
        if error:
            self._context.connection.refuse(unique, errno.EIO)
        else:
            self._context.connection.reply(unique)


def _blocking_read(fd: int, size: int, offset: int) -> bytes | OSError:
    """Read from a descriptor and close it. This runs in a thread, and returns an error instead of raising it."""
    try:
        return os.pread(fd, size, offset)
    except OSError as error:
        return error
    finally:
        os.close(fd)
