"""The log that a member kept itself, before etcd had the state: it must never count again."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from hasys.model.errors import HasysError, Refused
from hasys.store.etcd.client import EtcdClient
from hasys.store.etcd.keys import KeyLayout, get
from hasys.store.etcd.v3 import rpc_pb2 as pb
from hasys.store.histories import archive_log
from hasys.store.raft.disk import LogDirectory
from hasys.store.raft.journal import JOURNAL_FILE

TXN_TIMEOUT_SECONDS, RETRY_SECONDS = 5.0, 0.5


async def retire_local_log(data_dir: Path, etcd: EtcdClient, keys: KeyLayout) -> None:
    """Set it aside once etcd has the state. Raises ``Refused`` when etcd has none: a new cluster would begin there,
    beside the one whose log this is."""
    if not (data_dir / JOURNAL_FILE).exists():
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
            f"node.yaml names an etcd that has nothing of this cluster, whose log is in {data_dir}: take 'etcd' out, or"
            " move the state there as 'hasys docs reference/etcd' says"
        )
    directory = LogDirectory(data_dir)
    try:
        await asyncio.to_thread(archive_log, directory, f"before-etcd-{int(time.time())}")
    finally:
        directory.close()
