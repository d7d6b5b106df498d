"""The requests to the helper process of this package, which reads one from its standard input.

During an upgrade, the caller can be older than the helper, so these classes are only extended.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

STALLED, DISK_LOW, FILES_MISSING, HELPER_FAILED, MIXED_DATA = 70, 71, 72, 73, 74
"""The helper's own exit statuses. Any other is that of restic."""
UNREADABLE_DATA = 3
TARGET_PATH = "/run/hasys-backup"
"""The directory below which a restore finds its destinations."""


@dataclass(frozen=True, slots=True)
class View:
    """The directories that a job sees in its private mount namespace."""

    trees: Mapping[str, str]
    """Maps each path of the snapshot to the directory that has or receives its content."""
    uncover: tuple[str, ...] = ()
    """The replicated directories whose mounts hide one of those directories."""
    is_target: bool = False
    """Whether the trees are writable and lie below :data:`TARGET_PATH`."""


@dataclass(frozen=True, slots=True)
class ResticJob:
    """One run of restic."""

    argv: tuple[str, ...]
    environment: Mapping[str, str]
    stall_seconds: float
    max_retries: int
    """The number of failures of one request at which the job ends. restic itself goes on for 15 minutes."""
    cache: str = ""
    view: View | None = None
    expected_files: Mapping[str, int] = field(default_factory=dict)
    """The least number of files that each tree must have afterward."""


@dataclass(frozen=True, slots=True)
class SurveyJob:
    """Count and sample the files of a view, and compare them with earlier surveys. The output is a ``Summary``."""

    view: View
    time: float
    output: str
    references: tuple[str, ...] = ()
    """The files with the survey of the previous snapshot, and of those to which a restore may have returned."""


@dataclass(frozen=True, slots=True)
class Summary:
    """The result of a :class:`SurveyJob`."""

    files: Mapping[str, int]
    sizes: Mapping[str, int]
    changed_share: float
    mass_changes: Mapping[str, float]
    """The share of overwritten and removed files in each directory where it is unusual."""
    intact_time: float = 0.0
    """The time of the last survey before those changes began."""
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Request:
    """A job, with the process that it must not outlive."""

    job: ResticJob | SurveyJob
    parent: int
    cgroup: str = ""
