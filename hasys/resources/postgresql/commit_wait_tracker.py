"""Detect when commits wait for a synchronous standby long enough to count as downtime. The module does no I/O.

The result is only reported. It has no influence on the choice of the standby or on the placement of the group.
"""

import re
from dataclasses import dataclass

from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot

MIN_WAIT_SECONDS = 2.0
"""The length from which a wait is reported. The ordinary drop of a lost standby takes less."""
MIN_OBSERVED_SECONDS = 0.5
"""The time for which this agent must itself observe a wait that began before it started."""
MAX_BACKDATE_SECONDS = 30.0
"""The limit on the part of a wait that is estimated rather than observed.

PostgreSQL shows when a statement began, not when it began to wait, so the estimate includes its execution time.
"""
_QUORUM = re.compile(r"ANY (\d+) ")


@dataclass(frozen=True, slots=True)
class _Wait:
    began_at: float
    first_observed_at: float
    acknowledged_lsn: int


class CommitWaitTracker:
    """Follows the snapshots of one primary."""

    def __init__(self) -> None:
        self.waiting_since: float | None = None
        """The monotonic time at which the current wait began, or None if there is no wait to report."""
        self._wait: _Wait | None = None
        self._has_observed = False

    def observe(self, snapshot: PrimarySnapshot, now: float) -> None:
        """Update :attr:`waiting_since` from a snapshot that was taken at ``now``."""
        quorum = _QUORUM.match(snapshot.standby_names)
        positions = sorted((standby.flushed for standby in snapshot.standbys if standby.priority), reverse=True)
        acknowledged = max(positions[int(quorum[1]) - 1 if quorum else 0 :], default=0)
        # Clients that give up do not end a reported wait, because their next commit would wait again.
        is_blocked = bool(snapshot.waiting) or (
            self.waiting_since is not None and bool(snapshot.standby_names) and acknowledged < snapshot.flush_lsn
        )
        if not is_blocked or (self._wait is not None and acknowledged > self._wait.acknowledged_lsn):
            self.reset()
        if snapshot.waiting and self._wait is None:
            # Only the first snapshot can show a wait whose start this agent has missed.
            age = 0.0 if self._has_observed else min(snapshot.oldest_waiting_statement_seconds, MAX_BACKDATE_SECONDS)
            self._wait = _Wait(now - age, now, acknowledged)
        self._has_observed = True
        wait = self._wait
        if wait and now - wait.began_at >= MIN_WAIT_SECONDS and now - wait.first_observed_at >= MIN_OBSERVED_SECONDS:
            self.waiting_since = wait.began_at

    def reset(self) -> None:
        """Forget the current wait, because it has ended or can no longer be observed."""
        self._wait = self.waiting_since = None
