"""What operators ask for, as a decision looks at it."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from hasys.model.records import OperationRecord


class OperationType(StrEnum):
    """What an operator may ask for."""

    SWITCHOVER = "Switchover"
    FAILOVER = "Failover"
    RESOLVE = "Resolve"
    FENCE_CONFIRM = "FenceConfirm"
    PAUSE = "Pause"
    RESUME = "Resume"
    RETRY = "Retry"
    DRAIN = "Drain"
    UNDRAIN = "Undrain"
    RUN = "Run"
    RESTART_PROCESS = "RestartProcess"
    STOP = "Stop"
    START = "Start"
    RESTART = "Restart"
    CANCEL = "Cancel"
    FENCE = "Fence"
    """Asked for by the leader, not by an operator."""


@dataclass(frozen=True, slots=True)
class Operation:
    """An operator's command that has not ended yet."""

    name: str
    type: OperationType
    group: str = ""
    node: str = ""
    step: str = ""
    reason: str = ""
    role: str = ""
    accept_loss: bool = False
    """FAILOVER: also to a copy of a database that may lack confirmed commits."""
    accept_inconsistent: bool = False
    """FAILOVER: also to a copy of directories whose files are old and new ones mixed."""
    actor: str = "admin"
    record: OperationRecord = field(default_factory=OperationRecord)
    since: float | None = None
    """When this leader first saw it: its deadline counts from here."""
    command: str = ""
    """RUN, RESTART_PROCESS: what is done, in one line."""
    timeout: float = 0.0
    """RUN, FENCE: seconds that it may take."""
    executor: str = ""
    """FENCE: the node whose agent does it."""
    outcome: str = ""
    """RUN, RESTART_PROCESS, FENCE: how it ended, as its node reported; empty until then."""
    succeeded: bool = False
    at: int = 0
    """When it is to begin, by the wall, in seconds since 1970; 0: at once."""
    until: int = 0
    """PAUSE: when that ends by itself, the same way."""
    cancels: str = ""
    """CANCEL: the operation that is not to begin."""
    denied: str = ""
    """Why who asked for it may not do so any more; empty: he may."""

    @property
    def cause(self) -> str:
        """For history: who asked for what, and why."""
        suffix = f": {self.reason}" if self.reason else ""
        return f"{self.type.value.lower()} by {self.actor}{suffix}"
