"""The requests and replies with which backups are set up. They enter the history, so they have no plain secrets."""

from collections.abc import Iterable
from dataclasses import dataclass

from hasys.model.coded_messages import msg
from hasys.model.snapshots import Entry

RESTIC, PGBACKREST, SSH = "restic", "pgbackrest", "ssh"
DATABASE_SUBDIRECTORY = "pgbackrest"
"""The repository of pgBackRest within that of restic, which ignores it."""


@dataclass(frozen=True, slots=True)
class Envelope:
    """Files that are encrypted for a node's one-time ``key``. See :mod:`hasys.util.envelopes`."""

    key: str = ""
    sealed: str = ""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """What a node has of the things that backups to one repository need."""

    missing_programs: tuple[str, ...] = ()
    secret_sets: tuple[str, ...] = ()
    """Newest first."""
    real_path: str = ""
    """The path of a directory without symbolic links."""
    is_local_disk: bool = False
    space_problem: str = ""
    advice: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class HostKey:
    """The key that an SSH server presents."""

    known_hosts: str
    fingerprint: str
    is_trusted: bool = False
    has_changed: bool = False


@dataclass(frozen=True, slots=True)
class Access:
    """The result of trying secrets on a repository."""

    secrets: str = ""
    """The name of the stored set. Empty if a new repository still needs a passphrase, or with ``rejected_key``."""
    is_new_set: bool = False
    passphrase_file: str = ""
    repository_id: str = ""
    is_created: bool = False
    rejected_key: str = ""
    """The public key that the SFTP server does not accept yet."""


@dataclass(frozen=True, slots=True)
class EntryPage:
    entries: tuple[Entry, ...] = ()
    has_more: bool = False


def describe_uncovered(names: Iterable[str]) -> str:
    return msg("data_backup.uncovered", "not backed up: {names}", names=", ".join(names))
