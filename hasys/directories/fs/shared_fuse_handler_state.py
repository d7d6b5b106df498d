"""The context that all FUSE request handlers share: the tree, the replicator and the connection to the kernel."""

import errno
import os
from collections.abc import Callable, Sequence
from functools import partial

from hasys.directories.fs.deleted_files import with_reclaimed_space
from hasys.directories.fs.dirty_pages import DirtyPageFlusher, Pages
from hasys.directories.fs.inode_numbers import LocalInodeNumbers
from hasys.directories.fs.syscalls import clamp_time
from hasys.directories.fs.tree import FILE, RESERVED_NAMES, Node
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.protocol import ROOT_NODE, encode_attr_reply, encode_entry_reply
from hasys.directories.protocol.changes import Allocated, Attributes, AttributesChanged, Change, ObjectId, XattrChanged
from hasys.directories.protocol.object_ids import preexisting_id
from hasys.directories.protocol.storage_interfaces import Replicator, Touched, TouchedDirectory, TouchedRange
from hasys.directories.storage.file_access_by_id import DISK_FAILURE_ERRNOS, DiskStore
from hasys.model.directory_exclusions import EXCLUDED, Excluded

type ChangeResult = tuple[Sequence[Change], bytes]
"""The changes that a request has made, and the reply for the kernel once every required replica has them."""
_INVALID_RANGE_ERRNOS = (errno.EFBIG, errno.EOPNOTSUPP)
"""The errors that fallocate(2) reports before it changes any data."""


class NullReplicator:
    """A :class:`hasys.directories.protocol.storage_interfaces.Replicator` without other replicas, for excluded
    directories and for tests.
    """

    def __init__(self, disk: DiskStore) -> None:
        self._disk = disk

    def new_id(self) -> ObjectId:
        return preexisting_id(os.urandom(11))

    def before_change(self, touched: Sequence[Touched], proceed: Callable[[], None]) -> None:
        proceed()

    def after_change(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        reply()

    def after_change_early(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        self.after_change(changes, reply)

    def resend_range(self, id: ObjectId, offset: int, length: int, reply: Callable[[], None]) -> None:
        reply()

    def flush(self, id: ObjectId, data_only: bool, reply: Callable[[str], None]) -> None:
        self._disk.fsync(id, data_only, reply)

    def forget(self, id: ObjectId) -> None:
        """Do nothing, because no other replica knows the object."""


class RequestContext:
    """Turns FUSE requests into replicated changes."""

    def __init__(
        self,
        disk: DiskStore,
        replicator: Replicator,
        connection: FuseConnection,
        on_disk_error: Callable[[str], bool],
        inode_numbers: LocalInodeNumbers | None = None,
        flusher: DirtyPageFlusher | None = None,
    ) -> None:
        """Create the context for one mount.

        ``on_disk_error`` is called with each error of the local disk. If it returns True, another replica takes over
        and the request gets no reply.
        """
        self.disk = disk
        self.tree = disk.tree
        self.inode_numbers = inode_numbers or LocalInodeNumbers(disk.tree)
        self.connection = connection
        self.replicator = replicator
        self._null_replicator = NullReplicator(disk)
        self._on_disk_error = on_disk_error
        self._flusher = flusher

    def node(self, node_id: int) -> Node:
        """Return the node with this FUSE node ID. Raises ``OSError`` with ESTALE if there is none."""
        node = self.tree.root if node_id == ROOT_NODE else self.inode_numbers.nodes.get(node_id)
        if node is None:
            raise OSError(errno.ESTALE, "unknown node ID")
        return node

    def number(self, node: Node) -> int:
        """Return the FUSE node ID of a node."""
        return ROOT_NODE if node is self.tree.root else self.inode_numbers.number_of(node)

    def entry_reply(self, node: Node, stat: os.stat_result) -> bytes:
        """Return the reply to a request that looks up or creates a name."""
        node_id = self.number(node)
        return encode_entry_reply(
            node_id, stat, node_id if self.inode_numbers.stable else 0, self.connection.write_back
        )

    def attr_reply(self, node: Node, stat: os.stat_result) -> bytes:
        """Return the reply to a request for the attributes of a node that the kernel already knows."""
        return encode_attr_reply(
            stat, self.number(node) if self.inode_numbers.stable else 0, self.connection.write_back
        )

    def replicator_for_object(self, node: Node) -> Replicator:
        """Return the replicator for changes to an object. One that is excluded or has no name is not replicated."""
        return self._null_replicator if node.inner is EXCLUDED or node.name is None else self.replicator

    def replicator_for_entries(self, directory: Node) -> Replicator:
        """Return the replicator for changes to the entries of a directory."""
        return self._null_replicator if self.is_excluded(directory) else self.replicator

    @staticmethod
    def is_excluded(directory: Node) -> bool:
        """Return whether a directory is excluded from replication, so that its contents stay on this node."""
        return isinstance(directory.inner, Excluded)

    def refuse_reserved_name(self, parent: Node, name: bytes) -> None:
        """Refuse a name that the mount hides. An object with that name would be unreachable, and not replicated."""
        if name in RESERVED_NAMES and parent is self.tree.root:
            raise OSError(errno.EPERM, "hidden")

    def after_dirty_pages(
        self, unique: int, node: Node, proceed: Callable[[], None], offset: int = 0, length: int = 0
    ) -> None:
        """Continue a request once the underlying file has all earlier writes to a range, by default to all of it.

        An ``OSError`` becomes the reply.
        """

        def on_flushed() -> None:
            try:
                proceed()
            except OSError as error:
                self.connection.refuse(unique, error.errno or errno.EIO)

        if self._flusher is None or node.kind != FILE:
            proceed()
        else:
            self._flusher.flush((Pages(self.number(node), offset, length),), on_flushed)

    def drop_cached_pages(self, node: Node, offset: int, length: int) -> None:
        """Make the kernel read a range again. It would otherwise keep showing pages that it failed to write back."""
        if self._flusher is not None:
            self._flusher.flush((Pages(self.number(node), offset, length),), lambda: None)

    def log_apply_and_replicate(
        self,
        unique: int,
        replicator: Replicator,
        touched: Sequence[Touched],
        apply: Callable[[], ChangeResult],
        node: Node | None = None,
        extent: tuple[int, int] = (0, 0),
        next_step: Callable[[], None] | None = None,
    ) -> None:
        """Record ``touched`` in the write-intent log, call ``apply``, and replicate the changes that it made.

        Reply to the FUSE request when the replicas have them or, in write-back mode, when they are on their way.
        ``next_step`` is called instead of the reply, and always waits for the replicas.

        ``node`` is the object that a failure may leave partly changed, and ``extent`` is the offset and length of the
        affected data. A write has the same stages, in :class:`hasys.directories.fs.replicated_write.ReplicatedWrite`.
        """
        proceed = partial(self._on_intent_logged, unique, replicator, apply, node, extent, next_step)
        replicator.before_change(touched, proceed)

    def _on_intent_logged(
        self,
        unique: int,
        replicator: Replicator,
        apply: Callable[[], ChangeResult],
        node: Node | None,
        extent: tuple[int, int],
        next_step: Callable[[], None] | None,
    ) -> None:
        """Make the change locally and send it. The replicator decides when the reply is due."""
        try:
            changes, payload = with_reclaimed_space(apply)
        except OSError as error:
            offset, length = extent
            self.refuse(unique, error, replicator, node, offset, 0 if error.errno in _INVALID_RANGE_ERRNOS else length)
        else:
            is_early = self.connection.replies_early and next_step is None
            after_change = replicator.after_change_early if is_early else replicator.after_change
            after_change(
                [change for change in changes if self._should_replicate(change)],
                next_step or partial(self.connection.reply, unique, payload),
            )

    def _should_replicate(self, change: Change) -> bool:
        """Return False for a change to a file that lost its last name, or became excluded, while the request waited.

        Other replicas lack it.
        """
        if not isinstance(change, AttributesChanged | XattrChanged | Allocated):
            return True
        node = self.tree.ids.get(change.id)
        return node is None or (node.name is not None and node.inner is not EXCLUDED)

    def refuse(
        self, unique: int, error: OSError, replicator: Replicator, node: Node | None, offset: int = 0, length: int = 0
    ) -> None:
        """Fail a FUSE request, after replicating whatever it had already changed in the file ``node``."""
        code = error.errno or errno.EIO
        if code in DISK_FAILURE_ERRNOS and self._on_disk_error(str(error)):
            return
        if node is None or replicator is self._null_replicator:
            self.connection.refuse(unique, code)
            return
        id = self.tree.get_or_assign_id(node)
        replicator.resend_range(id, offset, length, lambda: self.connection.refuse(unique, code))

    def attribute_write_intents(self, node: Node, links: int) -> tuple[Touched, ...]:
        """Return the directories and file ranges to record in the write-intent log before attributes change."""
        if node.parent is None:
            id = self.tree.get_or_assign_id(node)
            return (TouchedDirectory(id) if node is self.tree.root else TouchedRange(id, 0, 0),)
        parent_entries = TouchedDirectory(self.tree.get_or_assign_id(node.parent))
        return (
            (parent_entries, TouchedRange(self.tree.get_or_assign_id(node), 0, 0)) if links > 1 else (parent_entries,)
        )

    def mtime_change(self, directory: Node) -> AttributesChanged:
        """Return the change that replicates a directory's modification time after its entries have changed."""
        return AttributesChanged(
            self.tree.get_or_assign_id(directory), Attributes(mtime=clamp_time(self.tree.stat(directory).st_mtime_ns))
        )
