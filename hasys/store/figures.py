"""How long writes took, and the latest figures that each node told: in the memory of the leader alone, never in the
log. Gone with a leader; the nodes tell theirs to the next one within seconds."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress

from google.protobuf.duration_pb2 import Duration

from hasys.api.schema.convert import duration
from hasys.v1 import api_pb2 as api
from hasys.v1 import monitors_pb2 as mpb

MAX_AGE_SECONDS = 30.0
"""Seconds after which figures are not shown any more: several times the period in which agents tell them."""
MAX_REPORTS_PER_SECOND = 80
"""Figures a second that a leader asks of all nodes together, at most: each of a thousand is still fresh."""
MAX_ENTRIES = 4_000
"""Most interfaces, addresses, and monitors, of one node."""
MAX_PROCESSES = 16
"""Most of hasys's own processes on one node."""
LATENCY_SAMPLES = 512
"""Writes of which the quantiles are told."""


class CommitLatencies:
    """How long writes took. In this process's memory alone."""

    def __init__(self) -> None:
        self._count = 0
        self._samples: deque[float] = deque(maxlen=LATENCY_SAMPLES)

    def record(self, seconds: float) -> None:
        """One write was committed and applied."""
        self._count += 1
        self._samples.append(seconds)

    def view(self) -> api.CommitView:
        """For the status; absent parts: nothing was written yet."""
        ordered = sorted(self._samples)
        if not ordered:
            return api.CommitView()

        def quantile(fraction: float) -> Duration:
            return duration(round(ordered[min(len(ordered) - 1, int(fraction * len(ordered)))], 6))

        return api.CommitView(
            count=self._count, median=quantile(0.5), p90=quantile(0.9), p99=quantile(0.99), longest=quantile(1)
        )


class StoreMetrics:
    """One per store process. ``clock`` is monotonic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._by_node: dict[str, tuple[float, mpb.NodeFigures]] = {}
        self._updated = asyncio.Event()

    def put(self, node: str, metrics: mpb.NodeFigures) -> None:
        """Take what a member told; the newest counts. The caller has checked who speaks."""
        stored = mpb.NodeFigures()
        stored.CopyFrom(metrics)
        del stored.monitors[MAX_ENTRIES:]
        del stored.own[MAX_PROCESSES:]
        for table in (stored.traffic, stored.addresses, stored.unable):
            for name in sorted(table)[MAX_ENTRIES:]:
                del table[name]
        self._by_node[node] = self._clock(), stored
        self._updated.set()

    def get(self, node: str) -> mpb.NodeFigures | None:
        """What the node told lately; None: nothing. Do not change it."""
        received_at, metrics = self._by_node.get(node, (0.0, None))
        return metrics if metrics is not None and self._clock() < received_at + MAX_AGE_SECONDS else None

    async def wait_for_reports(self, nodes: Collection[str], timeout: float) -> None:
        """Return when each of these has told something lately, or after so many seconds."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while any(self.get(node) is None for node in nodes):
                    self._updated.clear()
                    await self._updated.wait()
