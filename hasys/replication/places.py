"""What the writer and a joining copy both find for a while, so that they can name it by its id."""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Set as AbstractSet

from hasys.replication.changes import ROOT, ObjectId
from hasys.replication.messages import Forgotten, Located, ToReceiver
from hasys.replication.port import ApplyError, DirEntry, ObjectStore


class ObjectLocations:
    """Of one join."""

    def __init__(
        self, objects: ObjectStore, send: Callable[[ToReceiver], None], located: AbstractSet[ObjectId]
    ) -> None:
        """``located``: ids that the writer may name at any time."""
        self.hard_links: dict[ObjectId, set[tuple[ObjectId, bytes]]] = {}
        """Objects with several names, which stay found until the end, and where they were seen."""
        self.located = located
        self._objects = objects
        self._send = send

    def locate(self, parent: ObjectId, entry: DirEntry) -> bool:
        """Until :meth:`release`. False: it is not there any more."""
        try:
            self._objects.locate(entry.id, parent, entry.name)
        except ApplyError:
            return False
        self._send(Located(entry.id, parent, entry.name))  # also what was located before: it may not have been there
        return True

    def keep(self, parent: ObjectId, entry: DirEntry) -> None:
        """Until the end, so that other names of it become links."""
        if entry.id not in self.hard_links:
            try:
                self._objects.locate(entry.id, parent, entry.name)
            except ApplyError:
                return
        self.hard_links.setdefault(entry.id, set()).add((parent, entry.name))
        self._send(Located(entry.id, parent, entry.name))

    def reset_hard_links(self) -> None:
        """Names that were seen count no more: in a directory that the other copy lacks, it misses none of them."""
        for names in self.hard_links.values():
            names.clear()

    def release(self, id: ObjectId) -> None:
        """Nothing is left to do there."""
        if id != ROOT:
            self._objects.forget(id)
            if id not in self.located and id not in self.hard_links:
                self._send(Forgotten(id))
