"""The steps that give scheduled jobs to a group. They carry only names, because a job's text may have passwords."""

from hasys.api.schema.node_steps.base import step

_TIMEOUT_SECONDS = 300


@step("node service take-jobs", timeout=_TIMEOUT_SECONDS)
def take(group: str, jobs: list[str]) -> None:
    """Put these jobs behind the group's gate, even if another group has them."""


@step("node service list-jobs", timeout=_TIMEOUT_SECONDS)
def list_names(group: str) -> list[str]:
    """Return the jobs that are behind the group's gate."""


@step("node service running-jobs", timeout=_TIMEOUT_SECONDS)
def list_running(group: str, jobs: list[str]) -> list[str]:
    """Return those of the jobs that have a run which has not passed the gate."""


@step("node service release-jobs", timeout=_TIMEOUT_SECONDS)
def release(group: str, jobs: list[str] | None, holder: str) -> None:
    """Remove the gate from these jobs, or from all. They then run only if the node is the holder."""


@step("node service offer-jobs", timeout=_TIMEOUT_SECONDS)
def offer(group: str, name: str, readers: list[str]) -> None:
    """Let these nodes read the definitions of the group's jobs. Without readers, withdraw the offer."""


@step("node service install-jobs", timeout=_TIMEOUT_SECONDS)
def install(group: str, name: str, source: str) -> None:
    """Replace the definitions of the group's jobs with those that ``source`` offers."""


@step("node service repeat-job", timeout=_TIMEOUT_SECONDS)
def repeat(group: str, job: str, dry_run: bool) -> str:
    """Start one run of a job, and return the unit in which it runs."""
