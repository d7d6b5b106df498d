"""Track since when each guard's probes have failed on each network path, to show users which network is down."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Set
from typing import Protocol

from hasys.lease.connectivity_probe import NetworkPath
from hasys.v1 import api_pb2 as api

REPORT_DELAY_SECONDS = 1.0
"""Time for which a path must be lost before it is reported, because single packets get lost."""


class HasLostPaths(Protocol):
    """A guard's latest report of lost paths."""

    @property
    def lost(self) -> Set[NetworkPath]: ...


class LostPaths:
    """The lost network paths. Every member tracks them, so that a new leader knows since when each has been lost."""

    def __init__(self, wall_clock: Callable[[], float] = time.time) -> None:
        self._wall_clock = wall_clock
        self._since: dict[tuple[str, NetworkPath], tuple[float, int]] = {}
        """For each guard's node and path, when the path was first lost, on the monotonic and the wall clock."""
        self.reported: frozenset[tuple[str, NetworkPath]] = frozenset()
        """The paths that have been lost long enough to be reported."""

    def update(self, reports: Mapping[str, HasLostPaths], now: float) -> None:
        """Update the lost paths from the current report of each guard, given by node."""
        if not self._since and not any(report.lost for report in reports.values()):  # the common case
            return
        present = {(node, path) for node, report in reports.items() for path in report.lost}
        wall = int(self._wall_clock())
        self._since = {key: self._since.get(key, (now, wall)) for key in present}
        self.reported = frozenset(key for key, (since, _) in self._since.items() if now - since >= REPORT_DELAY_SECONDS)

    def from_node(self, node: str) -> Iterable[api.WayView]:
        """Yield the lost paths from a node. The loss of large packets is left out where small packets are lost too."""
        lost = sorted(path for name, path in self.reported if name == node)
        for path in lost:
            if not path.large or path._replace(large=False) not in lost:
                view = api.WayView(node=path.store, network=path.network, large=path.large)
                view.since.seconds = self._since[node, path][1]
                yield view
