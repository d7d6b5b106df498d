"""What a copy that is behind may lack by the lists on the disk: for a writer that did not mark it, as it began later.

The lists name directories and extents. Whatever is newer than the common list lies below a listed directory.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from stat import S_ISDIR, S_ISREG

from hasys.replication.changes import ROOT, Attributes, Changed, Id, Renamed
from hasys.replication.marks import Marks
from hasys.replication.outside import Mark, Record
from hasys.replication.port import Cannot, Entry, Objects
from hasys.replication.work import ALL, Plan, ranges

TOGETHER = 64
"""Entries of a directory in one turn."""


class Seeding:
    """Marks all of that, while the application goes on."""

    def __init__(self, objects: Objects, marks: Marks, common: Mark, records: Iterable[Record]) -> None:
        self._objects = objects
        self._marks = marks
        self._common = common
        self._plan = Plan(records)
        self._seen: set[Id] = set()
        self._left: list[tuple[Id, bool]] = []
        """Directories to look into; and whether all that lies there is new."""
        self._steps = self._run()

    def step(self) -> int | None:
        """Do a little; None: nothing is left."""
        return next(self._steps, None)

    def passing(self, change: Renamed) -> None:
        """Something moves while this goes on: it must not slip from what is still to be seen to what was."""
        for id, parent, name in ((change.id, change.to, change.new), (change.over, change.parent, change.name)):
            if id and (change.exchange or id == change.id):
                entry = self._objects.entry(parent, name)
                if entry is not None and entry.id == id:
                    self._look_at(parent, entry, fresh=False)

    def _run(self) -> Iterator[int]:
        yield from self._look_into(ROOT, fresh=False)
        while self._left:
            yield from self._look_into(*self._left.pop())
        lost = {id for id, work in self._plan.work.items() if work.linked and id not in self._seen}
        if lost:  # it may lie where no list says
            yield from self._search(lost)

    def _look_into(self, directory: Id, fresh: bool) -> Iterator[int]:
        work = self._plan.work.get(directory)
        fresh |= work is not None and work.deep
        every = fresh or work is not None
        self._seen.add(directory)
        try:
            if every:
                self._marks.every.add(directory)
                self._marks.names.setdefault(directory, {})
                self._marks.hold(directory)
                if directory != ROOT:
                    self._marks.touch(directory)  # its modification time has changed with its entries
                names = list(self._objects.names(directory))
            else:
                names = list(self._plan.names(self._objects, directory))
            for at in range(0, len(names), TOGETHER):
                for entry in self._objects.entries(directory, names[at : at + TOGETHER]):
                    if every:
                        self._marks.name(directory, entry.name)
                    self._look_at(directory, entry, fresh)
                yield 1
        except Cannot:  # removed meanwhile
            return

    def _look_at(self, parent: Id, entry: Entry, fresh: bool) -> None:
        """Is there something to do at it, or below?"""
        id, work = entry.id, self._plan.work.get(entry.id)
        fresh |= id > self._common.ids
        if id in self._seen or not (fresh or work is not None or id in self._plan.below):
            return
        self._objects.locate(id, parent, entry.name)
        self._marks.hold(id)
        if S_ISDIR(entry.mode):
            self._left.append((id, fresh))
        else:
            self._seen.add(id)
            file = self._marks.touch(id)
            if S_ISREG(entry.mode):
                size = self._objects.present(id).attributes.size or 0
                file.shaped.append(Changed(id, Attributes(size=size)))  # it may have been longer since
                extents = [(0, ALL)] if fresh or work is None else work.extents
                for start, end in ranges(extents, size):
                    self._marks.span(id, start, end)
        self._objects.forget(id)

    def _search(self, lost: set[Id]) -> Iterator[int]:
        """Everywhere."""
        left, seen = [ROOT], set[Id]()
        while left and lost:
            directory = left.pop()
            seen.add(directory)
            try:
                entries = self._objects.entries(directory)
                for entry in entries:
                    if entry.id in lost:
                        lost.discard(entry.id)
                        self._look_at(directory, entry, fresh=False)
                    elif S_ISDIR(entry.mode) and entry.id not in seen:
                        self._objects.locate(entry.id, directory, entry.name)
                        left.append(entry.id)
            except Cannot:
                pass
            if directory != ROOT:
                self._objects.forget(directory)
            yield 1
        for id in left:
            if id != ROOT:
                self._objects.forget(id)
