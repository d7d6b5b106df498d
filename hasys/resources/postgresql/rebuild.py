"""Rebuild a standby at an administrator's request: quarantine all of its data, and clone the primary."""

from contextlib import suppress

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import (
    control_data,
    data_directories,
    former_primary_wal_archiver,
    remote_primary_queries,
    rewind_and_clone,
    unlogged_table_preservation,
)
from hasys.resources.postgresql.control_data import ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState
from hasys.resources.postgresql.remote_primary_queries import UpstreamState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replication_decisions import can_modify_data
from hasys.resources.postgresql.standby import POLL_SECONDS, STOP_TIMEOUT_SECONDS, check_compatible

RELEASE_TIMEOUT_SECONDS = 30.0
"""The time that the primary has to release this replica as its synchronous standby."""
_REASON = msg("replica_rebuild.reason", "an administrator requested a rebuild")


async def rebuild_replica(context: ReplicaContext, store: ReplicaRecordStore, peer: Peer) -> None:
    """Replace the replica's data with a base backup of ``peer``, and leave the server stopped. Raises ``HasysError``.

    No file is changed until the primary has answered, this replica may no longer take over, and the quarantine has a
    complete copy. After an interruption, the standby role finishes a base backup that has begun.
    """
    try:
        await _rebuild(context, store, peer)
    except OSError as e:
        raise TemporaryError(concat(context.cluster.data, ": ", e)) from None


async def _rebuild(context: ReplicaContext, store: ReplicaRecordStore, peer: Peer) -> None:
    cluster = context.cluster
    primary = await remote_primary_queries.query_state(cluster, peer, context.node, context.password)
    await check_compatible(context, peer, primary)
    marker = None
    with suppress(PermanentError):  # An unreadable marker is one of the faults that a rebuild repairs.
        marker = await cluster.threads.run(control_data.read_marker, cluster)
    if marker is not None:  # Fail now, and not after a long copy, if the base backup cannot succeed.
        size = await remote_primary_queries.query_size(cluster, peer, context.password)
        await cluster.threads.run(data_directories.check_clone_target, cluster, primary.tablespaces, size)
    await _wait_for_release(context, store, peer)
    context.set_state(ReplicaState.COPYING, msg("replica_rebuild.quarantining", "quarantining the old data"))
    if context.server.is_running():
        await context.server.stop(STOP_TIMEOUT_SECONDS)
    await context.server.ensure_stopped()
    primary = await _wait_for_release(context, store, peer)  # The primary may have chosen it again meanwhile.
    if marker is not None and marker.note is ReplicaMarkerKind.PRIMARY:
        await former_primary_wal_archiver.archive_pending_wal(context, primary)
    await cluster.threads.run(_quarantine_all_data, context, marker)
    if error := await rewind_and_clone.clone(context, peer, primary, _REASON):
        raise TemporaryError(msg("postgresql.base_backup_retry", t"{error}; restarting the base backup"))
    await cluster.threads.run(control_data.record_rebuild_success, cluster, primary.timeline)
    context.set_state(ReplicaState.STARTING)


async def _wait_for_release(context: ReplicaContext, store: ReplicaRecordStore, peer: Peer) -> UpstreamState:
    """Wait until no commit depends on this replica, and return the state of the primary that the store confirms."""
    with anyio.move_on_after(RELEASE_TIMEOUT_SECONDS):
        while True:
            primary = await remote_primary_queries.query_state(context.cluster, peer, context.node, context.password)
            is_confirmed = (store.record.primary, store.record.line) == (peer.name, primary.timeline)
            if is_confirmed and can_modify_data(context.node, store.record, primary):
                return primary
            await remote_primary_queries.query_state(
                context.cluster, peer, context.node, context.password, release=True
            )
            await anyio.sleep(POLL_SECONDS)
    raise Refused(
        msg(
            "replica_rebuild.not_released",
            "{node} did not release this replica as its synchronous standby, so nothing was changed",
            node=peer.name,
        )
    )


def _quarantine_all_data(context: ReplicaContext, marker: ReplicaMarker | None) -> None:
    cluster = context.cluster
    unlogged_table_preservation.restore_init_forks(cluster)
    rewind_and_clone.restore_local_files(cluster)
    if any(cluster.data.glob("*")):
        context.quarantine_writer.save_database_cluster(_REASON)
    if marker is None:
        control_data.set_marker(cluster, ReplicaMarkerKind.COPYING)
