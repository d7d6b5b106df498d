"""The states of a task, which is a ``hasys`` command that a node runs on request."""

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
