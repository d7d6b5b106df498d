"""The steps on the backups of a group. ``secrets`` is the name under which the node keeps a repository's passphrase."""

from collections.abc import Iterator
from dataclasses import dataclass

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, InAgent, step
from hasys.api.schema.node_steps.replies import shorter_lengths
from hasys.model.coded_messages import msg
from hasys.model.snapshots import Snapshot

SERVICE = "backups"
"""The name under which the agent loads the handlers, as if they belonged to a kind."""
_DONE = msg("group_backup.step_done", "done")
_QUERY = InAgent(
    _DONE,
    lambda seconds: msg("group_backup.query_timeout", t"the repository did not answer in {seconds:g} s"),
    kind=SERVICE,
)
_WORK = InAgent(
    _DONE,
    lambda _: msg("group_backup.continues", "the work continues; 'hasys data backups' will show its result"),
    kind=SERVICE,
)


@dataclass(frozen=True, slots=True)
class RepositoryInfo:
    """What a node has found at a location."""

    id: str
    """Empty if there is no repository."""
    created: bool = False


@dataclass(frozen=True, slots=True)
class SnapshotPage:
    """The newest snapshots that fit into a reply, oldest first."""

    snapshots: tuple[Snapshot, ...]
    has_more: bool = False


def _drop_oldest(page: SnapshotPage) -> Iterator[SnapshotPage]:
    return (SnapshotPage(page.snapshots[-count:], True) for count in shorter_lengths(min(len(page.snapshots), 150)))


@step("node backups take", in_agent=_WORK, timeout=LONGEST_TIMEOUT_SECONDS)
def back_up(group: str) -> Snapshot:
    """Back up the present state of the node's replica. The backup outlasts the step's timeout."""


@step("node backups check", in_agent=_WORK, timeout=LONGEST_TIMEOUT_SECONDS)
def check_repository(group: str) -> None:
    """Check the group's repository, and delete its expired backups."""


@step("node backups list", in_agent=_QUERY, timeout=300, abridge=_drop_oldest)
def list_snapshots(repository: str, secrets: str, group: str = "", before: float = 0.0) -> SnapshotPage:
    """List the snapshots of a group, or of all. For the next page, pass the time of the oldest one as ``before``."""


@step("node backups open", in_agent=_QUERY, timeout=300)
def open_repository(repository: str, secrets: str, create: bool = False) -> RepositoryInfo:
    """Read the ID of a repository. With ``create``, create the repository if there is none."""
