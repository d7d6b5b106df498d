"""Initialize the log in etcd with an existing state: a backup, or the state of the members' own Raft log."""

import asyncio
import secrets
import zlib
from contextlib import suppress

from hasys.config import EtcdConfig, NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.store.backup_restore import Backup, check_all_stopped, prepare_restored_state, store_members
from hasys.store.etcd.client import EtcdClient, TlsFiles
from hasys.store.etcd.election import LeaderRecord
from hasys.store.etcd.engine import EtcdEngine
from hasys.store.etcd.keys import (
    KeyLayout,
    SnapshotManifest,
    delete,
    get,
    prefix_end,
    put,
    revision_equals,
    split_into_chunks,
)
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.log.membership import Membership
from hasys.store.migration_backup import ETCD_PREFIX, build_backup
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import store_pb2

TXN_TIMEOUT_SECONDS = 10.0
"""Timeout of each transaction."""


def create_client(settings: EtcdConfig) -> EtcdClient:
    return EtcdClient(settings.servers, TlsFiles(settings.ca, settings.certificate, settings.key))


async def initialize_log(
    etcd: EtcdClient, keys: KeyLayout, state: store_pb2.Snapshot, term: int, members: Membership
) -> bool:
    """Start the log from ``state``, with leader terms above ``term``.

    Return False, with nothing changed, if a log already exists. Raises ``Unavailable``, ``Unknown`` or ``Refused``,
    after which the call may be retried.
    """
    snapshot_id, size, crc, number = secrets.token_hex(8), 0, 0, 0
    for number, piece in enumerate(split_into_chunks([state.SerializeToString(deterministic=True)]), 1):
        size, crc = size + len(piece), zlib.crc32(piece, crc)
        put_piece = put(keys.snapshot_chunks + f"{snapshot_id}/{number:06}".encode(), piece)
        await etcd.txn(pb.TxnRequest(success=[put_piece]), timeout=TXN_TIMEOUT_SECONDS)
    manifest = SnapshotManifest(snapshot_id, state.index, 0, 0, number, size, crc)
    leader = LeaderRecord(term, "", secrets.token_hex(8))
    writes = [
        put(keys.snapshot, manifest.encode()),
        put(keys.leader, leader.encode()),
        put(keys.members, members.encode()),
    ]
    absent = [revision_equals(key, 0) for key in (keys.snapshot, keys.last, keys.leader)]
    succeeded = (await etcd.txn(pb.TxnRequest(compare=absent, success=writes), timeout=TXN_TIMEOUT_SECONDS)).succeeded
    if not succeeded:
        prefix = keys.snapshot_chunks + snapshot_id.encode() + b"/"
        with suppress(HasysError):  # otherwise the next snapshot removes them
            await etcd.txn(pb.TxnRequest(success=[delete(prefix, prefix_end(prefix))]), timeout=TXN_TIMEOUT_SECONDS)
    return succeeded


async def read_last_state(config: NodeConfig) -> Backup:
    """Read the state from etcd as a backup, while no store is running. Raises ``HasysError``."""
    machine = ClusterStateMachine()
    engine = EtcdEngine(config, config.initial_cluster_timing(), machine)
    term = await engine.load_state_without_election()
    state = store_pb2.Snapshot.FromString(machine.snapshot())
    return build_backup(config, f"{ETCD_PREFIX}{config.name}", term, 0, state)


def restore(config: NodeConfig, backup: Backup) -> None:
    """Restore a backup into the cluster's empty key space.

    Raises ``Refused`` and the errors of :func:`initialize_log`.
    """
    assert config.etcd is not None, "node.yaml must configure etcd"
    state = prepare_restored_state(backup, config)
    members = store_members(state, config)
    check_all_stopped(members, config)
    asyncio.run(_restore_into_empty_etcd(config.etcd, state, backup.header.term + RECOVERY_JUMP, Membership(members)))


async def _restore_into_empty_etcd(
    settings: EtcdConfig, state: store_pb2.Snapshot, term: int, members: Membership
) -> None:
    etcd, keys = create_client(settings), KeyLayout(settings.space)
    try:
        read = pb.TxnRequest(success=[get(keys.snapshot, keys_only=True), get(keys.last, keys_only=True)])
        responses = (await etcd.txn(read, timeout=TXN_TIMEOUT_SECONDS)).responses
        if any(response.response_range.kvs for response in responses) or not await initialize_log(
            etcd, keys, state, term, members
        ):
            raise Refused(
                msg(
                    "etcd_engine.state_exists",
                    "etcd already has a state for this cluster, and a restore overwrites nothing; save it if "
                    "you need it, then remove it with 'etcdctl del --prefix {prefix}'",
                    prefix=settings.space,
                )
            )
    finally:
        await etcd.close()
