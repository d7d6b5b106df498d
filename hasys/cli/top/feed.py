"""What the cluster tells, folded into one picture. A lost server is no end: the client goes on to another one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from hasys.api.schema.kinds import MEMBER_KINDS
from hasys.cli.session import ClusterClient
from hasys.cli.top.picture import ClusterSnapshot
from hasys.model.errors import Refused, Unavailable, Unknown

_WATCHED_KINDS = ("Group", "Event", *MEMBER_KINDS)
_RETRY_SECONDS = 1.0
"""Seconds until a watch that could not begin is tried again: without a majority there is none."""


class SnapshotFeed:
    """The latest picture; ``on_change`` is called after each change of it."""

    def __init__(self, cluster: ClusterClient, on_change: Callable[[], None]) -> None:
        self.snapshot = ClusterSnapshot()
        self.last_response_at = asyncio.get_running_loop().time()
        """When a server answered last, on the loop's clock."""
        self._cluster = cluster
        self._on_change = on_change

    async def follow(self) -> None:
        """Until cancelled. Raises what trying again cannot mend: a certificate that is refused."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_retry_forever(self._follow_status))
            tasks.create_task(_retry_forever(self._follow_objects))

    async def _follow_status(self) -> None:
        async for status in self._cluster.watch_status():
            self.last_response_at = asyncio.get_running_loop().time()
            self.snapshot = self.snapshot.with_status(status)
            self._on_change()

    async def _follow_objects(self) -> None:
        self.snapshot = self.snapshot.without_objects()  # what is there comes first, what went meanwhile does not
        async for response in self._cluster.watch(_WATCHED_KINDS):
            self.snapshot = self.snapshot.with_changes(response.changes)
            self._on_change()


async def _retry_forever(follow: Callable[[], Awaitable[None]]) -> None:
    while True:
        try:
            await follow()
        except Refused:
            raise
        except (Unavailable, Unknown):
            pass
        await asyncio.sleep(_RETRY_SECONDS)
