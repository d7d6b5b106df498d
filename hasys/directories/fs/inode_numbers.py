"""The node IDs by which the kernel refers to objects.

An ID is either the local inode number, or a stable number that is the same on every replica and never changes. NFS
clients refer to files by that number, even long after the server has forgotten them or the group has moved to another
node. Such a file has to be searched for. One scan in a thread indexes all files, and files that the kernel forgets
later are added to the index.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from hashlib import blake2b
from struct import Struct
from typing import TypeAlias

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import DIRECTORY, ID_XATTR, RESERVED_NAMES, Node, Tree
from hasys.directories.fuse.protocol import ROOT_NODE
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.storage.writeback import Executor
from hasys.model.directory_exclusions import EXCLUDED

_INDEX_ENTRY = Struct("=QQQ")
"""The stable number, the inode, and the inode of the parent directory."""
_EXCLUDED_BIT = 1 << 62
"""Set in the numbers of excluded objects, which exist only on this node."""
NodeCallback: TypeAlias = Callable[[Node | None], None]


def stable_inode_number(id: ObjectId) -> int:
    """Return the inode number that an object has on every replica."""
    return int.from_bytes(blake2b(id, digest_size=8).digest(), "big") >> 2 | 2


class LocalInodeNumbers:
    """Uses the inode numbers of the local disk. They are valid for as long as the kernel remembers the object."""

    stable = False

    def __init__(self, tree: Tree) -> None:
        self.nodes = tree.nodes
        """The nodes by number. The root is addressed by its fixed FUSE node ID instead."""

    def number_of(self, node: Node) -> int:
        """Return the number by which the kernel refers to a node."""
        return node.inode

    def find(self, _number: int, on_found: NodeCallback) -> None:
        """Look up a file by an inode number that the kernel no longer caches.

        That is not possible with local numbers, so the result is None.
        """
        on_found(None)


class StableInodeNumbers(LocalInodeNumbers):
    """Derives inode numbers from object IDs, so that they survive a failover."""

    stable = True

    def __init__(self, tree: Tree, executor: Executor) -> None:
        super().__init__(tree)
        self.nodes = {}
        self._numbers: dict[Node, int] = {}
        """The number of each node that the kernel knows. It stays the same if a rename changes the node's ID."""
        self._tree, self._executor = tree, executor
        self._index: dict[int, bytearray] = {}
        self._parents: dict[int, tuple[int, bytes]] = {}
        """The parent inode and the name of each directory, by its inode."""
        self._waiting: list[tuple[int, NodeCallback]] = []
        self._deleted: set[int] = set()
        self._scanning = False
        tree.on_dropped = self._index_forgotten_node

    def number_of(self, node: Node) -> int:
        """Return the inode number by which the kernel refers to a file, and register the file under it."""
        if node is self._tree.root:
            return ROOT_NODE
        number = self._numbers.get(node)
        if number is None:
            number = self._numbers[node] = (
                node.inode | _EXCLUDED_BIT
                if node.inner is EXCLUDED
                else stable_inode_number(self._tree.get_or_assign_id(node))
            )
            self.nodes[number] = node
        return number

    def find(self, number: int, on_found: NodeCallback) -> None:
        """Find an object anywhere in the tree. ``on_found`` receives None if it was deleted."""
        node = self._lookup_indexed(number)
        if node is not None or number in self._deleted:
            on_found(node)
            return
        self._waiting.append((number, on_found))
        if not self._scanning:
            self._start_index_rebuild()

    def _start_index_rebuild(self) -> None:
        """Rebuild the index from inode numbers to file locations in a thread, and then answer the waiting lookups."""
        self._scanning, waiting = True, self._waiting
        self._waiting = []
        root = self._tree.root
        assert root.file is not None
        root_fd, id_suffix = os.dup(root.file), self._tree.inode_binding_suffix

        def scan() -> tuple[dict[int, bytearray], dict[int, tuple[int, bytes]]]:
            index: dict[int, bytearray] = {}
            parents: dict[int, tuple[int, bytes]] = {}
            for number, inode, directory, name, is_dir in _walk_objects_with_ids(root_fd, root.inode, id_suffix):
                index.setdefault(number & 0xFFFF, bytearray()).extend(_INDEX_ENTRY.pack(number, inode, directory))
                if is_dir:
                    parents[inode] = directory, name
            os.close(root_fd)
            return index, parents

        def on_scanned(result: tuple[dict[int, bytearray], dict[int, tuple[int, bytes]]]) -> None:
            (self._index, self._parents), self._scanning = result, False
            for number, on_found in waiting:
                node = self._lookup_indexed(number)
                if node is None:
                    self._deleted.add(number)
                on_found(node)
            if self._waiting:
                self._start_index_rebuild()

        self._executor.run_in_thread(scan, on_scanned)

    def _lookup_indexed(self, number: int) -> Node | None:
        """Return the file that has this stable inode number, if it is still at the location in the index."""
        if number in self.nodes:
            return self.nodes[number]
        bucket = self._index.get(number & 0xFFFF, b"")
        for offset in range(len(bucket) - _INDEX_ENTRY.size, -1, -_INDEX_ENTRY.size):
            indexed, inode, directory = _INDEX_ENTRY.unpack_from(bucket, offset)
            if indexed == number:
                with suppress(OSError, KeyError):
                    return self._lookup_via_indexed_parents(number, inode, directory)
        return None

    def _lookup_via_indexed_parents(self, number: int, inode: int, directory: int) -> Node | None:
        names = []
        while directory != self._tree.root.inode:
            directory, name = self._parents[directory]
            names.append(name)
        node, held = self._tree.root, []
        try:
            for name in reversed(names):
                node, _ = self._tree.lookup(node, name)
                node.refs += 1
                held.append(node)
            for entry_inode, _, _, name in list(fs_syscalls.read_directory(self._tree.open(node), 0, 0)):
                if entry_inode == inode and name not in (b".", b".."):
                    child, _ = self._tree.lookup(node, name)
                    if self.number_of(child) == number:
                        return child
                    self._tree.drop_if_unused(child)
            return None
        finally:
            for ancestor in reversed(held):
                self._tree.unref(ancestor)

    def _index_forgotten_node(self, node: Node) -> None:
        """Index a node that the kernel has forgotten, because an NFS client may still refer to it."""
        number = self._numbers.pop(node, None)
        if number is None:
            return
        self.nodes.pop(number, None)
        if node.parent is not None and node.name:
            self._index.setdefault(number & 0xFFFF, bytearray()).extend(
                _INDEX_ENTRY.pack(number, node.inode, node.parent.inode)
            )
            ancestor: Node | None = node if node.kind == DIRECTORY else node.parent
            while ancestor is not None and ancestor.parent is not None and ancestor.name:
                self._parents[ancestor.inode] = ancestor.parent.inode, ancestor.name
                ancestor = ancestor.parent


def _walk_objects_with_ids(
    root_fd: int, inode: int, id_suffix: Callable[[int], bytes]
) -> Iterator[tuple[int, int, int, bytes, bool]]:
    """Yield the stable number, inode, parent inode, name and directory flag of every object that has an ID."""
    todo = [(b"/proc/self/fd/%d" % root_fd, inode)]
    while todo:
        path, directory = todo.pop()
        with suppress(OSError), os.scandir(path) as entries:
            for entry in entries:
                if directory == inode and entry.name in RESERVED_NAMES:
                    continue
                is_dir, entry_inode = entry.is_dir(follow_symlinks=False), entry.inode()
                if is_dir:
                    todo.append((entry.path, entry_inode))
                with suppress(OSError):
                    stored = os.getxattr(entry.path, ID_XATTR, follow_symlinks=False)
                    if stored[16:] == id_suffix(entry_inode):
                        yield stable_inode_number(stored[:16]), entry_inode, directory, entry.name, is_dir
