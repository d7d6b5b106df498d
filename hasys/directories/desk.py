"""What every request of the kernel needs: the tree, the other copies, and the way to answer."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from typing import TypeAlias

from hasys.directories.disk import DISK_FAILURE_ERRNOS, DiskStore
from hasys.directories.handles import LocalInodeNumbers
from hasys.directories.kernel import clamp_time
from hasys.directories.tree import EXCLUDED, Node
from hasys.fuse.connection import FuseConnection
from hasys.fuse.protocol import ROOT_NODE, attr_out, entry_out
from hasys.replication.changes import Allocated, Attributes, AttributesChanged, Change, ObjectId, XattrChanged
from hasys.replication.ids import preexisting_id
from hasys.replication.port import Replicator, Touched, TouchedDirectory, TouchedRange

ChangeResult: TypeAlias = "tuple[Sequence[Change], bytes]"
"""What was changed, and what the kernel hears once every copy has it."""


class NullReplicator:
    """No other copy: the port :class:`hasys.replication.port.Replicator` for excluded directories, and for tests."""

    def __init__(self, disk: DiskStore) -> None:
        self._disk = disk

    def new_id(self) -> ObjectId:
        """See the port."""
        return preexisting_id(os.urandom(11))

    def before_change(self, touched: Sequence[Touched], proceed: Callable[[], None]) -> None:
        """See the port."""
        proceed()

    def after_change(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        """See the port."""
        reply()

    def unsure(self, id: ObjectId, offset: int, length: int, reply: Callable[[], None]) -> None:
        """See the port."""
        reply()

    def flush(self, id: ObjectId, data_only: bool, reply: Callable[[str], None]) -> None:
        """See the port."""
        self._disk.fsync(id, data_only, reply)

    def forget(self, id: ObjectId) -> None:
        """See the port."""


class RequestContext:
    """Where requests become changes."""

    def __init__(
        self,
        disk: DiskStore,
        replicator: Replicator,
        connection: FuseConnection,
        on_disk_error: Callable[[str], bool],
        inode_numbers: LocalInodeNumbers | None = None,
    ) -> None:
        """``on_disk_error`` hears of an error of this disk. True: another copy takes over, so nobody is answered."""
        self.disk = disk
        self.tree = disk.tree
        self.inode_numbers = inode_numbers or LocalInodeNumbers(disk.tree)
        self.connection = connection
        self.replicator = replicator
        self._null_replicator = NullReplicator(disk)
        self._on_disk_error = on_disk_error

    def node(self, node_id: int) -> Node:
        """The one that the kernel calls so."""
        node = self.tree.root if node_id == ROOT_NODE else self.inode_numbers.nodes.get(node_id)
        if node is None:
            raise OSError(errno.ESTALE, "never named")
        return node

    def number(self, node: Node) -> int:
        """What the kernel calls it."""
        return ROOT_NODE if node is self.tree.root else self.inode_numbers.number_of(node)

    def entry_reply(self, node: Node, stat: os.stat_result) -> bytes:
        """What the kernel is told of it by name."""
        node_id = self.number(node)
        return entry_out(node_id, stat, node_id if self.inode_numbers.stable else 0)

    def attr_reply(self, node: Node, stat: os.stat_result) -> bytes:
        """The same of what it knows."""
        return attr_out(stat, self.number(node) if self.inode_numbers.stable else 0)

    def replicator_for(self, node: Node) -> Replicator:
        """Who must have what happens to it: nobody when it is excluded, or has no name any more."""
        return self._null_replicator if node.inner is EXCLUDED or node.name is None else self.replicator

    def replicator_in(self, directory: Node) -> Replicator:
        """Who must have what happens to names in it."""
        return self._null_replicator if self.is_excluded(directory) else self.replicator

    @staticmethod
    def is_excluded(directory: Node) -> bool:
        """Whether what lies in it stays on this node."""
        return directory.inner is not None and not isinstance(directory.inner, dict)

    def run_change(
        self,
        unique: int,
        replicator: Replicator,
        touched: Sequence[Touched],
        apply: Callable[[], ChangeResult],
        node: Node | None = None,
        extent: tuple[int, int] = (0, 0),
    ) -> None:
        """``apply`` it when the lists know of it, tell the others, and answer when they have it.

        ``node``: the object that it may leave half changed when it fails, and ``extent`` which of its bytes.
        """

        def proceed() -> None:
            try:
                changes, payload = apply()
            except OSError as error:
                self.refuse(unique, error, replicator, node, *extent)
            else:
                replicator.after_change(
                    [change for change in changes if self._should_replicate(change)],
                    lambda: self.connection.answer(unique, payload),
                )

        replicator.before_change(touched, proceed)

    def _should_replicate(self, change: Change) -> bool:
        """Others have no file that lost its last name while this waited."""
        if not isinstance(change, AttributesChanged | XattrChanged | Allocated):
            return True
        node = self.tree.ids.get(change.id)
        return node is None or node.name is not None

    def refuse(
        self, unique: int, error: OSError, replicator: Replicator, node: Node | None, offset: int = 0, length: int = 0
    ) -> None:
        """It failed; what it did until then is told first."""
        code = error.errno or errno.EIO
        if code in DISK_FAILURE_ERRNOS and self._on_disk_error(str(error)):
            return
        if node is None or replicator is self._null_replicator:
            self.connection.refuse(unique, code)
            return
        id = self.tree.identify(node)
        replicator.unsure(id, offset, length, lambda: self.connection.refuse(unique, code))

    def touched_by_attributes(self, node: Node, links: int) -> tuple[Touched, ...]:
        """What is touched when its attributes change."""
        if node.parent is None:
            id = self.tree.identify(node)
            return (TouchedDirectory(id) if node is self.tree.root else TouchedRange(id, 0, 0),)
        parent_entries = TouchedDirectory(self.tree.identify(node.parent))
        return (parent_entries, TouchedRange(self.tree.identify(node), 0, 0)) if links > 1 else (parent_entries,)

    def mtime_change(self, directory: Node) -> AttributesChanged:
        """Its time after names in it changed."""
        return AttributesChanged(
            self.tree.identify(directory), Attributes(mtime=clamp_time(self.tree.stat(directory).st_mtime_ns))
        )
