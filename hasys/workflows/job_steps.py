"""Request a step of :mod:`hasys.model.node_jobs` from a member."""

from __future__ import annotations

import secrets
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hasys.api.schema.prose_fields import get_prose
from hasys.model import node_jobs
from hasys.model.errors import Refused
from hasys.model.node_jobs import JobReport
from hasys.util import dataclass_json
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.operations import TIMEOUT_MARGIN_SECONDS, run_operation

if TYPE_CHECKING:
    from hasys.api.client import Client

STEP_MARGIN_SECONDS = 30.0
"""The time that a job step may take in addition to its own wait."""


class StepFailed(Refused):
    """A job step could not be delivered or was refused. A member that restarts its agent causes this too."""


def new_job_id() -> str:
    return f"{time.strftime('%Y%m%d-%H%M%S')}-{secrets.token_hex(2)}"


async def run_job_step(
    cluster: Client, node: str, step: str, job: str, arguments: Sequence[str] = (), *, reason: str
) -> JobReport:
    """Run one step on ``node`` and return its report. Raises :class:`StepFailed` and the errors of the client."""
    argv = [*node_jobs.JOB_COMMAND, step, job, *(["--", *arguments] if arguments else [])]
    spec = pb.OperationSpec(type=pb.OperationSpec.Run, internal=True, node=node, command=argv, reason=reason)
    seconds = STEP_MARGIN_SECONDS + (node_jobs.WAIT_SECONDS if step == node_jobs.WAIT else 0.0)
    spec.timeout.FromSeconds(int(seconds))
    status = (await run_operation(cluster, spec, seconds + TIMEOUT_MARGIN_SECONDS)).status
    last_line = status.run.output.strip().rpartition("\n")[2]
    if status.state == "Failed":
        raise StepFailed(last_line.removeprefix("hasys: ") or get_prose(status, "message"))
    report: JobReport = dataclass_json.decode(JobReport, last_line.encode())
    return report
