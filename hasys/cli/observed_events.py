"""Read the events with or without a leader (docs/development/architecture/recovery.md)."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from hasys.cli.cluster_connection import ClusterClient
from hasys.model.errors import Unavailable, Unknown
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_RETRY_SECONDS = 1.0


def in_recorded_order(events: Iterable[pb.Event]) -> list[pb.Event]:
    """Return the events in the order of their commits, followed by the uncommitted ones."""
    return sorted(events, key=lambda event: (not event.metadata.name, event.metadata.resource_version))


def in_time_order(events: Iterable[pb.Event]) -> list[pb.Event]:
    """Return the events in the order in which they happened. A node may commit one long after that."""
    return sorted(in_recorded_order(events), key=lambda event: event.time.ToNanoseconds())


async def follow_without_leader(
    cluster: ClusterClient,
    on_events: Callable[[list[pb.Event]], None],
    group: str = "",
    event_filter: api.EventFilter | None = None,
    limit: int = 0,
) -> None:
    """Pass on the events whenever a node without a leader has a new one. A watch gets it only once it is committed."""
    newest = None
    while True:
        with suppress(Unavailable, Unknown):
            async for status in cluster.watch_status():
                if status.cluster.observed and status.cluster.uncommitted_event != newest:
                    response = await cluster.list("Event", group, limit=limit, observed=True, events=event_filter)
                    newest = status.cluster.uncommitted_event
                    on_events([obj.event for obj in response.objects])
            return
        await asyncio.sleep(_RETRY_SECONDS)
