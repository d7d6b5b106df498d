"""The steps that give a node access to a backup repository (:mod:`hasys.features.backups.steps.setup`).

``secrets`` and ``base`` are names of secret sets. Each step is a process, because a dead share can block it.
"""

from collections.abc import Iterator, Mapping

from hasys.api.schema.node_steps.base import LONGEST_TIMEOUT_SECONDS, step
from hasys.api.schema.node_steps.replies import shorter_lengths
from hasys.model.backup_setup import Access, EntryPage, Envelope, HostKey, NodeFacts


@step("node backup-setup inspect")
def inspect(
    repository: str, programs: list[str], directories: Mapping[str, list[str]], is_active: bool = False
) -> NodeFacts:
    """Change nothing. ``directories`` maps the paths that will be cloned to their exclusions."""


@step("node backup-setup install", timeout=LONGEST_TIMEOUT_SECONDS)
def install(programs: list[str]) -> None:
    """Install the packages of these programs."""


@step("node backup-setup create-key")
def create_key() -> str:
    """Return the public key for one envelope."""


@step("node backup-setup export-secrets")
def export_secrets(secrets: str, key: str) -> Envelope:
    """Return a set for the node that has created ``key``."""


@step("node backup-setup import-secrets")
def import_secrets(secrets: str, envelope: Envelope) -> None:
    """Store the set of another node."""


@step("node backup-setup discard-secrets")
def discard_secrets(secrets: str) -> None:
    """Delete a set that the same command has created only to read a repository."""


@step("node backup-setup read-host-key")
def read_host_key(repository: str, base: str) -> HostKey:
    """Connect to the SFTP server without logging in."""


@step("node backup-setup connect", timeout=600)
def connect(repository: str, base: str, envelope: Envelope, create: bool) -> Access:
    """Complete the secrets in the envelope from stored sets, and store them if they open or create the repository."""


@step("node backup-setup set-mark")
def set_mark(directory: str, token: str) -> bool:
    """Put a file into the directory, and return whether the directory had to be created."""


@step("node backup-setup has-mark")
def has_mark(directory: str, token: str) -> bool:
    """Return whether this node sees the file."""


@step("node backup-setup remove-mark")
def remove_mark(directory: str, with_directory: bool) -> None:
    """Undo :func:`set_mark`."""


@step("node backup-setup prepare-database")
def prepare_database(secrets: str, cluster: str, config: str) -> None:
    """Give the user of a PostgreSQL cluster its directory in the repository, or else the file ``config``."""


@step("node backup-setup write-cipher")
def write_cipher(secrets: str, cluster: str, config: str) -> None:
    """Give the user of a PostgreSQL cluster the file ``config``, with which pgBackRest encrypts a directory."""


def _fewer_entries(page: EntryPage) -> Iterator[EntryPage]:
    return (EntryPage(page.entries[:length], has_more=True) for length in shorter_lengths(len(page.entries)))


@step("node backup-setup list-files", timeout=600, abridge=_fewer_entries)
def list_files(repository: str, secrets: str, snapshot: str, path: str, skipped: int) -> EntryPage:
    """Return a file, or the entries of a directory after the first ``skipped``."""
