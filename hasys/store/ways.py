"""Since when the guards get no answer on which ways: for people who look which network is down between whom."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Set
from typing import Protocol

from hasys.lease.probing import NetworkPath
from hasys.v1 import api_pb2 as api

REPORT_DELAY_SECONDS = 1.0
"""Seconds for which a way must be lost before it is told: single packets get lost."""


class HasLostPaths(Protocol):
    """What a guard said last."""

    @property
    def lost(self) -> Set[NetworkPath]: ...


class LostPaths:
    """Each member counts them, so that one that begins to lead knows since when."""

    def __init__(self, wall_clock: Callable[[], float] = time.time) -> None:
        self._wall_clock = wall_clock
        self._since: dict[tuple[str, NetworkPath], tuple[float, int]] = {}
        """Guard's node and way -> first moment by our own clock, and by the wall."""
        self.reported: frozenset[tuple[str, NetworkPath]] = frozenset()
        """Those that have lasted."""

    def update(self, reports: Mapping[str, HasLostPaths], now: float) -> None:
        """What each guard says now, by its node."""
        if not self._since and not any(report.lost for report in reports.values()):  # nearly always
            return
        present = {(node, path) for node, report in reports.items() for path in report.lost}
        wall = int(self._wall_clock())
        self._since = {key: self._since.get(key, (now, wall)) for key in present}
        self.reported = frozenset(key for key, (since, _) in self._since.items() if now - since >= REPORT_DELAY_SECONDS)

    def from_node(self, node: str) -> Iterable[api.WayView]:
        """From this node. Where small packets are lost the loss of large ones is no news."""
        lost = sorted(path for name, path in self.reported if name == node)
        for path in lost:
            if not path.large or path._replace(large=False) not in lost:
                view = api.WayView(node=path.store, network=path.network, large=path.large)
                view.since.seconds = self._since[node, path][1]
                yield view
