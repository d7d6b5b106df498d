"""The ``hasys leave`` command, which moves this machine's groups away, ends its membership and deletes its data."""

from __future__ import annotations

import asyncio
from pathlib import Path

import click

from hasys.model.errors import Refused
from hasys.node.installer import remove_drop_ins, remove_service
from hasys.node.leave import _remove_from_cluster, _remove_member_files
from hasys.node.local_config import load_local_config
from hasys.util.quarantine import Quarantine
from hasys.util.role_lock import RoleLock


@click.command()
@click.option("--config", "path", type=click.Path(path_type=Path), metavar="FILE",
              help="node.yaml. Default: the one of this machine in /etc/hasys.")  # fmt: skip
@click.option("--yes", is_flag=True, help="Do not ask.")
def leave(path: Path | None, yes: bool) -> None:
    """Remove this machine from its cluster.

    Its groups move gracefully to other servers, and it is removed from their node lists. Its membership then ends, its
    service is stopped and removed, and its keys and data are deleted.

    The command is refused if the remaining members would have no majority or no node for a group. If it is interrupted,
    run it again to resume.
    """
    config = load_local_config(path)
    if entries := Quarantine(config.quarantine_index).entries():
        raise Refused(
            f"{config.name} still has quarantined data ({', '.join(entry.id for entry in entries)}); export what you"
            " need with 'hasys quarantine export', and remove it with 'hasys quarantine delete'"
        )
    if not yes:
        question = f"{config.name} leaves cluster {config.cluster}: its keys and data here are removed. Go on"
        click.confirm(question, abort=True, err=True)
    asyncio.run(_remove_from_cluster(config))
    remove_service(config)
    if RoleLock(config.run_dir, "store").is_held() or RoleLock(config.run_dir, "agent").is_held():
        raise Refused(
            f"{config.name} is no member any more, but still runs here: stop it, then type 'hasys leave' again"
        )
    remove_drop_ins(config)
    _remove_member_files(config)
