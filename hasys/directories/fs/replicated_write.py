"""One WRITE request on the primary, from the write-intent log to the reply.

This is the Python path, which defines the behavior. ``native/requests.c`` does the same for the most common writes.
"""

import errno
import os
import stat as modes
from functools import partial

from hasys.directories.fs import deleted_files
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.setid_bits import clear_setid_bits
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import Node
from hasys.directories.fuse.protocol import WRITE_CACHE, WRITE_KILL_SUIDGID, WRITE_OUT
from hasys.directories.protocol.changes import Change, Written
from hasys.directories.protocol.storage_interfaces import Replicator, TouchedRange

_FULL_SYNC_FLAG = os.O_SYNC & ~os.O_DSYNC


class ReplicatedWrite:
    """A write that is in progress. Its methods are its stages, in the order in which they run.

    1. :meth:`start` has the range recorded in the write-intent log.
    2. :meth:`_on_intent_logged` continues once that record is on disk, which is usually at once.
    3. :meth:`_write_locally` writes the data to the underlying file.
    4. :meth:`_send_changes_to_replicas` sends the change to the other replicas.
    5. :meth:`_on_acknowledged` replies to the kernel once every required replica has the change. For an ``O_DSYNC``
       write, :meth:`_on_synced` replies instead, once the change is also on their disks. In write-back mode, the
       reply does not wait for the replicas, unless the file was opened with ``O_DSYNC`` or ``O_DIRECT``.

    The write can wait only before stages 2 and 5, which the replicator calls. The data is an argument and not an
    attribute, because a view of it would keep the connection from reusing its request buffer until the reply.
    """

    __slots__ = (
        "_context",
        "_count",
        "_flags",
        "_gid",
        "_id",
        "_node",
        "_offset",
        "_open_flags",
        "_size",
        "_uid",
        "_unique",
    )

    def __init__(
        self,
        context: RequestContext,
        unique: int,
        node: Node,
        offset: int,
        size: int,
        flags: int,
        open_flags: int,
        uid: int,
        gid: int,
    ) -> None:
        """Describe the FUSE WRITE request with the ID ``unique``.

        ``flags`` are its FUSE write flags, and ``open_flags`` those of open(2).
        """
        self._context = context
        self._unique = unique
        self._node = node
        self._id = node.id or context.tree.get_or_assign_id(node)
        self._offset = offset
        self._size = size
        self._flags = flags
        self._open_flags = open_flags
        self._uid = uid
        self._gid = gid
        self._count = 0
        """The number of bytes that the local disk has accepted."""

    def start(self, data: memoryview) -> None:
        """Log the intent to write ``data``, so that a resync after a crash compares this range."""
        touched = (TouchedRange(self._id, self._offset, self._size),)
        self._context.replicator_for_object(self._node).before_change(touched, partial(self._on_intent_logged, data))

    def _on_intent_logged(self, data: memoryview) -> None:
        """Write and send in one event loop iteration, so that all replicas apply the changes in the same order."""
        # The replicator is chosen again, because the file may have lost its last name while the write waited.
        replicator = self._context.replicator_for_object(self._node)
        self._id = self._node.id or self._id  # A rename from an excluded name assigns a new ID.
        try:
            changes = deleted_files.with_reclaimed_space(self._write_locally, data)
        except OSError as error:
            self._context.refuse(self._unique, error, replicator, self._node, self._offset, self._size)
            if self._flags & WRITE_CACHE:
                self._context.drop_cached_pages(self._node, self._offset, self._size)
        else:
            self._send_changes_to_replicas(replicator, changes)

    def _write_locally(self, data: memoryview) -> tuple[Change, ...]:
        """Write to the underlying file, and return the changes that were made. Raises ``OSError``."""
        tree, node, offset = self._context.tree, self._node, self._offset
        fd = tree.open(node)
        if self._flags & WRITE_CACHE and self._context.connection.write_back:
            return self._write_cached_pages(fd, data)
        self._count = (
            _write_as_caller(self._uid, self._gid, fd, data, offset) if self._uid else os.pwrite(fd, data, offset)
        )
        stat = os.fstat(fd)
        self._context.disk.record_write(node)
        if self._count < len(data) and deleted_files.reclaim_space():
            return self._write_locally(data)
        if self._count < len(data) and self._flags & WRITE_CACHE:  # The kernel ignores the count for a mapped file.
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        changes: tuple[Change, ...] = (Written(self._id, offset, data[: self._count], stat.st_mtime_ns),)
        if self._flags & WRITE_KILL_SUIDGID and stat.st_mode & (modes.S_ISUID | modes.S_ISGID):
            changes += clear_setid_bits(tree.open(node), tree.get_or_assign_id(node), stat)
        return changes

    def _write_cached_pages(self, fd: int, data: memoryview) -> tuple[Change, ...]:
        """Write pages from the kernel's write-back cache, and return the change. Raises ``OSError``.

        The kernel ignores the count in the reply, so a short write must fail. It sends the modification time
        separately, possibly first, so the write must keep that time. The file's owner stands in for the caller.
        """
        before = os.fstat(fd)
        self._context.disk.record_write(self._node)
        fs_syscalls.set_fs_identity(before.st_uid, before.st_gid)
        try:
            fs_syscalls.write_all(fd, data, self._offset)
        finally:
            fs_syscalls.set_fs_identity(0, 0)
            os.utime(fd, ns=(before.st_atime_ns, before.st_mtime_ns))
        self._count = len(data)
        return (Written(self._id, self._offset, data, fs_syscalls.clamp_time(before.st_mtime_ns)),)

    def _send_changes_to_replicas(self, replicator: Replicator, changes: tuple[Change, ...]) -> None:
        """Send the changes, followed by an fsync if the file was opened with ``O_DSYNC`` or ``O_SYNC``."""
        if self._open_flags & os.O_DSYNC:
            replicator.after_change(changes, lambda: None)  # the reply waits for the fsync instead
            replicator.flush(self._id, not self._open_flags & _FULL_SYNC_FLAG, self._on_synced)
        elif self._context.connection.replies_early and not self._open_flags & os.O_DIRECT:
            replicator.after_change_early(changes, self._on_acknowledged)
        else:
            replicator.after_change(changes, self._on_acknowledged)

    def _on_acknowledged(self) -> None:
        """Reply with the number of bytes that were written."""
        self._context.connection.reply(self._unique, WRITE_OUT.pack(self._count, 0))

    def _on_synced(self, error: str) -> None:
        """Reply to an ``O_DSYNC`` write, with EIO if its fsync has failed."""
        if error:
            self._context.connection.refuse(self._unique, errno.EIO)
        else:
            self._on_acknowledged()


def _write_as_caller(uid: int, gid: int, fd: int, data: memoryview, offset: int) -> int:
    """Write with the caller's identity, because the last free blocks of a file system are reserved for root."""
    fs_syscalls.set_fs_identity(uid, gid)
    try:
        return os.pwrite(fd, data, offset)
    finally:
        fs_syscalls.set_fs_identity(0, 0)
