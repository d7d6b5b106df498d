"""The lines of JSON between the replay's process and its parent, which reads the repository for it."""

from collections.abc import Mapping

from hasys.features.drills.sandbox.agent_messages import Failure
from hasys.model.value_class import value_class

WORK_SUBDIR = ".hasys"
"""The temporary directory in a restored tree. No backup has this name, and it is discarded with an unfinished tree."""
FETCHED_SUBDIR = f"{WORK_SUBDIR}/fetched"


@value_class
class Request:
    """The parent's first line."""

    trees: Mapping[str, str]
    """The restored copy of each replicated directory."""
    snapshot_time: float
    target: float | None
    later_times: tuple[float, ...]
    """The times of the later snapshots, in ascending order."""
    live_until: float | None


@value_class
class ListFiles:
    """Asks for the regular files in a directory of one of the later snapshots."""

    snapshot: int
    directory: str


@value_class
class FetchFile:
    """Asks for a file below ``root``, at the same relative path below ``FETCHED_SUBDIR`` of that root's tree."""

    snapshot: int
    root: str
    path: str


@value_class
class Reply:
    """The parent's reply to either question."""

    names: tuple[str, ...] = ()
    error: str = ""


@value_class
class Note:
    """A message for the user."""

    text: str


type ReplayMessage = ListFiles | FetchFile | Note | Failure
