"""The work that a receiver does outside the ordered processing of its messages."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from hasys.directories.fs import prefetch
from hasys.directories.fs.tree import Node
from hasys.directories.fuse.event_loop import Callback, EventLoop
from hasys.directories.protocol.changes import ObjectId
from hasys.directories.protocol.messages import Located
from hasys.directories.protocol.resync_receiver import LocatedObjects
from hasys.directories.storage.file_access_by_id import DiskStore

_RELEASES_PER_STEP = 200
_RELEASE_PAUSE_SECONDS = 0.005
_MAX_ANNOUNCED = 4096


class ReceiverBackground:
    """Reads uncached objects in threads, and releases the objects of an ended connection in small steps."""

    def __init__(self, loop: EventLoop, disks: Iterable[DiskStore]) -> None:
        self._loop = loop
        self._disks = tuple(disks)
        self._announced: dict[ObjectId, Node] = {}
        """Placeholders for the objects whose ``Located`` may still be queued. They are not part of any tree."""

    def prefetch(self, message: Located, on_done: Callback) -> bool:
        """Start to read an object from the disk. Return False, and never call ``on_done``, if that is not needed."""
        known = (disk.tree.ids.get(message.parent) for disk in self._disks)
        parent = next(filter(None, known), None) or self._announced.get(message.parent)
        if parent is None or b"\0" in message.name:
            return False
        if len(self._announced) >= _MAX_ANNOUNCED:
            self._announced.clear()
        node = self._announced[message.id] = Node(0, 0, parent, message.name, None)
        if prefetch.is_cached(node):
            return False
        prefetch.prefetch(self._loop.readers, node, prefetch.read_xattrs, lambda _: self._loop.call_soon(on_done))
        return True

    def release(self, located: LocatedObjects) -> None:
        """Release the objects without delaying a promotion. There can be as many as the primary had cached."""
        for disk in self._disks:
            disk.apply_primary_mtimes()
        self._release_next(located)

    def _release_next(self, located: LocatedObjects) -> None:
        if located.forget_some(_RELEASES_PER_STEP):
            self._loop.call_later(_RELEASE_PAUSE_SECONDS, partial(self._release_next, located))
