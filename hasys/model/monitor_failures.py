"""Monitor failures and the actions that they trigger."""

from enum import StrEnum

from hasys.model.value_class import value_class


class MonitorAction(StrEnum):
    """The action taken when a monitor has failed and restarts are disabled or exhausted."""

    ALERT = "Alert"
    FAILOVER = "Failover"
    STOP = "Stop"
    PREFER = "Prefer"
    """The node is healthy, but another node is preferred."""


@value_class
class MonitorFailure:
    """The failure of one monitor on one node."""

    monitor: str
    node: str
    action: MonitorAction
    message: str = ""
    epoch: int = 0
    """The group's epoch if the monitor runs only on the Active node. 0 if it runs on every node."""
    since: float | None = None
    """The time at which this leader first saw the failure."""
    grace_period: float = 0.0
    """The seconds that other nodes may need to detect the same failure.

    A failure that all nodes share counts against none.
    """
    is_tracking: bool = False
    """Whether the failure counts against the node only for as long as it lasts."""
