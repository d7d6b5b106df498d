"""Write the snapshots with which the leader keeps the log in etcd short."""

import secrets
import zlib

from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.store.etcd.election import LeaderRecord
from hasys.store.etcd.keys import SnapshotManifest, delete, prefix_end, put, split_into_chunks, value_equals
from hasys.store.etcd.log_follower import TXN_TIMEOUT_SECONDS, EtcdLog
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.interfaces import StateMachine

MAX_TXN_OPS = 100
"""Number of operations per transaction. etcd accepts 128."""
SNAPSHOT_ENTRIES = 5_000
SNAPSHOT_BYTES = 16 * 1024 * 1024
"""A snapshot is due after this many entries or bytes. The byte threshold is at least the size of the last snapshot."""


def is_due(log: EtcdLog) -> bool:
    retained = len(log.replay.retained)
    return retained >= SNAPSHOT_ENTRIES or (
        retained > MAX_TXN_OPS and log.replay.retained_bytes > max(SNAPSHOT_BYTES, log.snapshot.size)
    )


async def save(log: EtcdLog, machine: StateMachine, leader: LeaderRecord) -> None:
    """Write a snapshot, make it the current one, and delete the keys that it replaces.

    Each step succeeds only while ``leader`` still owns the leader key. Raises ``HasysError``.
    """
    replay, keys = log.replay, log.keys

    async def write(*ops: pb.RequestOp) -> None:
        request = pb.TxnRequest(compare=[value_equals(keys.leader, leader.encode())], success=ops)
        if not (await log.txn(request, timeout=TXN_TIMEOUT_SECONDS)).succeeded:
            raise Unavailable(msg("consensus.no_longer_leader", "this member is no longer the leader"))

    snapshot_id, revision, index, count = (
        secrets.token_hex(8),
        replay.revision,
        replay.applied_index,
        replay.entry_count,
    )
    prefix = keys.snapshot_chunks + snapshot_id.encode() + b"/"
    parts = machine.snapshot_parts()
    obsolete = [key for at_revision, key, _ in replay.retained if at_revision <= revision]
    number = size = crc = 0
    for number, chunk in enumerate(split_into_chunks(parts), 1):
        size, crc = size + len(chunk), zlib.crc32(chunk, crc)
        await write(put(prefix + f"{number:06}".encode(), chunk))
    await write(put(keys.snapshot, SnapshotManifest(snapshot_id, index, count, revision, number, size, crc).encode()))
    await write(delete(keys.snapshot_chunks, prefix), delete(prefix_end(prefix), prefix_end(keys.snapshot_chunks)))
    for offset in range(0, len(obsolete), MAX_TXN_OPS):
        await write(*(delete(key) for key in obsolete[offset : offset + MAX_TXN_OPS]))
