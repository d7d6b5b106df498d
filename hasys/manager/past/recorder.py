"""Writes down what the clusters tell. What cannot be written now is written later: the cluster still has it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence

from hasys.manager.clusters import Cluster
from hasys.manager.outages.log import OutageLog
from hasys.manager.past.events import Events
from hasys.manager.past.keeping import Keeping
from hasys.model.errors import HasysError, Unavailable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.manager")

AGAIN = 5.0
"""Seconds until what could not be written is tried again."""
HEARD = 60.0
"""Seconds between two notes that nothing is missing."""
RECENT = 10.0
"""Seconds after which silence may hide something."""
TIDY = 3600.0
"""Seconds between two looks for what is too old."""


class Recorder:
    """Is given new events by ``told``; ``run`` does the rest."""

    def __init__(
        self,
        events: Events,
        keeping: Keeping,
        clusters: Iterable[Cluster],
        clock: Callable[[], float],
        outages: OutageLog | None = None,
    ) -> None:
        self._outages = outages
        self._events = events
        self._keeping = keeping
        self._clusters = clusters
        self._clock = clock
        self._behind: dict[str, Sequence[pb.Event]] = {}
        """Clusters of which something is missing here, with the first of it."""
        self._followed: set[str] = set()
        """Clusters that have told what they have."""
        self.trouble = ""
        """Why nothing can be written now."""

    async def told(self, cluster: Cluster, events: Sequence[pb.Event]) -> None:
        """Never raises: that the manager's disk is full is no trouble of the cluster."""
        if cluster.id in self._behind:
            return
        try:
            await self._add(cluster, events)
            self._followed.add(cluster.id)
        except Unavailable as error:
            log.error("events of %s wait: %s", cluster.name, error)
            self.trouble = str(error)
            self._behind[cluster.id] = events

    async def run(self) -> None:
        """Until cancelled."""
        steady = asyncio.get_running_loop().time  # the wall clock may be set back
        heard = tidied = steady() - TIDY
        while True:
            await self.catch_up()
            try:
                if steady() - heard >= HEARD or self.trouble:
                    heard = steady()
                    await self.note()
                    self.trouble = ""
                if steady() - tidied >= TIDY and not await self._forget():
                    tidied = steady()
            except Unavailable as error:
                if not self.trouble:
                    log.error("%s", error)
                self.trouble = str(error)
            await asyncio.sleep(AGAIN)

    async def catch_up(self) -> None:
        """Write what waits, then all that the cluster has: what is here already is not written twice."""
        for cluster in self._clusters:
            if (waiting := self._behind.get(cluster.id)) is None:
                continue
            try:
                await self._add(cluster, waiting)
                del self._behind[cluster.id]  # from now on its news are written again; the list has those before
                listed = await cluster.client.list("Event")
                await self._add(cluster, [one.event for one in listed.objects])
                log.info("events of %s are complete again", cluster.name)
            except HasysError as error:
                log.debug("events of %s still wait: %s", cluster.name, error)
                self._behind[cluster.id] = waiting

    def is_behind(self, cluster: str) -> bool:
        """Return whether events of this cluster are waiting for the database."""
        return cluster in self._behind

    async def note(self) -> None:
        """Of whom nothing is missing now."""
        complete = self._followed - self._behind.keys()
        heard = [one for one in self._clusters if one.id in complete and not one.trouble and _is_heard(one)]
        await self._events.heard({one.id: int(one.time * 1e6) for one in heard if one.time is not None})

    async def _add(self, cluster: Cluster, events: Sequence[pb.Event]) -> None:
        since = 0 if cluster.time is None else await self._keeping.horizon(min(self._clock(), cluster.time))
        await self._events.add(cluster.id, events, since)

    async def _forget(self) -> int:
        """Only what is old by the clock of every cluster too: ours may have jumped years ahead."""
        times = [one.time for one in self._clusters if one.time is not None and _is_heard(one)]
        if not times:
            return 0
        horizon = await self._keeping.horizon(min(self._clock(), *times))
        if self._outages is not None:
            await self._outages.forget(horizon)
        return await self._events.forget(horizon)


def _is_heard(cluster: Cluster) -> bool:
    return cluster.age is not None and cluster.age < RECENT
