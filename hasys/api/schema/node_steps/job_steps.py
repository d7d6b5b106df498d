"""The steps that control a job (:mod:`hasys.node.jobs`). Each can be repeated, and a witness runs them too."""

import secrets
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

from hasys.api.schema.node_steps.base import step
from hasys.api.schema.node_steps.formats import WORDS, plain_words
from hasys.api.schema.node_steps.replies import shorter_lengths
from hasys.model.node_jobs import WAIT_SECONDS, JobReport

NO_JOB = "none"
"""The ID for the steps that concern no job."""
_TIMEOUT_SECONDS = 30.0
AFTER_DASHES = plain_words(lambda words: ["--", *words] if words else [], lambda *words: [words[1:]])


def new_job_id() -> str:
    return f"{time.strftime('%Y%m%d-%H%M%S')}-{secrets.token_hex(2)}"


def _less_output(report: JobReport) -> Iterator[JobReport]:
    """A report has only the end of the output in any case, and names the file that has all of it."""
    return (replace(report, output=report.output[-length:]) for length in shorter_lengths(len(report.output)))


@step("node job check *", WORDS, timeout=_TIMEOUT_SECONDS, abridge=_less_output)
def check(job: str) -> JobReport:
    """Check that the member can run jobs."""


@step("node job start *", AFTER_DASHES, timeout=_TIMEOUT_SECONDS, abridge=_less_output)
def start(job: str, command: Sequence[str]) -> JobReport:
    """Start a command, unless this job was started before."""


@step("node job wait *", WORDS, timeout=WAIT_SECONDS + _TIMEOUT_SECONDS, abridge=_less_output)
def wait(job: str) -> JobReport:
    """Wait for the end of a job, for a limited time."""


@step("node job rejoin *", AFTER_DASHES, timeout=_TIMEOUT_SECONDS, abridge=_less_output)
def rejoin(job: str, earlier: Sequence[str]) -> JobReport:
    """Start the job of ``hasys cluster restore --all-members``, which waits for the ``earlier`` members to stop."""


@step("node job cancel *", WORDS, timeout=_TIMEOUT_SECONDS, abridge=_less_output)
def cancel(job: str) -> JobReport:
    """End all processes of a job."""


@step("node job certificate *", AFTER_DASHES, timeout=_TIMEOUT_SECONDS)
def certificate(job: str, renewed: Sequence[str]) -> JobReport:
    """Install the certificate in ``renewed``, if there is one, and return the member's certificate as output."""
