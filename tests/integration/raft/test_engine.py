"""Test three Raft engines over real TLS on loopback.

These tests cover the behavior that the simulation cannot show, and the connections that must be rejected.
"""

import asyncio
import contextlib
import os
import socket
import ssl
import struct
import threading
from collections.abc import AsyncIterator, Coroutine
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.errors import ConfigRefused, Refused, Unavailable
from hasys.model.timing import PROFILES
from hasys.store.log import proposals
from hasys.store.log.connections import MAX_FRAME_BYTES, FrameReader, encode_frame
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.peer_connection_acceptor import ConnectionAcceptor, ListenError
from hasys.store.raft.core import RaftCore
from hasys.store.raft.engine import DiskFailed, RaftEngine
from hasys.store.raft.log import LogCompactor
from hasys.v1 import raft_pb2 as pb
from tests.proofs import proves
from tests.support import waiting
from tests.support.certs import make_ca
from tests.support.messages import pattern
from tests.support.ports import free_ports
from tests.support.raft.engine_cluster import NAMES, Cluster, RecordingMachine, RunningMember, client_tls_context

pytestmark = pytest.mark.anyio


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    cluster = Cluster(tmp_path)
    for name in NAMES:
        cluster.start(name)
    await cluster.wait_for_leader()
    await cluster.wait_until_all_vote()
    await cluster.pin_leader()
    yield cluster
    await cluster.stop()


async def test_concurrent_proposals_are_batched_and_all_complete(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = cluster.running[cluster.leader() or ""].engine
    batches: list[int] = []
    submit = engine._proposals.submit

    def counting_submit(core: RaftCore, now: float) -> None:
        before = len(engine._proposals._queue)
        submit(core, now)
        if taken := before - len(engine._proposals._queue):
            batches.append(taken)

    monkeypatch.setattr(engine._proposals, "submit", counting_submit)

    async def propose_later(i: int) -> None:
        for _ in range(i):  # stagger by one loop iteration, like client calls
            await asyncio.sleep(0)
        await engine.propose(b"%d" % i, timeout=waiting.LIMIT_SECONDS)

    await asyncio.gather(*(propose_later(i) for i in range(64)))
    assert sum(batches) == 64
    assert len(batches) < 32, "while some are open, what comes meanwhile goes together"


async def test_proposals_to_any_member_are_applied_in_same_order_everywhere(cluster: Cluster) -> None:
    writes = [
        cluster.running[name].engine.propose(b"%s-%d" % (name.encode(), i), timeout=waiting.LIMIT_SECONDS)
        for name in NAMES
        for i in range(50)
    ]
    applied = await asyncio.gather(*writes)
    last = max(a.index for a in applied)
    await cluster.wait_until(lambda: all(r.engine.status().applied_index >= last for r in cluster.running.values()))
    logs = [r.machine.commands for r in cluster.running.values()]
    assert len(logs[0]) == 150
    assert logs[0] == logs[1] == logs[2]
    assert sorted(int(a.response) for a in applied) == list(range(1, 151))


async def test_new_leader_has_every_write_after_leader_stops(cluster: Cluster) -> None:
    old = cluster.leader()
    assert old is not None
    for i in range(20):
        await cluster.running[old].engine.propose(b"%d" % i, timeout=waiting.LIMIT_SECONDS)
    stopped = cluster.running.pop(old)
    await stopped.stop()
    await cluster.wait_until(lambda: cluster.leader() is not None)
    new = cluster.leader()
    assert new is not None
    await cluster.running[new].engine.propose(b"after", timeout=waiting.LIMIT_SECONDS)
    assert cluster.running[new].machine.commands == [b"%d" % i for i in range(20)] + [b"after"]


@proves("S2")
async def test_cluster_keeps_every_write_across_full_restart(cluster: Cluster) -> None:
    await asyncio.gather(
        *(cluster.running["n1"].engine.propose(b"%d" % i, timeout=waiting.LIMIT_SECONDS) for i in range(100))
    )
    await cluster.stop()
    for name in NAMES:
        cluster.start(name)
    await cluster.pin_leader()
    result = await cluster.running["n2"].engine.propose(b"last", timeout=waiting.LIMIT_SECONDS)
    assert result.response == b"101"
    assert sorted(cluster.running["n2"].machine.commands[:-1], key=int) == [b"%d" % i for i in range(100)]


async def test_follower_applies_before_local_sync_and_wait_durable_blocks(
    cluster: Cluster,
) -> None:
    name = next(name for name in NAMES if name != cluster.leader())
    follower, unblock_disk = cluster.running[name], threading.Event()
    follower.engine._disk_thread.submit(unblock_disk.wait)
    try:
        await cluster.running[str(cluster.leader())].engine.propose(b"last", timeout=waiting.LIMIT_SECONDS)
        await cluster.wait_until(lambda: follower.machine.commands[-1:] == [b"last"])
        durable = asyncio.create_task(follower.engine.wait_durable())
        await asyncio.sleep(0)
        assert not durable.done()
    finally:
        unblock_disk.set()
    await asyncio.wait_for(durable, waiting.LIMIT_SECONDS)


def exclude_stalls_from_loop_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Advance the loop's clock by at most 0.2 s per reading. Heartbeats cause more frequent readings than that."""
    loop = asyncio.get_running_loop()
    real_time = loop.time
    previous = now = real_time()

    def time() -> float:
        nonlocal previous, now
        current = real_time()
        now += min(current - previous, 0.2)
        previous = current
        return now

    monkeypatch.setattr(loop, "time", time)


async def test_black_holed_network_causes_no_election_or_lost_write(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    exclude_stalls_from_loop_time(monkeypatch)
    cluster.set_timing(waiting.RELAXED_TIMING)  # The election timeout must be shorter than the test.
    for running in cluster.running.values():
        assert running.engine._transport is not None
        for peer in running.engine._transport.peers.values():
            sender = peer.paths[0].sender
            assert sender is not None
            sender.send = lambda data, *, bulk: True  # type: ignore[method-assign]  # accept and drop the data
    terms = {r.engine.status().term for r in cluster.running.values()}
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    while loop.time() - started_at < 1.2 * waiting.RELAXED_TIMING.election_max:
        await cluster.running["n1"].engine.propose(b"x", timeout=waiting.LIMIT_SECONDS)
    assert {r.engine.status().term for r in cluster.running.values()} == terms


async def test_transfer_leadership_changes_leader(cluster: Cluster) -> None:
    old = cluster.leader()
    assert old is not None
    await cluster.running[old].engine.transfer_leadership()
    await cluster.wait_until(lambda: cluster.leader() not in (None, old))


async def test_leader_knows_responsive_peers_and_their_connectivity(cluster: Cluster) -> None:
    def is_reported() -> bool:
        leader = cluster.leader()
        if leader is None:  # a busy machine can lose its leader
            return False
        status, others = cluster.running[leader].engine.status(), set(NAMES) - {leader}
        return status.responsive == others and status.peer_connectivity == {n: set(NAMES) - {n} for n in others}

    async with asyncio.timeout(waiting.LIMIT_SECONDS):
        while not is_reported():
            # responses carry connectivity
            await cluster.running["n1"].engine.propose(b"x", timeout=waiting.LIMIT_SECONDS)
    follower = next(name for name in NAMES if name != cluster.leader())
    assert cluster.running[follower].engine.status().responsive is None


async def test_proposal_without_quorum_reports_that_nothing_changed(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    running = cluster.start("n1")
    with pytest.raises(Unavailable, match=pattern("proposal.no_leader")):
        await running.engine.propose(b"x", timeout=0.2)
    assert running.engine.leadership_proof() is None
    await cluster.stop()


@proves("bounds")
async def test_oversized_command_is_refused(cluster: Cluster) -> None:
    with pytest.raises(Refused, match=pattern("proposal.too_large")):
        await cluster.running["n1"].engine.propose(bytes(proposals.MAX_COMMAND_BYTES + 1), timeout=1)


@proves("bounds")
async def test_proposals_queued_without_leader_are_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposals, "MAX_QUEUED", 3)
    cluster = Cluster(tmp_path)
    engine = cluster.start("n1").engine
    queued = [asyncio.ensure_future(engine.propose(b"%d" % i, timeout=10)) for i in range(3)]
    await asyncio.sleep(0)
    with pytest.raises(Unavailable, match=pattern("proposal.queue_full", count=3)):
        await engine.propose(b"one more", timeout=10)
    await cluster.stop()
    for task in queued:
        with pytest.raises(Unavailable):
            await task


async def test_second_engine_on_same_directory_is_refused(cluster: Cluster) -> None:
    config = cluster.config("n1")
    second = RaftEngine(config, PROFILES["default"], RecordingMachine(), data_dir=config.data_dir)
    with pytest.raises(Refused, match=pattern("raft.data_dir_in_use")):
        await second.run()


async def test_engine_that_stops_while_it_takes_the_lock_releases_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The process of a shared witness outlives its stores."""
    config, loop = Cluster(tmp_path).config("n1"), asyncio.get_running_loop()
    engine = RaftEngine(config, PROFILES["default"], RecordingMachine(), data_dir=config.data_dir)
    running = asyncio.create_task(engine.run())
    monkeypatch.setattr(LogDirectory, "check_writable", lambda _: loop.call_soon_threadsafe(running.cancel))
    await asyncio.wait([running])
    with closing(LogDirectory(config.data_dir)) as directory:
        assert directory.try_lock()


async def test_unwritable_directory_stops_engine_and_is_named_in_error(tmp_path: Path) -> None:
    config = Cluster(tmp_path).config("n1")
    blocked = tmp_path / "a-file"
    blocked.write_bytes(b"")
    with pytest.raises(DiskFailed, match="a-file"):
        await RaftEngine(config, PROFILES["default"], RecordingMachine(), data_dir=blocked / "data").run()


@proves("row-29")
async def test_full_disk_stops_engine_before_it_acknowledges_anything(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_with_enospc(fd: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fdatasync", fail_with_enospc)
    config = Cluster(tmp_path).config("n1")
    with pytest.raises(DiskFailed, match=pattern("raft.disk_failed", output="No space left on device")):
        await RaftEngine(config, PROFILES["default"], RecordingMachine(), data_dir=config.data_dir).run()
    assert not (config.data_dir / "probe").exists()


async def test_port_in_use_is_named_in_error(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    with socket.create_server(("127.0.0.1", cluster.members[0].raft_port)):
        running = cluster.start("n1")
        with pytest.raises(ListenError, match=str(cluster.members[0].raft_port)):
            await running.task


async def test_missing_certificate_is_named_in_error(tmp_path: Path) -> None:
    config = Cluster(tmp_path).config("n1")
    config.certificate.unlink()
    with pytest.raises(ConfigRefused, match=r"node\.crt"):
        await RaftEngine(config, PROFILES["default"], RecordingMachine(), data_dir=config.data_dir).run()


def test_engine_refuses_to_run_on_observer(tmp_path: Path) -> None:
    config = Cluster(tmp_path).config("n1")
    observer = replace(config, members=(replace(config.members[0], role="Observer"), *config.members[1:]))
    with pytest.raises(Refused, match=pattern("raft.observer_has_no_log")):
        RaftEngine(observer, PROFILES["default"], RecordingMachine(), data_dir=tmp_path)


async def test_timing_set_during_snapshot_restore_applies_from_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(LogCompactor, "threshold_entries", 1)
    monkeypatch.setattr(LogCompactor, "keep_entries", 0)
    cluster = Cluster(tmp_path)
    config = replace(cluster.config("n1"), members=cluster.members[:1])
    first = cluster.start("n1", config)
    for i in range(3):
        await first.engine.propose(b"%d" % i, timeout=waiting.LIMIT_SECONDS)
    await first.stop()

    class RetimingMachine(RecordingMachine):
        def restore(self, index: int, data: bytes) -> None:
            super().restore(index, data)
            engine.set_timing(PROFILES["fast"])

    machine = RetimingMachine()
    engine = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
    cluster.running["n1"] = RunningMember(engine, machine, asyncio.create_task(engine.run()))
    await engine.propose(b"3", timeout=waiting.LIMIT_SECONDS)
    assert machine.commands == [b"0", b"1", b"2", b"3"]
    assert engine._core is not None
    assert engine._core.timing == PROFILES["fast"]
    await cluster.stop()


# ---------------------------------------------------------------- Connections that must be rejected


async def assert_rejected(cluster: Cluster, data: bytes, context: ssl.SSLContext | None) -> None:
    """Send ``data`` to n1's consensus port and assert that n1 closes the connection and counts a refusal."""
    engine = cluster.running["n1"].engine
    before = engine.refused_connection_count
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.members[0].raft_port, ssl=context)
    writer.write(data)
    async with asyncio.timeout(waiting.LIMIT_SECONDS):
        with contextlib.suppress(OSError):
            assert await reader.read() == b""
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    assert engine.refused_connection_count == before + 1
    assert (await engine.propose(b"still here", timeout=waiting.LIMIT_SECONDS)).index


@proves("S4")
async def test_garbage_is_refused(cluster: Cluster) -> None:
    await assert_rejected(cluster, b"GET / HTTP/1.1\r\n\r\n" * 100, None)


@proves("T16")
async def test_certificate_from_foreign_ca_is_refused(cluster: Cluster) -> None:
    await assert_rejected(cluster, b"x", client_tls_context(cluster, make_ca("engine-test"), "n2"))


@proves("T16")
async def test_expired_certificate_of_a_former_member_is_refused(cluster: Cluster) -> None:
    await assert_rejected(cluster, b"x", client_tls_context(cluster, cluster.ca, "n9", valid_days=-1))


@proves("T16")
async def test_admin_certificate_is_refused(cluster: Cluster) -> None:
    await assert_rejected(cluster, b"x", client_tls_context(cluster, cluster.ca, "n2", ou="admin"))


@proves("T16")
async def test_certificate_of_non_voter_is_refused(cluster: Cluster) -> None:
    await assert_rejected(cluster, b"x", client_tls_context(cluster, cluster.ca, "n9"))


@proves("S4", "T20")
async def test_oversized_frame_is_refused_by_its_length_prefix(cluster: Cluster) -> None:
    await assert_rejected(
        cluster, struct.pack(">I", MAX_FRAME_BYTES + 1), client_tls_context(cluster, cluster.ca, "n2")
    )


@proves("T17")
async def test_other_cluster_with_same_ca_is_refused(cluster: Cluster) -> None:
    hello = encode_frame(pb.Hello(cluster_id="another", name="n2", protocol=1))
    await assert_rejected(cluster, hello, client_tls_context(cluster, cluster.ca, "n2"))


@proves("T56")
async def test_second_process_of_member_is_refused_while_first_is_connected(cluster: Cluster) -> None:
    leader = cluster.leader() or ""
    name = leader if leader != "n1" else "n2"
    hello = encode_frame(
        pb.Hello(cluster_id="engine-test", name=name, protocol=1, level=BASE_LEVEL, process=7, blank=True)
    )
    await assert_rejected(cluster, hello, client_tls_context(cluster, cluster.ca, name))


@proves("T20")
async def test_undecodable_frame_is_refused(cluster: Cluster) -> None:
    hello = encode_frame(pb.Hello(cluster_id="engine-test", name="n2", protocol=1, level=BASE_LEVEL))
    await assert_rejected(
        cluster, hello + struct.pack(">I", 3) + b"\xff\xff\xff", client_tls_context(cluster, cluster.ca, "n2")
    )


async def test_listener_closes_connection_whose_task_never_started() -> None:
    """If the task is cancelled before it starts, only the listener knows about the connection."""
    cancelled: list[asyncio.Task[None]] = []

    def spawn_cancelled(job: Coroutine[object, object, None]) -> None:
        cancelled.append(asyncio.get_running_loop().create_task(job))
        cancelled[-1].cancel()

    unused = cast(Any, None)
    listener = ConnectionAcceptor(unused, lambda: unused, spawn_cancelled)
    (port,) = free_ports(1)
    listener.listen("127.0.0.1", port)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    await waiting.until(lambda: bool(cancelled), lambda: listener.refusals)
    listener.close()
    async with asyncio.timeout(waiting.LIMIT_SECONDS):
        assert await reader.read() == b""
    writer.close()


async def test_listener_closes_connection_accepted_in_same_loop_iteration() -> None:
    loop, unused, tasks = asyncio.get_running_loop(), cast(Any, None), list[asyncio.Task[None]]()

    def close() -> None:
        listener.close()
        for task in tasks:
            task.cancel()

    listener = ConnectionAcceptor(unused, lambda: unused, lambda job: tasks.append(loop.create_task(job)))
    (port,) = free_ports(1)
    listener.listen("127.0.0.1", port)
    with socket.create_connection(("127.0.0.1", port), timeout=waiting.LIMIT_SECONDS) as client:
        loop.call_later(0, close)  # timers run after selector events
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert tasks, "it was accepted"
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.to_thread(client.recv, 1) == b""


def test_frame_reader_handles_any_chunk_boundary() -> None:
    bodies = [bytes([i]) * i * 100 for i in range(1, 6)]
    stream = b"".join(struct.pack(">I", len(b)) + b for b in bodies)
    for size in (1, 3, 7, 1000, len(stream)):
        reader = FrameReader()
        decoded = [
            body for offset in range(0, len(stream), size) for body in reader.feed(stream[offset : offset + size])
        ]
        assert decoded == bodies


@proves("S4", "T19")
def test_pickle_is_disabled_in_pysyncobj() -> None:
    import pysyncobj.serializer
    import pysyncobj.syncobj
    import pysyncobj.tcp_connection

    for module in (pysyncobj.syncobj, pysyncobj.serializer, pysyncobj.tcp_connection):
        with pytest.raises(RuntimeError, match="not used here"):
            module.pickle.loads(b"")


def test_pysyncobj_import_does_not_break_inet_ntop() -> None:
    import pysyncobj.tcp_connection  # noqa: F401  # the import replaces inet_ntop

    assert socket.inet_ntop(socket.AF_INET6, bytes(15) + b"\x01") == "::1"


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (ConnectionResetError(), "the peer closed the connection"),
        (TimeoutError(), "TimeoutError"),
        (OSError("bad certificate"), "bad certificate"),
    ],
)
async def test_refusal_is_logged_with_a_reason(error: OSError, reason: str, caplog: pytest.LogCaptureFixture) -> None:
    unused = cast(Any, None)
    ConnectionAcceptor(unused, unused, unused).record_refusal("127.0.0.1", error)
    assert f"connection from 127.0.0.1 refused: {reason} (1 so far)" in caplog.messages
