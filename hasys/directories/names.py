"""Names in directories: finding, making, removing, renaming, linking, listing."""

from __future__ import annotations

import errno
import os
import stat as modes
from collections.abc import Callable
from contextlib import suppress

from hasys.directories import kernel, naming
from hasys.directories.bound import Bound
from hasys.directories.desk import Desk, Outcome
from hasys.directories.tree import LACKS, MARK, OWN, Node
from hasys.fuse.connection import Handler
from hasys.fuse.protocol import (
    CREATE_IN,
    DIRENT,
    ENTRY,
    FORGET_ONE,
    KEEP_CACHE,
    MKDIR_IN,
    MKNOD_IN,
    NOTHING,
    NUMBER,
    OPEN_OUT,
    READ_IN,
    RENAME2_IN,
    Op,
    dirent,
)
from hasys.replication.changes import Change, Linked, Made, Removed, Renamed
from hasys.replication.port import Names, Touched

_NEW = sum(LACKS.values())
_NOT_LOOKED = bytes(ENTRY.size)
_DEFAULT = "system.posix_acl_default"


class NamesIn:
    """Requests about what a directory has."""

    def __init__(self, desk: Desk, bound: Bound) -> None:
        self._desk = desk
        self._bound = bound
        self._tree = desk.tree
        self.handlers: dict[int, Handler] = {
            Op.LOOKUP: self.look,
            Op.FORGET: self.forget,
            Op.BATCH_FORGET: self.forget_many,
            Op.READLINK: self.read_link,
            Op.READDIR: self.list,
            Op.READDIRPLUS: self.list_with,
            Op.MKNOD: self.make_node,
            Op.MKDIR: self.make_directory,
            Op.SYMLINK: self.make_link,
            Op.CREATE: self.create,
            Op.LINK: self.link,
            Op.UNLINK: self.remove,
            Op.RMDIR: self.remove,
            Op.RENAME: self.rename,
            Op.RENAME2: self.rename_with,
        }

    # ---- finding ----

    def look(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """What has this name."""
        name = bytes(body[:-1])
        if name in (b".", b".."):  # the kernel's NFS server: it has the number alone
            self._look_again(unique, number, above=name == b"..")
            return
        try:
            node, stat = self._tree.look(self._desk.node(number), name)
        except FileNotFoundError:
            self._desk.kernel.answer(unique, NOTHING)
            return
        node.lookups += 1
        self._desk.kernel.answer(unique, self._desk.entry(node, stat))
        self._bound.look()

    def _look_again(self, unique: int, number: int, *, above: bool) -> None:
        """By a number that the kernel has forgotten, or that another copy gave."""

        def found(node: Node | None) -> None:
            node = node.parent or node if node is not None and above else node
            try:
                if node is None:
                    raise OSError(errno.ESTALE, "removed")
                answer = self._desk.entry(node, self._tree.stat(node))
            except OSError as error:
                self._desk.kernel.refuse(unique, error.errno or errno.EIO)
                return
            node.lookups += 1
            self._desk.kernel.answer(unique, answer)

        try:
            node = self._desk.node(number)
        except OSError:
            self._desk.numbers.find(number, found)
        else:
            found(node)

    def forget(self, _unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """The kernel gives back what it was told so often."""
        self._forget(number, NUMBER.unpack_from(body)[0])

    def forget_many(self, _unique: int, _number: int, body: memoryview, _user: int, _group: int) -> None:
        """The same for several."""
        count = int.from_bytes(body[:4], "little")
        for number, times in FORGET_ONE.iter_unpack(body[8 : 8 + count * FORGET_ONE.size]):
            self._forget(number, times)

    def _forget(self, number: int, times: int) -> None:
        node = self._desk.numbers.nodes.get(number, self._tree.root)
        if node is self._tree.root:
            return
        node.lookups -= times
        if not node.lookups:
            if node.id is not None:
                self._desk.others.forget(node.id)
            self._tree.drop(node)

    def read_link(self, unique: int, number: int, _body: memoryview, _user: int, _group: int) -> None:
        """Where it leads."""
        fd = self._tree.open(self._desk.node(number))
        self._desk.kernel.answer(unique, os.readlink(b"", dir_fd=fd))

    def list(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """Names from a position on, which is the file system's own."""
        self._list(unique, number, body, self._named)

    def list_with(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """The same with what a LOOKUP of each would say."""
        self._list(unique, number, body, self._found)

    def _list(
        self, unique: int, number: int, body: memoryview, said: Callable[[Node, int, int, int, bytes], bytes]
    ) -> None:
        _, at, size, _, _, _, _ = READ_IN.unpack_from(body)
        directory = self._desk.node(number)
        answer, seen = bytearray(), True
        while seen and not answer:
            seen = False
            for inode, next, kind, name in kernel.names(self._tree.open(directory), at, size):
                seen = True
                if name not in OWN or directory is not self._tree.root:
                    if len(answer) + ENTRY.size + DIRENT.size + len(name) + 8 > size:
                        break
                    answer += said(directory, inode, next, kind, name)
                at = next
        self._desk.kernel.answer_long(unique, memoryview(answer))
        self._bound.look()

    def _named(self, directory: Node, inode: int, next: int, kind: int, name: bytes) -> bytes:
        if self._desk.numbers.lasting and name not in (b".", b".."):
            with suppress(OSError):
                node, _ = self._tree.look(directory, name)
                inode = self._desk.number(node)
                self._tree.drop(node)
        return dirent(inode, next, kind, name)

    def _found(self, directory: Node, inode: int, next: int, kind: int, name: bytes) -> bytes:
        known = _NOT_LOOKED
        if name not in (b".", b".."):
            with suppress(OSError):
                node, stat = self._tree.look(directory, name)
                node.lookups += 1
                known = self._desk.entry(node, stat)
                inode = self._desk.number(node) if self._desk.numbers.lasting else inode
        return known + dirent(inode, next, kind, name)

    # ---- making ----

    def make_node(self, unique: int, number: int, body: memoryview, user: int, group: int) -> None:
        """A file, a named pipe, a socket or a device."""
        mode, device, umask, _ = MKNOD_IN.unpack_from(body)
        self._make(unique, number, bytes(body[MKNOD_IN.size : -1]), mode, umask, (user, group), device)

    def make_directory(self, unique: int, number: int, body: memoryview, user: int, group: int) -> None:
        """An empty one."""
        mode, umask = MKDIR_IN.unpack_from(body)
        self._make(unique, number, bytes(body[MKDIR_IN.size : -1]), mode | modes.S_IFDIR, umask, (user, group))

    def make_link(self, unique: int, number: int, body: memoryview, user: int, group: int) -> None:
        """A symbolic one."""
        name, target, _ = bytes(body).split(b"\0", 2)
        self._make(unique, number, name, modes.S_IFLNK | 0o777, 0, (user, group), target=target)

    def create(self, unique: int, number: int, body: memoryview, user: int, group: int) -> None:
        """A file, to be used at once."""
        _, mode, umask, _ = CREATE_IN.unpack_from(body)
        name = bytes(body[CREATE_IN.size : -1])
        more = OPEN_OUT.pack(0, KEEP_CACHE, 0)
        self._make(unique, number, name, mode & 0o7777 | modes.S_IFREG, umask, (user, group), more=more)

    def _make(
        self,
        unique: int,
        number: int,
        name: bytes,
        mode: int,
        umask: int,
        owner: tuple[int, int],
        device: int = 0,
        target: bytes = b"",
        more: bytes = b"",
    ) -> None:
        parent = self._desk.node(number)
        others = self._desk.within(parent)
        above = self._tree.identify(parent)
        self._refuse_reserved(parent, name)

        def do() -> Outcome:
            id = others.new_id()
            directory = self._tree.open(parent)
            _create_as(owner, umask, directory, name, mode, device, target)
            try:
                node, stat = self._tree.look(parent, name)
                mark = self._tree.mark(node, id)
                os.setxattr(b"/proc/self/fd/%d/%s" % (directory, name), MARK, mark, follow_symlinks=False)
                tags = self._inherited(parent, node)
            except OSError:
                naming.undo(self._tree, parent, name)
                raise
            node.lookups += 1
            node.id = id
            node.lacks = 0 if tags else _NEW
            self._tree.ids[id] = node
            made = Made(
                above, name, id, stat.st_mode, stat.st_uid, stat.st_gid, stat.st_mtime_ns, stat.st_rdev, target, tags
            )
            return (made, self._desk.time(parent)), self._desk.entry(node, stat) + more

        self._desk.change(unique, others, (Names(above),), do)
        self._bound.look()

    def _refuse_reserved(self, parent: Node, name: bytes) -> None:
        """Refuse a name that the mount hides. An object with that name would be unreachable, and not replicated."""
        if name in OWN and parent is self._tree.root:
            raise OSError(errno.EPERM, "hidden")

    def _inherited(self, parent: Node, node: Node) -> tuple[tuple[bytes, bytes], ...]:
        """An access list, if the directory has one for what is made in it."""
        if _DEFAULT not in os.listxattr(self._tree.open(parent)):
            return ()
        return self._desk.disk.tags(node)

    def link(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """One more name."""
        node, parent = self._desk.node(NUMBER.unpack_from(body)[0]), self._desk.node(number)
        name = bytes(body[NUMBER.size : -1])
        self._refuse_reserved(parent, name)
        if self._desk.about(node) is not self._desk.within(parent):
            raise OSError(errno.EXDEV, "excluded")
        id, above = self._tree.identify(node), self._tree.identify(parent)
        touched: tuple[Touched, ...] = (Names(above),)
        if node.parent is not None:
            touched += (Names(self._tree.identify(node.parent)),)

        def do() -> Outcome:
            at = b"/proc/self/fd/%d" % self._tree.open(node)
            os.link(at, name, dst_dir_fd=self._tree.open(parent), follow_symlinks=True)
            self._tree.named(node, parent, name)
            node.lookups += 1
            return (Linked(id, above, name), self._desk.time(parent)), self._desk.entry(node, self._tree.stat(node))

        self._desk.change(unique, self._desk.within(parent), touched, do)

    # ---- removing and renaming ----

    def remove(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """A name; the object too, if it was the last one."""
        parent, name = self._desk.node(number), bytes(body[:-1])
        above = self._tree.identify(parent)
        if isinstance(parent.inner, dict) and name in parent.inner and not isinstance(parent.inner[name], dict):
            raise OSError(errno.EBUSY, "excluded")

        def do() -> Outcome:
            node, stat = self._tree.look(parent, name)
            id = self._tree.identify(node)
            naming.remove(self._tree, parent, name, node, stat)
            return (Removed(above, name, id), self._desk.time(parent)), b""

        self._desk.change(unique, self._desk.within(parent), (Names(above),), do)

    def rename(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """Over what is there."""
        self._rename(unique, number, NUMBER.unpack_from(body)[0], 0, body[NUMBER.size :])

    def rename_with(self, unique: int, number: int, body: memoryview, _user: int, _group: int) -> None:
        """RENAME_NOREPLACE and RENAME_EXCHANGE."""
        to, flags, _ = RENAME2_IN.unpack_from(body)
        if flags not in (0, kernel.NOREPLACE, kernel.EXCHANGE):
            raise OSError(errno.EINVAL, "not offered")
        self._rename(unique, number, to, flags, body[RENAME2_IN.size :])

    def _rename(self, unique: int, number: int, target: int, flags: int, names: memoryview) -> None:
        parent, to = self._desk.node(number), self._desk.node(target)
        name, new, _ = bytes(names).split(b"\0", 2)
        self._refuse_reserved(to, new)
        if self._desk.local(parent) != self._desk.local(to) or _special(parent, name) or _special(to, new):
            raise OSError(errno.EXDEV, "excluded")
        above, below = self._tree.identify(parent), self._tree.identify(to)

        def do() -> Outcome:
            node, _ = self._tree.look(parent, name)
            id, over = self._tree.identify(node), b""
            try:
                there = self._tree.look(to, new)
                over = self._tree.identify(there[0])
            except FileNotFoundError:
                there = None
            naming.rename(self._tree, (parent, name, node), (to, new, there), flags)
            if over == id:
                return (), b""
            changes: tuple[Change, ...] = (
                Renamed(above, name, below, new, id, over, flags == kernel.EXCHANGE),
                self._desk.time(parent),
            )
            return changes if to is parent else (*changes, self._desk.time(to)), b""

        touched: tuple[Names, ...] = (Names(above),) if to is parent else (Names(above), Names(below))
        self._desk.change(unique, self._desk.within(parent), touched, do)


def _special(parent: Node, name: bytes) -> bool:
    """Whether this is an excluded directory, or leads to one."""
    return isinstance(parent.inner, dict) and name in parent.inner


def _create_as(
    owner: tuple[int, int], umask: int, directory: int, name: bytes, mode: int, device: int, target: bytes
) -> None:
    """The kernel of the directory below decides on group, mode and access list, as it would without us."""
    before = os.umask(umask)
    kernel.become(*owner)
    try:
        naming.create(directory, name, mode, device, target)
    finally:
        kernel.become(0, 0)
        os.umask(before)
