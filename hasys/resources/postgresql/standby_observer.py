"""Turn the snapshots of a primary into the observations from which its standbys are selected. There is no I/O."""

import math
from collections import deque
from collections.abc import Sequence

from hasys.resources.postgresql.interfaces import Peer
from hasys.resources.postgresql.remote_primary_queries import RELEASE_REQUEST_PREFIX
from hasys.resources.postgresql.replication_decisions import MAX_LAG_SECONDS, WalSample, sync_candidates
from hasys.resources.postgresql.standby_selection import Mode, Observation, Policy
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot

REJOIN_SECONDS = 5.0
"""The time for which a dropped standby stays out of a set that works without it."""
RECONNECT_SECONDS = 1.0
"""The time for which a disconnected standby stays in a quorum. A change of its settings makes it reconnect."""


class _WalWindow:
    """The positions of the primary during the last seconds."""

    def __init__(self) -> None:
        self.samples: deque[WalSample] = deque()

    def advance(self, now: float, position: int, seconds: float) -> int:
        """Add a sample, and return the position of ``seconds`` ago, or else the oldest known position."""
        self.samples.append(WalSample(now, position))
        while len(self.samples) > 2 and self.samples[1].at <= now - seconds:
            self.samples.popleft()
        return self.samples[0].position


class StandbyObserver:
    """Follows the snapshots of one primary."""

    def __init__(self) -> None:
        self._recent, self._half_lag, self._full_lag = _WalWindow(), _WalWindow(), _WalWindow()
        self._flushed: dict[str, int] = {}
        """The last known position of each standby, which stays valid while it is disconnected."""
        self._streamed_at: dict[str, float] = {}
        self._dropped_at: dict[str, float] = {}
        self._started_at = math.inf

    def record_drop(self, node: str, now: float) -> None:
        """Keep ``node`` from rejoining at once, so that a standby that keeps failing does not flood the store."""
        self._dropped_at[node] = now

    def observe(
        self, snapshot: PrimarySnapshot, peers: Sequence[Peer], policy: Policy, floor: int, now: float
    ) -> Observation:
        """Return the state of the standbys. ``floor`` is the position below which no replica is promoted."""
        self._started_at = min(self._started_at, now)
        self._recent.advance(now, snapshot.flush_lsn, MAX_LAG_SECONDS)
        half_lag = self._half_lag.advance(now, snapshot.flush_lsn, policy.max_lag / 2)
        full_lag = self._full_lag.advance(now, snapshot.flush_lsn, policy.max_lag)
        nodes, remote = [peer.name for peer in peers], {peer.name for peer in peers if peer.is_remote}
        streaming = {standby.name for standby in snapshot.standbys if standby.streams and standby.name in nodes}
        self._flushed |= {name: snapshot.get_standby_flush_lsn(name) for name in streaming}
        self._streamed_at |= dict.fromkeys(streaming, now)
        caught_up = sync_candidates(snapshot.standbys, tuple(self._recent.samples), now, nodes, remote)
        # A new agent has no samples yet. The members get a moment to reach the first one.
        is_early = now < self._started_at + MAX_LAG_SECONDS
        within_lag = {name for name in nodes if is_early or self._flushed.get(name, 0) >= full_lag}
        if policy.mode is Mode.ASYNCHRONOUS:
            joinable = {name for name in streaming if self._flushed[name] >= max(half_lag, floor)}
        else:  # A failover needs the members of a quorum, so one that is disconnected leaves although it lacks nothing.
            connected = {name for name, time in self._streamed_at.items() if now < time + RECONNECT_SECONDS}
            joinable, within_lag = set(caught_up), within_lag & connected
        releasing = {name for name in nodes if f"{RELEASE_REQUEST_PREFIX}{name}" in snapshot.session_names}
        waiting = {name for name, time in self._dropped_at.items() if now < time + REJOIN_SECONDS}
        return Observation(peers, caught_up, joinable - releasing - waiting, within_lag, releasing)
