"""Remove a cluster that was created by mistake from this machine. A cluster with groups is never removed."""

import os
import shutil
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.api.client import Client, from_node_config
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.installation.systemd_unit_installer import remove_drop_ins, remove_service
from hasys.node.membership import invitations
from hasys.node.membership.leave import check_quarantine_empty
from hasys.reconciler.cluster import persistent_object_cache
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, SNAPSHOT_FILE
from hasys.store.sites.generations import replay_log
from hasys.util import grpc_event_loop
from hasys.util.files import sync_directory
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import Attempts
from hasys.workflows.progress import ProgressCallback

QUERY_TIMEOUT_SECONDS = 3.0
JOIN_SERVER_EXIT_SECONDS = 10.0


def check_cluster_unused(config: NodeConfig) -> None:
    """Raise :class:`Refused` if the cluster has groups or may have some, or if this member has quarantined data."""
    check_quarantine_empty(config)
    groups = grpc_event_loop.run(_query_groups(config))
    if groups is None:
        groups = _read_local_groups(config)
    if groups:
        raise Refused(
            msg(
                "init_undo.has_groups",
                "cluster {cluster} has groups ({names}), so it is not removed; to take only this machine out, run "
                "'hasys node leave', and to remove the cluster, see 'hasys help --manual install'",
                cluster=config.cluster,
                names=", ".join(groups),
            )
        )


def remove_cluster(config: NodeConfig, on_progress: ProgressCallback) -> None:
    """Stop the member and the join server, and delete the cluster's keys and state. The call can be repeated."""
    remove_service(config, on_progress)
    if any(RoleLock(config.run_dir, role).is_held() for role in ("store", "guard", "agent")):
        raise Refused(
            msg(
                "init_undo.still_running",
                "{node} is still running on this machine; stop it, then run 'hasys init --undo' again",
                node=config.name,
            )
        )
    remove_drop_ins(config)
    cluster_dir = config.path.parent.parent
    _stop_join_server(cluster_dir)
    others = [member.name for member in config.members if member.name != config.name]
    unfetched = [name for name in others if (cluster_dir / name).exists()]
    for directory in (config.data_dir, *(cluster_dir / name for name in (*unfetched, "ca", "client"))):
        if directory.exists():
            shutil.rmtree(directory)
    shutil.rmtree(config.path.parent)  # It comes last, because a repeated call finds the cluster through it.
    sync_directory(cluster_dir)
    with suppress(OSError):  # Other files, such as manifests, are the user's.
        cluster_dir.rmdir()
    on_progress(msg("init_undo.removed", t"removed cluster {config.cluster} from this machine"))
    if joined := [name for name in others if name not in unfetched]:
        on_progress(
            msg(
                "init_undo.other_members",
                "if {names} still have the cluster, run 'hasys init --undo' there too",
                names=", ".join(joined),
            )
        )


async def _query_groups(config: NodeConfig) -> list[str] | None:
    """Return the groups according to the leader, or None if there is no leader."""
    try:
        async with Client(replace(from_node_config(config), patience=QUERY_TIMEOUT_SECONDS)) as client:
            listing = await client.list("Group", timeout=QUERY_TIMEOUT_SECONDS)
    except HasysError:
        return None
    return [obj.group.metadata.name for obj in listing.objects]


def _read_local_groups(config: NodeConfig) -> list[str]:
    """Return the groups that this member has stored. Raises :class:`Refused` if it keeps no log that would show them.

    The running store is not queried, because without a leader it has applied only its last snapshot.
    """
    cached = [obj.group.metadata.name for obj in persistent_object_cache.read_objects(config) if obj.HasField("group")]
    if config.etcd is not None or not config.me.has_store:
        if cached or not persistent_object_cache.cache_path(config).exists():
            return cached
        raise Refused(
            msg(
                "init_undo.state_unknown",
                t"cannot check whether cluster {config.cluster} has groups, because it has no leader; see 'hasys help "
                t"--manual install'",
            )
        )
    if not (config.data_dir / JOURNAL_FILE).exists():
        return cached
    with tempfile.TemporaryDirectory() as scratch:  # The running store holds the lock of the original.
        for name in (MARKERS_FILE, JOURNAL_FILE, SNAPSHOT_FILE):  # Each file may be ahead of the one before it.
            with suppress(FileNotFoundError):
                shutil.copy(config.data_dir / name, scratch)
        directory = LogDirectory(Path(scratch))
        try:
            machine, _, _ = replay_log(directory, config)
        finally:
            directory.close()
    return sorted({*cached, *(obj.group.metadata.name for obj in machine.list("Group"))})


def _stop_join_server(cluster_dir: Path) -> None:
    """Withdraw the invitations and wait until the join server has exited, so that a new one can use its port."""
    records.remove(invitations.invitations_path(cluster_dir))
    for _ in Attempts(JOIN_SERVER_EXIT_SECONDS):
        if (lock := invitations.acquire_server_lock(cluster_dir)) is not None:
            os.close(lock)
            break
    invitations.remove_files(cluster_dir)
