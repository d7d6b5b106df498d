"""The node IDs by which the kernel refers to objects.

An ID is either the local inode number, or a stable number that is the same on every replica and never changes. NFS
clients refer to files by that number, even long after the server has forgotten them or the group has moved to another
node. Such a file has to be searched for. One scan in a thread indexes all files, and files that the kernel forgets
later are added to the index. From then on, a number that is neither cached nor indexed belongs to a deleted file.
"""

import errno
import os
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from itertools import islice

from hasys.directories.fs import prefetch, tree_walk
from hasys.directories.fs.handle_index import INODE_MASK, HandleIndex, Location
from hasys.directories.fs.listing_cache import ListingCache
from hasys.directories.fs.tree import DIRECTORY, ID_XATTR, RESERVED_NAMES, Node, Tree
from hasys.directories.fuse.protocol import ROOT_NODE
from hasys.directories.fuse.thread_pool import Threads
from hasys.directories.protocol.changes import ObjectId
from hasys.model.directory_exclusions import EXCLUDED

ENTRIES_PER_STEP = 512
"""The number of scanned objects that one event loop iteration adds to the index."""
_RECENT_DELETIONS = 1 << 15
_UNKNOWN_LOCATION = Location(0, 0)
_NO_ID_BIT = 1 << 63
"""Set in the number under which the index has a directory without an ID. No client has that number."""
_EXCLUDED_BIT = 1 << 62
"""Set in the numbers of excluded objects, which exist only on this node."""
type _Findings = Iterator[tuple[int, Location]]
type NodeCallback = Callable[[Node | None], None]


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

    def on_renamed(self, node: Node) -> None:
        """Record that an object was renamed. Local numbers do not depend on that."""


class _Scan:
    """The state of one scan of the whole tree."""

    def __init__(self, count: int, waiting: list[tuple[int, NodeCallback]]) -> None:
        self.mark = count % 255 + 1
        """See :attr:`Location.scan`."""
        self.waiting = waiting
        self.directories = [ROOT_NODE]
        """The directories that remain to be walked: the root, and those that a rename may have hidden from a walk."""
        self.renamed: set[int] = set()
        self.has_failed = False


class StableInodeNumbers(LocalInodeNumbers):
    """Derives inode numbers from object IDs, so that they survive a failover."""

    stable = True

    def __init__(self, tree: Tree, readers: Threads) -> None:
        super().__init__(tree)
        self.nodes = {}
        self._numbers: dict[Node, int] = {}
        """The number of each node that the kernel knows. It stays the same if a rename changes the node's ID."""
        self._tree, self._readers = tree, readers
        self.index = HandleIndex()
        self._listings = ListingCache()
        self._is_complete = False
        """Whether every object is either in ``nodes`` or in the index."""
        self._deleted: OrderedDict[int, None] = OrderedDict()
        """The most recently deleted objects, which need no scan even while the index is incomplete."""
        self._waiting: list[tuple[int, NodeCallback]] = []
        """The lookups that arrived after the current scan had started."""
        self._scan: _Scan | None = None
        self.scan_count = 0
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
        self._resolve(number, partial(self._answer_or_scan, number, on_found))

    def on_renamed(self, node: Node) -> None:
        """Have a directory walked separately, because it may have moved to a place that the scan has passed."""
        scan, number = self._scan, self._numbers.get(node)
        if scan is not None and number is not None and node.kind == DIRECTORY and number not in scan.renamed:
            scan.renamed.add(number)
            scan.directories.append(number)

    def _answer_or_scan(self, number: int, on_found: NodeCallback, node: Node | None) -> None:
        is_deleted = (self._is_complete or number in self._deleted) and self.index.get(number) is None
        if node is not None or is_deleted or number >= _EXCLUDED_BIT:  # A scan finds only replicated objects.
            on_found(node)
            return
        self._waiting.append((number, on_found))
        if self._scan is None:
            self.scan_count += 1
            self._scan, self._waiting = _Scan(self.scan_count, self._waiting), []
            self._scan_next_directory(self._scan)

    def _index_forgotten_node(self, node: Node) -> None:
        """Index a node that the kernel has forgotten, because an NFS client may still refer to it."""
        number = self._numbers.pop(node, None)
        if number is None:
            return
        self.nodes.pop(number, None)
        if node.name is None or self._has_lost_id(node, number):
            self._record_deletion(number)
            return
        location = _UNKNOWN_LOCATION  # Without a parent, the file has only hard links that were never looked up.
        if node.parent is not None:
            with suppress(OSError):
                mark = self._scan.mark if self._scan else 0
                location = Location(self.number_of(node.parent), node.inode & INODE_MASK, mark)
        self._deleted.pop(number, None)
        self.index.put(number, location)

    def _has_lost_id(self, node: Node, number: int) -> bool:
        """Return whether a rename across the boundary of an exclusion has retired the ID behind a number."""
        if self._tree.root.inner is None or number >= _EXCLUDED_BIT:
            return False
        return node.id is None or stable_inode_number(node.id) != number

    def _record_deletion(self, number: int) -> None:
        self.index.put(number, None)
        self._deleted[number] = None
        if len(self._deleted) > _RECENT_DELETIONS:
            self._deleted.popitem(last=False)

    # ---- from the index to a node

    def _resolve(self, number: int, on_found: NodeCallback) -> None:
        """Find an object at its indexed location, starting at its nearest ancestor that has a node."""
        route: dict[int, Location] = {}
        while (node := self._tree.root if number == ROOT_NODE else self.nodes.get(number)) is None:
            location = self.index.get(number)
            if location is None or number in route:  # The findings of an unfinished scan may form a cycle.
                on_found(None)
                return
            route[number], number = location, location.parent
        self._descend(node, route, on_found)

    def _descend(self, node: Node, route: dict[int, Location], on_found: NodeCallback) -> None:
        """Follow the route from its end. A thread lists each directory, and the event loop checks the result."""
        node.refs += 1
        if not route:
            on_found(node)
            self._tree.unref(node)
            return
        target, (number, location) = next(iter(route)), route.popitem()
        names: list[bytes] = []

        def collect_names(directory: int) -> None:
            with prefetch.reopened(directory) as fd:
                names.extend(self._listings.find_names(node.inode, fd, location.inode))
                for name in names:
                    prefetch.read_entry(name, fd)

        def on_listed(_has_read_disk: bool) -> None:
            if (child := self.nodes.get(number) or self._child_with_number(node, names, number)) is not None:
                self._descend(child, route, on_found)
            elif self.index.get(number) != location:  # It was moved or deleted in the meantime.
                self._resolve(target, on_found)
            else:
                on_found(None)
            self._tree.unref(node)

        with suppress(OSError):  # A rename could lead the thread astray if it had to open the directory by name.
            self._tree.open(node)
        prefetch.prefetch(self._readers, node, collect_names, on_listed)

    def _child_with_number(self, directory: Node, names: list[bytes], number: int) -> Node | None:
        for name in names:
            with suppress(OSError):
                child, _ = self._tree.lookup(directory, name)
                if number in (child.inode | _NO_ID_BIT, self.number_of(child)):
                    return child
                self._tree.drop_if_unused(child)
        return None

    # ---- the scan

    def _scan_next_directory(self, scan: _Scan) -> None:
        if scan.directories:
            number = scan.directories.pop()
            self._resolve(number, partial(self._start_walk, scan, number))
            return
        self._scan, later, self._waiting = None, self._waiting, []
        self._is_complete |= not scan.has_failed
        for number, on_found in scan.waiting:
            self._resolve(number, on_found if scan.has_failed else partial(self._answer_finally, number, on_found))
        for number, on_found in later:
            self.find(number, on_found)

    def _answer_finally(self, number: int, on_found: NodeCallback, node: Node | None) -> None:
        if node is None and self.index.get(number) == _UNKNOWN_LOCATION:
            self._record_deletion(number)
        on_found(node)

    def _start_walk(self, scan: _Scan, number: int, directory: Node | None) -> None:
        findings: _Findings = iter(())
        if directory is None:
            scan.has_failed |= self.index.get(number) is not None
        else:
            hidden = RESERVED_NAMES if directory is self._tree.root else ()
            try:
                findings = _walk(os.dup(self._tree.open(directory)), number, hidden, self._tree.inode_binding_suffix)
            except OSError:
                scan.has_failed = True
        self._continue_walk(scan, findings)

    def _continue_walk(self, scan: _Scan, findings: _Findings) -> None:
        def next_batch() -> list[tuple[int, Location]] | None:
            with suppress(OSError):
                return list(islice(findings, ENTRIES_PER_STEP))
            return None

        def on_batch(batch: list[tuple[int, Location]] | None) -> None:
            scan.has_failed |= batch is None
            for number, location in batch or ():
                if number not in self._deleted and (self.index.get(number) or location).scan != scan.mark:
                    self.index.put(number, location)
            if batch:
                self._continue_walk(scan, findings)
            else:
                self._scan_next_directory(scan)

        self._readers.run_in_thread(next_batch, on_batch)


def _walk(top: int, top_number: int, hidden: Collection[bytes], id_suffix: Callable[[int], bytes]) -> _Findings:
    """Yield the number and the location of every object below a directory, and close ``top``."""
    ancestors = [top_number]
    try:
        for depth, directory, name, inode, may_be_directory in tree_walk.walk(top, hidden):
            try:
                stored = os.getxattr(b"/proc/self/fd/%d/%s" % (directory, name), ID_XATTR, follow_symlinks=False)
            except OSError as error:
                if error.errno not in (errno.ENODATA, errno.ENOENT, errno.EOPNOTSUPP):
                    raise
                stored = b""
            number = stable_inode_number(stored[:16]) if stored[16:] == id_suffix(inode) else inode | _NO_ID_BIT
            ancestors[depth + 1 :] = (number,)
            if may_be_directory or number < _NO_ID_BIT:
                yield number, Location(ancestors[depth], inode & INODE_MASK)
    finally:
        os.close(top)
