"""What lies in a directory: objects, the names they have, and open descriptors of those in use.

It works from a descriptor of the directory that was opened before anything was mounted over it, goes down one name at
a time, and never follows a link. An object is kept while the kernel or another copy may name it, and what lies above it
too, so that a rename is one change.
"""

from __future__ import annotations

import errno
import os
import resource
import stat as modes
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final, TypeAlias

from hasys.directories import kernel
from hasys.replication.changes import ROOT, Id
from hasys.replication.ids import found

HIDDEN = b".hasys"
OWN = frozenset({HIDDEN, b"lost+found"})
"""In the root: what belongs to the copy itself, or to its file system. Nobody sees it, no other copy gets it."""
MARK = "trusted.hasys.id"
DIRECTORY, FILE, LINK = modes.S_IFDIR >> 12, modes.S_IFREG >> 12, modes.S_IFLNK >> 12

LACKS = {b"security.capability": 1, b"system.posix_acl_access": 2, b"system.posix_acl_default": 4}

_FLAGS = {DIRECTORY: os.O_RDONLY | os.O_DIRECTORY, FILE: os.O_RDWR}
_READ_ONLY = {errno.EROFS, errno.EPERM, errno.EACCES, errno.ETXTBSY}


class _Word:
    """One of two words for :attr:`Node.inner`."""


TOP, INSIDE = _Word(), _Word()
"""An excluded directory, and what lies in one."""
Inner: TypeAlias = "dict[bytes, Inner] | _Word | None"


class Node:
    """An object that somebody may name."""

    __slots__ = ("file", "id", "inner", "inode", "kind", "lacks", "lookups", "name", "parent", "uses")

    def __init__(self, inode: int, kind: int, parent: Node | None, name: bytes, inner: Inner) -> None:
        self.inode: Final = inode
        self.kind: Final = kind
        """The type, as in a directory's entry."""
        self.parent = parent
        """None: the root, or the name that we knew is gone."""
        self.name: bytes | None = name
        """None: its last name is gone."""
        self.inner = inner
        """How it lies to excluded directories: a dict has the names that lead to some."""
        self.file: int | None = None
        self.id: Id | None = None
        self.lacks = 0
        """Extended attributes that it does not have, of those that the kernel asks for all the time: bits of LACKS."""
        self.lookups = 0
        """What the kernel knows."""
        self.uses = 0
        """What else may name it: what lies in it, and other copies."""


class Tree:
    """All calls come from one thread."""

    def __init__(self, directory: int, exclude: Iterable[bytes] = (), id: Id = ROOT) -> None:
        """``exclude``: paths of directories that stay local, from the root on."""
        stat = os.fstat(directory)
        self.device = stat.st_dev
        self.root = Node(stat.st_ino, DIRECTORY, None, b"", _inner(exclude))
        self.root.file, self.root.id, self.root.uses = directory, id, 1
        self.nodes = {stat.st_ino: self.root}
        self.ids = {id: self.root}
        self.birth = 0
        """Of this copy: objects of no other one have its marks."""
        self.closing: Callable[[Node, int], bool] = lambda _node, _fd: False
        """Asked before a descriptor is closed; True: it is taken over."""
        self.dropped: Callable[[Node], None] = lambda _node: None
        """Hears of each object that nobody needs any more."""
        self._names: dict[Node, set[tuple[Node, bytes]]] = {}
        """Of objects that have several, as far as they were seen."""
        self._opened: dict[Node, None] = {}
        self._recent: deque[Node] = deque(maxlen=8)
        self._limit = min(4096, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 4)

    # ---- finding ----

    def look(self, parent: Node, name: bytes) -> tuple[Node, os.stat_result]:
        """What has this name. Raises FileNotFoundError."""
        if name in OWN and parent is self.root:
            raise _error(errno.ENOENT)
        directory = parent.file if parent.file is not None else self.open(parent)
        stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        node = self.nodes.get(stat.st_ino)
        if node is not None and not node.lookups and not node.uses:
            self.drop(node)  # nobody named it after all
            node = None
        if node is None:
            if stat.st_dev != self.device:
                raise _error(errno.EXDEV)
            node = Node(stat.st_ino, stat.st_mode >> 12, parent, name, _below(parent.inner, name))
            parent.uses += 1
            self.nodes[stat.st_ino] = node
        elif (node.parent is not parent or node.name != name) and node is not self.root:
            self.named(node, parent, name)
        return node, stat

    def stat(self, node: Node) -> os.stat_result:
        """Its attributes now."""
        if node.file is not None:
            return os.fstat(node.file)
        if node.parent is None or node.name is None:
            raise _error(errno.ESTALE)
        return os.stat(node.name, dir_fd=self.open(node.parent), follow_symlinks=False)

    def open(self, node: Node) -> int:
        """A descriptor that lasts until the next call: of a file to read and write, of the rest to name it."""
        self._recent.append(node)
        way = []
        above = node
        while above.file is None:
            if above.parent is None:
                raise _error(errno.ESTALE)
            way.append(above)
            above = above.parent
        for each in reversed(way):
            assert above.file is not None
            assert each.name is not None
            each.file = _open(above.file, each.name, each.kind)
            self._opened[each] = None
            above = each
        if len(self._opened) > self._limit:
            self._close_some()
        assert node.file is not None
        return node.file

    def reach(self, node: Node) -> int | bytes:
        """For calls that take a descriptor or a path, and follow links."""
        fd = self.open(node)
        return fd if node.kind in _FLAGS else b"/proc/self/fd/%d" % fd

    def identify(self, node: Node) -> Id:
        """Its id; what nobody gave one gets it."""
        if node.id is not None:
            return node.id
        if node.file is None and node.parent is not None:
            path, follow = b"/proc/self/fd/%d/%s" % (self.open(node.parent), node.name), False
        else:
            path, follow = b"/proc/self/fd/%d" % self.open(node), True
        try:
            id = os.getxattr(path, MARK, follow_symlinks=follow)
        except OSError as error:
            if error.errno != errno.ENODATA:
                raise
            id = b""
        id, seal = id[: len(ROOT)], id[len(ROOT) :]
        if seal != self.seal(node.inode) or self.ids.get(id, node) is not node:
            id = found(os.urandom(11))
            kernel.set_mark(path, MARK, self.mark(node, id), follow)
        node.id = id
        self.ids[id] = node
        return id

    def mark(self, node: Node, id: Id) -> bytes:
        """What marks an object with this id. `cp -a` and backups bring it to others: there it means nothing."""
        return id + self.seal(node.inode)

    def seal(self, inode: int) -> bytes:
        """Ends its mark."""
        return (inode ^ self.birth).to_bytes(8, "big")

    def search(self, node: Node) -> None:
        """Another name of a file that lost the one by which we knew it: rare, and as long as it takes."""
        directories = [self.root]
        while directories:
            directory = directories.pop()
            directory.uses += 1
            for inode, _, kind, name in list(kernel.names(self.open(directory), 0, 0)):
                if inode == node.inode:
                    self.look(directory, name)
                elif kind == DIRECTORY and name not in (b".", b"..", *OWN):
                    directories.append(self.look(directory, name)[0])
            self.let(directory)
            if node.parent is not None:
                break
        for directory in directories:
            self.drop(directory)

    # ---- names that come and go ----

    def named(self, node: Node, parent: Node, name: bytes) -> None:
        """It has this name, too."""
        if node.parent is None:
            node.parent, node.name = parent, name
            parent.uses += 1
            self._opened[node] = None
            return
        assert node.name is not None
        names = self._names.setdefault(node, {(node.parent, node.name)})
        if (parent, name) not in names:
            names.add((parent, name))
            parent.uses += 1

    def unnamed(self, node: Node, parent: Node, name: bytes, last: bool) -> None:
        """This name is gone. Whoever still uses the object goes on having it, since :meth:`open` was called before."""
        names = self._names.get(node)
        if names is not None:
            names.discard((parent, name))
            if len(names) < 2:
                del self._names[node]
        if node.parent is parent and node.name == name:
            if names:
                node.parent, node.name = next(iter(names))
            else:
                node.parent, node.name = None, None if last else b""
                self._opened.pop(node, None)  # it stays open: nothing else leads to it
        self.let(parent)

    def moved(self, node: Node, parent: Node, name: bytes, to: Node, new: bytes) -> None:
        """Renamed, with all that lies in it."""
        to.uses += 1
        names = self._names.get(node)
        if names is not None:
            names.discard((parent, name))
            names.add((to, new))
        if node.parent is parent and node.name == name:
            node.parent, node.name = to, new
        self.let(parent)

    def detach(self, top: Node) -> None:
        """Treat every known name below a directory as removed, because the directory is about to leave the tree.

        Objects that are still in use stay open. Their inode numbers therefore cannot be reused for other objects when
        the directory is deleted, which another process may do at any time.
        """
        children: dict[Node, list[tuple[Node, Node, bytes]]] = {}
        for node in self.nodes.values():
            for parent, name in self._names.get(node) or ((node.parent, node.name),):
                if parent is not None and name is not None:
                    children.setdefault(parent, []).append((node, parent, name))
        below = list(children.get(top, ()))
        for node, _, _ in below:  # the list grows while it is read
            below.extend(children.get(node, ()))
        for node, parent, name in reversed(below):
            if self.nodes.get(node.inode) is node:
                links = os.fstat(self.open(node)).st_nlink
                self.unnamed(node, parent, name, node.kind == DIRECTORY or links == 1)
                self.drop(node)

    # ---- who needs it ----

    def let(self, node: Node) -> None:
        """One use less."""
        node.uses -= 1
        self.drop(node)

    def drop(self, node: Node) -> None:
        """Forgets it if nobody needs it, and what lay above it for its sake alone."""
        while not node.uses and not node.lookups and node.inode in self.nodes:
            del self.nodes[node.inode]
            self.dropped(node)
            if node.id is not None:
                self.ids.pop(node.id, None)
            self._opened.pop(node, None)
            self._close(node)
            for parent, name in self._names.pop(node, ()):
                if parent is not node.parent or name != node.name:
                    self.let(parent)
            if node.parent is None:
                return
            node = node.parent
            node.uses -= 1

    def _close_some(self) -> None:
        """The half that was opened first, but for what the present call may use."""
        for node in [one for one in list(self._opened)[: self._limit // 2] if one not in self._recent]:
            del self._opened[node]
            self._close(node)

    def _close(self, node: Node) -> None:
        if node.file is not None:
            if not self.closing(node, node.file):
                os.close(node.file)
            node.file = None


def _open(directory: int, name: bytes, kind: int) -> int:
    try:
        return kernel.open_beneath(directory, name, _FLAGS.get(kind, os.O_PATH))
    except OSError as error:
        if kind != FILE or error.errno not in _READ_ONLY:
            raise
        fd = kernel.open_beneath(directory, name, os.O_RDONLY)
        if error.errno != errno.EPERM or not kernel.unlock(fd):
            return fd
        os.close(fd)
        return kernel.open_beneath(directory, name, os.O_RDWR)


def _inner(exclude: Iterable[bytes]) -> Inner:
    ways: dict[bytes, Inner] = {}
    for path in exclude:
        *above, last = path.split(b"/")
        at = ways
        for name in above:
            below = at.setdefault(name, {})
            if not isinstance(below, dict):
                break  # it lies in another excluded one
            at = below
        else:
            at[last] = TOP
    return ways or None


def _below(inner: Inner, name: bytes) -> Inner:
    if inner is None:
        return None
    return inner.get(name) if isinstance(inner, dict) else INSIDE


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))
