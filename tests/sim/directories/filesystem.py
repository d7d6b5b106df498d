"""A simulated file system that can lose power.

A power loss discards any subset of the unsynced changes that a journaling file system could discard. Names and
attributes revert to their state at some time since the last sync, and file data reverts to any mix of old and new
blocks. Data is counted in blocks, and every write has unique content.
"""

import random
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from hashlib import blake2b
from stat import S_IFDIR, S_IFMT, S_IFREG, S_ISDIR, S_ISREG
from types import MappingProxyType
from typing import Any

from hasys.directories.protocol import object_ids, storage_interfaces
from hasys.directories.protocol.changes import (
    ROOT,
    STAGING,
    Allocated,
    Attributes,
    AttributesChanged,
    Change,
    Created,
    Linked,
    ObjectId,
    Removed,
    Renamed,
    Written,
    XattrChanged,
)
from hasys.directories.protocol.object_diff import creation_change, digest
from hasys.directories.protocol.storage_interfaces import (
    FINGERPRINT_BYTES,
    ApplyError,
    DigestDepth,
    DirEntry,
    Fingerprints,
    IdMismatchError,
    Location,
    NoSpaceError,
    ObjectState,
)

BLOCK_BYTES = 4
HOLE = bytes(BLOCK_BYTES)
PUNCH_HOLE = 3
"""The ``fallocate`` mode ``FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE``."""
BACKUP_DIRECTORY = bytes(15) + b"\2"


@dataclass(slots=True)
class Inode:
    """A simulated inode. The ``set`` operation of :class:`Tree` addresses its fields by name."""

    id: ObjectId
    mode: int
    uid: int = 0
    gid: int = 0
    size: int = 0
    mtime: int = 0
    xattrs: dict[bytes, bytes] = field(default_factory=dict)
    names: dict[bytes, int] = field(default_factory=dict)
    blocks: dict[int, bytes] = field(default_factory=dict)


class Tree:
    """A table of inodes by number, with the few operations that change it.

    Inode 0 is the root, inode 1 is the staging directory, and inode 2 holds the resync backups.
    """

    def __init__(self) -> None:
        self.inodes = {n: Inode(id, S_IFDIR | 0o755) for n, id in enumerate((ROOT, STAGING, BACKUP_DIRECTORY))}
        self.last_number = 2

    def apply(self, op: tuple[Any, ...]) -> None:
        kind, number, *rest = op
        if kind == "make":
            self.inodes[number] = deepcopy(rest[0])
            self.last_number = max(self.last_number, number)
        elif kind == "names":
            for directory, name, inode in rest[0]:
                names = self.inodes[directory].names
                if inode is None:
                    names.pop(name, None)
                else:
                    names[name] = inode
        elif number not in self.inodes:
            return
        elif kind == "set":
            for name, value in rest[0].items():
                setattr(self.inodes[number], name, value)
            if "size" in rest[0]:
                inode = self.inodes[number]
                inode.blocks = {b: data for b, data in inode.blocks.items() if b * BLOCK_BYTES < inode.size}
        elif kind == "tag":
            name, value = rest
            if value is None:
                self.inodes[number].xattrs.pop(name, None)
            else:
                self.inodes[number].xattrs[name] = value
        elif kind == "write":
            block, data = rest
            if block * BLOCK_BYTES < self.inodes[number].size:
                self.inodes[number].blocks[block] = data

    def copy(self) -> Tree:
        other = Tree()
        other.inodes = {
            n: Inode(i.id, i.mode, i.uid, i.gid, i.size, i.mtime, dict(i.xattrs), dict(i.names), dict(i.blocks))
            for n, i in self.inodes.items()
        }
        other.last_number = self.last_number
        return other

    def reachable(self, root: int = 0) -> dict[int, list[tuple[int, bytes]]]:
        """Return the links, as pairs of parent and name, of every inode below the directory ``root``."""
        links: dict[int, list[tuple[int, bytes]]] = {}
        todo = [root]
        while todo:
            directory = todo.pop()
            for name, number in self.inodes[directory].names.items():
                links.setdefault(number, []).append((directory, name))
                if S_ISDIR(self.inodes[number].mode):
                    todo.append(number)
        return links


class Disk:
    """The contents of a node's replicated directory, both in the page cache and on stable storage."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.tree = Tree()
        self.durable = Tree()
        """The tree that is certain to survive a power loss."""
        self.journal: list[tuple[int, tuple[Any, ...]]] = []
        self.sequence = 0
        self.writeback_count = 0
        """How many times stable storage has changed."""
        self.full = False
        """Whether the disk has no free space."""
        self.failing = False
        """Whether writeback fails."""
        self.sync_seconds = 0.0
        """How long a sync takes. Zero selects a random duration."""
        self.read_seconds = 0.0
        """The same for a read in the background."""

    def apply(self, *op: Any) -> None:
        self.sequence += 1
        self.journal.append((self.sequence, op))
        self.tree.apply(op)

    def restore_backup(self, is_original: bool) -> None:
        """Create the files of a fixed backup.

        If ``is_original`` is true, the files have their object IDs. Otherwise they have none, and some have been
        modified.
        """
        rng = self.rng
        for number, (directory, name) in enumerate(((0, b"old"), (3, b"a"), (3, b"b"), (0, b"c"), (0, b"d")), 3):
            inode = Inode(
                bytes([0, 0, 0, 0, 1, number]) + bytes(10), S_IFREG | 0o644, size=(number - 3) * BLOCK_BYTES, mtime=5
            )
            inode.blocks = {block: bytes([number, block, 1, 1]) for block in range(number - 3)}
            if number == 3:
                inode.mode = S_IFDIR | 0o755
            elif not is_original and rng.random() < 0.3:
                inode.mtime += rng.randrange(2)
                inode.blocks[0] = bytes([number, 0, 2, 2])
            inode.id = inode.id if is_original else b""
            self.apply("make", number, inode)
            self.apply("names", 0, [(directory, name, number)])
        self.write_back(self.sequence)

    def write_back(self, until: int, only_inode: int | None = None) -> None:
        """Make all operations up to the sequence number ``until`` durable.

        If ``only_inode`` is given, the data of all other files stays unsynced.
        """
        self.writeback_count += 1
        remaining: list[tuple[int, tuple[Any, ...]]] = []
        for number, op in self.journal:
            if number > until or (only_inode is not None and op[0] == "write" and op[1] != only_inode):
                remaining.append((number, op))
                continue
            self.durable.apply(op)
            if op[0] == "set" and "size" in op[2]:  # Truncated data must not reappear.
                blocks = op[2]["size"] // BLOCK_BYTES
                remaining = [
                    o for o in remaining if not (o[1][0] == "write" and o[1][1] == op[1] and o[1][2] >= blocks)
                ]
        self.journal = remaining

    def lose_power(self) -> None:
        self.writeback_count += 1
        self.sequence += 1
        until = self.rng.randint(0, len(self.journal))
        for position, (_, op) in enumerate(self.journal):
            if self.rng.random() < 0.5 if op[0] == "write" else position < until:
                self.durable.apply(op)
        self.journal.clear()
        self.tree = self.durable.copy()


class FakeObjectStore:
    """One process's handle on a :class:`Disk`.

    It implements :class:`hasys.directories.protocol.storage_interfaces.ObjectStore`.
    """

    def __init__(self, disk: Disk, later: Callable[[float, Callable[[], None]], None]) -> None:
        """Open ``disk``. The function ``later`` runs a callback after a delay in seconds, unless the process has
        ended.
        """
        self.disk = disk
        self._later = later
        self._open_objects: dict[ObjectId, list[int]] = {}
        self._locations: dict[ObjectId, tuple[ObjectId, bytes]] = {}

    # ---- Lookup

    def _inode_number(self, id: ObjectId) -> int:
        if id in (ROOT, STAGING):
            return int(id == STAGING)
        if id not in self._open_objects:
            raise ApplyError(f"{id.hex()} is not found")
        return self._open_objects[id][0]

    def _get_inode(self, id: ObjectId) -> Inode:
        return self.disk.tree.inodes[self._inode_number(id)]

    def _names(self, directory: ObjectId) -> dict[bytes, int]:
        inode = self._get_inode(directory)
        if not S_ISDIR(inode.mode):
            raise ApplyError("no directory")
        return inode.names

    def locate(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        if parent not in self._open_objects and id in self._open_objects:
            location = self.location(id)
            if location is not None and (location.parent, location.name) == (parent, name):
                return self._add_reference(id, self._inode_number(id))  # A real store keeps the parent addressable.
        number = self._names(parent).get(name)
        if number is None:
            raise ApplyError(f"{id.hex()} is not there")
        if self.disk.tree.inodes[number].id != id:
            raise IdMismatchError(f"{id.hex()} is not there")
        self._locations[id] = parent, name
        return self._add_reference(id, number)

    def retain(self, id: ObjectId) -> bool:
        try:
            if (location := self.location(id)) is not None:
                self.locate(id, location.parent, location.name)
        except ApplyError:  # A real store knows no directory that is not located.
            return False
        return location is not None

    def _add_reference(self, id: ObjectId, number: int) -> None:
        reference = self._open_objects.setdefault(id, [number, 0])
        assert reference[0] == number, f"two objects have the same id: {id.hex()}"
        reference[1] += 1

    def forget(self, id: ObjectId) -> None:
        reference = self._open_objects[id]
        reference[1] -= 1
        if not reference[1]:
            del self._open_objects[id]

    def location(self, id: ObjectId) -> Location | None:
        inodes, reference = self.disk.tree.inodes, self._open_objects.get(id)
        if id == ROOT:
            return None
        backed_up = {2, *self.disk.tree.reachable(2)}  # These inodes are no longer part of the replica.
        locations = [
            (directory.id, name)
            for directory_number, directory in inodes.items()
            if directory_number not in backed_up
            for name, number in directory.names.items()
            if (number == reference[0] if reference else inodes[number].id == id and S_ISDIR(inodes[number].mode))
        ]
        if not locations:
            return None
        last_location = self._locations.get(id)
        return Location(*(last_location if last_location in locations else locations[0]), len(locations))

    # ---- Reading

    def _entry(self, name: bytes, number: int, depth: DigestDepth = DigestDepth.NONE) -> DirEntry:
        inode = self.disk.tree.inodes[number]
        if not inode.id:  # The file was restored from a backup.
            self.disk.apply("set", number, {"id": object_ids.preexisting_id(self.disk.rng.randbytes(11))})
        links = 1
        if not S_ISDIR(inode.mode):
            links = sum(n == number for i in self.disk.tree.inodes.values() for n in i.names.values())
        data = (
            _read_bytes(inode, 0, inode.size)
            if depth == DigestDepth.DATA and inode.size <= storage_interfaces.SMALL_FILE_BYTES
            else b""
        )
        return DirEntry(
            name, inode.id, inode.mode, links, inode.size, digest(_object_state(inode), data) if depth else b""
        )

    def entry(self, directory: ObjectId, name: bytes) -> DirEntry | None:
        number = self._names(directory).get(name)
        return None if number is None else self._entry(name, number)

    def inode_number(self, directory: ObjectId, name: bytes) -> int:
        number = self._names(directory).get(name)
        if number is None:
            raise ApplyError("no such file")
        return number

    def list_names(self, directory: ObjectId, directories_only: bool = False) -> Sequence[bytes]:
        inodes, children = self.disk.tree.inodes, self._names(directory)
        return [name for name, number in children.items() if not directories_only or S_ISDIR(inodes[number].mode)]

    def is_deleted(self, id: ObjectId) -> bool:
        return id in self._open_objects and self.location(id) is None

    def estimate_name_count(self, directory: ObjectId) -> int:
        return 2 * len(self._names(directory))

    def existing_names(self, directory: ObjectId, names: Iterable[bytes]) -> Sequence[bytes]:
        children = self._names(directory)
        return [name for name in names if name in children]

    def entries(
        self,
        directory: ObjectId,
        names: Iterable[bytes] | None = None,
        depth: DigestDepth = DigestDepth.NONE,
        adoptable: Mapping[bytes, tuple[ObjectId, bytes]] = MappingProxyType({}),
    ) -> Sequence[DirEntry]:
        children = self._names(directory)
        for name, (id, expected_digest) in adoptable.items():
            inode = self.disk.tree.inodes.get(children.get(name, -1))
            if inode is not None and not inode.id and expected_digest == digest(_object_state(inode)):
                self.disk.apply("set", children[name], {"id": id})
        return [
            self._entry(name, children[name], depth)
            for name in (children if names is None else names)
            if name in children
        ]

    def foreign_names(self, directory: ObjectId, names: Iterable[bytes]) -> Collection[bytes]:
        inodes, children = self.disk.tree.inodes, self._names(directory)
        present = ((name, inodes[children[name]]) for name in names if name in children)
        return {name for name, inode in present if not inode.id and (inode.size or inode.names)}

    def contains_excluded(self, directory: ObjectId, name: bytes) -> bool:
        return False  # The simulated directories have no exclusions.

    def is_empty(self) -> bool:
        return not self._names(ROOT) and not self._names(STAGING)

    def get_state(self, id: ObjectId) -> ObjectState:
        return _object_state(self._get_inode(id))

    def seek_data(self, id: ObjectId, offset: int) -> int:
        inode = self._get_inode(id)
        data_offsets = (
            block * BLOCK_BYTES
            for block, data in inode.blocks.items()
            if data != HOLE and block * BLOCK_BYTES >= offset
        )
        return min(data_offsets, default=max(offset, inode.size))

    def read_data_ahead(self, id: ObjectId, ranges: Sequence[tuple[int, int]], on_done: Callable[[], None]) -> None:
        self._after_read(on_done)

    def read_layout_ahead(
        self, id: ObjectId, ranges: Sequence[tuple[int, int]], blocks: int, on_done: Callable[[], None]
    ) -> None:
        self._after_read(on_done)

    def read_entries_ahead(
        self, directory: ObjectId, names: Sequence[bytes], with_data: bool, on_done: Callable[[], None]
    ) -> None:
        self._after_read(on_done)

    def list_ahead(
        self, directory: ObjectId, directories_only: bool, on_done: Callable[[list[bytes] | None], None]
    ) -> None:
        """Return the names that the directory has now, at a time when they may be outdated."""
        try:
            names = sorted(self.list_names(directory, directories_only))
        except ApplyError:
            return on_done(None)
        return self._after_read(lambda: on_done(names))

    def fingerprint_entries(
        self, directory: ObjectId, names: Sequence[bytes], on_done: Callable[[Fingerprints | None], None]
    ) -> None:
        """Read the entries at some later time, and report them even later."""

        def read() -> None:
            try:
                children = self._names(directory)
            except ApplyError:
                return on_done(None)
            result = [self._fingerprint(name, children.get(name)) for name in names]
            return self._after_read(lambda: on_done(result))

        self._after_read(read)

    def _fingerprint(self, name: bytes, number: int | None) -> tuple[ObjectId, bytes]:
        if number is not None and self.disk.tree.inodes[number].id:
            entry = self._entry(name, number, DigestDepth.ATTRIBUTES)
            if entry.links == 1:
                return entry.id, blake2b(entry.digest + entry.id + name, digest_size=FINGERPRINT_BYTES).digest()
        return b"", bytes(FINGERPRINT_BYTES)

    def _after_read(self, on_done: Callable[[], None]) -> None:
        self._later(self.disk.read_seconds or self.disk.rng.choice((0.0001, 0.001, 0.02)), on_done)

    def read_small_file(self, directory: ObjectId, entry: DirEntry) -> tuple[ObjectState, bytes] | None:
        number = self._names(directory).get(entry.name, -1)
        inode = self.disk.tree.inodes.get(number)
        if (
            inode is None
            or inode.id != entry.id
            or not S_ISREG(inode.mode)
            or inode.size > storage_interfaces.SMALL_FILE_BYTES
        ):
            return None
        return _object_state(inode), _read_bytes(inode, 0, inode.size)

    def create_file(self, parent: ObjectId, name: bytes, state: ObjectState, data: bytes) -> bool:
        if name in self._names(parent):
            return False
        self.apply(creation_change(parent, name, state))
        if data:
            self.apply(Written(state.id, 0, data, state.attributes.mtime or 0))
        self.forget(state.id)
        return True

    def read(self, id: ObjectId, offset: int, size: int) -> bytes:
        return _read_bytes(self._get_inode(id), offset, size)

    def digest(self, id: ObjectId, offset: int, size: int) -> bytes:
        return blake2b(self.read(id, offset, size), digest_size=16).digest()

    # ---- Changes

    def apply(self, change: Change) -> None:
        disk = self.disk
        match change:
            case Created():
                self._create(change)
            case Linked(id, parent, name):
                self._require_unused_name(parent, name)
                disk.apply("names", 0, [(self._inode_number(parent), name, self._inode_number(id))])
            case Removed(parent, name):
                number = self._names(parent).get(name)
                if number is None or disk.tree.inodes[number].names:
                    raise ApplyError("not there, or not empty")
                disk.apply("names", 0, [(self._inode_number(parent), name, None)])
            case Renamed():
                self._rename(change)
            case Written(id, offset, data, mtime):
                self._write(id, offset, bytes(data), mtime)
            case Allocated(id, mode, offset, length, mtime):
                number, inode = self._inode_number(id), self._get_inode(id)
                if mode == PUNCH_HOLE:
                    for position in range(offset, min(offset + length, inode.size), BLOCK_BYTES):
                        disk.apply("write", number, position // BLOCK_BYTES, HOLE)
                elif disk.full:
                    raise NoSpaceError("no space left")
                size = inode.size if mode == PUNCH_HOLE else max(inode.size, offset + length)
                disk.apply("set", number, {"mtime": mtime, "size": size})
            case AttributesChanged(id, a):
                values = {"uid": a.uid, "gid": a.gid, "mtime": a.mtime, "size": a.size}
                if a.mode is not None:
                    values["mode"] = S_IFMT(self._get_inode(id).mode) | a.mode
                disk.apply(
                    "set", self._inode_number(id), {name: value for name, value in values.items() if value is not None}
                )
            case XattrChanged(id, name, value):
                disk.apply("tag", self._inode_number(id), name, value)

    def _require_unused_name(self, parent: ObjectId, name: bytes) -> None:
        if name in self._names(parent):
            raise ApplyError("something else has this name")

    def _create(self, change: Created) -> None:
        self._require_unused_name(change.parent, change.name)
        if self.disk.full:
            raise NoSpaceError("no space left")
        number = max(self.disk.tree.last_number, self.disk.durable.last_number) + 1
        inode = Inode(change.id, change.mode, change.uid, change.gid, 0, change.mtime, dict(change.xattrs))
        self.disk.apply("make", number, inode)
        self.disk.apply("names", 0, [(self._inode_number(change.parent), change.name, number)])
        self._add_reference(change.id, number)
        self._locations[change.id] = change.parent, change.name

    def _rename(self, change: Renamed) -> None:
        tree = self.disk.tree
        source, target = self._inode_number(change.parent), self._inode_number(change.to)
        moved, replaced = self._names(change.parent).get(change.name), self._names(change.to).get(change.new)
        if (
            moved is None
            or (change.exchange and replaced is None)
            or (replaced is not None and not change.exchange and tree.inodes[replaced].names)
        ):
            raise ApplyError("nothing to rename, or something in the way")
        moved_subtree = {moved, *tree.reachable(moved)} if S_ISDIR(tree.inodes[moved].mode) else set()
        exchanged_subtree = (
            {replaced, *tree.reachable(replaced)} if change.exchange and S_ISDIR(tree.inodes[replaced].mode) else set()
        )
        if target in moved_subtree or source in exchanged_subtree:
            raise ApplyError("a directory cannot go into itself")
        if (
            replaced is not None
            and not change.exchange
            and S_ISDIR(tree.inodes[replaced].mode) != S_ISDIR(tree.inodes[moved].mode)
        ):
            raise ApplyError("a directory and something else")
        if replaced == moved:
            return  # rename(2) does nothing for two links to the same object.
        self.disk.apply(
            "names", 0, [(source, change.name, replaced if change.exchange else None), (target, change.new, moved)]
        )

    def _write(self, id: ObjectId, offset: int, data: bytes, mtime: int) -> None:
        number, inode, end = self._inode_number(id), self._get_inode(id), offset + len(data)
        if end > inode.size and self.disk.full:
            raise NoSpaceError("no space left")
        self.disk.apply("set", number, {"mtime": mtime} | ({"size": end} if end > inode.size else {}))
        for position in range(0, len(data), BLOCK_BYTES):
            self.disk.apply(
                "write", number, (offset + position) // BLOCK_BYTES, data[position : position + BLOCK_BYTES]
            )

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        tree, used = self.disk.tree, {number for number, _ in self._open_objects.values()}
        staged = {name: tree.inodes[1].names[name] for name in names if name in tree.inodes[1].names}
        discarded = [name for name, number in staged.items() if not used & {number, *self._descendants(number)}]
        self.disk.apply("names", 0, [(1, name, None) for name in discarded])
        return discarded

    def _descendants(self, number: int) -> Iterable[int]:
        return self.disk.tree.reachable(number) if S_ISDIR(self.disk.tree.inodes[number].mode) else ()

    def clear_staging(self, backup_label: str, original_paths: Mapping[bytes, bytes]) -> Sequence[str]:
        names = self.disk.tree.inodes[1].names
        backups = [(2, backup_label.encode() + b"/%d" % n, n) for n in names.values()] if backup_label else []
        self.disk.apply("names", 0, [(1, name, None) for name in names] + backups)
        return [backup_label] if backups else []

    def has_backup(self, directory: str) -> bool:
        return any(name.startswith(directory.encode() + b"/") for name in self.disk.tree.inodes[2].names)

    # ---- Stable storage

    def fsync_blocking(self, id: ObjectId) -> None:
        self.disk.write_back(self.disk.sequence, self._inode_number(id))

    def sync(self, on_done: Callable[[str], None]) -> None:
        self._sync(None, on_done)

    def fsync(self, id: ObjectId, data_only: bool, on_done: Callable[[str], None]) -> None:
        self._sync(self._inode_number(id), on_done)

    def _sync(self, only_inode: int | None, on_done: Callable[[str], None]) -> None:
        until, disk = disk_sequence(self.disk), self.disk

        def done() -> None:
            if disk.failing:
                return on_done("the disk failed")
            disk.write_back(until, only_inode)
            return on_done("")

        self._later(disk.sync_seconds or disk.rng.choice((0.001, 0.01, 0.3)), done)


def _object_state(inode: Inode) -> ObjectState:
    size = inode.size if S_ISREG(inode.mode) else None
    attributes = Attributes(inode.mode & 0o7777, inode.uid, inode.gid, size, 0, inode.mtime)
    return ObjectState(inode.id, inode.mode, attributes, xattrs=tuple(sorted(inode.xattrs.items())))


def _read_bytes(inode: Inode, offset: int, size: int) -> bytes:
    end = min(offset + size, inode.size)
    return b"".join(inode.blocks.get(position // BLOCK_BYTES, HOLE) for position in range(offset, end, BLOCK_BYTES))


def disk_sequence(disk: Disk) -> int:
    return disk.sequence


def cells(tree: Tree) -> dict[tuple[Any, ...], Any]:
    """Return the visible state of the tree as independent cells: one per name, block and attribute."""
    state: dict[tuple[Any, ...], Any] = {}
    numbers: dict[ObjectId, int] = {}
    for number in (0, *tree.reachable()):
        inode = tree.inodes[number]
        assert numbers.setdefault(inode.id, number) == number, f"two files that were one: {inode.id.hex()}"
        if S_ISDIR(inode.mode):
            for name, child in inode.names.items():
                state["name", inode.id, name] = tree.inodes[child].id
        elif S_ISREG(inode.mode):
            state["size", inode.id] = inode.size
            state["mtime", inode.id] = inode.mtime
            for block in range(inode.size // BLOCK_BYTES):
                state["block", inode.id, block] = inode.blocks.get(block, HOLE)
        state["mode", inode.id] = (inode.mode, inode.uid, inode.gid)
        state["tags", inode.id] = tuple(sorted(inode.xattrs.items()))
    return state


__all__ = [
    "BACKUP_DIRECTORY",
    "BLOCK_BYTES",
    "HOLE",
    "PUNCH_HOLE",
    "S_IFREG",
    "Disk",
    "FakeObjectStore",
    "Inode",
    "Iterable",
    "Tree",
    "cells",
]
