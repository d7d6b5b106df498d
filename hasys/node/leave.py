"""Take this machine out of its cluster: move its groups away, end its membership and delete its data."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress

from hasys.config import NodeConfig
from hasys.model.errors import Refused
from hasys.node.installer import remove_drop_ins, remove_service
from hasys.util.quarantine import Quarantine
from hasys.util.role_lock import RoleLock
from hasys.workflows.members import evacuate_and_remove
from hasys.workflows.progress import ProgressCallback


def check_quarantine_empty(config: NodeConfig) -> None:
    """Raise :class:`Refused` if the member has quarantined data. Call this before :func:`leave_cluster`."""
    if entries := Quarantine(config.quarantine_index).entries():
        raise Refused(
            f"{config.name} still has quarantined data ({', '.join(entry.id for entry in entries)}); export what you"
            " need with 'hasys quarantine export', and remove it with 'hasys quarantine delete'"
        )


def leave_cluster(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """End the membership, remove the service, and delete the keys and data. An interrupted call can be repeated."""
    asyncio.run(_remove_from_cluster(config, on_progress))
    remove_service(config, on_progress)
    if RoleLock(config.run_dir, "store").is_held() or RoleLock(config.run_dir, "agent").is_held():
        raise Refused(
            f"{config.name} is no member any more, but still runs here: stop it, then type 'hasys leave' again"
        )
    remove_drop_ins(config)
    _remove_member_files(config, on_progress)


async def _remove_from_cluster(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Drain this node and remove its membership. If either step fails, undrain the node again."""
    from hasys.api.client import Client, load_context

    name, settings = config.name, config.path.parent.parent / "client" / "client.yaml"
    client_context = load_context(settings)
    if client_context.certificate.resolve() == config.certificate.resolve():
        raise Refused(
            f"{name} has no administrator's certificate: type 'hasys member remove {name}' on a server, then"
            f" 'hasys install --remove --config {config.path}' here"
        )
    async with Client(client_context) as client:
        was_member = await evacuate_and_remove(client, name, on_progress)
    if was_member:
        on_progress(f"{name} is no member of {config.cluster} any more")


def _remove_member_files(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Remove the member directory and, unless the CA is on this machine, the client settings.

    The CA is never removed, because this machine may have its only copy.
    """
    member_dir = config.path.parent
    cluster_dir = member_dir.parent
    shutil.rmtree(member_dir)
    if (cluster_dir / "ca").exists():
        on_progress(
            f"{member_dir} is removed; {cluster_dir} keeps the authority: take it to another member, new ones need it"
        )
        return
    shutil.rmtree(cluster_dir / "client", ignore_errors=True)
    with suppress(OSError):
        cluster_dir.rmdir()
    on_progress(f"{member_dir} is removed, and nothing of the cluster is left here")
