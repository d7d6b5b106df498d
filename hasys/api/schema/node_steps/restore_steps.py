"""The steps of ``hasys data restore``, which the agent carries out. A step that returns ``Progress`` is repeated."""

from hasys.api.schema.node_steps import backup_steps
from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, InAgent, step
from hasys.model.coded_messages import msg
from hasys.model.data_restore import Marker, Outcome, Prepared, Progress, RestoredFiles, SoftwareRequest, Source
from hasys.model.quarantined_data import EntrySummary

_PREFIX = "data restore-step *"
_IN_AGENT = InAgent(
    msg("data_restore.step_done", "done"),
    lambda seconds: msg("data_restore.step_timed_out", t"no reply within {seconds:g} s"),
    kind="replicated_directory",
)


@step(f"{_PREFIX} prepare", in_agent=_IN_AGENT)
def prepare(group: str, /, source: Source) -> Prepared | Progress:
    """Fetch and verify the data beside the running service."""


@step(f"{_PREFIX} back-up", in_agent=_IN_AGENT._replace(kind=backup_steps.SERVICE))
def back_up_present(group: str, /, restore_id: str, source: Source) -> Source | Progress:
    """Back up the present data before the restore of ``source``."""


@step(f"{_PREFIX} arm", in_agent=_IN_AGENT)
def arm(group: str, /, marker: Marker) -> None:
    """Have the next start of the group install the prepared data, provided that it is on this node."""


@step(f"{_PREFIX} request-software", in_agent=_IN_AGENT)
def request_software(group: str, /, request: SoftwareRequest) -> None:
    """Have the node restore its settings and programs as soon as its replica has the restored data."""


@step(f"{_PREFIX} finish-software", timeout=LONGEST_TIMEOUT_SECONDS, in_agent=_IN_AGENT)
def finish_software(group: str, /, restore_id: str) -> str:
    """Wait until that is done, and return the quarantine entry of the previous files, if it is known."""


@step(f"{_PREFIX} files", in_agent=_IN_AGENT)
def restore_files(group: str, /, backup: str, paths: tuple[str, ...], out: str) -> RestoredFiles | Progress:
    """Put files back while the service runs, or copy them to the directory ``out``."""


@step(f"{_PREFIX} cancel", in_agent=_IN_AGENT)
def cancel(group: str, /) -> bool:
    """Discard a restore that has not changed any file, and return whether there was one."""


@step(f"{_PREFIX} outcome", in_agent=_IN_AGENT)
def read_outcome(group: str, /) -> Outcome:
    """Return what this node knows of the group's restores."""


@step(f"{_PREFIX} entries", in_agent=_IN_AGENT)
def list_entries(group: str, /, ids: tuple[str, ...]) -> tuple[EntrySummary, ...]:
    """Return the group's quarantine entries with these IDs, and its newest ones with whole data, the oldest first."""
