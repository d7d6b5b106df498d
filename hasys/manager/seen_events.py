"""Recognize an event that a node has reported without a leader when it arrives again. The module does no I/O."""

from collections.abc import Iterable

from hasys.v1 import objects_pb2 as objects

MAX_IDS = 4_000
"""More than the nodes of a pair can hold in their outboxes."""


class SeenEvents:
    """The IDs of the latest events of one cluster."""

    def __init__(self, ids: Iterable[str] = ()) -> None:
        self.ids = dict.fromkeys(ids)

    def add(self, event: objects.Event) -> bool:
        """Remember the event, and return whether it is new. One without an ID always is."""
        if event.id in self.ids:
            return False
        if event.id:
            self.ids[event.id] = None
        if len(self.ids) > MAX_IDS:
            del self.ids[next(iter(self.ids))]
        return True
