"""The ``hasys cluster backup`` command."""

import asyncio
import hashlib
from contextlib import suppress
from pathlib import Path

import click

from hasys.cli import cluster_connection
from hasys.cli.backup_passphrase import choose_passphrase
from hasys.cli.cluster_context_selection import context_option, current_cluster_dir
from hasys.cli.output_translation import echo, warn
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, NoMajority, Refused
from hasys.node.recovery.backup_encryption import MAGIC as ENCRYPTED_MAGIC
from hasys.node.recovery.backup_encryption import encrypt
from hasys.node.recovery.backup_keys import KeyCollection, collect_keys
from hasys.util.files import replace_file
from hasys.v1.api_pb2 import BackupHeader


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--no-keys", is_flag=True, help="Leave out the CA and this machine's keys and settings.")
@click.option("--passphrase-file", type=click.Path(path_type=Path), metavar="FILE",
              help="Take the passphrase from the first line of this file. Default: ask for it.")  # fmt: skip
@click.option("--no-encryption", is_flag=True,
              help="Do not encrypt the backup. Anyone who can read it can then administer the cluster.")  # fmt: skip
@context_option
def backup(file: Path, no_keys: bool, passphrase_file: Path | None, no_encryption: bool) -> None:
    """Back up the cluster's state, its CA and this machine's keys to FILE.

    The file contains everything that 'hasys cluster restore' needs, even on a new machine. It does not contain the data
    of your services. It is encrypted with a passphrase, which you must keep outside the cluster.
    """
    if no_encryption and passphrase_file:
        raise click.UsageError(
            msg("cli_backup.passphrase_or_plain", "specify either --passphrase-file or --no-encryption")
        )
    _check_replaceable(file)
    passphrase = None if no_encryption else choose_passphrase(passphrase_file)
    try:
        header, data = asyncio.run(_download_backup())
    except NoMajority:
        if (local := _read_local_log()) is None:
            raise
        header, data = local
    from hasys.store.backup_restore import Backup, encode_backup

    keys = KeyCollection() if no_keys else collect_keys(current_cluster_dir(), header.cluster_id)
    header.files.extend(keys.files)
    content = encode_backup(Backup(header, data))
    _write_file(file, encrypt(content, passphrase) if passphrase else content)
    echo(
        msg(
            "cli_backup.written",
            "{file}: cluster {cluster} at version {version}, {count} bytes",
            file=file,
            cluster=header.cluster,
            version=header.resource_version,
            count=len(data),
        )
    )
    _describe_contents(keys, is_encrypted=not no_encryption)
    if not no_keys and not keys.has_ca:
        warn(
            msg(
                "cli_backup.no_ca",
                "warning: the backup lacks the CA, so it cannot restore a cluster that has lost all its machines; run "
                "the command as root on a server that has the CA",
            )
        )


def _check_replaceable(file: Path) -> None:
    """Raise ``Refused`` if the file is something other than an earlier backup, such as the passphrase."""
    from hasys.store.backup_restore import MAGIC

    try:
        if file.is_file():
            with file.open("rb") as stream:
                if stream.read(len(MAGIC)) in (b"", MAGIC, ENCRYPTED_MAGIC):
                    return
        elif not file.exists():
            return
    except OSError as e:
        raise Refused(f"{file}: {e.strerror}") from None
    raise Refused(
        msg("cli_backup.other_file", "{path} exists and is not a hasys backup; choose another name", path=file)
    )


def _describe_contents(keys: KeyCollection, *, is_encrypted: bool) -> None:
    """Say what the file contains. This goes to stderr, because scripts read the one line on stdout."""
    parts = [msg("cli_backup.part_state", "the cluster state")]
    if keys.has_ca:
        parts.append(msg("cli_backup.part_ca", "the CA"))
    if keys.members:
        parts.append(msg("cli_backup.part_keys", "the keys and settings of {names}", names=", ".join(keys.members)))
    echo(msg("cli_backup.included", "included: {parts}", parts=join_texts(", ", parts)), err=True)
    echo(
        msg("cli_backup.not_included", "not included: the data of your services, the quarantine, the web manager"),
        err=True,
    )
    if is_encrypted:
        echo(msg("cli_backup.encrypted", "the file is encrypted; keep its passphrase outside the cluster"), err=True)
    elif keys.files:
        echo(msg("cli_backup.private", "the file contains private keys; protect it like a root password"), err=True)
    for warning in keys.warnings:
        warn(warning)


async def _download_backup() -> tuple[BackupHeader, bytes]:
    """Receive a backup from the cluster and verify its size and checksum."""
    header, data, digest = BackupHeader(), bytearray(), b""
    async with cluster_connection.connect() as client:
        async for chunk in client.backup():
            if chunk.HasField("header"):
                header = chunk.header
            data += chunk.data
            digest = chunk.sha256 or digest
    if len(data) != header.size or hashlib.sha256(data).digest() != digest:
        raise Refused(msg("cli_backup.incomplete", "the downloaded backup is incomplete or corrupt; try again"))
    return header, bytes(data)


def _read_local_log() -> tuple[BackupHeader, bytes] | None:
    """Return a backup of the log on this machine, or None if there is no usable one."""
    from hasys.node.membership.machine_verification import load_local_members
    from hasys.store.migration_backup import back_up_running_log

    with suppress(HasysError, OSError):
        members = load_local_members(current_cluster_dir().glob("*/node.yaml"))
        if backups := [backup for config in members if (backup := back_up_running_log(config))]:
            newest = max(backups, key=lambda backup: (backup.header.term, backup.header.resource_version))
            warn(
                msg(
                    "cli_backup.from_local_log",
                    "warning: there is no majority, so this is the state that this machine knows; it lacks any change "
                    "that other members have made without it",
                )
            )
            return newest.header, newest.data
    return None


def _write_file(file: Path, content: bytes) -> None:
    """Write the file atomically and durably. Raise ``Refused`` on an I/O error."""
    try:
        replace_file(file, content)
    except OSError as e:
        raise Refused(f"{file}: {e.strerror}") from None
