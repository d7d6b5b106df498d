"""A file system that may lose power: what was not written back is gone then, in any subset that a journal allows.

Names and attributes come back as they were at some moment since the last sync, bytes of files in any mixture. Bytes are
counted in blocks, and each write has content that no other one has.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from hashlib import blake2b
from stat import S_IFDIR, S_IFMT, S_IFREG, S_ISDIR, S_ISREG
from types import MappingProxyType
from typing import Any

from hasys.replication import ids, port
from hasys.replication.changes import (
    ASIDE,
    ROOT,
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
from hasys.replication.states import digest, making

BLOCK = 4
HOLE = bytes(BLOCK)
PUNCH = 3
"""FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE"""
KEPT = bytes(15) + b"\2"


@dataclass(slots=True)
class Inode:
    id: Id
    mode: int
    uid: int = 0
    gid: int = 0
    size: int = 0
    mtime: int = 0
    tags: dict[bytes, bytes] = field(default_factory=dict)
    names: dict[bytes, int] = field(default_factory=dict)
    blocks: dict[int, bytes] = field(default_factory=dict)


class Tree:
    """Inodes by their numbers, and the few things that can happen to them."""

    def __init__(self) -> None:
        self.inodes = {n: Inode(id, S_IFDIR | 0o755) for n, id in enumerate((ROOT, ASIDE, KEPT))}
        self.last = 2

    def do(self, op: tuple[Any, ...]) -> None:
        kind, number, *rest = op
        if kind == "make":
            self.inodes[number] = deepcopy(rest[0])
            self.last = max(self.last, number)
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
                inode.blocks = {b: data for b, data in inode.blocks.items() if b * BLOCK < inode.size}
        elif kind == "tag":
            name, value = rest
            if value is None:
                self.inodes[number].tags.pop(name, None)
            else:
                self.inodes[number].tags[name] = value
        elif kind == "write":
            block, data = rest
            if block * BLOCK < self.inodes[number].size:
                self.inodes[number].blocks[block] = data

    def copy(self) -> Tree:
        other = Tree()
        other.inodes = {
            n: Inode(i.id, i.mode, i.uid, i.gid, i.size, i.mtime, dict(i.tags), dict(i.names), dict(i.blocks))
            for n, i in self.inodes.items()
        }
        other.last = self.last
        return other

    def reachable(self, top: int = 0) -> dict[int, list[tuple[int, bytes]]]:
        """The names of each inode below a directory."""
        found: dict[int, list[tuple[int, bytes]]] = {}
        todo = [top]
        while todo:
            directory = todo.pop()
            for name, number in self.inodes[directory].names.items():
                found.setdefault(number, []).append((directory, name))
                if S_ISDIR(self.inodes[number].mode):
                    todo.append(number)
        return found


class Disk:
    """What a node's directory is, in memory and on the medium."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.tree = Tree()
        self.safe = Tree()
        """What a power cut leaves for sure."""
        self.journal: list[tuple[int, tuple[Any, ...]]] = []
        self.number = 0
        self.backs = 0
        """How often the medium has changed."""
        self.full = False
        """Nothing new fits."""
        self.failing = False
        """Writing back fails."""
        self.slow = 0.0
        """Seconds that it takes."""

    def do(self, *op: Any) -> None:
        self.number += 1
        self.journal.append((self.number, op))
        self.tree.do(op)

    def restore(self, mine: bool) -> None:
        """Files of one backup, some of which are others by now. ``mine``: this disk has them with their ids."""
        rng = self.rng
        for number, (directory, name) in enumerate(((0, b"old"), (3, b"a"), (3, b"b"), (0, b"c"), (0, b"d")), 3):
            inode = Inode(
                bytes([0, 0, 0, 0, 1, number]) + bytes(10), S_IFREG | 0o644, size=(number - 3) * BLOCK, mtime=5
            )
            inode.blocks = {block: bytes([number, block, 1, 1]) for block in range(number - 3)}
            if number == 3:
                inode.mode = S_IFDIR | 0o755
            elif not mine and rng.random() < 0.3:
                inode.mtime += rng.randrange(2)
                inode.blocks[0] = bytes([number, 0, 2, 2])
            inode.id = inode.id if mine else b""
            self.do("make", number, inode)
            self.do("names", 0, [(directory, name, number)])
        self.write_back(self.number)

    def write_back(self, until: int, only: int | None = None) -> None:
        """All that happened until then; or all but the bytes of other files."""
        self.backs += 1
        left: list[tuple[int, tuple[Any, ...]]] = []
        for number, op in self.journal:
            if number > until or (only is not None and op[0] == "write" and op[1] != only):
                left.append((number, op))
                continue
            self.safe.do(op)
            if op[0] == "set" and "size" in op[2]:  # what was cut off does not come back
                blocks = op[2]["size"] // BLOCK
                left = [o for o in left if not (o[1][0] == "write" and o[1][1] == op[1] and o[1][2] >= blocks)]
        self.journal = left

    def lose_power(self) -> None:
        self.backs += 1
        self.number += 1
        until = self.rng.randint(0, len(self.journal))
        for at, (_, op) in enumerate(self.journal):
            if self.rng.random() < 0.5 if op[0] == "write" else at < until:
                self.safe.do(op)
        self.journal.clear()
        self.tree = self.safe.copy()


class Objects:
    """A disk as one process has it open: see :class:`hasys.replication.port.Objects`."""

    def __init__(self, disk: Disk, later: Callable[[float, Callable[[], None]], None]) -> None:
        """``later``: call back after some seconds, unless the process ended."""
        self.disk = disk
        self._later = later
        self._found: dict[Id, list[int]] = {}
        self._places: dict[Id, tuple[Id, bytes]] = {}

    # ---- what is found ----

    def _inode(self, id: Id) -> int:
        if id in (ROOT, ASIDE):
            return int(id == ASIDE)
        if id not in self._found:
            raise Cannot(f"{id.hex()} is not found")
        return self._found[id][0]

    def _get(self, id: Id) -> Inode:
        return self.disk.tree.inodes[self._inode(id)]

    def _names(self, directory: Id) -> dict[bytes, int]:
        inode = self._get(directory)
        if not S_ISDIR(inode.mode):
            raise Cannot("no directory")
        return inode.names

    def locate(self, id: Id, parent: Id, name: bytes) -> None:
        number = self._names(parent).get(name)
        if number is None:
            raise Cannot(f"{id.hex()} is not there")
        if self.disk.tree.inodes[number].id != id:
            raise Mismatch(f"{id.hex()} is not there")
        self._find(id, number)
        self._places[id] = parent, name

    def _find(self, id: Id, number: int) -> None:
        known = self._found.setdefault(id, [number, 0])
        assert known[0] == number, f"two objects have the same id: {id.hex()}"
        known[1] += 1

    def forget(self, id: Id) -> None:
        known = self._found[id]
        known[1] -= 1
        if not known[1]:
            del self._found[id]

    def place(self, id: Id) -> Place | None:
        inodes, found = self.disk.tree.inodes, self._found.get(id)
        if id == ROOT:
            return None
        kept = {2, *self.disk.tree.reachable(2)}  # these have left the replica
        places = [
            (directory.id, name)
            for at, directory in inodes.items()
            if at not in kept
            for name, number in directory.names.items()
            if (number == found[0] if found else inodes[number].id == id and S_ISDIR(inodes[number].mode))
        ]
        if not places:
            return None
        known = self._places.get(id)
        return Place(*(known if known in places else places[0]), len(places))

    # ---- what it is ----

    def _entry(self, name: bytes, number: int, depth: Depth = Depth.NOTHING) -> Entry:
        inode = self.disk.tree.inodes[number]
        if not inode.id:  # restored from a backup
            self.disk.do("set", number, {"id": ids.found(self.disk.rng.randbytes(11))})
        links = 1
        if not S_ISDIR(inode.mode):
            links = sum(n == number for i in self.disk.tree.inodes.values() for n in i.names.values())
        data = _bytes(inode, 0, inode.size) if depth == Depth.BYTES and inode.size <= port.SMALL else b""
        return Entry(name, inode.id, inode.mode, links, inode.size, digest(_present(inode), data) if depth else b"")

    def entry(self, directory: Id, name: bytes) -> Entry | None:
        number = self._names(directory).get(name)
        return None if number is None else self._entry(name, number)

    def names(self, directory: Id, folders: bool = False) -> Sequence[bytes]:
        inodes, found = self.disk.tree.inodes, self._names(directory)
        return [name for name, number in found.items() if not folders or S_ISDIR(inodes[number].mode)]

    def entries(
        self,
        directory: Id,
        names: Iterable[bytes] | None = None,
        depth: Depth = Depth.NOTHING,
        known: Mapping[bytes, tuple[Id, bytes]] = MappingProxyType({}),
    ) -> Sequence[Entry]:
        found = self._names(directory)
        for name, (id, sum) in known.items():
            inode = self.disk.tree.inodes.get(found.get(name, -1))
            if inode is not None and not inode.id and sum == digest(_present(inode)):
                self.disk.do("set", found[name], {"id": id})
        return [self._entry(name, found[name], depth) for name in (found if names is None else names) if name in found]

    def unmarked(self, directory: Id, names: Iterable[bytes]) -> Collection[bytes]:
        inodes, found = self.disk.tree.inodes, self._names(directory)
        there = ((name, inodes[found[name]]) for name in names if name in found)
        return {name for name, inode in there if not inode.id and (inode.size or inode.names)}

    def is_empty(self) -> bool:
        return not self._names(ROOT) and not self._names(ASIDE)

    def present(self, id: Id) -> Present:
        return _present(self._get(id))

    def next_bytes(self, id: Id, offset: int) -> int:
        inode = self._get(id)
        there = (at * BLOCK for at, data in inode.blocks.items() if data != HOLE and at * BLOCK >= offset)
        return min(there, default=max(offset, inode.size))

    def expect(self, directory: Id, names: Iterable[bytes]) -> None:
        """Everything is in memory."""

    def small(self, directory: Id, entry: Entry) -> tuple[Present, bytes] | None:
        number = self._names(directory).get(entry.name, -1)
        inode = self.disk.tree.inodes.get(number)
        if inode is None or inode.id != entry.id or not S_ISREG(inode.mode) or inode.size > port.SMALL:
            return None
        return _present(inode), _bytes(inode, 0, inode.size)

    def put(self, parent: Id, name: bytes, present: Present, data: bytes) -> bool:
        if name in self._names(parent):
            return False
        self.apply(making(parent, name, present))
        if data:
            self.apply(Written(present.id, 0, data, present.attributes.mtime or 0))
        self.forget(present.id)
        return True

    def read(self, id: Id, offset: int, size: int) -> bytes:
        return _bytes(self._get(id), offset, size)

    def digest(self, id: Id, offset: int, size: int) -> bytes:
        return blake2b(self.read(id, offset, size), digest_size=16).digest()

    # ---- changes ----

    def apply(self, change: Change) -> None:
        disk = self.disk
        match change:
            case Made():
                self._make(change)
            case Linked(id, parent, name):
                self._free(parent, name)
                disk.do("names", 0, [(self._inode(parent), name, self._inode(id))])
            case Removed(parent, name):
                number = self._names(parent).get(name)
                if number is None or disk.tree.inodes[number].names:
                    raise Cannot("not there, or not empty")
                disk.do("names", 0, [(self._inode(parent), name, None)])
            case Renamed():
                self._rename(change)
            case Written(id, offset, data, mtime):
                self._write(id, offset, bytes(data), mtime)
            case Allocated(id, mode, offset, length, mtime):
                number, inode = self._inode(id), self._get(id)
                if mode == PUNCH:
                    for at in range(offset, min(offset + length, inode.size), BLOCK):
                        disk.do("write", number, at // BLOCK, HOLE)
                elif disk.full:
                    raise NoRoom("no space left")
                size = inode.size if mode == PUNCH else max(inode.size, offset + length)
                disk.do("set", number, {"mtime": mtime, "size": size})
            case Changed(id, a):
                wanted = {"uid": a.uid, "gid": a.gid, "mtime": a.mtime, "size": a.size}
                if a.mode is not None:
                    wanted["mode"] = S_IFMT(self._get(id).mode) | a.mode
                disk.do("set", self._inode(id), {name: value for name, value in wanted.items() if value is not None})
            case Tagged(id, name, value):
                disk.do("tag", self._inode(id), name, value)

    def _free(self, parent: Id, name: bytes) -> None:
        if name in self._names(parent):
            raise Cannot("something else has this name")

    def _make(self, made: Made) -> None:
        self._free(made.parent, made.name)
        if self.disk.full:
            raise NoRoom("no space left")
        number = max(self.disk.tree.last, self.disk.safe.last) + 1
        inode = Inode(made.id, made.mode, made.uid, made.gid, 0, made.mtime, dict(made.tags))
        self.disk.do("make", number, inode)
        self.disk.do("names", 0, [(self._inode(made.parent), made.name, number)])
        self._find(made.id, number)
        self._places[made.id] = made.parent, made.name

    def _rename(self, change: Renamed) -> None:
        tree = self.disk.tree
        source, target = self._inode(change.parent), self._inode(change.to)
        moved, over = self._names(change.parent).get(change.name), self._names(change.to).get(change.new)
        if (
            moved is None
            or (change.exchange and over is None)
            or (over is not None and not change.exchange and tree.inodes[over].names)
        ):
            raise Cannot("nothing to rename, or something in the way")
        below = {moved, *tree.reachable(moved)} if S_ISDIR(tree.inodes[moved].mode) else set()
        beside = {over, *tree.reachable(over)} if change.exchange and S_ISDIR(tree.inodes[over].mode) else set()
        if target in below or source in beside:
            raise Cannot("a directory cannot go into itself")
        if (
            over is not None
            and not change.exchange
            and S_ISDIR(tree.inodes[over].mode) != S_ISDIR(tree.inodes[moved].mode)
        ):
            raise Cannot("a directory and something else")
        if over == moved:
            return  # two names of one object: rename(2) does nothing
        self.disk.do(
            "names", 0, [(source, change.name, over if change.exchange else None), (target, change.new, moved)]
        )

    def _write(self, id: Id, offset: int, data: bytes, mtime: int) -> None:
        number, inode, end = self._inode(id), self._get(id), offset + len(data)
        if end > inode.size and self.disk.full:
            raise NoRoom("no space left")
        self.disk.do("set", number, {"mtime": mtime} | ({"size": end} if end > inode.size else {}))
        for at in range(0, len(data), BLOCK):
            self.disk.do("write", number, (offset + at) // BLOCK, data[at : at + BLOCK])

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        tree, used = self.disk.tree, {number for number, _ in self._found.values()}
        there = {name: tree.inodes[1].names[name] for name in names if name in tree.inodes[1].names}
        gone = [name for name, number in there.items() if not used & {number, *self._below(number)}]
        self.disk.do("names", 0, [(1, name, None) for name in gone])
        return gone

    def _below(self, number: int) -> Iterable[int]:
        return self.disk.tree.reachable(number) if S_ISDIR(self.disk.tree.inodes[number].mode) else ()

    def clear_aside(self, keep: str, places: Mapping[bytes, bytes]) -> Sequence[str]:
        names = self.disk.tree.inodes[1].names
        kept = [(2, keep.encode() + b"/%d" % n, n) for n in names.values()] if keep else []
        self.disk.do("names", 0, [(1, name, None) for name in names] + kept)
        return [keep] if kept else []

    def is_kept(self, directory: str) -> bool:
        return any(name.startswith(directory.encode() + b"/") for name in self.disk.tree.inodes[2].names)

    # ---- the medium ----

    def sync_now(self, id: Id) -> None:
        self.disk.write_back(self.disk.number, self._inode(id))

    def sync(self, then: Callable[[str], None]) -> None:
        self._sync(None, then)

    def sync_one(self, id: Id, data_only: bool, then: Callable[[str], None]) -> None:
        self._sync(self._inode(id), then)

    def _sync(self, only: int | None, then: Callable[[str], None]) -> None:
        until, disk = disk_number(self.disk), self.disk

        def done() -> None:
            if disk.failing:
                return then("the disk failed")
            disk.write_back(until, only)
            return then("")

        self._later(disk.slow or disk.rng.choice((0.001, 0.01, 0.3)), done)


def _present(i: Inode) -> Present:
    size = i.size if S_ISREG(i.mode) else None
    attributes = Attributes(i.mode & 0o7777, i.uid, i.gid, size, 0, i.mtime)
    return Present(i.id, i.mode, attributes, tags=tuple(sorted(i.tags.items())))


def _bytes(inode: Inode, offset: int, size: int) -> bytes:
    end = min(offset + size, inode.size)
    return b"".join(inode.blocks.get(at // BLOCK, HOLE) for at in range(offset, end, BLOCK))


def disk_number(disk: Disk) -> int:
    return disk.number


def cells(tree: Tree) -> dict[tuple[Any, ...], Any]:
    """All that can be seen in a directory, each piece by itself."""
    found: dict[tuple[Any, ...], Any] = {}
    numbers: dict[Id, int] = {}
    for number in (0, *tree.reachable()):
        inode = tree.inodes[number]
        assert numbers.setdefault(inode.id, number) == number, f"two files that were one: {inode.id.hex()}"
        if S_ISDIR(inode.mode):
            for name, child in inode.names.items():
                found["name", inode.id, name] = tree.inodes[child].id
        elif S_ISREG(inode.mode):
            found["size", inode.id] = inode.size
            found["mtime", inode.id] = inode.mtime
            for block in range(inode.size // BLOCK):
                found["block", inode.id, block] = inode.blocks.get(block, HOLE)
        found["mode", inode.id] = (inode.mode, inode.uid, inode.gid)
        found["tags", inode.id] = tuple(sorted(inode.tags.items()))
    return found


__all__ = ["BLOCK", "HOLE", "KEPT", "PUNCH", "S_IFREG", "Disk", "Inode", "Iterable", "Objects", "Tree", "cells"]
