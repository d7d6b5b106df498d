"""Store the periods that the outage trackers observe, and the checkpoints from which the trackers resume."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict

import sqlalchemy as sa

from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.database import Database
from hasys.manager.database.tables import OUTAGE_CHECKPOINTS, OUTAGE_PERIODS
from hasys.manager.history.event_store import TimeSpan
from hasys.manager.notifications.state_writer import StateWriter
from hasys.manager.outages.tracker import GroupState, GroupStatePeriod
from hasys.model.errors import Unavailable

SAVE_INTERVAL_SECONDS = 5.0
"""How often a checkpoint is written. If the manager is killed, the time since the last one counts as unobserved."""


class OutageLog:
    """Stores when the groups of all clusters were up or down while the manager saw no majority."""

    def __init__(self, database: Database, clusters: Iterable[WatchedCluster]) -> None:
        self._database = database
        self._clusters = clusters
        self._pending = StateWriter(database)
        self._checkpoints: dict[str, str] = {}

    async def load_checkpoints(self) -> None:
        """Read the checkpoints of the previous run. This must precede ``restore``."""
        rows = await self._database.transact(lambda connection: connection.execute(sa.select(OUTAGE_CHECKPOINTS)).all())
        self._checkpoints = {row.cluster: row.state for row in rows}

    def restore_tracker(self, cluster: WatchedCluster) -> None:
        """Restore the outage tracker of a cluster that the manager begins to follow from its last checkpoint."""
        if cluster.id in self._checkpoints:
            cluster.outages.restore_checkpoint(self._checkpoints[cluster.id])

    async def run(self) -> None:
        """Save periodically until cancelled."""
        while True:
            await asyncio.sleep(SAVE_INTERVAL_SECONDS)
            with suppress(Unavailable):  # the event recorder reports a failing database; the rows stay pending
                await self.save()

    async def save(self) -> None:
        """Write all changes. Raises ``Unavailable``."""
        for cluster in self._clusters:
            for (group, begin), period in cluster.outages.take_unsaved_periods().items():
                if period is None:
                    self._pending.delete(OUTAGE_PERIODS, cluster.id, group, begin)
                else:
                    self._pending.put(OUTAGE_PERIODS, cluster=cluster.id, group=group, **asdict(period))
            if cluster.outages.observed_until:
                self._checkpoints[cluster.id] = cluster.outages.serialize_checkpoint()
                self._pending.put(OUTAGE_CHECKPOINTS, cluster=cluster.id, state=self._checkpoints[cluster.id])
        await self._pending.flush()

    async def periods(self, cluster: str, span: TimeSpan) -> dict[str, list[GroupStatePeriod]]:
        """Return the observed up, down and unknown periods that overlap the span, by group and oldest first.

        Ongoing ones are included.
        """
        with suppress(Unavailable):
            await self.save()
        table = OUTAGE_PERIODS
        query = sa.select(table).where(table.c.cluster == cluster, table.c.end > span.begin, table.c.begin < span.end)
        rows = await self._database.transact(
            lambda connection: [dict(row._mapping) for row in connection.execute(query)]
        )
        current = {(row["cluster"], row["group"], row["begin"]): row for row in rows} | self._pending.pending_rows(
            table
        )
        by_group: dict[str, list[GroupStatePeriod]] = {}
        for row in current.values():
            if row is not None and row["cluster"] == cluster:
                period = GroupStatePeriod(
                    row["begin"], row["end"], GroupState(row["state"]), row["cause"], row["epoch"], row["provisional"]
                )
                by_group.setdefault(row["group"], []).append(period)
        return {group: sorted(periods, key=lambda period: period.begin) for group, periods in by_group.items()}

    def is_down(self, cluster: str, group: str) -> bool:
        """Return whether the group is in an observed outage now."""
        groups = (item.outages.groups.get(group) for item in self._clusters if item.id == cluster)
        return any(tracked is not None and tracked.state in (GroupState.DOWN, GroupState.UNKNOWN) for tracked in groups)

    async def prune(self, before: int) -> None:
        """Delete the periods that ended before this time."""
        expired = sa.delete(OUTAGE_PERIODS).where(OUTAGE_PERIODS.c.end < before)
        await self._database.transact(lambda connection: connection.execute(expired))
