"""Events by filter and cursor: a part of many thousands, looked through in slices."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from hasys.api.schema.errors import Invalid
from hasys.api.schema.eventfilter import parse_cursor
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

EVENTS_PER_YIELD = 250
"""Events that are looked at in a row: this process sends heartbeats too."""


async def select_events(
    events: Sequence[pb.Object], matches: Callable[[pb.Object], bool], limit: int, *, oldest: bool
) -> list[pb.Object]:
    """Those that pass, by age; of more than ``limit`` (0: none) the newest, or the oldest."""
    selected: list[pb.Object] = []
    for count, obj in enumerate(events if oldest else reversed(events), 1):
        if matches(obj):
            selected.append(obj)
            if len(selected) == limit:
                break
        if not count % EVENTS_PER_YIELD:
            await asyncio.sleep(0)
    return selected if oldest else selected[::-1]


def count_missed(events: Sequence[pb.Object], event_filter: api.EventFilter) -> int:
    """How many events after the cursor are not among those that are kept, which are numbered without a gap; after a
    restore from a backup at least so many. Raises ``Invalid`` for a number that was never given here."""
    after = parse_cursor(event_filter.after)
    if not event_filter.after or not events:
        return 0
    oldest, newest = events[0].event, int(events[-1].event.metadata.name[1:])
    if not after.version and after.number > newest:
        raise Invalid(
            (), f"{event_filter.after} was never written here, the newest event is e{newest}: ask without a cursor"
        )
    if not after.is_before(oldest):
        return 0
    number = int(oldest.metadata.name[1:])
    return number - 1 - (after.number if after.number < number else 0)
