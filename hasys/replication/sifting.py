"""Which of the bytes that may differ do: the copy that is behind compares them with its own, and they are marked.

Only for what the lists name: they have extents, and whoever writes marks pages.
"""

from __future__ import annotations

from collections.abc import Callable

from hasys.replication.changes import Id
from hasys.replication.listing import ancestry
from hasys.replication.marks import PAGE, Marks
from hasys.replication.messages import Compare, Located, Same, ToReceiver
from hasys.replication.port import Cannot, Objects

PAGES = 4
"""That are compared together."""
QUESTIONS = 256
"""That are on their way at once."""


class Sifting:
    """Of the marks of one copy, to which the application goes on adding."""

    def __init__(
        self,
        objects: Objects,
        marks: Marks,
        newest: Id,
        locate: Callable[[ToReceiver], None],
        ask: Callable[[ToReceiver], None],
    ) -> None:
        """``newest``: the copy has nothing of objects with greater ids."""
        self._objects = objects
        self._marks = marks
        self._locate = locate
        self._ask = ask
        self._open = 0
        self._located: set[Id] = set()
        self._left = [
            (id, start, end)
            for id, file in marks.files.items()
            if file.ranges and id <= newest
            for start, end in file.ranges
        ]
        for id, _, _ in self._left:
            marks.size -= sum(end - start for start, end in marks.files[id].ranges)
            marks.files[id].ranges.clear()

    def step(self) -> int | None:
        """Ask a little: so many bytes were read, 0: answers have to come first; None: nothing is left."""
        if not self._left:
            return 0 if self._open else None
        if self._open >= QUESTIONS:
            return 0
        id, start, end = self._left.pop()
        stop = min(end, start + PAGES * PAGE)
        if stop < end:
            self._left.append((id, stop, end))
        try:
            if self._say_where(id):
                self._ask(Compare(id, start, stop - start, self._objects.digest(id, start, stop - start)))
                self._open += 1
        except Cannot:
            pass  # it has lost its last name, which is marked
        return stop - start

    def _say_where(self, id: Id) -> bool:
        chain, named = ancestry(self._objects, id, self._located)
        for each, place in chain if named else ():
            self._located.add(each)
            self._locate(Located(each, place.parent, place.name))
        return named

    def answered(self, message: Same) -> None:
        """To a question that was asked here."""
        self._open -= 1
        if not message.same:
            self._marks.wrote(message.id, message.offset, message.size)
