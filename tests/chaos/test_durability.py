"""Check that real store processes lose no acknowledged write when they are killed, lose power or have a damaged
disk.
"""

import asyncio
import os
import random
import re
from pathlib import Path

import pytest

from hasys.api.client import Client
from hasys.store.log import file_format
from hasys.store.raft.engine import JOURNAL_DISCARDED
from hasys.v1 import raft_pb2 as pb
from tests.chaos import kills, powercuts
from tests.chaos.cluster import StoreCluster
from tests.chaos.kills import READY_SECONDS
from tests.chaos.lossy_disk import PAGE_BYTES, LossyDisk
from tests.chaos.writers import make_delay, make_group, read_all
from tests.support.messages import pattern

needs_fuse = pytest.mark.skipif(
    os.geteuid() != 0 or not os.access("/dev/fuse", os.R_OK | os.W_OK), reason="root and /dev/fuse are needed"
)


# ---------------------------------------------------------------- lossy disk model
def test_synced_data_survives_power_loss_and_unsynced_data_may_not() -> None:
    outcomes = set()
    for seed in range(50):
        disk = LossyDisk()
        file = disk.create("journal", 0o600)
        file.write(0, b"a" * PAGE_BYTES)
        disk.sync(file)
        disk.sync_names()
        file.write(PAGE_BYTES, b"b" * PAGE_BYTES)
        file.write(2 * PAGE_BYTES, b"c" * PAGE_BYTES)
        disk.lose_power(random.Random(seed))
        content = bytes(disk.names["journal"].content)
        assert content[:PAGE_BYTES] == b"a" * PAGE_BYTES
        outcomes.add(content[PAGE_BYTES:])
    assert {b"", b"b" * PAGE_BYTES + b"c" * PAGE_BYTES, bytes(PAGE_BYTES) + b"c" * PAGE_BYTES} <= outcomes


def test_unsynced_rename_leaves_old_or_new_name_but_never_both() -> None:
    outcomes = set()
    for seed in range(30):
        disk = LossyDisk()
        disk.sync(disk.create("a", 0o600))
        disk.sync_names()
        disk.rename("a", "b")
        disk.lose_power(random.Random(seed))
        outcomes.add(tuple(disk.names))
    assert outcomes == {("a",), ("b",)}


# ---------------------------------------------------------------- processes
@pytest.mark.slow
def test_kills_lose_no_acknowledged_write(tmp_path: Path) -> None:
    cluster = StoreCluster(tmp_path)
    cluster.write_configs()
    try:
        result = asyncio.run(kills.run(cluster, 10, random.Random(5), 100.0))
    finally:
        cluster.close()
    assert result.faults == []
    assert result.kills >= 10
    assert result.checked > 0


@needs_fuse
@pytest.mark.slow
def test_power_loss_on_all_nodes_loses_no_acknowledged_write(tmp_path: Path) -> None:
    result = powercuts.run_on_new_cluster(tmp_path, 2, seed=3)
    assert result.faults == []
    assert result.checked > 0


@needs_fuse
@pytest.mark.slow
def test_disk_that_ignores_sync_is_detected(tmp_path: Path) -> None:
    """Either a write is missing, or every member detects the loss of its journal and none of them serves."""
    result = powercuts.run_on_new_cluster(tmp_path, 1, seed=3, lie=True, recovery_timeout=10.0)
    assert result.rounds == 1
    assert result.faults


@pytest.mark.slow
def test_member_with_truncated_journal_reports_it_and_votes_after_catching_up(tmp_path: Path) -> None:
    """Another member then fails permanently, so the recovered member is needed for quorum."""

    async def scenario(cluster: StoreCluster) -> dict[str, int]:
        cluster.start()
        await cluster.wait_ready(READY_SECONDS)
        async with Client(cluster.context()) as client:
            await client.apply([make_group(), make_delay("kept", 1)], timeout=READY_SECONDS)
            cluster.kill(["n3"])
            truncate_acknowledged_write(tmp_path / "n3" / "data")
            cluster.start(["n3"])
            await wait_until_voting(cluster, "n3")
            cluster.kill(["n1"])
            await cluster.wait_ready(READY_SECONDS)
            await client.apply([make_delay("new", 2)], timeout=READY_SECONDS)
        return await read_all(cluster.context(["n2", "n3"]), READY_SECONDS)

    cluster = StoreCluster(tmp_path)
    cluster.write_configs()
    try:
        stored = asyncio.run(scenario(cluster))
        assert re.search(pattern("raft_journal.truncated") + f"; {JOURNAL_DISCARDED}", cluster.log("n3"))
        assert (tmp_path / "n3" / "data" / "journal.damaged").exists()
    finally:
        cluster.close()
    assert stored == {"kept": 1, "new": 2}


def truncate_acknowledged_write(directory: Path) -> None:
    """Cut off the last bytes of the newest write that was marked as durable, and everything after it.

    The end of the file is not a reliable place to cut, because the store may have been killed during a later write.
    """
    journal = directory / "journal"
    data = journal.read_bytes()
    salt = file_format.salt_of(data)
    markers = file_format.decode_markers((directory / "marks").read_bytes())
    durable_serial = max(marker.serial for marker in markers if marker.salt == salt)
    writes = enumerate(file_format.decode_journal(data)[:durable_serial], 1)
    end = len(file_format.encode_header(salt)) + sum(
        len(file_format.encode_batch(salt, serial, w)) for serial, w in writes
    )
    journal.write_bytes(data[: end - 5])


async def wait_until_voting(cluster: StoreCluster, name: str) -> None:
    """Wait until the old journal has been quarantined and the new one records the member as a voter."""
    async with asyncio.timeout(READY_SECONDS):
        while True:
            data = cluster.directory / name / "data"
            if (data / "journal.damaged").exists() and is_voting(data):
                return
            await asyncio.sleep(0.05)


def is_voting(directory: Path) -> bool | None:
    """Return whether the journal on disk records its member as a voter, or ``None`` if no such record can be read."""
    try:
        payloads = file_format.decode_journal((directory / "journal").read_bytes())
    except OSError, file_format.CorruptData:
        return None
    records = [record for payload in payloads for record in pb.Batch.FromString(payload).records]
    voting_states = [record.standing.voting for record in records if record.WhichOneof("record") == "standing"]
    return voting_states[-1] if voting_states else None
