"""Keep hold of the objects that the application renames before a pass of a resync has reached them.

The pass then visits them by their IDs. Leaving them to the next pass would never end if they are renamed in every pass.
"""

from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.storage_interfaces import ObjectStore

MAX_MOVED_OBJECTS = 1 << 14
"""The limit for one pass. Further objects are left to the next one."""


class MovedObjects:
    """The renamed objects of one pass. Each stays located on the primary until its last visit."""

    def __init__(self, objects: ObjectStore) -> None:
        self.unvisited: list[ObjectId] = []
        """The objects that the current phase has yet to visit. Some may have been released."""
        self.missing: set[ObjectId] = set()
        """The objects that the other replica has reported missing under an earlier name."""
        self.released: set[ObjectId] = set()
        self._objects = objects
        self._held: dict[ObjectId, None] = {}

    def __contains__(self, id: object) -> bool:
        return id in self._held

    def hold(self, id: ObjectId, parent: ObjectId, name: bytes) -> bool:
        """Schedule the visits of an object. Return False if there are too many. Raises :class:`ApplyError`."""
        if len(self._held) + len(self.released) >= MAX_MOVED_OBJECTS:
            return False
        self._objects.locate(id, parent, name)
        self._held[id] = None
        self.unvisited.append(id)
        return True

    def start_phase(self) -> None:
        """Schedule another visit of each object."""
        self.unvisited = list(self._held)

    def release(self, id: ObjectId) -> None:
        """Release an object that is finished or deleted, if it is held."""
        if id in self._held:
            del self._held[id]
            self.released.add(id)
            self._objects.forget(id)

    def clear(self) -> None:
        """Release and forget all objects."""
        for id in self._held:
            self._objects.forget(id)
        for ids in (self._held, self.unvisited, self.missing, self.released):
            ids.clear()
