"""How everything that was marked is now, piece by piece: each is read and told in one turn.

What changes meanwhile is marked anew, and told by the next one. So the last one, which takes a single turn, ends with
the state of that moment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from stat import S_ISREG

from hasys.replication.changes import ROOT, Allocated, Id
from hasys.replication.listing import ancestry
from hasys.replication.marks import File, Marks, runs
from hasys.replication.messages import Every, Gone, Located, ToReceiver, Whole
from hasys.replication.port import PIECE, Cannot, Entry, Objects
from hasys.replication.sparse import PUNCH, split_at_holes

TOGETHER = 64
"""Names of a directory in one turn."""


class Telling:
    """Of some marks, which nobody adds to any more."""

    def __init__(
        self,
        objects: Objects,
        marks: Marks,
        tell: Callable[[ToReceiver], None],
        newest: Id,
        made: AbstractSet[Id] = frozenset(),
    ) -> None:
        """``newest``: the other copy never had objects with greater ids, nor these that were ``made``."""
        self._objects = objects
        self._marks = marks
        self._tell = tell
        self._newest = newest
        self._made = made
        self._told: set[Id] = set()
        """Where these lie."""
        self._steps = self._run()

    def step(self) -> int | None:
        """Tell a little: so many bytes; None: nothing is left."""
        return next(self._steps, None)

    def _run(self) -> Iterator[int]:
        for directory, names in self._marks.names.items():
            if directory in self._marks.every:
                self._tell(Every(directory))
            left = iter(names)
            while some := tuple(islice(left, TOGETHER)):
                yield self._names(directory, some)
        for id, file in self._marks.files.items():
            yield from self._file(id, file)

    # ---- names ----

    def _names(self, directory: Id, names: Sequence[bytes]) -> int:
        entries: Sequence[Entry] = ()
        try:
            if self._locate(directory):
                entries = self._objects.entries(directory, names)
        except Cannot:  # it was removed: what lay in it may have gone elsewhere before
            pass
        there = {entry.name for entry in entries}
        if gone := tuple(name for name in names if name not in there):
            self._tell(Gone(directory, gone))
        for entry in entries:
            self._objects.locate(entry.id, directory, entry.name)
            self._whole(entry.id, directory, entry.name)
            self._objects.forget(entry.id)
        return 128 * len(names)

    def _locate(self, id: Id) -> bool:
        """Say where it lies; False: it has no name any more."""
        chain, named = ancestry(self._objects, id, self._told)
        for each, place in chain if named else ():
            self._told.add(each)
            self._tell(Located(each, place.parent, place.name))
        return named

    def _whole(self, id: Id, parent: Id, name: bytes) -> None:
        self._locate(parent)
        new = id > self._newest or id in self._made or parent in self._marks.every
        self._tell(Whole(parent, name, self._objects.present(id), missing=new))

    # ---- files ----

    def _file(self, id: Id, file: File) -> Iterator[int]:
        """What it has lost first, then its bytes, then all else, as it was with the last bytes, or it is told again."""
        if not self._is_there(id):
            return
        for change in file.shaped:
            self._tell(change)
        for start, end in runs(file.pages, PIECE):
            yield self._bytes(id, start, end)
        for start, end in file.ranges:
            yield from self._range(id, start, end)
        if self._is_there(id):
            place = self._objects.place(id)
            assert place is not None
            self._whole(id, place.parent, place.name)
            yield 128

    def _is_there(self, id: Id) -> bool:
        try:
            return id != ROOT and self._locate(id) and self._objects.place(id) is not None
        except Cannot:
            return False

    def _bytes(self, id: Id, start: int, end: int) -> int:
        data = self._objects.read(id, start, end - start) if self._is_there(id) else b""
        for change in split_at_holes(self._objects, id, start, data):
            self._tell(change)
        return len(data) or 1

    def _range(self, id: Id, start: int, end: int) -> Iterator[int]:
        """Holes travel as such."""
        while start < end and self._is_there(id) and S_ISREG(self._objects.present(id).mode):
            size = self._objects.present(id).attributes.size or 0
            end, found = min(end, size), self._objects.next_bytes(id, start)
            if found - start >= PIECE or found >= end:
                found = min(found, end)
                if found > start:
                    self._tell(Allocated(id, PUNCH, start, found - start))
                start = found
                yield 1
            else:
                stop = min(start + PIECE, end)
                yield self._bytes(id, start, stop)
                start = stop
