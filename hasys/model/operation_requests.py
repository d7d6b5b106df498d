"""Operations that operators request, in the form that placement decisions use."""

from dataclasses import field
from enum import StrEnum

from hasys.model.coded_messages import concat, msg, node_text
from hasys.model.placement_records import OperationRecord, OperationState
from hasys.model.value_class import value_class

COMMAND_FILE_REASON = "command file "
"""The beginning of the reason of an operation that a command file has requested."""


class OperationType(StrEnum):
    """The types of operation. The values match the protobuf enum."""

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
    START_MAINTENANCE = "StartMaintenance"
    END_MAINTENANCE = "EndMaintenance"
    FENCE = "Fence"
    """Requested by the leader, not by an operator."""


@value_class
class Operation:
    """An unfinished request that the leader carries out, such as a failover, a fence or a process restart."""

    name: str
    type: OperationType
    group: str = ""
    node: str = ""
    step: str = ""
    reason: str = ""
    role: str = ""
    accept_loss: bool = False
    """For ``FAILOVER``, whether the target may be a database replica that lacks acknowledged commits."""
    accept_inconsistent: bool = False
    """For ``FAILOVER``, whether the target may be an inconsistent directory replica, with both old and new files."""
    actor: str = "admin"
    record: OperationRecord = field(default_factory=OperationRecord)
    since: float | None = None
    """The time at which this leader first saw the operation. The deadline counts from this time."""
    command: str = ""
    """For ``RUN`` and ``RESTART_PROCESS``, a one-line description of what is executed."""
    timeout: float = 0.0
    """For ``RUN`` and ``FENCE``, the time limit in seconds."""
    executor: str = ""
    """For ``FENCE``, the node whose agent performs the fencing."""
    outcome: str = ""
    """For ``RUN``, ``RESTART_PROCESS`` and ``FENCE``, the result that the node reported. Empty until it does."""
    succeeded: bool = False
    at: int = 0
    """The scheduled start, in seconds since 1970. 0 means immediately."""
    until: int = 0
    """For ``PAUSE``, the time at which the pause expires, in seconds since 1970."""
    cancels: str = ""
    """For ``CANCEL``, the scheduled operation to cancel."""
    job_wait: int = 0
    """For ``SWITCHOVER`` and ``DRAIN``, the longest time in seconds to wait for running scheduled jobs."""
    is_internal: bool = False
    """For ``RUN`` and ``CANCEL``, whether hasys itself has requested it and not an operator."""
    is_renewal: bool = False
    """For ``STOP``, whether it only extends a timed stop, and does not wait until the group has stopped."""
    denied: str = ""
    """Why the requester is no longer authorized for this operation. Empty if they still are."""

    @property
    def concerns_only_caller(self) -> bool:
        """Whether a failure at this point is only an answer to the caller: a refusal, or a program's exit status.

        Nobody waits for a scheduled operation, a fence or a command file.
        """
        if self.at or self.type is OperationType.FENCE or self.reason.startswith(COMMAND_FILE_REASON):
            return False
        return self.type is OperationType.RUN or self.record.state is OperationState.PENDING

    @property
    def cause(self) -> str:
        """A description for the event history of who requested the operation and why."""
        suffix = concat(": ", self.reason if self.group else node_text(self.reason)) if self.reason else ""
        return (
            msg("placement.operation_by", "{command} by {actor}", command=self.type.value.lower(), actor=self.actor)
            + suffix
        )
