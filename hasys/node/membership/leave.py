"""Take this machine out of its cluster: move its groups away, end its membership and delete its data."""

import asyncio
import os
import shutil
from contextlib import suppress
from dataclasses import replace

from hasys.config import NodeConfig
from hasys.config.state.quarantine import Quarantine
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.certificates.renewal import find_local_ca
from hasys.node.feature_table import REMOVE_NOTIFIER
from hasys.node.installation.manager_systemd_units import NOTIFIER_DIR
from hasys.node.installation.systemd_unit_installer import remove_drop_ins, remove_service
from hasys.node.membership import invitations
from hasys.util import grpc_event_loop
from hasys.util.role_lock import RoleLock
from hasys.workflows.membership.members import evacuate_and_remove
from hasys.workflows.progress import ProgressCallback
lazy from hasys.api.client import Client, load_context
lazy from hasys.api.client.context import from_node_config, targets_of
lazy from hasys.api.schema.errors import NotAMember
lazy from hasys.node.certificates.ca_distribution import survey_servers
lazy from hasys.store.log.connections import TlsContexts
lazy from hasys.store.log.former_members import reports_removal

MEMBERSHIP_QUERY_SECONDS = 3.0


def check_quarantine_empty(config: NodeConfig) -> None:
    """Raise :class:`Refused` if the member has quarantined data. Call this before :func:`leave_cluster`."""
    if entries := Quarantine(config.quarantine_index_dir).entries():
        raise Refused(
            msg(
                "leave.quarantine_not_empty",
                "{node} still has quarantined data ({names}); export what you need with 'hasys data quarantine "
                "export', and remove it with 'hasys data quarantine delete'",
                node=config.name,
                names=", ".join(entry.id for entry in entries),
            )
        )


async def was_removed(config: NodeConfig, timeout: float = MEMBERSHIP_QUERY_SECONDS) -> bool:
    """Return whether the cluster reports that this node is no longer a member. Without a response, return False."""
    # The server of a removed node only reports that it is unavailable, so the other voters are queried.
    servers = targets_of(member for member in config.voters if member.name != config.name)
    if not servers:
        return False
    try:
        async with asyncio.timeout(timeout), Client(replace(from_node_config(config), servers=servers)) as client:
            await client.list("Cluster", timeout=timeout)  # A server denies every request of a removed node.
    except (HasysError, OSError) as e:
        return isinstance(e, NotAMember) or await _is_refused_by_stores(config, timeout)
    return False


async def _is_refused_by_stores(config: NodeConfig, timeout: float) -> bool:
    """Ask on the consensus ports, which, unlike the API, also respond to a machine whose CA has been replaced."""
    if not config.me.has_store:  # The consensus port refuses every observer without a store.
        return False
    try:
        tls = TlsContexts.load(config)
    except HasysError:
        return False
    others = (member for member in config.voters if member.name != config.name)
    replies = await asyncio.gather(*(reports_removal(m, a, tls, timeout) for m in others for a in m.addresses))
    return True in replies and False not in replies  # A store that lags may not know of a new member yet.


def leave_cluster(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """End the membership, remove the service, and delete the keys and data. An interrupted call can be repeated."""
    is_member = not grpc_event_loop.run(was_removed(config))
    # Only a member can query the other servers.
    ca_has_copy = is_member and grpc_event_loop.run(_is_ca_on_another_server(config))
    if is_member and config.me.runs_groups:
        from hasys.node.restored_data import check_no_restore  # A witness may run on Windows.

        check_no_restore(config)
    if is_member:
        grpc_event_loop.run(_remove_from_cluster(config, on_progress))
    remove_service(config, on_progress)
    if RoleLock(config.run_dir, "store").is_held() or RoleLock(config.run_dir, "agent").is_held():
        raise Refused(
            msg(
                "leave.still_running",
                "{node} is no longer a member but is still running on this machine; stop it, then run 'hasys node "
                "leave' again",
                node=config.name,
            )
        )
    remove_drop_ins(config)
    has_notifier = config.me.runs_groups and os.access(NOTIFIER_DIR, os.W_OK) and config.ca.exists()
    if has_notifier and (remove_notifier := REMOVE_NOTIFIER.find()):
        remove_notifier(config)  # It has the passwords of the contacts.
    if config.me.runs_groups:
        from hasys.reconciler.upgrades.installer import describe_copies

        with suppress(OSError):  # A package database that cannot be read must not keep the node's keys here.
            for warning in describe_copies(config):
                on_progress(warning)
    if ca_has_copy:
        shutil.rmtree(config.path.parent.parent / "ca")
    _remove_member_files(config, on_progress)


async def _is_ca_on_another_server(config: NodeConfig) -> bool:
    """Return whether this machine has the CA key and another server confirms that it has the key too."""
    return find_local_ca(config) is not None and bool((await survey_servers(config)).holders)


async def _remove_from_cluster(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Drain this node and remove its membership. If either step fails, undrain the node again."""
    name, settings = config.name, config.path.parent.parent / "client" / "client.yaml"
    client_context = load_context(settings)
    if client_context.certificate.resolve() == config.certificate.resolve():
        raise Refused(
            msg(
                "leave.no_admin_certificate",
                "{node} has no administrator certificate; run 'hasys node remove {node} --update-groups' on a "
                "server, then 'hasys node leave' here again",
                node=name,
            )
        )
    try:
        async with Client(client_context) as client:
            was_member = await evacuate_and_remove(client, name, on_progress)
    except NotAMember:  # The cluster rejects the administrator's certificate of a removed server.
        return
    if was_member:
        on_progress(
            msg(
                "leave.membership_ended", "{node} is no longer a member of {cluster}", node=name, cluster=config.cluster
            )
        )


def _remove_member_files(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Remove the member directory and, unless the CA is on this machine, the client settings.

    A CA that is still present may be the only copy, so it is kept.
    """
    member_dir = config.path.parent
    cluster_dir = member_dir.parent
    shutil.rmtree(member_dir)
    if (cluster_dir / "ca").exists():
        on_progress(
            msg(
                "leave.removed_ca_kept",
                "removed {member_dir}; {cluster_dir} still contains the CA, because no other server confirmed that it "
                "has the key; check that with 'hasys doctor' on a server before you delete the directory",
                member_dir=member_dir,
                cluster_dir=cluster_dir,
            )
        )
        return
    shutil.rmtree(cluster_dir / "client", ignore_errors=True)
    invitations.remove_files(cluster_dir)
    with suppress(OSError):
        cluster_dir.rmdir()
    on_progress(msg("leave.removed", t"removed {member_dir}; no files of the cluster remain on this machine"))
