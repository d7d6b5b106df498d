"""Many small files, one after the other: what :class:`.disk.Disk` does by ids, with few calls of the system for each.

Nothing of a file is kept afterwards. That it was written back, the next sync of the whole file system tells: Linux
reports the errors of files that were closed long ago, too.
"""

from __future__ import annotations

import errno
import os
import stat as modes
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TypeAlias

from hasys import fastpath
from hasys.directories import kernel
from hasys.directories.kernel import told
from hasys.directories.tree import DIRECTORY, FILE, LINK, MARK, OWN, TOP, Node, Tree
from hasys.directories.writeback import Writeback
from hasys.replication.changes import Attributes, Id
from hasys.replication.ids import found
from hasys.replication.port import SMALL, Depth, Entry, Present
from hasys.replication.sparse import nonzero_runs
from hasys.replication.states import summed

Tags: TypeAlias = "tuple[tuple[bytes, bytes], ...]"
PRIVATE = ("trusted.hasys.", "security.selinux")
"""Extended attributes that belong to the copy, or to the node."""
_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_MAKE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_UNKNOWN = b"", b""
_SYNC = 1 << 14
"""After so many new files the disk begins to write: at the end everybody waits for it."""


class Bulk:
    """Of one directory."""

    def __init__(self, tree: Tree, writeback: Writeback) -> None:
        self._tree = tree
        self._writeback = writeback
        self._made = 0

    def names(self, directory: Node, folders: bool) -> Sequence[bytes]:
        """See :meth:`hasys.replication.port.Objects.names`."""
        if directory.inner is TOP:
            return ()
        at = b"/proc/self/fd/%d" % self._tree.open(directory)
        if folders:
            with os.scandir(at) as found:
                names = [entry.name for entry in found if entry.is_dir(follow_symlinks=False)]
        else:
            names = os.listdir(at)
        return [name for name in names if name not in OWN] if directory is self._tree.root else names

    def entries(
        self, directory: Node, names: Iterable[bytes], depth: Depth, known: Mapping[bytes, tuple[Id, bytes]]
    ) -> list[Entry]:
        """What has these names. Of what is neither a file nor a directory there is no digest."""
        if fastpath.MISSING:
            return self._entries(directory, names, depth, known)
        tree, entries = self._tree, list[Entry]()
        for one in fastpath.native.entries(
            tree.open(directory),
            list(names),
            depth,
            SMALL,
            tree.device,
            tree.birth,
            (tree.nodes, tree.ids),
            dict(known),
            Entry,
        ):
            if isinstance(one, Entry):
                entries.append(one)
            elif one is not None:
                entries += self._entries(directory, (one,), depth, known)
        return entries

    def _entries(
        self, directory: Node, names: Iterable[bytes], depth: Depth, known: Mapping[bytes, tuple[Id, bytes]]
    ) -> list[Entry]:
        fd, found = self._tree.open(directory), []
        opened: list[tuple[Entry, os.stat_result, int]] = []
        try:
            for name in names:
                try:
                    stat = self._stat(fd, name)
                except FileNotFoundError:
                    continue
                kind = stat.st_mode >> 12
                links, size = (1, 0) if kind == DIRECTORY else (stat.st_nlink, stat.st_size if kind == FILE else 0)
                entry = Entry(name, b"", stat.st_mode, links, size)
                found.append(entry)
                if depth and kind in (FILE, DIRECTORY):
                    opened.append((entry, stat, _open(fd, name)))
                    if depth == Depth.BYTES and 0 < size <= SMALL:  # the disk is busy with all of them at once
                        os.posix_fadvise(opened[-1][2], 0, 0, os.POSIX_FADV_WILLNEED)
                else:
                    id, sum = known.get(name, _UNKNOWN)
                    id = id if id and _odd_digest(fd, name, stat) == sum else b""
                    entry.id = self._id(directory, name, stat, b"/proc/self/fd/%d/%s" % (fd, name), id)
            for entry, stat, file in opened:
                entry.digest = _digest(stat, file, entry.size if depth == Depth.BYTES and entry.size <= SMALL else 0)
                id, sum = known.get(entry.name, _UNKNOWN)
                entry.id = self._id(directory, entry.name, stat, file, id if sum == entry.digest else b"")
        finally:
            for _, _, file in opened:
                os.close(file)
        return found

    def unmarked(self, directory: Node, names: Iterable[bytes]) -> Collection[bytes]:
        """See :meth:`hasys.replication.port.Objects.unmarked`."""
        fd, unmarked = self._tree.open(directory), set()
        for name in names:
            at = b"/proc/self/fd/%d/%s" % (fd, name)
            try:
                stat = os.stat(name, dir_fd=fd, follow_symlinks=False)
            except FileNotFoundError:
                continue
            if _mark(at, follow=False)[16:] == self._tree.seal(stat.st_ino):
                continue
            # A worker that dies between creating an object and marking it leaves an empty one.
            if os.listdir(at) if stat.st_mode >> 12 == DIRECTORY else stat.st_size:
                unmarked.add(name)
        return unmarked

    def expect(self, directory: Node, names: Iterable[bytes]) -> None:
        """See :meth:`hasys.replication.port.Objects.expect`."""
        at = self._tree.open(directory)
        for name in names:
            with suppress(OSError):
                fd = _open(at, name)
                os.posix_fadvise(fd, 0, SMALL, os.POSIX_FADV_WILLNEED)
                os.close(fd)

    def small(self, directory: Node, entry: Entry) -> tuple[Present, bytes] | None:
        """See :meth:`hasys.replication.port.Objects.small`."""
        at = self._tree.open(directory)
        try:
            stat = self._stat(at, entry.name)
        except FileNotFoundError:
            return None
        if stat.st_mode >> 12 != FILE or stat.st_size > SMALL:
            return None
        fd = _open(at, entry.name)
        try:
            if self._id(directory, entry.name, stat, fd, b"") != entry.id:
                return None
            data, tags = os.read(fd, stat.st_size), tags_of(fd)
        finally:
            os.close(fd)
        mode = modes.S_IMODE(stat.st_mode)
        attributes = Attributes(
            mode, stat.st_uid, stat.st_gid, len(data), told(stat.st_atime_ns), told(stat.st_mtime_ns)
        )
        return Present(entry.id, stat.st_mode, attributes, stat.st_rdev, b"", tags), data

    def put(self, parent: Node, name: bytes, present: Present, data: bytes) -> bool:
        """See :meth:`hasys.replication.port.Objects.put`."""
        directory, a = self._tree.open(parent), present.attributes
        try:
            fd = os.open(name, _MAKE, modes.S_IMODE(present.mode), dir_fd=directory)
        except FileExistsError:
            return False
        try:
            stat = os.fstat(fd)
            os.setxattr(fd, MARK, present.id + self._tree.seal(stat.st_ino))  # unmarked data would count as foreign
            end = 0
            for offset, run in nonzero_runs(data):
                kernel.write_whole(fd, run, offset)
                end = offset + len(run)
            if end < len(data):
                os.ftruncate(fd, len(data))
            if (stat.st_uid, stat.st_gid) != (a.uid, a.gid):
                os.fchown(fd, a.uid or 0, a.gid or 0)
            for tag, _ in tags_of(fd):  # what the directory gives to all
                os.removexattr(fd, tag)
            for tag, value in present.tags:
                kernel.set_tag(fd, tag, value)
            if stat.st_mode != present.mode or present.tags:
                os.fchmod(fd, modes.S_IMODE(present.mode))
            os.utime(fd, ns=(a.mtime or 0, a.mtime or 0))
        except OSError:
            os.unlink(name, dir_fd=directory)
            raise
        finally:
            os.close(fd)
        self._made += 1
        if self._made % _SYNC == 0:
            self._writeback.sync_soon()
        return True

    def _stat(self, directory: int, name: bytes) -> os.stat_result:
        stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if stat.st_dev != self._tree.device:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        node = self._tree.nodes.get(stat.st_ino)
        if node is not None and node.file is not None:
            self._writeback.settle(node)
            stat = os.stat(name, dir_fd=directory, follow_symlinks=False)
        return stat

    def _id(self, parent: Node, name: bytes, stat: os.stat_result, at: int | bytes, known: Id) -> Id:
        """As :meth:`.tree.Tree.identify` says, which is asked when the mark alone does not tell. ``known``: of what has
        none."""
        tree, follow = self._tree, isinstance(at, int)
        mark = _mark(at, follow)
        id, seal = mark[:16], tree.seal(stat.st_ino)
        if mark[16:] != seal and stat.st_ino not in tree.nodes:
            id = known if len(known) == 16 else found(os.urandom(11))
            kernel.set_mark(at, MARK, id + seal, follow)
            return id
        if mark[16:] == seal and id not in tree.ids:
            return id
        node, _ = tree.look(parent, name)
        id = tree.identify(node)
        tree.drop(node)
        return id


def _mark(at: int | bytes, follow: bool) -> bytes:
    """Return the extended attribute that holds an object's id, or nothing if the object has none."""
    try:
        return os.getxattr(at, MARK, follow_symlinks=follow)
    except OSError as error:
        if error.errno != errno.ENODATA:
            raise
        return b""


def _digest(stat: os.stat_result, fd: int, size: int) -> bytes:
    """Of a file or a directory, with so many bytes."""
    file = stat.st_mode >> 12 == FILE
    measures = (stat.st_size, told(stat.st_mtime_ns)) if file else (None, None)
    state = (stat.st_mode, stat.st_uid, stat.st_gid, *measures, stat.st_rdev, b"", tags_of(fd))
    return summed(state, os.read(fd, size) if size else b"")


def _odd_digest(directory: int, name: bytes, stat: os.stat_result) -> bytes:
    """Of what is neither: as :func:`hasys.replication.states.digest` has it."""
    fd = kernel.open_beneath(directory, name, os.O_PATH)
    try:
        target = os.readlink(b"", dir_fd=fd) if stat.st_mode >> 12 == LINK else b""
        tags = tags_of(b"/proc/self/fd/%d" % fd)
    finally:
        os.close(fd)
    return summed((stat.st_mode, stat.st_uid, stat.st_gid, None, told(stat.st_mtime_ns), stat.st_rdev, target, tags))


def tags_of(at: int | bytes) -> Tags:
    """Extended attributes, but those of the copy."""
    names = os.listxattr(at)
    if not names or names == [MARK]:
        return ()
    return tuple((os.fsencode(name), os.getxattr(at, name)) for name in sorted(names) if not name.startswith(PRIVATE))


def _open(directory: int, name: bytes) -> int:
    """To read, without a trace in its times."""
    try:
        return os.open(name, _READ | os.O_NOATIME, dir_fd=directory)
    except PermissionError:
        return os.open(name, _READ, dir_fd=directory)
