"""A log in etcd that begins with a state from elsewhere: a backup, or the log that the members kept themselves."""

from __future__ import annotations

import asyncio
import secrets
import zlib
from contextlib import suppress

from hasys.config import Etcd as Access
from hasys.config import NodeConfig
from hasys.model.errors import HasysError, Refused
from hasys.model.records import JUMP
from hasys.store.etcd.client import Etcd, Tls
from hasys.store.etcd.engine import EtcdEngine
from hasys.store.etcd.keys import Names, Saved, after, at, delete, get, pieces_of, put
from hasys.store.etcd.leading import Leader
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.held import ETCD, backup_of
from hasys.store.machine import Machine
from hasys.store.raft.membership import Membership
from hasys.store.restore import Backup, advanced, check_silent, members_of
from hasys.v1 import store_pb2

PATIENCE = 10.0
"""Seconds for each transaction."""


def client(where: Access) -> Etcd:
    return Etcd(where.servers, Tls(where.ca, where.certificate, where.key))


async def begin(etcd: Etcd, names: Names, state: store_pb2.Snapshot, term: int, members: Membership) -> bool:
    """The log goes on from this state, and leaders come after ``term``. False: there is a log already, and nothing was
    changed. Raises ``Unavailable``, ``Unknown``, ``Refused``; then the same may be tried again."""
    name, size, crc, number = secrets.token_hex(8), 0, 0, 0
    for number, piece in enumerate(pieces_of([state.SerializeToString(deterministic=True)]), 1):
        size, crc = size + len(piece), zlib.crc32(piece, crc)
        one = put(names.pieces + f"{name}/{number:06}".encode(), piece)
        await etcd.txn(pb.TxnRequest(success=[one]), timeout=PATIENCE)
    saved = Saved(name, state.index, 0, 0, number, size, crc)
    leader = Leader(term, "", secrets.token_hex(8))
    written = [
        put(names.saved, saved.encode()),
        put(names.leader, leader.encode()),
        put(names.members, members.encode()),
    ]
    fresh = [at(key, 0) for key in (names.saved, names.last, names.leader)]
    done = (await etcd.txn(pb.TxnRequest(compare=fresh, success=written), timeout=PATIENCE)).succeeded
    if not done:
        mine = names.pieces + name.encode() + b"/"
        with suppress(HasysError):  # the next snapshot removes them too
            await etcd.txn(pb.TxnRequest(success=[delete(mine, after(mine))]), timeout=PATIENCE)
    return done


async def last_state(config: NodeConfig) -> Backup:
    """What etcd has, while no store runs. Raises ``HasysError``."""
    machine = Machine()
    engine = EtcdEngine(config, config.seed_timing(), machine)
    term = await engine.read_once()
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    return backup_of(config, f"{ETCD}{config.name}", term, 0, state)


def restore(config: NodeConfig, backup: Backup) -> None:
    """Fill the empty name space of this cluster. Raises ``Refused``, and what :func:`begin` does."""
    assert config.etcd is not None, "node.yaml names an etcd"
    state = advanced(backup, config)
    members = members_of(state, config)
    check_silent(members, config.name)
    asyncio.run(_restore(config.etcd, state, backup.header.term + JUMP, Membership(members)))


async def _restore(where: Access, state: store_pb2.Snapshot, term: int, members: Membership) -> None:
    etcd, names = client(where), Names(where.space)
    try:
        look = pb.TxnRequest(success=[get(names.saved, keys_only=True), get(names.last, keys_only=True)])
        found = (await etcd.txn(look, timeout=PATIENCE)).responses
        if any(one.response_range.kvs for one in found) or not await begin(etcd, names, state, term, members):
            raise Refused(
                f"etcd has a state of this cluster, and nothing is overwritten: save it if you need it, then remove it"
                f" with 'etcdctl del --prefix {where.space}'"
            )
    finally:
        await etcd.close()
