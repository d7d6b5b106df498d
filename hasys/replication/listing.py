"""What stands in the newest list already, so that most changes need no entry."""

from __future__ import annotations

from collections.abc import Container, Sequence

from hasys.replication.changes import ROOT, Id
from hasys.replication.outside import Record
from hasys.replication.port import EXTENT, Bytes, Names, Objects, Place, Touched

GROWING = 16
"""So many extents are entered at once when a file is written from front to back."""
_ATTRIBUTES = -1


class Cover:
    """What one list covers. Entries come in batches, numbered by who writes them to the disk."""

    __slots__ = ("_names", "extents", "newest")

    def __init__(self, newest: Id) -> None:
        """Objects with greater ids are newer than the list, and need no entries."""
        self.newest = newest
        self._names: dict[Id, int] = {}
        self.extents: dict[Id, dict[int, int]] = {}

    def __bool__(self) -> bool:
        return bool(self._names or self.extents)

    def batch(self, touched: Sequence[Touched]) -> int:
        """The last batch that all of this stands in; 0: nothing needs an entry; -1: something has none."""
        last, newest = 0, self.newest
        for what in touched:
            if type(what) is Bytes:
                if what.id > newest:
                    continue
                known = self.extents.get(what.id)
                if known is None:
                    return -1
                last = max(last, known[_ATTRIBUTES])
                if what.length:
                    for extent in range(what.offset // EXTENT, (what.offset + what.length - 1) // EXTENT + 1):
                        batch = known.get(extent)
                        if batch is None:
                            return -1
                        if batch > last:
                            last = batch
            elif isinstance(what, Names) and what.directory <= newest:
                batch = self._names.get(what.directory)
                if batch is None:
                    return -1
                last = max(last, batch)
        return last

    def enter(self, touched: Sequence[Touched], batch: int) -> list[tuple[Id, int, int]]:
        """Id, first extent and their count of what has no entry yet; it has one from now on."""
        entered = []
        for what in touched:
            if isinstance(what, Names):
                if what.directory <= self.newest and what.directory not in self._names:
                    self._names[what.directory] = batch
                    entered.append((what.directory, 0, 0))
            elif what.id <= self.newest:
                entered += self._enter_bytes(what, batch)
        return entered

    def _enter_bytes(self, what: Bytes, batch: int) -> list[tuple[Id, int, int]]:
        known = self.extents.setdefault(what.id, {})
        isolated = _ATTRIBUTES not in known
        known.setdefault(_ATTRIBUTES, batch)
        if not what.length:
            return [(what.id, 0, 0)] if isolated else []
        first, last = what.offset // EXTENT, (what.offset + what.length - 1) // EXTENT
        if first - 1 in known and first:
            last = max(last, first + GROWING - 1)
        new = [extent for extent in range(first, last + 1) if extent not in known]
        if not new:
            return []
        for extent in new:
            known[extent] = batch
        return [(what.id, new[0], new[-1] - new[0] + 1)]


def record(objects: Objects, id: Id, first: int = 0, count: int = 0) -> Record:
    """Of something that is found: where it lies now, and whether it has more names than this one."""
    place = objects.place(id)
    if place is None:
        return Record(id, (), first, count)
    above: list[Id] = []
    parent: Place | None = place
    while parent is not None and parent.parent != ROOT:
        above.append(parent.parent)
        parent = objects.place(parent.parent)
    return Record(id, tuple(reversed(above)), first, count, place.links > 1, place.name)


def ancestry(objects: Objects, id: Id, known: Container[Id]) -> tuple[list[tuple[Id, Place]], bool]:
    """Return the places of a located object and of its ancestors, up to the first known one, the topmost first.

    The second result is False if the chain ends at an object that has no name. Raises ``Cannot``.
    """
    chain: list[tuple[Id, Place]] = []
    while id != ROOT and id not in known:
        place = objects.place(id)
        if place is None:
            return chain[::-1], False
        chain.append((id, place))
        id = place.parent
    return chain[::-1], True


def records(objects: Objects, entered: Sequence[tuple[Id, int, int]]) -> tuple[Record, ...]:
    """As they are written down."""
    return tuple([record(objects, *one) for one in entered])
