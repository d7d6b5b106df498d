"""Calculate how far each standby is behind its primary. The module uses no clock, file or query.

The lag columns of ``pg_stat_replication`` do not suffice. They freeze while a standby is stuck, and disappear with its
connection.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass

from hasys.resources.postgresql.replication_decisions import WalSample

MAX_SAMPLES = 512
"""The number of samples above which the older half is thinned out."""


@dataclass(frozen=True, slots=True)
class StandbyPosition:
    """The WAL positions that a standby has acknowledged."""

    flushed: int
    replayed: int


@dataclass(frozen=True, slots=True)
class StandbyLag:
    """The distance between a standby and its primary."""

    flush_bytes: int
    replay_bytes: int
    seconds: float
    """The age of the oldest WAL that the standby lacks."""


class LagTracker:
    """Follows the WAL position of one primary and the last known positions of its standbys."""

    def __init__(self) -> None:
        self._samples: list[WalSample] = []
        """The time at which each position was first observed, oldest first."""
        self._standbys: dict[str, StandbyPosition] = {}

    def observe(self, now: float, position: int, connected: Mapping[str, StandbyPosition]) -> dict[str, StandbyLag]:
        """Record the state at ``now``, and return the lag of every standby that has ever been connected."""
        if not self._samples or position > self._samples[-1].position:
            self._samples.append(WalSample(now, position))
        if len(self._samples) > MAX_SAMPLES:
            self._thin_out_samples()
        self._standbys.update(connected)
        return {name: self._lag_of(standby, now, position) for name, standby in self._standbys.items()}

    def _thin_out_samples(self) -> None:
        """Remove every second old sample, except those that currently give the lag of a standby."""
        removed = set(range(0, MAX_SAMPLES // 2, 2)) - set(map(self._find_first_missing, self._standbys.values()))
        self._samples = [sample for index, sample in enumerate(self._samples) if index not in removed]

    def _find_first_missing(self, standby: StandbyPosition) -> int:
        return bisect_right(self._samples, standby.flushed, key=lambda sample: sample.position)

    def _lag_of(self, standby: StandbyPosition, now: float, position: int) -> StandbyLag:
        first_missing = self._find_first_missing(standby)
        seconds = now - self._samples[first_missing].at if first_missing < len(self._samples) else 0.0
        return StandbyLag(max(0, position - standby.flushed), max(0, position - standby.replayed), seconds)
