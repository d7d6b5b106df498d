"""A copy as the rules see it: the directory as it lies on the disk, its objects named by their ids."""

from __future__ import annotations

import errno
import os
import stat as modes
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from hashlib import blake2b
from types import MappingProxyType

from hasys.directories import kernel
from hasys.directories.bulk import Bulk, tags_of
from hasys.directories.keptaside import Aside
from hasys.directories.naming import create, proper, remove, rename, shown, undo
from hasys.directories.tree import DIRECTORY, FILE, LINK, MARK, Node, Tree
from hasys.directories.writeback import Threads, Writeback
from hasys.replication import states
from hasys.replication.changes import (
    ASIDE,
    Allocated,
    Attributes,
    Change,
    Changed,
    Id,
    Linked,
    Made,
    Removed,
    Renamed,
    Tagged,
    Written,
)
from hasys.replication.port import Cannot, Depth, Entry, Mismatch, NoRoom, Place, Present

DISK = "the disk answers"
"""How it begins when the disk is why a copy could not do what others could."""
BROKEN = {errno.EIO, errno.EROFS, errno.ENODEV, errno.ENXIO, 117}
"""The disk, not the change; 117: the file system is damaged."""


class Disk:
    """The port :class:`hasys.replication.port.Objects`."""

    def __init__(self, tree: Tree, threads: Threads, failed: Callable[[str], None] = lambda _why: None) -> None:
        """``failed`` hears of an error of the disk: the life of this copy is over."""
        self.tree = tree
        self._threads = threads
        self._failed = failed
        self._writeback = Writeback(tree, threads, failed)
        self._bulk = Bulk(tree, self._writeback)
        self._apply: dict[type, Callable[..., None]] = {
            Made: self._make,
            Linked: self._link,
            Removed: self._remove,
            Renamed: self._rename,
            Written: self._write,
            Allocated: self._allocate,
            Changed: self._change,
            Tagged: self._tag,
        }
        self._aside = Aside(tree, threads)

    def close(self) -> None:
        """Of the copy's own descriptors."""
        self._writeback.close()

    # ---- finding ----

    def locate(self, id: Id, parent: Id, name: bytes) -> None:
        """See the port."""
        with self._trying():
            node, _ = self.tree.look(self._node(parent), proper(name))
            if self.tree.identify(node) != id:
                self.tree.drop(node)
                raise Mismatch(f"{shown(name)} is another object here")
            node.uses += 1

    def forget(self, id: Id) -> None:
        """See the port."""
        node = self.tree.ids.get(id)
        if node is not None and id != ASIDE and node is not self.tree.root:
            self._writeback.settle(node)
            self.tree.let(node)

    def place(self, id: Id) -> Place | None:
        """See the port."""
        node = self._node(id)
        if node.parent is None and node.name == b"" and node is not self.tree.root and id != ASIDE:
            self.tree.search(node)
        if node.parent is None or node.name is None:
            return None
        links = 1 if node.kind == DIRECTORY else self.tree.stat(node).st_nlink
        return Place(self.tree.identify(node.parent), node.name, links)

    def entry(self, directory: Id, name: bytes) -> Entry | None:
        """See the port."""
        with self._trying():
            try:
                node, stat = self.tree.look(self._node(directory), proper(name))
            except FileNotFoundError:
                return None
            return self._entry(name, node, stat)

    def names(self, directory: Id, folders: bool = False) -> Sequence[bytes]:
        """See the port."""
        parent = self._node(directory)
        with self._trying():
            return self._bulk.names(parent, folders)

    def entries(
        self,
        directory: Id,
        names: Iterable[bytes] | None = None,
        depth: Depth = Depth.NOTHING,
        known: Mapping[bytes, tuple[Id, bytes]] = MappingProxyType({}),
    ) -> Sequence[Entry]:
        """See the port."""
        found = self.names(directory) if names is None else names
        parent = self._node(directory)
        with self._trying():
            entries = self._bulk.entries(parent, found, depth, known)
        for entry in entries if depth else ():
            if not entry.digest:
                self.locate(entry.id, directory, entry.name)
                entry.digest = states.digest(self.present(entry.id))
                self.forget(entry.id)
        return entries

    def unmarked(self, directory: Id, names: Iterable[bytes]) -> Collection[bytes]:
        """See the port."""
        parent = self._node(directory)
        with self._trying():
            return self._bulk.unmarked(parent, names)

    def is_empty(self) -> bool:
        """See the port."""
        return not self.names(self.tree.identify(self.tree.root)) and not self.names(ASIDE)

    def _entry(self, name: bytes, node: Node, stat: os.stat_result) -> Entry:
        links = 1 if node.kind == DIRECTORY else stat.st_nlink
        entry = Entry(name, self.tree.identify(node), stat.st_mode, links)
        self.tree.drop(node)
        return entry

    # ---- reading ----

    def present(self, id: Id) -> Present:
        """See the port."""
        node = self._node(id)
        with self._trying():
            self._writeback.settle(node)
            stat = self.tree.stat(node)
            attributes = Attributes(
                modes.S_IMODE(stat.st_mode),
                stat.st_uid,
                stat.st_gid,
                stat.st_size if node.kind == FILE else None,
                kernel.told(stat.st_atime_ns),
                kernel.told(stat.st_mtime_ns),
            )
            target = os.readlink(b"", dir_fd=self.tree.open(node)) if node.kind == LINK else b""
            return Present(id, stat.st_mode, attributes, stat.st_rdev, target, self.tags(node))

    def tags(self, node: Node) -> tuple[tuple[bytes, bytes], ...]:
        """Extended attributes, but those of the copy."""
        return tags_of(self.tree.reach(node))

    def read(self, id: Id, offset: int, size: int) -> bytes:
        """See the port."""
        with self._trying():
            return os.pread(self.tree.open(self._file(id)), size, offset)

    def digest(self, id: Id, offset: int, size: int) -> bytes:
        """See the port."""
        return blake2b(self.read(id, offset, size), digest_size=16).digest()

    def next_bytes(self, id: Id, offset: int) -> int:
        """See the port."""
        with self._trying():
            return kernel.next_bytes(self.tree.open(self._file(id)), offset)

    def expect(self, directory: Id, names: Iterable[bytes]) -> None:
        """See the port."""
        parent = self._node(directory)
        with self._trying():
            self._bulk.expect(parent, names)

    def small(self, directory: Id, entry: Entry) -> tuple[Present, bytes] | None:
        """See the port."""
        parent = self._node(directory)
        with self._trying():
            return self._bulk.small(parent, entry)

    # ---- changing ----

    def put(self, parent: Id, name: bytes, present: Present, data: bytes) -> bool:
        """See the port."""
        directory = self._node(parent)
        with self._trying():
            try:
                return self._bulk.put(directory, proper(name), present, data)
            except PermissionError:
                if not kernel.unlock(self.tree.open(directory)):
                    raise
                return self._bulk.put(directory, proper(name), present, data)

    def apply(self, change: Change) -> None:
        """See the port."""
        with self._trying():
            try:
                self._apply[type(change)](change)
            except PermissionError:
                if not self._unlock(change):
                    raise
                self._apply[type(change)](change)

    def _unlock(self, change: Change) -> bool:
        """All that it changes: somebody may have locked that on this node alone."""
        nodes = [self.tree.ids.get(getattr(change, field, b"")) for field in ("id", "parent", "to")]
        for directory, field in ((nodes[1], "name"), (nodes[2], "new")):
            with suppress(OSError):
                if directory is not None:
                    nodes.append(self.tree.look(directory, proper(getattr(change, field)))[0])
        return bool([node for node in nodes if node is not None and kernel.unlock(self.tree.open(node))])

    def _make(self, made: Made) -> None:
        name = proper(made.name)
        parent = self._node(made.parent)
        directory = self.tree.open(parent)
        create(directory, name, made.mode, made.device, made.target)
        try:
            node, stat = self.tree.look(parent, name)
            at = self.tree.reach(node)
            if (stat.st_uid, stat.st_gid) != (made.uid, made.gid):
                os.chown(at, made.uid, made.gid)  # before the extended attributes, because it removes capabilities
            if node.kind != LINK and made.tags:
                for tag, value in made.tags:
                    kernel.set_tag(at, tag, value)
            if node.kind != LINK:
                os.chmod(at, modes.S_IMODE(made.mode))
            mark = self.tree.mark(node, made.id)
            os.setxattr(b"/proc/self/fd/%d/%s" % (directory, name), MARK, mark, follow_symlinks=False)
            kernel.set_times(path(at), made.mtime, made.mtime)
        except OSError:
            undo(self.tree, parent, name)
            raise
        node.uses += 1
        node.id = made.id
        self.tree.ids[made.id] = node

    def _link(self, linked: Linked) -> None:
        node, parent, name = self._node(linked.id), self._node(linked.parent), proper(linked.name)
        at = b"/proc/self/fd/%d" % self.tree.open(node)
        os.link(at, name, dst_dir_fd=self.tree.open(parent), follow_symlinks=True)
        self.tree.named(node, parent, name)

    def _remove(self, removed: Removed) -> None:
        parent, name = self._node(removed.parent), proper(removed.name)
        node, stat = self._expected(parent, name, removed.id)
        remove(self.tree, parent, name, node, stat)

    def _rename(self, renamed: Renamed) -> None:
        parent, name = self._node(renamed.parent), proper(renamed.name)
        to, new = self._node(renamed.to), proper(renamed.new)
        node, _ = self._expected(parent, name, renamed.id)
        over = self._expected(to, new, renamed.over) if renamed.over else None
        flags = kernel.EXCHANGE if renamed.exchange else 0 if over else kernel.NOREPLACE
        rename(self.tree, (parent, name, node), (to, new, over), flags)

    def _write(self, written: Written) -> None:
        node = self._file(written.id)
        kernel.write_whole(self.tree.open(node), written.data, written.offset)
        self._writeback.wrote(node, written.mtime)

    def _allocate(self, allocated: Allocated) -> None:
        node = self._file(allocated.id)
        kernel.allocate(self.tree.open(node), allocated.mode, allocated.offset, allocated.length)
        self._writeback.wrote(node, allocated.mtime)

    def _change(self, changed: Changed) -> None:
        node, wanted = self._node(changed.id), changed.attributes
        at = self.tree.reach(node)
        if wanted.uid is not None or wanted.gid is not None:
            # The writer sends the owner with every change of attributes, and any chown removes file capabilities.
            stat = os.stat(at)
            if wanted.uid not in (None, stat.st_uid) or wanted.gid not in (None, stat.st_gid):
                os.chown(at, -1 if wanted.uid is None else wanted.uid, -1 if wanted.gid is None else wanted.gid)
        if wanted.mode is not None and node.kind != LINK:
            os.chmod(at, wanted.mode)
        if wanted.size is not None:
            os.truncate(at, wanted.size)
            self._writeback.wrote(node)
        if wanted.atime is not None or wanted.mtime is not None:
            kernel.set_times(path(at), wanted.atime, wanted.mtime)
            if wanted.mtime is not None:
                self._writeback.stamped(node, wanted.mtime)

    def _tag(self, tagged: Tagged) -> None:
        at = self.tree.reach(self._node(tagged.id))
        if tagged.value is not None:
            kernel.set_tag(at, tagged.name, tagged.value)
            return
        try:
            os.removexattr(at, tagged.name)
        except OSError as error:
            if error.errno != errno.ENODATA:
                raise

    def _expected(self, parent: Node, name: bytes, id: Id) -> tuple[Node, os.stat_result]:
        node, stat = self.tree.look(parent, name)
        if self.tree.identify(node) != id:
            self.tree.drop(node)
            raise Mismatch(f"{shown(name)} is another object here")
        return node, stat

    # ---- to the disk ----

    @property
    def written(self) -> dict[Node, int]:
        """Files that were written since the last sync."""
        return self._writeback.written

    def wrote(self, node: Node) -> None:
        """The file system wrote to it itself."""
        self._writeback.wrote(node)

    def sync(self, then: Callable[[str], None]) -> None:
        """See the port."""
        self._writeback.sync(then)

    def sync_one(self, id: Id, data_only: bool, then: Callable[[str], None]) -> None:
        """See the port."""
        self._writeback.sync_one(self._node(id), data_only, then)

    def sync_now(self, id: Id) -> None:
        """See the port."""
        node = self._node(id)
        with self._trying():
            for each in (node, node.parent or self.tree.root):
                os.fsync(self.tree.open(each))

    # ---- aside ----

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        """See the port."""
        return self._aside.discard(names)

    def clear_aside(self, keep: str, places: Mapping[bytes, bytes]) -> Sequence[str]:
        """See the port."""
        with self._trying():
            return self._aside.clear(keep, places)

    def prepare_to_keep(self) -> None:
        """Make sure that :meth:`clear_aside` needs no free space. Raises :class:`Cannot`."""
        with self._trying():
            self._aside.reserve()

    def is_kept(self, directory: str) -> bool:
        """See the port."""
        return self._aside.is_kept(directory)

    # ---- helpers ----

    def _node(self, id: Id) -> Node:
        node = self.tree.ids.get(id)
        if node is None:
            raise Cannot(f"no object {id.hex()} here")
        return node

    def _file(self, id: Id) -> Node:
        node = self._node(id)
        if node.kind != FILE:
            raise Cannot(f"{id.hex()} is no file here")
        return node

    @contextmanager
    def _trying(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise self._cannot(error) from error

    def _cannot(self, error: OSError) -> Cannot:
        if error.errno in BROKEN:
            self._failed(f"{DISK}: {error.strerror}")
        kind = NoRoom if error.errno in (errno.ENOSPC, errno.EDQUOT) else Cannot
        return kind(f"{DISK}: {error.strerror}")


def path(at: int | bytes) -> bytes:
    """Of what :meth:`.tree.Tree.reach` gave, for calls that take no descriptor."""
    return at if isinstance(at, bytes) else b"/proc/self/fd/%d" % at
