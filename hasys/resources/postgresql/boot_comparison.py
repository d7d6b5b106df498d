"""Compare a replica with the others before its first promotion after a boot.

The replica record cannot show that the disks of a machine were reverted to a snapshot: it still names the replica, and
in a pair the record on those disks was reverted too. Only the other replicas can show it. A replica is *verified* once
it is known, in this boot, to have what the record says. A verified replica is promoted without a comparison, so that a
failover and a restart in place wait for nobody.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress

import anyio

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import Cede, ReplicaRecord
from hasys.model.errors import Refused
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import remote_primary_queries, unlogged_table_preservation, wal_history
from hasys.resources.postgresql.control_data import format_lsn
from hasys.resources.postgresql.failover_catch_up import describe_wait, fetch_wal
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.wal_history import WalHistory
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

REPORT_SECONDS = 30.0
"""The time for which a node that is not lost may leave open what its replica has.

There is no limit while the node is ready and the record names its replica.
"""
SILENCE_SECONDS = 2.0
"""The time in which the server on any other node must answer."""
FETCH_STALL_SECONDS = 5.0
"""The time without progress after which the newer replica takes over instead. It may have removed the older WAL."""
POLL_SECONDS = 0.1
_WITHOUT_DATA = (ReplicaState.COPYING, ReplicaState.REWINDING)


def is_verified(context: ReplicaContext) -> bool:
    """Return whether :func:`mark_verified` was called since the boot, also by an earlier agent."""
    return context.server.paths.records.read(*_record_key(context)) is not None


def mark_verified(context: ReplicaContext) -> None:
    """Record that the replica's data is not older than the replica record claims, until the next boot."""
    if not is_verified(context):
        with suppress(OSError):  # The next promotion then compares.
            context.server.paths.records.write(*_record_key(context), {})


def _record_key(context: ReplicaContext) -> tuple[str, str]:
    instance = context.server.paths.instance
    return instance.group, f"{instance.name}.verified"


def needs_comparison(context: ReplicaContext, record: ReplicaRecord) -> bool:
    """Return whether the replica must be compared before it is promoted.

    A record without a timeline results from a first start, a restore, an operator's choice of this replica, or a
    takeover from a silent node.
    """
    return bool(record.line) and not is_verified(context)


def publish_history(context: ReplicaContext, history: WalHistory | None) -> None:
    """Tell the other nodes what the files of the stopped server contain. None withdraws the report."""
    stored = None if history is None else pb.PostgreSQLWal(system=history.system, ends=history.ends)
    context.details.set("wal", pb.PostgreSQLReplica(wal=stored))


async def catch_up_or_cede(
    context: ReplicaContext, store: ReplicaRecordStore, peers: Sequence[Peer], settings: Mapping[str, str]
) -> None:
    """Return once no reachable replica extends the history of this one, which may take fetching their WAL.

    If that is impossible, leave the database to the newer replica and raise ``PermanentError``. The server must run as
    a standby with these runtime ``settings``, and must have replayed its WAL.
    """
    own = await _query_own_history(context)
    histories, running = await _collect_histories(context, store.record, peers, own)
    newer = {peer: history for peer, history in histories.items() if history.extends(own)}
    if not newer:
        return
    # The unlogged tables that were kept across a clean shutdown do not belong to any later state.
    can_fetch = not await context.cluster.threads.run(unlogged_table_preservation.has_hidden_forks, context.cluster)
    reached = own.position
    for peer in sorted(newer, key=lambda peer: newer[peer].position, reverse=True):
        target = newer[peer].position
        if can_fetch and peer in running and newer[peer].timeline == own.timeline and reached < target:
            reached = target if await fetch_wal(context, peer, target, settings, FETCH_STALL_SECONDS) else reached
    remaining = [peer for peer in newer if newer[peer].position > reached]
    record = store.record
    best = max(remaining or newer, key=lambda p: (record.can_serve(p.name), not p.is_remote, newer[p].position))
    cause = msg(
        "postgresql.replica_behind_peer",
        "the WAL on {node} ends at {position}, but {peer} has it up to {peer_position}",
        node=context.node,
        position=format_lsn(own.position),
        peer=best.name,
        peer_position=format_lsn(newer[best].position),
    )
    if record.primary == context.node:  # A standby may just lack the last commits, which nobody had acknowledged.
        context.record_event("ReplicaReverted", cause)
    if remaining and newer[best].position >= record.floor:  # Otherwise the check of the floor refuses both.
        context.set_state(ReplicaState.STARTING, cause)
        with suppress(Refused):  # An older store does not know the change. The record then decides alone.
            await update_record_with_retry(store, Cede(best.name))
        raise PermanentError(cause)


async def _query_own_history(context: ReplicaContext) -> WalHistory:
    async for _ in Attempts(REPORT_SECONDS, POLL_SECONDS / 10):
        reply = await context.server.session.query_value(wal_history.STANDBY_QUERY)
        if history := wal_history.parse_standby_reply(reply):
            return history
    raise TemporaryError(msg("postgresql.wal_end_unknown", "cannot determine where the WAL of this replica ends"))


async def _collect_histories(
    context: ReplicaContext, record: ReplicaRecord, peers: Sequence[Peer], own: WalHistory
) -> tuple[dict[Peer, WalHistory], set[Peer]]:
    """Return the histories that a server or its agent reports in time, and the nodes whose server has answered."""
    histories, running, awaited = dict[Peer, WalHistory](), set[Peer](), {peer.name for peer in peers}

    recorded = (record.primary, *record.standby_set.names)

    async def poll(peer: Peer) -> None:
        async for _ in (attempts := Attempts(REPORT_SECONDS, POLL_SECONDS)):
            report, is_answering = context.get_peer_report(peer.name), False
            if report is None and peer.name == record.primary:
                return  # This is a failover, and no standby runs on that node.
            with anyio.move_on_after(SILENCE_SECONDS if report is None else None), suppress(UpstreamUnavailable):
                history, is_answering = await _query_server(context, peer), True
                if history:
                    histories[peer] = history
                    running.add(peer)
                    return
            if (report := context.get_peer_report(peer.name)) is None:
                if not is_answering:
                    return
            elif report.state in _WITHOUT_DATA:
                return
            elif report.postgresql.HasField("wal") or report.state == ReplicaState.BROKEN:
                histories[peer] = WalHistory(report.postgresql.wal.system, dict(report.postgresql.wal.ends))
                # A standby that is starting will soon be able to send its WAL, which avoids a move.
                if report.state != ReplicaState.STARTING or not histories[peer].extends(own):
                    return
            context.set_state(ReplicaState.STARTING, describe_wait(awaited))
            is_required = peer not in histories and peer.name in recorded and context.is_peer_ready(peer.name)
            attempts.timeout = math.inf if is_required else REPORT_SECONDS

    async def poll_to_end(peer: Peer) -> None:
        await poll(peer)
        awaited.remove(peer.name)

    async with anyio.create_task_group() as tasks:
        for peer in peers:
            tasks.start_soon(poll_to_end, peer)
    return histories, running


async def _query_server(context: ReplicaContext, peer: Peer) -> WalHistory | None:
    reply = await remote_primary_queries.query_value(context.cluster, peer, context.password, wal_history.STANDBY_QUERY)
    return wal_history.parse_standby_reply(reply)
