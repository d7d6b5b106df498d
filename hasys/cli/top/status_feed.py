"""Merge the cluster's status stream and object watch into one snapshot. If a server fails, the client uses another."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

from hasys.api.schema.internal_commands import is_internal
from hasys.api.schema.kinds import MEMBER_KINDS
from hasys.cli.cluster_connection import ClusterClient
from hasys.cli.current_status import complete_status
from hasys.cli.top.cluster_state import MAX_EVENTS, ClusterSnapshot
from hasys.model.errors import Refused, Unavailable, Unknown

_WATCHED_KINDS = ("Group", "Event", *MEMBER_KINDS)
_RETRY_SECONDS = 1.0
"""The delay before retrying a watch that could not start. No watch can start without a quorum."""


class SnapshotFeed:
    """Keeps a snapshot of the cluster up to date and calls ``on_change`` after each update."""

    def __init__(self, cluster: ClusterClient, on_change: Callable[[], None]) -> None:
        self.snapshot = ClusterSnapshot()
        self.last_response_at = asyncio.get_running_loop().time()
        """The time of the last response from a server, on the event loop's clock."""
        self._cluster = cluster
        self._on_change = on_change

    async def follow(self) -> None:
        """Follow the cluster until cancelled. Raises errors that a retry cannot fix, such as a rejected certificate."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_retry_forever(self._watch_status))
            tasks.create_task(_retry_forever(self._follow_objects))

    async def _watch_status(self) -> None:
        newest = None
        async for status in self._cluster.watch_status():
            self.last_response_at = asyncio.get_running_loop().time()
            await complete_status(status)
            self.snapshot = self.snapshot.with_status(status)
            self._on_change()
            if status.cluster.observed and status.cluster.uncommitted_event != newest:
                with suppress(Unavailable, Unknown):
                    await self._list_observed_events()
                    newest = status.cluster.uncommitted_event

    async def _list_observed_events(self) -> None:
        response = await self._cluster.list("Event", limit=MAX_EVENTS, observed=True)
        events = tuple(obj.event for obj in response.objects if not is_internal(obj.event))
        self.snapshot = replace(self.snapshot, observed_events=events)
        self._on_change()

    async def _follow_objects(self) -> None:
        self.snapshot = self.snapshot.without_objects()  # a new watch reports no earlier deletions
        async for response in self._cluster.watch(_WATCHED_KINDS):
            self.snapshot = self.snapshot.with_changes(response.changes)
            self._on_change()


async def _retry_forever(follow: Callable[[], Awaitable[None]]) -> None:
    while True:
        try:
            await follow()
        except Refused:
            raise
        except Unavailable, Unknown:
            pass
        await asyncio.sleep(_RETRY_SECONDS)
