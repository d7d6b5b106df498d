"""FUSE requests that read, write and sync file data."""

from __future__ import annotations

import errno
import os
import stat as modes
from functools import partial

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.request_context import ChangeResult, RequestContext
from hasys.directories.fs.tree import Node
from hasys.directories.fuse.connection import Handler
from hasys.directories.fuse.protocol import (
    FALLOCATE_IN,
    FSYNC_DATA_ONLY,
    FSYNC_IN,
    LSEEK_IN,
    MAX_IO_BYTES,
    READ_IN,
    UINT64,
    WRITE_IN,
    WRITE_KILL_SUIDGID,
    WRITE_OUT,
    Op,
)
from hasys.directories.protocol.changes import Allocated, Attributes, AttributesChanged, Change, Written
from hasys.directories.protocol.storage_interfaces import TouchedRange
from hasys.directories.storage.writeback import Executor

_FULL_SYNC_FLAG = os.O_SYNC & ~os.O_DSYNC


class FileHandlers:
    """Handles the FUSE requests for the data of a file."""

    def __init__(self, context: RequestContext, executor: Executor) -> None:
        self._context = context
        self._executor = executor
        self._buffer = memoryview(bytearray(MAX_IO_BYTES))
        self._nowait_flag = getattr(os, "RWF_NOWAIT", 0)
        self._tree = context.tree
        self._disk = context.disk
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
            count = os.preadv(fd, (buffer,), offset, self._nowait_flag)
        except BlockingIOError:
            count = -1
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            self._nowait_flag = 0  # the file system does not support RWF_NOWAIT
            count = os.preadv(fd, (buffer,), offset)
        if count == size or (count >= 0 and offset + count >= os.fstat(fd).st_size):
            self._context.connection.answer_large(unique, buffer[:count])
        else:
            self._executor.run_in_thread(
                partial(_blocking_read, os.dup(fd), size, offset), partial(self._on_read_done, unique)
            )

    def _on_read_done(self, unique: int, result: bytes | OSError) -> None:
        if isinstance(result, bytes):
            self._context.connection.answer_large(unique, result)
        else:
            self._context.refuse(unique, result, self._context.replicator, None)

    def write(self, unique: int, node_id: int, body: memoryview, uid: int, gid: int) -> None:
        """Handle WRITE. The reply reports as many bytes as the disk has accepted."""
        _, offset, size, flags, _, open_flags, _ = WRITE_IN.unpack_from(body)
        context, node = self._context, self._context.node(node_id)
        replicator = context.replicator_for(node)
        id = node.id or self._tree.identify(node)

        def proceed() -> None:
            replicator = context.replicator_for(node)  # the file may have lost its last name in the meantime
            data = body[WRITE_IN.size : WRITE_IN.size + size]
            try:
                fd = self._tree.open(node)
                count = os.pwrite(fd, data, offset) if not uid else _write_as(uid, gid, fd, data, offset)
                stat = os.fstat(fd)
                self._disk.record_write(node)
                changes: tuple[Change, ...] = (Written(id, offset, data[:count], stat.st_mtime_ns),)
                if flags & WRITE_KILL_SUIDGID and stat.st_mode & (modes.S_ISUID | modes.S_ISGID):
                    changes += self._clear_setid(node, stat)
            except OSError as error:
                context.refuse(unique, error, replicator, node, offset, size)
                return
            payload = WRITE_OUT.pack(count, 0)
            if open_flags & os.O_DSYNC:
                replicator.after_change(changes, lambda: None)
                replicator.flush(
                    id, not open_flags & _FULL_SYNC_FLAG, lambda error: self._on_synced(unique, error, payload)
                )
            else:
                replicator.after_change(changes, lambda: context.connection.reply(unique, payload))

        replicator.before_change((TouchedRange(id, offset, size),), proceed)

    def allocate(self, unique: int, node_id: int, body: memoryview, uid: int, _gid: int) -> None:
        """Handle FALLOCATE: reserve space, punch a hole or zero a range."""
        _, offset, length, mode, _ = FALLOCATE_IN.unpack_from(body)
        node = self._context.node(node_id)
        id = self._tree.identify(node)

        def apply() -> ChangeResult:
            fd = self._tree.open(node)
            fs_syscalls.allocate(fd, mode, offset, length)
            self._disk.record_write(node)
            stat = os.fstat(fd)
            # Unlike a write, this request does not say whether the caller may keep the setuid and setgid bits.
            mode_changes = clear_setid_bits(fd, id, stat) if uid else ()
            return (Allocated(id, mode, offset, length, stat.st_mtime_ns), *mode_changes), b""

        self._context.run_change(
            unique,
            self._context.replicator_for(node),
            (TouchedRange(id, offset, length),),
            apply,
            node,
            (offset, length),
        )

    def seek(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle LSEEK: find the next data or the next hole."""
        _, offset, whence, _ = LSEEK_IN.unpack_from(body)
        fd = self._tree.open(self._context.node(node_id))
        self._context.connection.reply(unique, UINT64.pack(os.lseek(fd, offset, whence)))

    def fsync(self, unique: int, node_id: int, body: memoryview, _uid: int, _gid: int) -> None:
        """Handle FSYNC and FSYNCDIR on all required replicas."""
        _, flags, _ = FSYNC_IN.unpack_from(body)
        node = self._context.node(node_id)
        id = self._tree.identify(node)
        replicator = self._context.replicator_for(node)
        replicator.flush(id, bool(flags & FSYNC_DATA_ONLY), lambda error: self._on_synced(unique, error, b""))

    def _on_synced(self, unique: int, error: str, payload: bytes) -> None:
        if error:
            self._context.connection.refuse(unique, errno.EIO)
        else:
            self._context.connection.reply(unique, payload)

    def _clear_setid(self, node: Node, stat: os.stat_result) -> tuple[AttributesChanged, ...]:
        """Clear the setuid and setgid bits after a write by a caller that may not keep them."""
        return clear_setid_bits(self._tree.open(node), self._tree.identify(node), stat)


def _blocking_read(fd: int, size: int, offset: int) -> bytes | OSError:
    """Read from a descriptor and close it. This runs in a thread, and returns an error instead of raising it."""
    try:
        return os.pread(fd, size, offset)
    except OSError as error:
        return error
    finally:
        os.close(fd)


def _write_as(uid: int, gid: int, fd: int, data: memoryview, offset: int) -> int:
    """Write with the caller's identity, because the last free blocks of a file system are reserved for root."""
    fs_syscalls.set_fs_identity(uid, gid)
    try:
        return os.pwrite(fd, data, offset)
    finally:
        fs_syscalls.set_fs_identity(0, 0)


def clear_setid_bits(fd: int, id: bytes, stat: os.stat_result) -> tuple[AttributesChanged, ...]:
    """Clear the bits that make a program run as its owner or group, and return the resulting change, if any."""
    mode = modes.S_IMODE(stat.st_mode) & ~modes.S_ISUID
    if mode & modes.S_IXGRP:
        mode &= ~modes.S_ISGID
    if mode == modes.S_IMODE(stat.st_mode):
        return ()
    os.fchmod(fd, mode)
    return (AttributesChanged(id, Attributes(mode=mode)),)
