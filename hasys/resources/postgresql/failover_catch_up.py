"""Bring a member of a quorum, or an asynchronous standby, up to date from the other standbys before its promotion.

Every acknowledged commit is on W of the N members of a quorum, so any N - W + 1 of them include one that has it. The
positions count only once they are final. The record is therefore sealed first, which makes every standby disconnect
from the former primary. Too few standbys are then left for that primary to acknowledge a commit, even if it still runs.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC

import anyio

from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import Claim, ReplicaRecord, Seal
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import remote_primary_queries
from hasys.resources.postgresql.control_data import format_lsn
from hasys.resources.postgresql.interfaces import Peer, ReplicaRecordStore, ReplicaState, update_record_with_retry
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.util.waiting import Attempts

TIMEOUT_SECONDS = 30.0
"""The time for which the standbys of a quorum may stay unreachable, or the transfer of WAL may make no progress."""
OPTIONAL_SECONDS = 2.0
"""The same limit for asynchronous standbys, without which the failover continues."""
POLL_SECONDS = 0.05
"""The interval between checks."""
READER_GRACE_SECONDS = 0.2
"""The time for which read-only queries may delay the replay."""
_POSITION = "(greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0')::bigint"
# A server that has not streamed since its start knows the end of its WAL only after it has replayed all of it.
_FINAL_POSITION_QUERY = """
select case when pg_is_in_recovery() and current_setting('primary_conninfo') = ''
  and not exists (select from pg_stat_wal_receiver where pid is not null)
  and (select system_identifier::text from pg_control_system()) = '{system}'
  and (select timeline_id from pg_control_checkpoint()) <= {timeline}
  and (pg_last_wal_receive_lsn() is not null or exists (select from pg_stat_activity where backend_type = 'startup'
       and wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')))
  then {position} else 0 end
"""
# A server that has replayed no commit since its start knows only the time of its checkpoint.
_END_OF_DATA_QUERY = """
select (pg_last_wal_replay_lsn() - '0/0')::bigint, coalesce(pg_last_xact_replay_timestamp(), checkpoint_time)
from pg_control_checkpoint()
"""
_TERMINATE_READERS = (
    "select pg_terminate_backend(pid) from pg_stat_activity where xact_start < now() and pid <> pg_backend_pid()"
)


async def catch_up_and_claim(
    context: ReplicaContext, store: ReplicaRecordStore, peers: Sequence[Peer], settings: Mapping[str, str]
) -> None:
    """Fetch the WAL that other standbys have, and have the store record this replica as the one to promote.

    The server must run as a standby with these runtime ``settings``. Raise ``TemporaryError`` if too few members of a
    quorum answer.
    """
    record = await update_record_with_retry(store, Seal())
    standbys = record.standby_set
    others = [peer for peer in peers if peer.name in standbys.names]
    positions = await _collect_final_positions(context, record, others)
    if len(positions) + 1 < standbys.read_quorum:
        raise TemporaryError(_describe_missing(context, record, positions))
    timeout = TIMEOUT_SECONDS if standbys.is_synchronous else OPTIONAL_SECONDS
    for peer in sorted(positions, key=positions.__getitem__, reverse=True):
        if not await fetch_wal(context, peer, positions[peer], settings, timeout) and standbys.is_synchronous:
            raise TemporaryError(
                msg("postgresql.catch_up_failed", "cannot fetch the latest WAL from {node}", node=peer.name)
            )
    await update_record_with_retry(store, Claim())


async def report_possible_loss(context: ReplicaContext, former_primary: str) -> None:
    """Record an event that says where the data of an asynchronous standby ends. Its WAL must have been replayed."""
    row = (await context.server.session.query(_END_OF_DATA_QUERY))[0]
    context.record_event(
        "AsynchronousFailover",
        msg(
            "postgresql.asynchronous_failover",
            "commits that {node} acknowledged after {time} (WAL position {position}) may be missing",
            node=former_primary,
            time=f"{row[1].astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z",
            position=format_lsn(row[0]),
        ),
    )


async def _collect_final_positions(
    context: ReplicaContext, record: ReplicaRecord, peers: Sequence[Peer]
) -> dict[Peer, int]:
    """Return the final WAL positions of as many other standbys as are needed and answer in time."""
    standbys, positions = record.standby_set, dict[Peer, int]()
    if not standbys.is_synchronous:
        peers = [peer for peer in peers if not peer.is_lost]
    needed = standbys.read_quorum - 1 if standbys.is_synchronous else len(peers)
    sql = _FINAL_POSITION_QUERY.format(system=int(record.system), timeline=record.line, position=_POSITION)

    async def poll(peer: Peer) -> None:
        while True:
            with suppress(UpstreamUnavailable):
                if position := int(
                    await remote_primary_queries.query_value(context.cluster, peer, context.password, sql)
                ):
                    positions[peer] = position
                    if len(positions) >= needed:
                        tasks.cancel_scope.cancel()
                    return
            context.set_state(ReplicaState.STARTING, _describe_missing(context, record, positions))
            await anyio.sleep(POLL_SECONDS)

    with anyio.move_on_after(TIMEOUT_SECONDS if standbys.is_synchronous else OPTIONAL_SECONDS):
        async with anyio.create_task_group() as tasks:
            for peer in peers:
                tasks.start_soon(poll, peer)
    return positions


def _describe_missing(context: ReplicaContext, record: ReplicaRecord, positions: Mapping[Peer, int]) -> str:
    return describe_wait(set(record.standbys) - {context.node, *(peer.name for peer in positions)})


def describe_wait(missing: Iterable[str]) -> str:
    """Return the status of a promotion that waits for the replicas on these nodes."""
    return msg(
        "postgresql.waiting_for_standbys",
        "waiting for the replica on {names}, which may have newer commits",
        names=", ".join(sorted(missing)),
    )


async def fetch_wal(
    context: ReplicaContext, peer: Peer, target: int, settings: Mapping[str, str], timeout: float
) -> bool:
    """Stream from the standby on ``peer`` up to ``target``. Return False after ``timeout`` without progress."""
    session = context.server.session
    position = await session.query_value(f"select {_POSITION}")
    if position >= target:
        return True
    context.set_state(
        ReplicaState.STARTING, msg("postgresql.catching_up", "fetching the latest WAL from {node}", node=peer.name)
    )
    conninfo = context.settings.primary_conninfo(peer.host, context.node, context.password)
    context.settings.write_standby_settings(**settings, primary_conninfo=conninfo, primary_slot_name="")
    context.server.reload()
    try:
        unblocked_at = 0.0
        async for elapsed in (attempts := Attempts(timeout, POLL_SECONDS / 5)):
            previous, position = position, await session.query_value(f"select {_POSITION}")
            if position >= target:
                break
            if position > previous:
                attempts.end_in(timeout)
                unblocked_at = elapsed
            elif elapsed > unblocked_at + READER_GRACE_SECONDS:
                unblocked_at = elapsed  # Streaming begins only when the local WAL has been replayed.
                await session.query("select pg_wal_replay_resume()")
                await session.query(_TERMINATE_READERS)
    finally:
        context.settings.write_standby_settings(**settings)
        context.server.reload()
    return bool(position >= target)
