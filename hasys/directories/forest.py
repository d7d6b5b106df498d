"""All directories of a group as one tree: its root lies on no disk, and has them as its entries.

So one set, one order and one list count for all of them, and a directory more is one entry more.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from hashlib import blake2b
from types import MappingProxyType

from hasys.directories.disk import Disk
from hasys.replication.changes import ASIDE, ROOT, Attributes, Change, Id, Linked, Made, Removed, Renamed
from hasys.replication.port import Cannot, Depth, Entry, Place, Present
from hasys.replication.states import digest

_DIRECTORY = stat.S_IFDIR | 0o755


def root_id(name: str) -> Id:
    """Of the directory that an object of this name stands for: the same on every node, and older than every list."""
    return bytes(4) + b"\2" + blake2b(name.encode(), digest_size=11).digest()


class Forest:
    """The port :class:`hasys.replication.port.Objects`, over one disk for each directory."""

    def __init__(self, disks: Mapping[str, Disk], differ: Callable[[], None] = lambda: None) -> None:
        """``differ``: the writer has other directories."""
        self._differ = differ
        self._hidden: set[Id] = set()
        """Directories that the writer, or the manifest, does not have: they stay as they are."""
        self._disks = tuple(disks.values())
        self._roots = {root_id(name): (name.encode(), disk) for name, disk in disks.items()}

    def shown(self, names: Iterable[str]) -> None:
        """The manifest has these. What else is here belongs to no copy that comes from now on."""
        self._hidden = self._roots.keys() - {root_id(name) for name in names}

    # ---- finding ----

    def locate(self, id: Id, parent: Id, name: bytes) -> None:
        """See the port."""
        if parent != ROOT:
            self._holding(parent, name).locate(id, parent, name)
        elif id not in self._roots or self._roots[id][0] != name:
            raise self._lacks(name)
        else:
            self._hidden.discard(id)

    def forget(self, id: Id) -> None:
        """See the port."""
        if id not in self._roots:
            for disk in self._disks:
                disk.forget(id)

    def place(self, id: Id) -> Place | None:
        """See the port."""
        if id == ROOT:
            return None
        return Place(ROOT, self._roots[id][0]) if id in self._roots else self._of(id).place(id)

    def entry(self, directory: Id, name: bytes) -> Entry | None:
        """See the port."""
        if directory == ROOT:
            return next((entry for entry in self.entries(ROOT) if entry.name == name), None)
        return self._holding(directory, name).entry(directory, name)

    def names(self, directory: Id, folders: bool = False) -> Sequence[bytes]:
        """See the port."""
        if directory == ASIDE:
            return [name for disk in self._disks for name in disk.names(ASIDE, folders)]
        if directory == ROOT:
            return [name for id, (name, _) in self._roots.items() if id not in self._hidden]
        return self._of(directory).names(directory, folders)

    def entries(
        self,
        directory: Id,
        names: Iterable[bytes] | None = None,
        depth: Depth = Depth.NOTHING,
        known: Mapping[bytes, tuple[Id, bytes]] = MappingProxyType({}),
    ) -> Sequence[Entry]:
        """See the port."""
        if directory == ASIDE:
            return [entry for disk in self._disks for entry in disk.entries(ASIDE)]
        if directory != ROOT:
            return self._of(directory).entries(directory, names, depth, known)
        wanted = set(self.names(ROOT) if names is None else names)
        return [
            Entry(name, id, _DIRECTORY, digest=digest(disk.present(id)) if depth else b"")
            for id, (name, disk) in self._roots.items()
            if id not in self._hidden and name in wanted
        ]

    def unmarked(self, directory: Id, names: Iterable[bytes]) -> Collection[bytes]:
        """See the port."""
        return () if directory == ROOT else self._of(directory).unmarked(directory, names)

    def is_empty(self) -> bool:
        """See the port."""
        return all(disk.is_empty() for disk in self._disks)

    def present(self, id: Id) -> Present:
        """See the port."""
        if id == ROOT:
            return Present(ROOT, _DIRECTORY, Attributes(0o755, 0, 0, None, 0, 0))
        return self._of(id).present(id)

    # ---- bytes ----

    def read(self, id: Id, offset: int, size: int) -> bytes:
        """See the port."""
        return self._of(id).read(id, offset, size)

    def digest(self, id: Id, offset: int, size: int) -> bytes:
        """See the port."""
        return self._of(id).digest(id, offset, size)

    def next_bytes(self, id: Id, offset: int) -> int:
        """See the port."""
        return self._of(id).next_bytes(id, offset)

    def expect(self, directory: Id, names: Iterable[bytes]) -> None:
        """See the port."""
        if directory != ROOT:
            self._of(directory).expect(directory, names)

    def small(self, directory: Id, entry: Entry) -> tuple[Present, bytes] | None:
        """See the port."""
        return None if directory == ROOT else self._of(directory).small(directory, entry)

    # ---- changing ----

    def put(self, parent: Id, name: bytes, present: Present, data: bytes) -> bool:
        """See the port."""
        return self._of(parent).put(parent, name, present, data)

    def apply(self, change: Change) -> None:
        """See the port."""
        match change:
            case Made(parent, name, id) if parent == ROOT:
                return self.locate(id, parent, name)
            case Renamed(parent, _, to, _, id) if ROOT in (parent, to):
                self._hidden.add(id)
                return self._differ()
            case Renamed(parent, name, to, _):
                disk = self._holding(parent, name) if to == ASIDE or parent != ASIDE else self._of(to)
            case Removed(parent, name):
                disk = self._holding(parent, name)
            case Made(parent) | Linked(_, parent):
                disk = self._of(parent)
            case _:
                disk = self._of(change.id)
        return disk.apply(change)

    def _lacks(self, name: bytes) -> Cannot:
        self._differ()
        return Cannot(f"no directory {ascii(name)[1:]} here: stop the group, then start it")

    def discard(self, names: Iterable[bytes]) -> Collection[bytes]:
        """See the port."""
        wanted = list(names)
        return {name for disk in self._disks for name in disk.discard(wanted)}

    def clear_aside(self, keep: str, places: Mapping[bytes, bytes]) -> Sequence[str]:
        """See the port. Each folder begins with the name of its directory."""
        below = {name: place.partition(b"/")[2] for name, place in places.items()}
        names = [os.fsdecode(name) for name, _ in self._roots.values()]
        for disk in self._disks if keep else ():
            disk.prepare_to_keep()  # no directory is moved unless all of them can be
        return [
            f"{name}/{folder}"
            for name, disk in zip(names, self._disks, strict=True)
            for folder in disk.clear_aside(keep, below)
        ]

    def is_kept(self, directory: str) -> bool:
        """See the port."""
        name, _, below = directory.partition("/")
        return self._roots[root_id(name)][1].is_kept(below)

    # ---- to the disk ----

    def sync(self, then: Callable[[str], None]) -> None:
        """See the port."""
        errors: list[str] = []

        def done(error: str) -> None:
            errors.append(error)
            if len(errors) == len(self._disks):
                then(next(filter(None, errors), ""))

        for disk in self._disks:
            disk.sync(done)

    def sync_one(self, id: Id, data_only: bool, then: Callable[[str], None]) -> None:
        """See the port."""
        self._of(id).sync_one(id, data_only, then)

    def sync_now(self, id: Id) -> None:
        """See the port."""
        self._of(id).sync_now(id)

    # ---- which disk ----

    def _of(self, id: Id) -> Disk:
        for disk in self._disks:
            if id in disk.tree.ids:
                return disk
        raise Cannot(f"no object {id.hex()} here")

    def _holding(self, directory: Id, name: bytes) -> Disk:
        """Each disk has a directory for what waits aside: the one in which that name is."""
        if directory != ASIDE:
            return self._of(directory)
        found: Iterable[Disk] = (disk for disk in self._disks if disk.entry(ASIDE, name) is not None)
        return next(iter(found), self._disks[0])
