"""The programs of the service hasys-manager-standby, which runs on each node of a protected web manager."""

import asyncio
import os
import time
from pathlib import Path

import click

from hasys.cli.optional_dependencies import requires_extra
from hasys.manager.protection.settings import load_protection
from hasys.manager.protection.snapshot import StandbyDirectory, copy_user_certificate, take_snapshot, verify_snapshot
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound
from hasys.model.log_format import log_to_stderr
from hasys.model.manager_protection import DATA_DIRECTORY


@click.command(hidden=True)
@click.option("--certificate", type=click.Path(path_type=Path))
@click.option("--key", type=click.Path(path_type=Path))
def snapshot(certificate: Path | None, key: Path | None) -> None:
    """Copy this node's replica of the manager's data for the standby service. That service invokes this command."""
    log_to_stderr(role="manager")
    take_snapshot(_expose_replica(), StandbyDirectory())
    if certificate and key:
        copy_user_certificate((certificate, key), StandbyDirectory())


def _expose_replica() -> Path:
    """Return a path to the replica on disk, valid until the working directory changes.

    The replica's usual path would block on a former Active, which pauses the group when it loses the majority.
    """
    # Windows imports this module too, and cannot import these.
    from hasys.directories.clone.location import DIRECTORY_FLAGS, run_uncovered
    from hasys.linux.disks import mount_namespaces

    try:
        # systemd hides the directories of other dynamic users from this service, even from a command that runs as root.
        with mount_namespaces.enter("/proc/1/ns/mnt"):
            directory = run_uncovered(DATA_DIRECTORY, lambda: os.open(DATA_DIRECTORY, DIRECTORY_FLAGS))
    except FileNotFoundError:  # This node has no replica yet, so its snapshot is empty.
        return Path(DATA_DIRECTORY)
    os.fchdir(directory)
    os.close(directory)
    return Path()


@click.command(hidden=True)
@click.argument("node")
@click.option("--certificate", type=click.Path(path_type=Path))
@click.option("--key", type=click.Path(path_type=Path))
def standby(node: str, certificate: Path | None, key: Path | None) -> None:
    """Redirect to the protected manager, or run an emergency instance. The standby service invokes this command."""
    with requires_extra("manager"):
        from hasys.manager.protection.standby import select_certificate, serve_standby
    if (protection := load_protection()) is None:
        raise NotFound(msg("manager_protection.not_protected", "the web manager is not protected"))
    log_to_stderr(role="manager")
    directory = StandbyDirectory()
    tls_files = select_certificate(directory, (certificate, key) if certificate and key else None)
    written = verify_snapshot(directory, time.time()) if directory.emergency_flag.exists() else None
    directory.emergency_flag.unlink(missing_ok=True)
    if written is None:
        asyncio.run(serve_standby(protection, node, directory, tls_files))
        return
    with requires_extra("manager"):
        from hasys.manager.protection.emergency import serve_emergency
    asyncio.run(serve_emergency(protection, node, directory, tls_files, written))
