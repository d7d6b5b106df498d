"""What the nodes report and do when the directories of an existing group change."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class FileStamp:
    """A file on one node."""

    path_digest: str
    """The reply enters the history, and the name of a file can be a secret, as that of a session is."""
    size: int
    modified: int
    """Seconds since the epoch."""


@dataclass(frozen=True, slots=True)
class PathCheck:
    """The request to check that a node can begin to replicate some directories."""

    directories: tuple[str, ...]
    units: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    """The processes of these units and groups will be stopped first, so their open files do not matter."""
    size: int = 0
    """The bytes that the directories occupy on the node that has the data."""
    homes: tuple[str, ...] = ()
    """If /home is among the directories, the names in it that the Active has or that stay local."""


@dataclass(frozen=True, slots=True)
class Release:
    """The request to make data that a group no longer replicates ordinary again."""

    group: str
    directories: tuple[str, ...] = ()
    databases: tuple[str, ...] = ()
    keeps_replica: bool = False
    """Whether the group has other directories, to which the replica's metadata must have moved first."""
