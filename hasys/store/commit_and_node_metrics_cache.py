"""Keep commit latencies and the latest metrics of each node in the leader's memory.

These values never enter the log. They are lost when the leader changes, and the nodes report to the next leader within
seconds.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress

from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb

MAX_AGE_SECONDS = 30.0
"""Age at which a node's metrics are no longer shown. It is several times the agents' reporting interval."""
MAX_REPORTS_PER_SECOND = 80
"""Maximum total rate of reports that the leader requests.

With a thousand nodes, each node's metrics are still fresh.
"""
MAX_ENTRIES = 4_000
"""Maximum number of interfaces, of addresses and of monitors that are kept per node."""
MAX_PROCESSES = 16
"""Maximum number of hasys processes that are kept per node."""
LATENCY_SAMPLES = 512
"""Number of recent writes from which the latency quantiles are computed."""


class CommitLatencies:
    """The durations of recent writes, kept only in this process's memory."""

    def __init__(self) -> None:
        self._count = 0
        self._samples: deque[float] = deque(maxlen=LATENCY_SAMPLES)

    def record(self, seconds: float) -> None:
        """Record the duration of one write that was committed and applied."""
        self._count += 1
        self._samples.append(seconds)

    def view(self) -> api.CommitView:
        """Return the count and quantiles for the status. The message is empty if nothing was written yet."""
        ordered = sorted(self._samples)
        if not ordered:
            return api.CommitView()

        def quantile(fraction: float) -> Duration:
            return duration(round(ordered[min(len(ordered) - 1, int(fraction * len(ordered)))], 6))

        return api.CommitView(
            count=self._count, median=quantile(0.5), p90=quantile(0.9), p99=quantile(0.99), longest=quantile(1)
        )


class StoreMetrics:
    """The latest metrics that each node has reported.

    There is one instance per store process; ``clock`` is monotonic.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._by_node: dict[str, tuple[float, mpb.NodeFigures]] = {}
        self._updated = asyncio.Event()

    def put(self, node: str, metrics: mpb.NodeFigures) -> None:
        """Replace a node's metrics, truncated to the limits. The caller has authenticated the node."""
        stored = mpb.NodeFigures()
        stored.CopyFrom(metrics)
        del stored.monitors[MAX_ENTRIES:]
        del stored.own[MAX_PROCESSES:]
        del stored.interfaces[MAX_ENTRIES:]
        del stored.connections[MAX_ENTRIES:]
        del stored.links_down[MAX_ENTRIES:]
        for table in (stored.traffic, stored.addresses, stored.unable, stored.volumes):
            for name in sorted(table)[MAX_ENTRIES:]:
                del table[name]
        self._by_node[node] = self._clock(), stored
        self._updated.set()

    def get(self, node: str) -> mpb.NodeFigures | None:
        """Return the node's recent metrics, or None if there are none. The caller must not modify them."""
        received_at, metrics = self._by_node.get(node, (0.0, None))
        return metrics if metrics is not None and self._clock() < received_at + MAX_AGE_SECONDS else None

    async def wait_for_reports(self, nodes: Collection[str], timeout: float) -> None:
        """Wait until each of the nodes has recent metrics, or for at most ``timeout`` seconds."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while any(self.get(node) is None for node in nodes):
                    self._updated.clear()
                    await self._updated.wait()
