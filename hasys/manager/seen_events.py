"""Recognize an event that a node has reported without a leader when it arrives again. The module does no I/O."""

import zlib
from collections import deque
from collections.abc import Iterable

from hasys.v1 import objects_pb2 as objects

MAX_IDS = 4_000
"""More than the nodes of a pair can hold in their outboxes."""
_MAX_OLDER_EVENTS = 200
_TOLERANCE_SECONDS = 300
"""The leader dates a delayed event on its own clock."""


class SeenEvents:
    """The IDs of the latest events of one cluster."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self.ids = dict.fromkeys(ids)
        self._older: deque[objects.Event] = deque(maxlen=_MAX_OLDER_EVENTS)

    def add(self, event: objects.Event) -> bool:
        """Remember the event, and return whether it is new. One without an ID always is."""
        if event.id in self.ids:
            return False
        if event.id:
            self.ids[event.id] = None
        if len(self.ids) > MAX_IDS:
            del self.ids[next(iter(self.ids))]
        return True

    def identify(self, event: objects.Event) -> None:
        """Give an event of version 0.4.0 the same ID before and after it is committed."""
        if event.id:
            return
        if not event.metadata.name:
            event.id = f"{event.time.ToNanoseconds()}-{zlib.crc32(event.message.encode())}"
            self._older.extend(() if event.id in self.ids else (event,))
            return
        for known in self._older:
            if known.message == event.message and abs(known.time.seconds - event.time.seconds) < _TOLERANCE_SECONDS:
                event.id = known.id
                self._older.remove(known)
                return
