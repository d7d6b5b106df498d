"""The steps with which ``hasys protect``, ``hasys unprotect`` and ``hasys apply`` change an existing group."""

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, step
from hasys.model.group_change import FileStamp, PathCheck, Release
from hasys.model.service_protection import Findings


@step("node service check-paths")
def check_paths(request: PathCheck) -> Findings:
    """Return why the node cannot begin to replicate the directories."""


@step("node service check-replicable", timeout=20.0)
def check_replicable(paths: list[str]) -> Findings:
    """Return why the node's worker would refuse the directories. A missing one causes only a warning."""


@step("node service check-flags", timeout=20.0)
def check_flags(directory: str, exclude: list[str]) -> Findings:
    """Name the files that replication would deprive of the protection of ``chattr +i`` or ``chattr +a``."""


@step("node service sample-files")
def sample_files(path: str, skipped: list[str]) -> list[FileStamp]:
    """Return the newest files at or below a path, and a selection of the older ones."""


@step("node service check-writes")
def find_written(units: list[str], directories: list[str]) -> list[str]:
    """Return those of the directories in which the units have files open for writing."""


@step("node service release", timeout=LONGEST_TIMEOUT_SECONDS)
def release(requests: list[Release], created: list[str]) -> None:
    """Wait until the agent has released some data, and remove its metadata. Then create the missing directories."""
