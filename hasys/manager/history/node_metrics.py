"""Store the node metrics of the last few days, so that users can see a machine's load at the time of an event."""

import asyncio
import logging
import math
from array import array
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

import sqlalchemy as sa

from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.database import Database
from hasys.manager.database.tables import NODE_METRICS
from hasys.model.errors import Unavailable
from hasys.v1 import monitors_pb2 as pb

log = logging.getLogger("hasys.manager")

METRIC_COUNT = 6
"""The metrics are, in order: CPU, memory, network received, network sent, disk read and disk written."""
STEP_SECONDS = 15
"""The resolution. Each stored value is the mean of the samples in one step."""
STEPS_PER_ROW = 20
"""The number of values of each metric in one database row."""
ROW_SECONDS = STEP_SECONDS * STEPS_PER_ROW
RETENTION_SECONDS = 3 * 86_400
SAMPLE_INTERVAL_SECONDS = 3.0
"""The sampling interval, which matches the interval at which nodes report their metrics."""
MAX_PENDING_ROWS = 10_000
"""The maximum number of rows that are buffered while the database is unavailable."""
MAX_POINTS = 360
"""The maximum number of values per metric in a response. A chart has no space for more."""
UNKNOWN = math.nan


@dataclass(slots=True)
class _SampleAccumulator:
    """The samples of one node for the database row that is still being filled."""

    begin: int
    sums: array[float] = field(default_factory=lambda: array("d", bytes(8 * METRIC_COUNT * STEPS_PER_ROW)))
    counts: array[int] = field(default_factory=lambda: array("L", bytes(8 * STEPS_PER_ROW)))

    def add(self, time: int, values: Sequence[float]) -> None:
        slot = (time - self.begin) // STEP_SECONDS
        self.counts[slot] += 1
        for metric, value in enumerate(values):
            self.sums[slot * METRIC_COUNT + metric] += value

    def means(self) -> array[float]:
        """Return the means of all metrics of the first step, then those of the second step, and so on."""
        counts = (self.counts[index // METRIC_COUNT] for index in range(METRIC_COUNT * STEPS_PER_ROW))
        return array("f", (total / count if count else UNKNOWN for total, count in zip(self.sums, counts, strict=True)))


@dataclass(frozen=True, slots=True)
class MetricSeries:
    """For each node, one array per metric. Each value is the mean over ``step`` seconds, starting at ``begin``."""

    begin: int
    step: int
    nodes: dict[str, list[array[float]]]


class NodeMetricsStore:
    """Samples the metrics of all nodes periodically, stores them, and returns them as time series."""

    def __init__(self, database: Database, clusters: Iterable[WatchedCluster], clock: Callable[[], float]) -> None:
        self._database = database
        self._clusters = clusters
        self._clock = clock
        self._open_rows: dict[tuple[str, str], _SampleAccumulator] = {}
        """The row that is being filled, by cluster and node."""
        self._pending_rows: list[dict[str, object]] = []
        """The completed rows that have not been written yet."""

    async def run(self) -> None:
        """Sample the metrics periodically until cancelled."""
        while True:
            try:
                await self.record_samples()
            except Unavailable as error:
                log.debug("cannot store node metrics: %s", error)
            await asyncio.sleep(SAMPLE_INTERVAL_SECONDS)

    async def record_samples(self) -> None:
        """Take a sample from each node and write the completed rows. Raises ``Unavailable`` if the write fails."""
        for cluster in self._clusters:
            if cluster.error:
                continue
            now = int(self._clock() + cluster.clock_skew)  # use the cluster's clock, as events do
            for node in cluster.state.nodes():
                if not node.HasField("figures"):
                    continue
                key = cluster.id, node.name
                row = self._open_rows.get(key)
                if row is None or not row.begin <= now < row.begin + ROW_SECONDS:
                    self._complete_row(key)
                    row = self._open_rows[key] = _SampleAccumulator(now - now % ROW_SECONDS)
                row.add(now, _sample_values(node.figures))
        if self._pending_rows:
            await self._write_pending()

    async def save(self) -> None:
        """Write everything that is only in memory. Raises ``Unavailable``."""
        for key in list(self._open_rows):
            self._complete_row(key)
        await self._write_pending()

    def _complete_row(self, key: tuple[str, str]) -> None:
        if (row := self._open_rows.pop(key, None)) is not None:
            self._pending_rows.append(
                {"cluster": key[0], "node": key[1], "begin": row.begin, "body": row.means().tobytes()}
            )
            del self._pending_rows[:-MAX_PENDING_ROWS]

    async def _write_pending(self) -> None:
        """Insert the pending rows and delete the expired ones."""
        rows = list(self._pending_rows)

        def write(connection: sa.Connection) -> None:
            connection.execute(
                sa.delete(NODE_METRICS).where(NODE_METRICS.c.begin < int(self._clock()) - RETENTION_SECONDS)
            )
            if rows:
                connection.execute(sa.insert(NODE_METRICS), rows)

        await self._database.transact(write)
        del self._pending_rows[: len(rows)]

    async def series(self, cluster: str, nodes: Sequence[str], begin: int, end: int) -> MetricSeries:
        """Return the metrics of ``nodes`` between two times in seconds since 1970. ``begin`` is rounded down to a
        step.
        """
        step = STEP_SECONDS * max(1, math.ceil((end - begin) / STEP_SECONDS / MAX_POINTS))
        begin -= begin % step
        size = math.ceil((end - begin) / step)
        query = sa.select(NODE_METRICS.c.node, NODE_METRICS.c.begin, NODE_METRICS.c.body).where(
            NODE_METRICS.c.cluster == cluster,
            NODE_METRICS.c.node.in_(nodes),
            NODE_METRICS.c.begin > begin - ROW_SECONDS,
            NODE_METRICS.c.begin < end,
        )
        unwritten = [
            (node, row.begin, row.means())
            for (cluster_id, node), row in self._open_rows.items()
            if cluster_id == cluster
        ]

        def read(connection: sa.Connection) -> MetricSeries:
            resamplers = {node: _Resampler(size) for node in nodes}
            for row in connection.execute(query):
                body = array("f")
                body.frombytes(row.body)
                resamplers[row.node].add(body, row.begin - begin, step)
            for node, start, means in unwritten:
                if node in resamplers:
                    resamplers[node].add(means, start - begin, step)
            return MetricSeries(begin, step, {node: resampler.means() for node, resampler in resamplers.items()})

        return await self._database.transact(read)


class _Resampler:
    """Averages the stored values of one node over steps that may be longer than the stored ones."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._sums = [array("d", bytes(8 * size)) for _ in range(METRIC_COUNT)]
        self._counts = array("L", bytes(8 * size))

    def add(self, row: Sequence[float], offset: int, step: int) -> None:
        """Add a stored row that begins ``offset`` seconds after the start of the series."""
        for slot in range(STEPS_PER_ROW):
            index = (offset + slot * STEP_SECONDS) // step
            values = row[slot * METRIC_COUNT : (slot + 1) * METRIC_COUNT]
            if 0 <= index < self._size and not math.isnan(values[0]):
                self._counts[index] += 1
                for metric, value in enumerate(values):
                    self._sums[metric][index] += value

    def means(self) -> list[array[float]]:
        return [
            array("f", (total / count if count else UNKNOWN for total, count in zip(sums, self._counts, strict=True)))
            for sums in self._sums
        ]


def _sample_values(metrics: pb.NodeFigures) -> tuple[float, ...]:
    """Return a node's CPU, memory, network and disk metrics as one value per metric.

    Traffic is that of the busiest interface. A sum would count the bytes of a bond and of its members twice.
    """
    interfaces = [traffic for name, traffic in metrics.traffic.items() if name != "lo"]
    busiest = max(interfaces, key=lambda traffic: traffic.received + traffic.sent, default=pb.TrafficFigures())
    disk = metrics.disk
    return metrics.cpu, metrics.memory, busiest.received, busiest.sent, disk.read, disk.written
