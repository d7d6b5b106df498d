"""Track the objects that a resync has located on both replicas, so that messages can refer to them by ID."""

from collections.abc import Callable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import ExitStack, contextmanager

from hasys.directories.protocol.changes import ROOT, ObjectId
from hasys.directories.protocol.intent_cache import ancestor_locations
from hasys.directories.protocol.messages import Forgotten, Located, ToReceiver
from hasys.directories.protocol.storage_interfaces import AccessError, ApplyError, DirEntry, ObjectStore


class ObjectLocations:
    """The files and directories that one resync has made addressable by ID (located) on both replicas."""

    def __init__(
        self, objects: ObjectStore, send: Callable[[ToReceiver], None], located: AbstractSet[ObjectId]
    ) -> None:
        """Start without any object. ``located`` holds the IDs that the primary may refer to at any time."""
        self.hard_links: dict[ObjectId, set[tuple[ObjectId, bytes]]] = {}
        """The names seen so far for each object with several hard links.

        These objects stay located until the resync ends.
        """
        self.located = located
        self._objects = objects
        self._send = send

    def locate(self, parent: ObjectId, entry: DirEntry) -> bool:
        """Make a directory entry addressable by its ID on both replicas until :meth:`release`.

        Return False if it no longer exists.
        """
        try:
            self._objects.locate(entry.id, parent, entry.name)
        except AccessError:
            raise
        except ApplyError:
            return False
        self._send(Located(entry.id, parent, entry.name))  # always sent: an earlier attempt may have failed there
        return True

    @contextmanager
    def path_to(self, directory: ObjectId, is_needed: Callable[[ObjectId], bool]) -> Iterator[tuple[ObjectId, ...]]:
        """Locate the directories from the root to this one for a moment, and yield them. Raises :class:`ApplyError`.

        ``is_needed`` selects those that the other replica must not forget afterwards.
        """
        chain, _ = ancestor_locations(self._objects, directory, ())
        with ExitStack() as located:
            for id, location in chain:
                self._objects.locate(id, location.parent, location.name)
                located.callback(self._objects.forget if is_needed(id) else self.release, id)
                self._send(Located(id, location.parent, location.name))
            yield tuple(id for id, _ in chain)

    def pin_hard_linked_file(self, parent: ObjectId, entry: DirEntry) -> None:
        """Keep a hard-linked file addressable by ID until the resync ends, so that its other names become links."""
        if entry.id not in self.hard_links:
            try:
                self._objects.locate(entry.id, parent, entry.name)
            except AccessError:
                raise
            except ApplyError:
                return
        self.hard_links.setdefault(entry.id, set()).add((parent, entry.name))
        self._send(Located(entry.id, parent, entry.name))

    def reset_hard_links(self) -> None:
        """Forget the names seen so far, after a failure.

        The other replica reports no missing names for a directory that it lacks, so a name that was seen may not exist
        there.
        """
        for names in self.hard_links.values():
            names.clear()

    def release(self, id: ObjectId) -> None:
        """Release an object that has no work left, and let the other replica forget it unless it is still needed."""
        if id != ROOT:
            self._objects.forget(id)
            if id not in self.located and id not in self.hard_links:
                self._send(Forgotten(id))
