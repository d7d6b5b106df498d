"""Groups that were frozen instead of fenced when their right expired, and the evidence on which they may continue.

A frozen program still believes that it has the latest data. It may therefore continue only if no other node has run the
group in the meantime, which is more than a new right proves (docs/development/architecture/fencing.md). This module
does no I/O.
"""

import math
from collections.abc import Hashable
from dataclasses import dataclass
from enum import StrEnum

from hasys.lease.holder_state import HeldGroup
from hasys.model.coded_messages import msg
from hasys.model.timing import add_clock_drift_margin

MAX_FROZEN_SECONDS = 300.0
"""The time after which a frozen group is fenced. It covers the reboot of a switch."""
MAX_FROZEN_TTLS_AFTER_STALL = 10
"""The same limit for :attr:`FreezeScope.STALLS`. It covers an election."""
OBJECTION_TTLS = 2
"""How long a thaw waits to hear of a quorum override on a node whose report the lease rules do not require."""
CANNOT_THAW = msg("gateway.no_leader_for_thaw", "without a leader, the group can only start anew")
"""Why a frozen group is stopped although this node has its lock: the lock does not prove that it always had it."""


class FreezeScope(StrEnum):
    """The expiries at which a group is frozen instead of fenced. The values are part of the guard's protocol."""

    NEVER = ""
    STALLS = "stalls"
    """Only those that follow a stall of this node, such as a snapshot of its virtual machine."""
    ALWAYS = "always"

    def limit(self, ttl: float, *, has_stalled: bool) -> float:
        """Return the seconds for which a group may stay frozen, or 0 if it must be fenced."""
        if self is FreezeScope.ALWAYS:
            return MAX_FROZEN_SECONDS
        return MAX_FROZEN_TTLS_AFTER_STALL * ttl if self is FreezeScope.STALLS and has_stalled else 0.0


@dataclass(slots=True)
class FrozenGroup:
    """A group that this node neither holds nor has released. Times are on the local clock."""

    held: HeldGroup
    """The right that expired."""
    reason: str
    fence_at: float
    lock_mark: Hashable | None
    """A value that changes if the peer gets the group's lock, or None if the lock cannot prove that it did not."""
    lock_invalid_at: float
    """The last time at which the lock gave no right."""
    is_stopping: bool = False
    """Whether its programs are thawed, or will be, only to stop. No evidence lets them serve again."""

    def is_covered_by(self, undisputed: float, now: float) -> bool:
        """Return whether :attr:`hasys.lease.wire.Grant.undisputed` reaches back to the end of the right."""
        return undisputed >= add_clock_drift_margin(now - self.held.until)


class GuardHistory:
    """When this guard last stalled, and since when it has certainly run no group on its own authority."""

    def __init__(self) -> None:
        self._awake_at = self._override_at = math.inf
        self._stalled_at = -math.inf

    def on_wakeup(self, now: float, ttl: float, *, has_override: bool) -> None:
        """Record that the guard runs. It does so at least once for each keep-alive."""
        if now - self._awake_at > ttl / 2:
            self._stalled_at = now
        self._awake_at = now
        if has_override or self._override_at == math.inf:  # What an earlier guard did is unknown.
            self._override_at = now

    def has_stalled(self, now: float, ttl: float) -> bool:
        """Return whether a stall has ended within the last TTL."""
        return now - self._stalled_at <= ttl

    def override_age(self, now: float) -> float:
        """Return the value of :attr:`hasys.lease.wire.KeepAlive.override_age`."""
        return max(0.0, now - self._override_at)
