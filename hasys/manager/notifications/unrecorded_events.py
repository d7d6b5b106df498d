"""Take the alerts about backups from the status of a node that cannot record events, because it has no majority."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects

MAX_REMEMBERED = 10_000
TOLERANCE_SECONDS = 5.0
"""The leader dates a delayed event from its age, which is not exact."""


class UnrecordedEvents:
    """Lets each such event of one cluster be sent once, unless this process restarts. Times are the cluster's."""

    def __init__(self) -> None:
        self._seen_at: dict[tuple[str, int], float] = {}
        """By the message, and by the time on its node's clock."""

    def take_new(self, statuses: Iterable[api.StatusResponse], now: float) -> Iterator[objects.Event]:
        for event in (event for status in statuses for view in status.groups for event in view.backup.unrecorded):
            if (key := (event.message, event.time.ToNanoseconds())) not in self._seen_at:
                if len(self._seen_at) >= MAX_REMEMBERED:
                    del self._seen_at[next(iter(self._seen_at))]
                self._seen_at[key] = now
                yield event

    def was_taken(self, recorded: objects.Event) -> bool:
        """Return whether this is one of those events, which the node has recorded after the majority returned."""
        return any(
            message == recorded.message and recorded.time.seconds <= seen_at + TOLERANCE_SECONDS
            for (message, _), seen_at in self._seen_at.items()
        )
