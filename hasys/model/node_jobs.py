"""The messages with which ``hasys cluster patch`` runs a command on a member (see :mod:`hasys.node.jobs`)."""

from collections.abc import Sequence
from dataclasses import dataclass

JOB_COMMAND = ("hasys", "node", "job")
"""The beginning of each request, which is the command of an operation of type Run. A witness runs no other command."""
WAIT_SECONDS = 60.0
"""The longest time for which the step ``wait`` waits for the end of a job."""


@dataclass(frozen=True, slots=True)
class JobReport:
    """The state of a job, which each step returns."""

    is_running: bool = False
    """Whether the command is running, or has left the machine about to shut down."""
    exit_status: int | None = None
    """None if the command is running or was interrupted."""
    has_rebooted: bool = False
    """Whether the machine has booted since the job started."""
    needs_reboot: bool = False
    """Whether an installed package asks for a reboot."""
    log_file: str = ""
    output: str = ""
    """The end of the output."""


def is_job_command(command: Sequence[str]) -> bool:
    return tuple(command[: len(JOB_COMMAND)]) == JOB_COMMAND
