"""The snapshots by which a leader keeps the log in etcd short."""

from __future__ import annotations

import secrets
import zlib

from hasys.model.errors import Unavailable
from hasys.store.etcd.keys import Saved, after, delete, has, pieces_of, put
from hasys.store.etcd.leading import Leader
from hasys.store.etcd.log import PATIENCE, Log
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.port import StateMachine

BATCH = 100
"""Operations of one transaction: etcd takes 128."""
ENTRIES = 5_000
BYTES = 16 * 1024 * 1024
"""After so many entries or bytes there is another one; the bytes of the last one count, if those are more."""


def is_due(log: Log) -> bool:
    kept = len(log.replay.kept)
    return kept >= ENTRIES or (kept > BATCH and log.replay.size > max(BYTES, log.saved.size))


async def save(log: Log, machine: StateMachine, leader: Leader) -> None:
    """Write the state, say that it counts, then delete what it replaces; each step only while that leader leads.
    Raises ``HasysError``."""
    replay, names = log.replay, log.names

    async def write(*steps: pb.RequestOp) -> None:
        wanted = pb.TxnRequest(compare=[has(names.leader, leader.encode())], success=steps)
        if not (await log.txn(wanted, timeout=PATIENCE)).succeeded:
            raise Unavailable("this member does not lead any more")

    name, revision, index, count = secrets.token_hex(8), replay.revision, replay.applied, replay.count
    mine = names.pieces + name.encode() + b"/"
    parts = machine.snapshot_parts()
    needless = [key for at_revision, key, _ in replay.kept if at_revision <= revision]
    number = size = crc = 0
    for number, piece in enumerate(pieces_of(parts), 1):
        size, crc = size + len(piece), zlib.crc32(piece, crc)
        await write(put(mine + f"{number:06}".encode(), piece))
    await write(put(names.saved, Saved(name, index, count, revision, number, size, crc).encode()))
    await write(delete(names.pieces, mine), delete(after(mine), after(names.pieces)))
    for begin in range(0, len(needless), BATCH):
        await write(*(delete(key) for key in needless[begin : begin + BATCH]))
