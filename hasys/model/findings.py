"""What monitors find, and what follows."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class MonitorAction(StrEnum):
    """What follows when a monitor has failed and a restart is not, or no longer, tried."""

    ALERT = "Alert"
    FAILOVER = "Failover"
    STOP = "Stop"
    PREFER = "Prefer"
    """Nothing is wrong with the node: another one is better."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A monitor that has failed on a node."""

    monitor: str
    node: str
    action: MonitorAction
    message: str = ""
    epoch: int = 0
    """Of the group when it looks on the Active only; 0: it looks on every node, whoever is Active."""
    since: float | None = None
    """When this leader first saw it."""
    grace_period: float = 0.0
    """Seconds that other nodes may take to find the same: what all have lost is nobody's fault."""
