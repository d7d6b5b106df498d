"""Find the secrets that open a repository. Only those are stored, so a mistyped passphrase leaves nothing behind."""

import shutil
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import anyio

from hasys.config import NodeConfig
from hasys.features.backups.restic.errors import RepositoryMissing, WrongPassphrase
from hasys.features.backups.restic.repository import Repository, open_repository
from hasys.features.backups.steps.setup import databases, sftp
from hasys.model.backup_setup import Access, EntryPage, Envelope
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.recovery.backup_encryption import MIN_PASSPHRASE_LENGTH
from hasys.node.secret_transfer import open_envelope
from hasys.util import backup_secrets
from hasys.util.backup_secrets import DATABASE_PASSPHRASE, PASSPHRASE, REPOSITORY, SSH_KEY

_PAGE_ENTRIES = 1000


def connect(config: NodeConfig, repository: str, base: str, envelope: Envelope, create: bool) -> Access:
    given = open_envelope(config, envelope)
    names = sorted(backup_secrets.list_sets(config.path, repository), key=lambda name: name != base)
    stored = [backup_secrets.read_set(config.path, name) for name in names]
    files = {**next(iter(stored), {}), **given, REPOSITORY: repository}
    if repository.startswith("sftp:"):
        files[SSH_KEY] = files.get(SSH_KEY) or sftp.provide_key(config)
        with _temporary_set(config, files) as directory:
            if rejected := sftp.find_rejected_key(config, repository, directory):
                return Access(rejected_key=rejected)
    passphrases = list(dict.fromkeys(item[PASSPHRASE] for item in ([given] if PASSPHRASE in given else stored)))
    try:
        files[PASSPHRASE], repository_id = _try_passphrases(config, files, passphrases, is_given=PASSPHRASE in given)
    except RepositoryMissing:
        if not create:
            raise
        _check_unused(repository)
        return _create(config, files, names) if passphrases else Access()
    return replace(_store(config, files, names), repository_id=repository_id)


def _try_passphrases(
    config: NodeConfig, files: Mapping[str, str], passphrases: Sequence[str], *, is_given: bool
) -> tuple[str, str]:
    """Return the passphrase that opens the repository, and the repository's ID."""
    location = files[REPOSITORY]
    for passphrase in passphrases or [backup_secrets.new_name(location)]:  # Any text shows whether there is one.
        with suppress(WrongPassphrase), _temporary_set(config, {**files, PASSPHRASE: passphrase}) as directory:
            return passphrase, anyio.run(Repository(location, directory).read_id)
    if is_given:
        raise Refused(
            msg("backup_setup.wrong_passphrase", "this passphrase does not open {repository}", repository=location)
        )
    raise Refused(
        msg(
            "backup_setup.passphrase_required",
            "{repository} is an existing repository; specify its passphrase with --passphrase-file",
            repository=location,
        )
    )


def _check_unused(repository: str) -> None:
    """Among the remains of a repository, restic would add a second master key, and could then read only a part."""
    for name in ("data", "index", "keys", "snapshots") if repository.startswith("/") else ():
        if any(path.is_file() for path in Path(repository, name).rglob("*")):
            raise Refused(
                msg(
                    "backup_setup.remains",
                    "{path} has other files, or the remains of a repository; choose an empty directory",
                    path=repository,
                )
            )


def _create(config: NodeConfig, files: dict[str, str], names: Sequence[str]) -> Access:
    if len(files[PASSPHRASE].strip()) < MIN_PASSPHRASE_LENGTH or not files[PASSPHRASE].strip().isprintable():
        raise Refused(
            msg(
                "backup_setup.weak_passphrase",
                "the passphrase of a new repository must be one line of at least {count} printable characters",
                count=MIN_PASSPHRASE_LENGTH,
            )
        )
    access = _store(config, files, names)  # First, so that no repository exists whose passphrase is lost.
    repository = Repository(files[REPOSITORY], backup_secrets.secrets_directory(config.path, access.secrets))
    return replace(access, is_created=anyio.run(repository.initialize), repository_id=anyio.run(repository.read_id))


def _store(config: NodeConfig, files: dict[str, str], names: Sequence[str]) -> Access:
    if files[REPOSITORY].startswith(("/", "s3:")) and DATABASE_PASSPHRASE not in files:
        files[DATABASE_PASSPHRASE] = databases.choose_passphrase(files)
    name = next((name for name in names if backup_secrets.read_set(config.path, name) == files), "")
    if not name:
        backup_secrets.write_set(config.path, name := backup_secrets.new_name(files[REPOSITORY]), files)
    return Access(name, name not in names, str(backup_secrets.secrets_directory(config.path, name) / PASSPHRASE))


@contextmanager
def _temporary_set(config: NodeConfig, files: Mapping[str, str]) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=config.run_dir) as directory:
        backup_secrets.write_files(Path(directory), files)
        yield Path(directory)


def discard_secrets(config: NodeConfig, secrets: str) -> None:
    directory = backup_secrets.secrets_directory(config.path, secrets)
    (directory / REPOSITORY).unlink()  # Without this file, the rest is not listed as a set.
    shutil.rmtree(directory)


def list_files(config: NodeConfig, repository: str, secrets: str, snapshot: str, path: str, skipped: int) -> EntryPage:
    entries = anyio.run(open_repository(config, repository, secrets).list_files, snapshot, path)[skipped:]
    return EntryPage(tuple(entries[:_PAGE_ENTRIES]), len(entries) > _PAGE_ENTRIES)
