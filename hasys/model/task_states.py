"""The states of a task, which is a ``hasys`` command that a node runs on request."""

from hasys.model.coded_messages import msg

WAITING = "WaitingForApproval"
RUNNING = "Running"
SUCCEEDED = "Succeeded"
FAILED = "Failed"
CANCELLED = "Cancelled"
EXPIRED = "Expired"
"""Nobody approved the task in time."""
INTERRUPTED = "Interrupted"
"""The machine restarted, or the runner was killed, before the command ended."""

UNFINISHED = (WAITING, RUNNING)

JOIN_FILE_VARIABLE = "HASYS_TASK_JOIN_FILE"
"""Names the file in which the command of a task records a ``hasys join`` command that it has issued."""


def describe_not_waiting(task_id: str, state: str) -> str:
    """Return why a task in this state cannot be approved."""
    return msg(
        "task.not_waiting",
        "task {id} is not waiting for approval ({state}): request it again in the web manager",
        id=task_id,
        state=state,
    )
