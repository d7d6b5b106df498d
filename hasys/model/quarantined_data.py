"""What a node reports about its quarantine to ``hasys data restore --quarantine``."""

from dataclasses import dataclass

from hasys.model.data_restore import Source


@dataclass(frozen=True, slots=True)
class EntrySummary:
    """One entry of a node's quarantine. The field names are JSON keys."""

    id: str
    created: float
    kind: str
    resource: str
    path: str
    """The directory, file or device that held the data."""
    location: str
    is_whole: bool
    """Whether the entry holds a whole state, and not only some files or the end of the WAL."""
    source: Source | None = None
    """For whole directories, the copy to which the entry belongs. It has one entry for each directory."""
    paths: tuple[str, ...] = ()
    """The directories in that copy."""
