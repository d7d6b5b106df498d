"""Simulate an application and the mount below it.

Each change is recorded in the write-intent log, then applied locally, then replicated.
"""

import random
from collections.abc import Sequence
from functools import partial
from stat import S_IFDIR, S_IFREG, S_ISDIR, S_ISREG

from hasys.directories.protocol.changes import (
    ROOT,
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
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.storage_interfaces import ApplyError, Touched, TouchedDirectory, TouchedRange
from tests.sim.directories.filesystem import BLOCK_BYTES, PUNCH_HOLE, FakeObjectStore, cells
from tests.sim.directories.history import Branch, History

NAMES = [b"a", b"b", b"c", b"d"]
MAX_FILE_BYTES = 24 * BLOCK_BYTES


class Application:
    """An application that performs a random file operation on each call of :meth:`act`."""

    def __init__(
        self,
        rng: random.Random,
        primary: Primary,
        objects: FakeObjectStore,
        history: History,
        branch: Branch,
        write_back: bool = False,
    ) -> None:
        self.write_back = primary.logs_ahead = write_back
        self._unsynced: list[int] = []
        """The changes that were answered in write-back mode. Only the next fsync guarantees them."""
        self.rng = rng
        self.primary = primary
        self.objects = objects
        self.history = history
        self.branch = branch
        self.pending = 0
        self._cached: set[ObjectId] = set()
        self._locked: set[ObjectId] = set()
        self._counter = history.index << 8

    # ---- The kernel's inode cache

    def _look_up(self, id: ObjectId) -> None:
        """Add the object and all its ancestors to the kernel's cache."""
        if id == ROOT or id in self._cached:
            return
        tree = self.objects.disk.tree
        parent, name = next(places[0] for n, places in tree.reachable().items() if tree.inodes[n].id == id)
        self._look_up(tree.inodes[parent].id)
        self.objects.locate(id, tree.inodes[parent].id, name)
        self._cached.add(id)

    def _evict_cache(self) -> None:
        """Evict cached objects, as the kernel does under memory pressure.

        A directory stays in the cache while any of its entries is cached.
        """
        tree = self.objects.disk.tree
        parents = {
            tree.inodes[parent].id
            for n, places in tree.reachable().items()
            for parent, _ in places
            if tree.inodes[n].id in self._cached
        }
        for id in sorted(self._cached - parents):
            self._cached.discard(id)
            self.objects.forget(id)
            self.primary.forget(id)

    def _next_unique(self) -> int:
        self._counter += 1
        return self._counter

    # ---- Changes

    def act(self) -> None:
        tree = self.objects.disk.tree
        reachable = {0: [], **tree.reachable()}
        directories = [tree.inodes[n].id for n in reachable if S_ISDIR(tree.inodes[n].mode)]
        files = [tree.inodes[n].id for n in reachable if S_ISREG(tree.inodes[n].mode)]
        objects = [*files, *directories[1:]]
        rng, parent, name = self.rng, self.rng.choice(directories), self.rng.choice(NAMES)
        kind = rng.random()
        if kind < 0.02:
            return self._evict_cache()
        if kind < 0.2 or not files:
            return self._create(parent, name)
        if kind < 0.55:
            return self._write(rng.choice(files))
        if kind < 0.65:
            return self._flush(rng.choice(files))
        if kind < 0.8:
            return self._rename(rng.choice(directories), rng.choice(NAMES), parent, name)
        if kind < 0.87:
            return self._remove(parent, name)
        if kind < 0.9:
            return self._link(rng.choice(files), parent, name)
        return self._set_attribute(rng.choice(objects))

    def _submit(self, touched: Sequence[Touched], change: Change, *locked: ObjectId) -> None:
        """Submit a change, unless one of the objects in ``locked`` is already locked.

        The kernel holds these locks until the reply, so the change is still valid when the primary allows it.
        """
        ids = {id for id in locked if id}
        if ids & self._locked:
            return
        for id in sorted(ids):
            if not isinstance(change, Created) or id != change.id:
                self._look_up(id)
        self._locked |= ids
        self.pending += 1

        def on_confirmed(index: int) -> None:
            self.pending -= 1
            self._locked.difference_update(ids)
            if self.write_back:
                self._unsynced.append(index)
            else:
                self.history.confirm(index)

        def apply_locally() -> None:
            try:
                self.objects.apply(change)
            except ApplyError:
                self.pending -= 1
                return self._locked.difference_update(ids)
            if isinstance(change, Created):
                self._cached.add(change.id)
            before = self.branch.state
            index = self.history.record(self.branch, cells(self.objects.disk.tree))
            if isinstance(change, Written) and self.rng.random() < 0.05:
                # The range is resent in several messages, so a replica may hold the result of a short write.
                size = "size", change.id
                ends = range(change.offset + BLOCK_BYTES, change.offset + len(change.data), BLOCK_BYTES)
                self.branch.record_partial(index, size, (end for end in ends if end > before.get(size, 0)))
                return self.primary.resend_range(
                    change.id, change.offset, len(change.data), partial(on_confirmed, index)
                )
            after_change = self.primary.after_change_early if self.write_back else self.primary.after_change
            return after_change((change,), partial(on_confirmed, index))

        self.primary.before_change(touched, apply_locally)

    def _create(self, parent: ObjectId, name: bytes) -> None:
        mode = S_IFDIR | 0o755 if self.rng.random() < 0.3 else S_IFREG | 0o644
        self._submit(
            [TouchedDirectory(parent)],
            Created(parent, name, self.primary.new_id(), mode, 0, 0, self._next_unique()),
            parent,
        )

    def _write(self, id: ObjectId) -> None:
        self._look_up(id)
        kind, size = self.rng.random(), self.objects.get_state(id).attributes.size or 0
        offset = self.rng.randrange(0, min(size + 2 * BLOCK_BYTES, MAX_FILE_BYTES), BLOCK_BYTES)
        count = self.rng.choice((1, 1, 2, 5))
        change: Change
        if kind < 0.1:
            change = AttributesChanged(id, Attributes(size=offset, mtime=self._next_unique()))
            touched = TouchedRange(id, min(size, offset), max(abs(size - offset), 1))
        elif kind < 0.2:
            change = Allocated(id, self.rng.choice((0, PUNCH_HOLE)), offset, count * BLOCK_BYTES, self._next_unique())
            touched = TouchedRange(id, offset, count * BLOCK_BYTES)
        else:
            data = b"".join(self._next_unique().to_bytes(BLOCK_BYTES, "big") for _ in range(count))
            change = Written(id, offset, data, self._next_unique())
            touched = TouchedRange(id, offset, len(data))
        self._submit([touched], change, id)

    def _flush(self, id: ObjectId) -> None:
        self._look_up(id)
        promised = self.history.latest_changes(self.branch, id)
        self.pending += 1
        covered = tuple(self._unsynced)

        def on_flushed(error: str) -> None:
            self.pending -= 1
            if not error:
                for index in covered:
                    if index in self._unsynced:
                        self._unsynced.remove(index)
                        self.history.confirm(index)
                self.history.confirm_sync(self.branch, promised)

        self.primary.flush(id, self.rng.random() < 0.5, on_flushed)

    def _entry_id(self, parent: ObjectId, name: bytes) -> ObjectId:
        self._look_up(parent)
        entry = self.objects.entry(parent, name)
        return entry.id if entry else b""

    def _rename(self, parent: ObjectId, name: bytes, new_parent: ObjectId, new_name: bytes) -> None:
        moved, replaced, exchange = (
            self._entry_id(parent, name),
            self._entry_id(new_parent, new_name),
            self.rng.random() < 0.2,
        )
        if moved and moved != replaced:
            change = Renamed(parent, name, new_parent, new_name, moved, replaced, exchange)
            self._submit(
                [TouchedDirectory(parent), TouchedDirectory(new_parent)], change, parent, new_parent, moved, replaced
            )

    def _remove(self, parent: ObjectId, name: bytes) -> None:
        id = self._entry_id(parent, name)
        if id:
            self._submit([TouchedDirectory(parent)], Removed(parent, name, id), parent, id)

    def _link(self, id: ObjectId, parent: ObjectId, name: bytes) -> None:
        self._look_up(id)
        location = self.objects.location(id)
        if location is not None:
            self._submit(
                [TouchedDirectory(parent), TouchedDirectory(location.parent)], Linked(id, parent, name), parent, id
            )

    def _set_attribute(self, id: ObjectId) -> None:
        self._look_up(id)
        location = self.objects.location(id)
        if location is None:
            return
        change: Change = AttributesChanged(
            id, Attributes(mode=self.rng.choice((0o600, 0o640, 0o755)), uid=self.rng.randrange(3))
        )
        if self.rng.random() < 0.5:
            change = XattrChanged(id, self.rng.choice(NAMES), self.rng.choice((None, b"1", b"2")))
        touched: list[Touched] = [TouchedDirectory(location.parent)]
        if location.links > 1:
            touched.append(TouchedRange(id, 0, 0))
        self._submit(touched, change, id)
