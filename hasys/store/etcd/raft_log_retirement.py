"""Retire the Raft log that a member kept before the state moved to etcd, so that it is never used again."""

import asyncio
import time
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.store.etcd.client import EtcdClient
from hasys.store.etcd.keys import KeyLayout, get
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE
from hasys.store.sites.generations import archive_log
from hasys.util.files import path_exists

TXN_TIMEOUT_SECONDS, RETRY_SECONDS = 5.0, 0.5


async def retire_local_log(data_dir: Path, etcd: EtcdClient, keys: KeyLayout) -> None:
    """Archive this member's old Raft log, if there is one, once etcd is known to hold the cluster state.

    Raises ``Refused`` if etcd holds no state: a new cluster would start there next to the one that owns the local log.
    """
    if not path_exists(data_dir / JOURNAL_FILE):
        return
    read = pb.TxnRequest(success=[get(keys.snapshot, keys_only=True), get(keys.last, keys_only=True)])
    while True:
        try:
            result = await etcd.txn(read, timeout=TXN_TIMEOUT_SECONDS)
            break
        except HasysError:
            await asyncio.sleep(RETRY_SECONDS)
    if not any(response.response_range.kvs for response in result.responses):
        raise Refused(
            msg(
                "etcd_engine.state_not_migrated",
                "the etcd in node.yaml has no state for this cluster, whose log is in {path}; remove 'etcd', or "
                "migrate the state (see 'hasys help etcd')",
                path=data_dir,
            )
        )
    directory = LogDirectory(data_dir)
    try:
        await asyncio.to_thread(archive_log, directory, f"before-etcd-{int(time.time())}")
    finally:
        directory.close()
