"""Select events by filter and cursor from a history of many thousands, without blocking the event loop."""

import asyncio
from collections.abc import Callable, Sequence

from hasys.api.schema.errors import Invalid
from hasys.api.schema.event_filter import parse_cursor
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

EVENTS_PER_YIELD = 250
"""The number of events examined before yielding to the event loop, which also sends heartbeats."""


async def select_events(
    events: Sequence[pb.Object], matches: Callable[[pb.Object], bool], limit: int, *, oldest: bool
) -> list[pb.Object]:
    """Return the matching events in chronological order.

    If more than ``limit`` match, return the newest ones, or with ``oldest`` the oldest. A limit of 0 means no limit.
    """
    selected: list[pb.Object] = []
    for count, obj in enumerate(events if oldest else reversed(events), 1):
        if matches(obj):
            selected.append(obj)
            if len(selected) == limit:
                break
        if not count % EVENTS_PER_YIELD:
            await asyncio.sleep(0)
    return selected if oldest else selected[::-1]


def count_expired_after_cursor(events: Sequence[pb.Object], event_filter: api.EventFilter) -> int:
    """Return how many events after the cursor are no longer retained.

    Retained events are numbered without gaps. After a restore from a backup the result is a lower bound. Raise
    ``Invalid`` for an event number that this cluster never assigned.
    """
    after = parse_cursor(event_filter.after)
    if not event_filter.after or not events:
        return 0
    oldest, newest = events[0].event, int(events[-1].event.metadata.name[1:])
    if not after.version and after.number > newest:
        raise Invalid(
            (),
            msg(
                "event_filter.cursor_ahead",
                "event {name} was never recorded in this cluster, whose newest event is e{newest}: retry "
                "without a cursor",
                name=event_filter.after,
                newest=newest,
            ),
        )
    if not after.is_before_event(oldest):
        return 0
    number = int(oldest.metadata.name[1:])
    return number - 1 - (after.number if after.number < number else 0)
