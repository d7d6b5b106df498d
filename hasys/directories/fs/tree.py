"""The in-memory tree of a replicated directory: its objects, their names, and the descriptors of those in use.

The tree starts from a descriptor that was opened before anything was mounted over the directory. It descends one name
at a time and never follows a symbolic link. A node is kept while the kernel or another replica may refer to it. Its
ancestors are kept too, so that a rename updates only one node.
"""

import errno
import os
import resource
import stat as modes
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import count
from typing import Final, Protocol

from hasys.directories.fs import deleted_files
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.protocol.changes import ROOT, Change, ObjectId
from hasys.directories.protocol.object_ids import preexisting_id
from hasys.model.directory_exclusions import EXCLUDED, Exclusion, child_exclusion, parse_exclusions

METADATA_NAME = b".hasys"
RESERVED_NAMES = frozenset({METADATA_NAME, b"lost+found"})
"""The names in the root that belong to the replica itself or to its file system. They are hidden and not replicated."""
ID_XATTR = "trusted.hasys.id"
DIRECTORY, FILE, SYMLINK = modes.S_IFDIR >> 12, modes.S_IFREG >> 12, modes.S_IFLNK >> 12

ABSENT_XATTR_BITS = {b"security.capability": 1, b"system.posix_acl_access": 2, b"system.posix_acl_default": 4}

_OPEN_FLAGS = {DIRECTORY: os.O_RDONLY | os.O_DIRECTORY, FILE: os.O_RDWR}
_READ_ONLY_ERRNOS = {errno.EROFS, errno.EPERM, errno.EACCES, errno.ETXTBSY}


class Node:
    """A file or directory in a replicated directory that the kernel or another replica may refer to.

    The native fast path accesses the attributes by name. ``file`` is the open descriptor.
    """

    __slots__ = ("absent_xattrs", "file", "id", "inner", "inode", "kind", "lookups", "name", "parent", "refs")

    def __init__(self, inode: int, kind: int, parent: Node | None, name: bytes, inner: Exclusion) -> None:
        self.inode: Final = inode
        self.kind: Final = kind
        """The file type, as in a directory entry."""
        self.parent = parent
        """The parent directory. None for the root, or if the only known name has been removed."""
        self.name: bytes | None = name
        """The name in the parent. None if the last name has been removed."""
        self.inner = inner
        """What is excluded from replication at or below this object. It is None for a replicated file."""
        self.file: int | None = None
        self.id: ObjectId | None = None
        self.absent_xattrs = 0
        """Bits of ``ABSENT_XATTR_BITS`` for the frequently requested extended attributes that the object does not
        have.
        """
        self.lookups = 0
        """The kernel's lookup count."""
        self.refs = 0
        """The number of other references: from the children of the node, and on behalf of other replicas."""


class TreeWatcher(Protocol):
    """Learns of each change to a secondary replica, in the event loop iteration that makes it.

    The native fast path calls the specific methods by name, instead of :meth:`on_change`.
    """

    def on_change(self, change: Change) -> None:
        """Record a change of any kind."""

    def record_write(self, id: ObjectId, offset: int, size: int) -> None:
        """Record a write."""

    def record_object(self, id: ObjectId, tail: int = ...) -> None:
        """Record a change of attributes, and of all contents from the offset ``tail`` on."""

    def record_name(self, directory: ObjectId, name: bytes) -> None:
        """Record that a name was added or removed."""

    def record_new_file(self, directory: ObjectId, inode: int) -> None:
        """Record the contents of a new file that has no node."""


class Tree:
    """The nodes of one replicated directory. All calls must come from one thread.

    The native fast path accesses the public attributes and methods by name.
    """

    def __init__(self, directory: int, exclude: Iterable[bytes] = (), id: ObjectId = ROOT) -> None:
        """Create a tree from an open directory.

        ``exclude`` has the paths and patterns of the objects that stay local.
        """
        stat = os.fstat(directory)
        self.device = stat.st_dev
        self.root = Node(stat.st_ino, DIRECTORY, None, b"", parse_exclusions(map(os.fsdecode, exclude)))
        self.root.file, self.root.id, self.root.refs = directory, id, 1
        self.nodes = {stat.st_ino: self.root}
        self.ids = {id: self.root}
        self.birth_time = 0
        """The creation time of this replica.

        It is mixed into the stored IDs, so that those of another replica are invalid.
        """
        self.on_close: Callable[[Node, int], bool] = lambda _node, _fd: False
        """Called before a descriptor is closed. It returns True to take over the descriptor."""
        self.on_dropped: Callable[[Node], None] = lambda _node: None
        """Called for each node that is no longer needed."""
        self.watcher: TreeWatcher | None = None
        self._hard_links: dict[Node, set[tuple[Node, bytes]]] = {}
        """The names seen so far for each object that has several."""
        self._retired: dict[Node, Node] = {}
        """The placeholder that holds the previous ID of a node. See :meth:`retire_id`."""
        self._placeholder_inodes = count(-1, -1)
        self._opened: dict[Node, None] = {}
        self._recent: deque[Node] = deque(maxlen=8)
        self._max_open = min(4096, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 4)

    # ---- lookup

    def lookup(self, parent: Node, name: bytes) -> tuple[Node, os.stat_result]:
        """Return the node and the status for a name. Raises ``FileNotFoundError``.

        The caller either takes a reference to the node or passes it to :meth:`drop_if_unused`.
        """
        if name in RESERVED_NAMES and parent is self.root:
            raise _make_oserror(errno.ENOENT)
        directory = parent.file if parent.file is not None else self.open(parent)
        stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        return self.record_entry(parent, name, stat.st_dev, stat.st_ino, stat.st_mode >> 12), stat

    def record_entry(self, parent: Node, name: bytes, device: int, inode: int, kind: int) -> Node:
        """Finish a :meth:`lookup` of a name that is not reserved, given its current status."""
        if device != self.device:  # A Btrfs subvolume reuses the inode numbers of this file system.
            raise _make_oserror(errno.EXDEV)
        node = self.nodes.get(inode)
        if node is not None and not node.lookups and not node.refs:
            self.drop_if_unused(node)  # it was looked up, but never referenced
            node = None
        if node is None:
            node = Node(inode, kind, parent, name, child_exclusion(parent.inner, name, kind == DIRECTORY))
            parent.refs += 1
            self.nodes[inode] = node
        elif (node.parent is not parent or node.name != name) and node is not self.root:
            self.add_name(node, parent, name)
        return node

    def stat(self, node: Node) -> os.stat_result:
        """Return the current status of a node."""
        if node.file is not None:
            return os.fstat(node.file)
        if node.parent is None or node.name is None:
            raise _make_oserror(errno.ESTALE)
        return os.stat(node.name, dir_fd=self.open(node.parent), follow_symlinks=False)

    def open(self, node: Node) -> int:
        """Return a descriptor that is valid until the next call.

        A regular file is opened for reading and writing, a directory for reading, and anything else with ``O_PATH``.
        """
        self._recent.append(node)
        unopened = []
        ancestor = node
        while ancestor.file is None:
            if ancestor.parent is None:
                raise _make_oserror(errno.ESTALE)
            unopened.append(ancestor)
            ancestor = ancestor.parent
        for child in reversed(unopened):
            assert ancestor.file is not None
            assert child.name is not None
            child.file = _open(ancestor.file, child.name, child.kind)
            self._opened[child] = None
            ancestor = child
        if len(self._opened) > self._max_open:
            self._close_oldest_descriptors()
        assert node.file is not None
        return node.file

    def fd_or_path(self, node: Node) -> int | bytes:
        """Return a descriptor or a path of the node, for calls that accept either and follow symbolic links."""
        fd = self.open(node)
        return fd if node.kind in _OPEN_FLAGS else b"/proc/self/fd/%d" % fd

    def get_or_assign_id(self, node: Node) -> ObjectId:
        """Return the ID of an object, and assign one first if it has none."""
        if node.id is not None:
            return node.id
        if node.file is None and node.parent is not None:
            path, follow = b"/proc/self/fd/%d/%s" % (self.open(node.parent), node.name), False
        else:
            path, follow = b"/proc/self/fd/%d" % self.open(node), True
        try:
            id = os.getxattr(path, ID_XATTR, follow_symlinks=follow)
        except OSError as error:
            if error.errno != errno.ENODATA:
                raise
            id = b""
        id, suffix = id[: len(ROOT)], id[len(ROOT) :]
        if suffix != self.inode_binding_suffix(node.inode) or self.ids.get(id, node) is not node:
            id = preexisting_id(os.urandom(11))
            fs_syscalls.set_private_xattr(path, ID_XATTR, self.id_xattr_value(node, id), follow)
        node.id = id
        self.ids[id] = node
        return id

    def assign_id(self, node: Node, id: ObjectId) -> None:
        """Give a new ID to an object that has a name and no ID."""
        fs_syscalls.set_private_xattr(self._path_in_parent(node), ID_XATTR, self.id_xattr_value(node, id), False)
        node.id = id
        self.ids[id] = node

    def retire_id(self, node: Node) -> None:
        """Take the ID from a file that enters or leaves replication, so that the ID behaves as that of a deleted file.

        A resync or a waiting request may still refer to the ID. A placeholder without a name takes over those
        references, and lasts at least as long as the node.
        """
        if node.id is None:
            return
        placeholder = Node(next(self._placeholder_inodes), node.kind, None, b"", None)
        placeholder.file = os.dup(self.open(node)) if node.refs else None
        placeholder.name, placeholder.id, placeholder.refs = None, node.id, node.refs + 1
        self.nodes[placeholder.inode] = self.ids[node.id] = placeholder
        node.id, node.refs = None, 0
        self._release_placeholder(node)
        self._retired[node] = placeholder
        with suppress(OSError):  # While the placeholder exists, the stored ID is ignored anyway.
            os.removexattr(self._path_in_parent(node), ID_XATTR, follow_symlinks=False)

    def _release_placeholder(self, node: Node) -> None:
        if (placeholder := self._retired.pop(node, None)) is not None:
            self.unref(placeholder)

    def _path_in_parent(self, node: Node) -> bytes:
        if node.parent is None:
            raise _make_oserror(errno.ESTALE)
        return b"/proc/self/fd/%d/%s" % (self.open(node.parent), node.name)

    def id_xattr_value(self, node: Node, id: ObjectId) -> bytes:
        """Return the value of the extended attribute that stores an object's ID.

        ``cp -a`` and backups copy the attribute to other objects, where its suffix makes it invalid.
        """
        return id + self.inode_binding_suffix(node.inode)

    def inode_binding_suffix(self, inode: int) -> bytes:
        """Return the suffix that ties a stored ID to one inode of this replica."""
        return (inode ^ self.birth_time).to_bytes(8, "big")

    def find_other_hard_link(self, node: Node) -> None:
        """Search the tree for another name of a file whose known name was removed. This is rare, and may take long."""
        directories = [self.root]
        while directories:
            directory = directories.pop()
            directory.refs += 1
            for inode, _, kind, name in list(fs_syscalls.read_directory(self.open(directory), 0, 0)):
                try:
                    if kind == DIRECTORY and name not in (b".", b"..", *RESERVED_NAMES):
                        directories.append(self.lookup(directory, name)[0])
                    elif inode == node.inode:
                        self.lookup(directory, name)
                except OSError as error:
                    if error.errno != errno.EXDEV:  # A Btrfs subvolume has no links to this file system.
                        raise
            self.unref(directory)
            if node.parent is not None:
                break
        for directory in directories:
            self.drop_if_unused(directory)

    # ---- name changes

    def add_created(self, parent: Node, name: bytes, inode: int, kind: int, id: ObjectId, fd: int) -> Node | None:
        """Add an object that the native fast path has created in a directory without exclusions, and take over ``fd``.

        Return None if the inode number still belongs to another node, which only :meth:`lookup` can resolve.
        """
        if inode in self.nodes:
            return None
        node = self.nodes[inode] = self.ids[id] = Node(inode, kind, parent, name, None)
        node.id, node.file = id, fd
        self._opened[node] = None
        parent.refs += 1
        return node

    def add_name(self, node: Node, parent: Node, name: bytes) -> None:
        """Record an additional name of a node."""
        if node.parent is None:
            node.parent, node.name = parent, name
            parent.refs += 1
            self._opened[node] = None
        else:
            assert node.name is not None
            names = self._hard_links.setdefault(node, {(node.parent, node.name)})
            if (parent, name) not in names:
                names.add((parent, name))
                parent.refs += 1
        self._update_exclusion(node)

    def record_name_removed(self, node: Node, parent: Node, name: bytes, is_last: bool) -> None:
        """Record that a name was removed.

        The object stays usable, because the caller has called :meth:`open` before.
        """
        names = self._hard_links.get(node)
        if names is not None:
            names.discard((parent, name))
            if len(names) < 2:
                del self._hard_links[node]
        if node.parent is parent and node.name == name:
            if names:
                node.parent, node.name = next(iter(names))
            else:
                node.parent, node.name = None, None if is_last else b""
                self._opened.pop(node, None)  # keep it open: no other path leads to it
        self._update_exclusion(node)
        self.unref(parent)

    def record_rename(self, node: Node, parent: Node, name: bytes, new_parent: Node, new_name: bytes) -> None:
        """Record that a node was renamed. Its descendants move with it."""
        new_parent.refs += 1
        names = self._hard_links.get(node)
        if names is not None:
            names.discard((parent, name))
            names.add((new_parent, new_name))
        if node.parent is parent and node.name == name:
            node.parent, node.name = new_parent, new_name
        self._update_exclusion(node)
        self.unref(parent)

    def _update_exclusion(self, node: Node) -> None:
        """Decide again what is excluded at and below a node whose names have changed."""
        if self.root.inner is None or not self._classify(node) or node.kind != DIRECTORY or not node.refs:
            return
        # Only a resync moves a directory to a place with other exclusions, namely to or from the staging directory.
        children: dict[Node | None, list[Node]] = {}
        for other in self.nodes.values():
            children.setdefault(other.parent, []).append(other)
        descendants = list(children.get(node, ()))
        for descendant in descendants:  # the list grows while it is read
            self._classify(descendant)
            descendants.extend(children.get(descendant, ()))

    def _classify(self, node: Node) -> bool:
        """Set the exclusion of a node from its names, and return whether it has changed.

        A file with several names is replicated if one of them is, and other replicas then know it by that name.
        """
        before = node.inner
        if node.parent is not None and node.name is not None:
            for parent, name in ((node.parent, node.name), *self._hard_links.get(node, ())):
                node.inner = child_exclusion(parent.inner, name, node.kind == DIRECTORY)
                if node.inner is not EXCLUDED:
                    node.parent, node.name = parent, name
                    break
        return node.inner != before

    def record_subtree_removed(self, top: Node) -> None:
        """Treat every known name below a directory as removed, because the directory is about to leave the tree.

        Objects that are still in use stay open. Their inode numbers therefore cannot be reused for other objects when
        the directory is deleted, which another process may do at any time.
        """
        children: dict[Node, list[tuple[Node, Node, bytes]]] = {}
        for node in self.nodes.values():
            for parent, name in self._hard_links.get(node) or ((node.parent, node.name),):
                if parent is not None and name is not None:
                    children.setdefault(parent, []).append((node, parent, name))
        descendants = list(children.get(top, ()))
        for node, _, _ in descendants:  # the list grows while it is read
            descendants.extend(children.get(node, ()))
        for node, parent, name in reversed(descendants):
            if self.nodes.get(node.inode) is node:
                links = os.fstat(self.open(node)).st_nlink
                self.record_name_removed(node, parent, name, node.kind == DIRECTORY or links == 1)
                self.drop_if_unused(node)

    # ---- reference counting

    def unref(self, node: Node) -> None:
        """Release one reference to a node."""
        node.refs -= 1
        self.drop_if_unused(node)

    def drop_if_unused(self, node: Node) -> None:
        """Forget a node that has no references, and any ancestors that were kept only for it."""
        while not node.refs and not node.lookups and node.inode in self.nodes:
            del self.nodes[node.inode]
            self.on_dropped(node)
            if node.id is not None:
                self.ids.pop(node.id, None)
            self._opened.pop(node, None)
            self._close_node_descriptor(node)
            self._release_placeholder(node)
            for parent, name in self._hard_links.pop(node, ()):
                if parent is not node.parent or name != node.name:
                    self.unref(parent)
            if node.parent is None:
                return
            node = node.parent
            node.refs -= 1

    def _close_oldest_descriptors(self) -> None:
        """Close the older half of the open descriptors, except those that the current operation may be using."""
        for node in [
            candidate for candidate in list(self._opened)[: self._max_open // 2] if candidate not in self._recent
        ]:
            del self._opened[node]
            self._close_node_descriptor(node)

    def _close_node_descriptor(self, node: Node) -> None:
        if node.file is not None:
            if not self.on_close(node, node.file):
                (deleted_files.close if node.name is None and node.kind == FILE else os.close)(node.file)
            node.file = None


def _open(directory: int, name: bytes, kind: int) -> int:
    try:
        return fs_syscalls.open_beneath(directory, name, _OPEN_FLAGS.get(kind, os.O_PATH))
    except OSError as error:
        if kind != FILE or error.errno not in _READ_ONLY_ERRNOS:
            raise
        fd = fs_syscalls.open_beneath(directory, name, os.O_RDONLY)
        if error.errno != errno.EPERM or not fs_syscalls.clear_immutable(fd):
            return fd
        os.close(fd)
        return fs_syscalls.open_beneath(directory, name, os.O_RDWR)


def _make_oserror(code: int) -> OSError:
    return OSError(code, os.strerror(code))
