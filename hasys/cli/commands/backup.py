"""The ``hasys backup`` and ``hasys restore`` commands."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.cli import cluster_connection
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.output_translation import echo
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.files import replace_file
from hasys.v1.api_pb2 import BackupHeader


@click.command()
@click.argument("file", type=click.Path(path_type=Path))
@context_option
def backup(file: Path) -> None:
    """Write a snapshot of the cluster's store to FILE.

    The file contains every object, including secrets in manifests. Keep it in a safe place.
    """
    header, data = asyncio.run(_download_backup())
    from hasys.store.backup_restore import Backup, encode_backup

    _write_file(file, encode_backup(Backup(header, data)))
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


def _write_file(file: Path, content: bytes) -> None:
    """Write the file atomically and durably. Raise ``Refused`` on an I/O error."""
    try:
        replace_file(file, content)
    except OSError as e:
        raise Refused(f"{file}: {e.strerror}") from None


@click.command()
@click.argument("files", nargs=-1, required=True, metavar="FILE...", type=click.Path(path_type=Path))
@click.option("--config", "path", required=True, type=click.Path(path_type=Path), metavar="NODE.YAML",
              help="The node.yaml of the member to restore. Its data directory must be empty.")  # fmt: skip
def restore(files: Sequence[Path], path: Path) -> None:
    """Restore the cluster's store from a backup.

    Run this command on one stopped member whose data directory is empty. Every other member must be stopped and then
    started with an empty data directory; it copies the restored log and votes again. Changes made after the backup are
    lost. If etcd holds the state, the backup is restored into an empty etcd namespace, and you then start every member.

    After 'hasys store hold', pass the files of all members. The newest one is used, so nothing is lost.
    """
    from hasys.store.backup_restore import decode_backup, list_web_managers
    from hasys.store.backup_restore import restore as fill
    from hasys.store.migration_backup import select_newest

    config = load(path)
    try:
        snapshot = select_newest([decode_backup(file.read_bytes()) for file in files])
        others = () if config.etcd is not None else fill(config, snapshot)
        if config.etcd is not None:
            from hasys.store.etcd.state_import import restore as fill_etcd

            fill_etcd(config, snapshot)
    except OSError as e:
        raise Refused(f"{e.filename or path}: {e.strerror}") from None
    header = snapshot.header
    destination = f"etcd, {config.etcd.space}" if config.etcd is not None else config.data_dir
    echo(
        msg(
            "cli_restore.restored",
            "{destination}: restored cluster {cluster} at version {version}",
            destination=destination,
            cluster=header.cluster,
            version=header.resource_version,
        )
    )
    if config.etcd is None:
        echo(msg("cli_restore.start_first", "start {node} first; it becomes the leader on its own", node=config.name))
    else:
        echo(msg("cli_restore.start_all", "start hasys on every member"))
    if others:
        echo(
            msg(
                "cli_restore.start_others",
                "then, on {names}: move the data directory away (keep it, because it holds the quarantine) and start "
                "hasys; each member votes once it has caught up",
                names=", ".join(others),
            )
        )
    if not header.held and (managers := list_web_managers(snapshot)):
        echo(
            msg(
                "cli_restore.reenroll_managers",
                "finally, re-enroll the web managers that should have access: hasys manager invite {names}",
                names="|".join(managers),
            )
        )
