"""The secret sets of a node. Each has the passphrase and the credentials of one backup repository.

A set is a private directory that appears atomically and never changes. A group names its set in ``spec.backup``, so new
credentials take effect together with the spec, and no passphrase is ever overwritten. Every function blocks.
"""

import hashlib
import re
import time
from collections.abc import Mapping
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.files import create_and_sync_file, sync_directory
from hasys.util.staged_directory import staged_settings_directory

REPOSITORY, PASSPHRASE, DATABASE_PASSPHRASE = "repository", "passphrase", "pgbackrest-passphrase"
ENVIRONMENT, CA, SSH_KEY, KNOWN_HOSTS = "environment", "ca.pem", "ssh-key", "known-hosts"
FILES = (REPOSITORY, PASSPHRASE, DATABASE_PASSPHRASE, ENVIRONMENT, CA, SSH_KEY, KNOWN_HOSTS)
_VALID_NAME = re.compile(r"[0-9a-z][0-9a-z-]{0,62}")


def secrets_root(config_file: Path) -> Path:
    """Return the directory of all sets of the node with this node.yaml."""
    return config_file.parent / "backup-secrets"


def secrets_directory(config_file: Path, name: str) -> Path:
    if not _VALID_NAME.fullmatch(name):
        raise Refused(msg("api.malformed_request", "the request is malformed"))
    return secrets_root(config_file) / name


def repository_key(repository: str) -> str:
    return hashlib.sha256(repository.encode()).hexdigest()[:12]


def new_name(repository: str) -> str:
    return f"{repository_key(repository)}-{time.time_ns():016x}"


def list_sets(config_file: Path, repository: str) -> list[str]:
    """Return the names of the sets for a repository, newest first."""
    files = secrets_root(config_file).glob(f"[!.]*/{REPOSITORY}")
    return sorted((file.parent.name for file in files if file.read_bytes() == repository.encode()), reverse=True)


def read_set(config_file: Path, name: str) -> dict[str, str]:
    """Return the content of each file of a set, or nothing if the node lacks the set."""
    paths = (secrets_directory(config_file, name) / file for file in FILES)
    return {path.name: path.read_bytes().decode() for path in paths if path.exists()}


def write_set(config_file: Path, name: str, files: Mapping[str, str]) -> None:
    """Store a set durably, unless the node has it."""
    directory = secrets_directory(config_file, name)
    try:
        with staged_settings_directory(directory) as staging:
            write_files(staging, files)
    except OSError:
        if not (directory / PASSPHRASE).exists():  # A rename does not replace a directory that has files.
            raise
    sync_directory(config_file.parent)


def write_files(directory: Path, files: Mapping[str, str]) -> None:
    for name in files.keys() & FILES:
        create_and_sync_file(directory / name, files[name])


def parse_environment(files: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, _, value in (line.partition("=") for line in files.get(ENVIRONMENT, "").splitlines())}


def database_config(repository: str, group: str) -> str:
    """Return the file with pgBackRest's passphrase and a bucket's credentials. Its path is the same on every node."""
    return f"/etc/pgbackrest/hasys-{group}-{repository_key(repository)}.conf"


def is_database_config(path: str, group: str) -> bool:
    """Return whether this is such a file for any repository. It keeps its name if a share is mounted elsewhere."""
    return path.rpartition("-")[0] == database_config("", group).rpartition("-")[0]
