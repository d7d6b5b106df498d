"""Three engines over real TLS on loopback: what the simulation cannot show, and what must not get in."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import struct
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, cast

import pytest

from hasys.config import Member, NodeConfig
from hasys.model.errors import ConfigRefused, Refused, Unavailable
from hasys.model.timing import PROFILES, Timing
from hasys.store.port import Engine
from hasys.store.raft import proposals
from hasys.store.raft.accepting import CannotListen, Listener
from hasys.store.raft.core import Core
from hasys.store.raft.engine import DiskFailed, RaftEngine
from hasys.store.raft.links import MAX_FRAME, FrameReader, frame
from hasys.store.raft.log import Compaction
from hasys.v1 import raft_pb2 as pb
from tests import waiting
from tests.certs import Authority, issue, make_ca
from tests.ports import free_ports
from tests.proofs import proves

NAMES = ("n1", "n2", "n3")
pytestmark = pytest.mark.anyio


class Lines:
    """A state machine that keeps every command."""

    def __init__(self) -> None:
        self.lines: list[bytes] = []

    def apply(self, index: int, command: bytes) -> bytes:
        self.lines.append(command)
        return b"%d" % len(self.lines)

    def snapshot_parts(self) -> Iterator[bytes]:
        return iter((b"\n".join(self.lines),))

    def restore(self, index: int, data: bytes) -> None:
        self.lines = data.split(b"\n") if data else []


@dataclass
class Running:
    """One member and its task."""

    engine: RaftEngine
    machine: Lines
    task: asyncio.Task[None]

    async def stop(self) -> None:
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task


class Cluster:
    """Three members in one loop. Two networks: both addresses are loopback's."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ca = make_ca("engine-test")
        ports = free_ports(len(NAMES))
        self.members = tuple(
            Member(n, "Voter", ("127.0.0.1", "127.0.0.2"), raft_port=p) for n, p in zip(NAMES, ports, strict=True)
        )
        self.running: dict[str, Running] = {}

    def config(self, name: str, ca: Authority | None = None) -> NodeConfig:
        files = issue(ca or self.ca, self.folder / name, name)
        base = self.folder / name
        return NodeConfig(
            path=base / "node.yaml", cluster="test", cluster_id="engine-test", name=name, members=self.members,
            profile="default", ca=files.ca, certificate=files.certificate, key=files.key, lease_secret=base / "x",
            node_secret=base / "x", data_dir=base / "data", run_dir=base / "run",
        )  # fmt: skip

    def start(self, name: str, config: NodeConfig | None = None) -> Running:
        config = config or self.config(name)
        machine = Lines()
        engine = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
        port: Engine = engine  # the type checker proves that the engine fits its port
        assert port.authority() is None
        self.running[name] = Running(engine, machine, asyncio.create_task(engine.run()))
        return self.running[name]

    def leader(self) -> str | None:
        return next((n for n, r in self.running.items() if r.engine.authority() is not None), None)

    async def settle(self) -> None:
        """Return when one leads, and let it."""
        await self.until(lambda: self.leader() is not None)
        self.set_timing(waiting.PATIENT)

    def set_timing(self, timing: Timing) -> None:
        """Apply the timing to every member, including its running election timer."""
        for running in self.running.values():
            running.engine.set_timing(timing)
            if running.engine._core is not None:
                running.engine._core.elections.restart_timer()

    async def pin_leader(self) -> None:
        """Wait for a leader, and prevent stalls of the test machine from deposing it."""
        await self.until(lambda: self.leader() is not None)
        self.set_timing(waiting.STEADY)

    async def wait_until_all_vote(self) -> None:
        """A member that was slow to start joins as a non-voter, and the cluster then does not survive a fault."""
        await self.until(lambda: all(one.engine.status().role != "NonVoting" for one in self.running.values()))

    async def until(self, condition: Callable[[], bool]) -> None:
        """Look again and again: of connections and answers an engine gives no notice."""
        await waiting.until(condition, lambda: [running.engine.status() for running in self.running.values()])

    async def stop(self) -> None:
        await asyncio.gather(*(r.stop() for r in self.running.values()))


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    cluster = Cluster(tmp_path)
    for name in NAMES:
        cluster.start(name)
    await cluster.settle()
    await cluster.wait_until_all_vote()
    await cluster.pin_leader()
    yield cluster
    await cluster.stop()


async def test_many_callers_share_disk_jobs_and_none_waits_for_ever(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = cluster.running[cluster.leader() or ""].engine
    batches: list[int] = []
    hand_in = engine._proposals.hand_in

    def counted(core: Core, now: float) -> None:
        before = len(engine._proposals._waiting)
        hand_in(core, now)
        if taken := before - len(engine._proposals._waiting):
            batches.append(taken)

    monkeypatch.setattr(engine._proposals, "hand_in", counted)

    async def late(i: int) -> None:
        for _ in range(i):  # each begins one turn of the loop after the one before, as calls of clients do
            await asyncio.sleep(0)
        await engine.propose(b"%d" % i, timeout=waiting.LIMIT)

    await asyncio.gather(*(late(i) for i in range(64)))
    assert sum(batches) == 64
    assert len(batches) < 32, "while some are open, what comes meanwhile goes together"


async def test_every_member_takes_proposals_and_all_apply_them_in_one_order(cluster: Cluster) -> None:
    writes = [
        cluster.running[name].engine.propose(b"%s-%d" % (name.encode(), i), timeout=waiting.LIMIT)
        for name in NAMES
        for i in range(50)
    ]
    applied = await asyncio.gather(*writes)
    last = max(a.index for a in applied)
    await cluster.until(lambda: all(r.engine.status().applied >= last for r in cluster.running.values()))
    logs = [r.machine.lines for r in cluster.running.values()]
    assert len(logs[0]) == 150
    assert logs[0] == logs[1] == logs[2]
    assert sorted(int(a.answer) for a in applied) == list(range(1, 151))


async def test_when_the_leader_stops_another_one_leads_and_has_every_write(cluster: Cluster) -> None:
    old = cluster.leader()
    assert old is not None
    for i in range(20):
        await cluster.running[old].engine.propose(b"%d" % i, timeout=waiting.LIMIT)
    stopped = cluster.running.pop(old)
    await stopped.stop()
    await cluster.until(lambda: cluster.leader() is not None)
    new = cluster.leader()
    assert new is not None
    await cluster.running[new].engine.propose(b"after", timeout=waiting.LIMIT)
    assert cluster.running[new].machine.lines == [b"%d" % i for i in range(20)] + [b"after"]


@proves("S2")
async def test_a_cluster_that_stopped_as_a_whole_comes_back_with_every_write(cluster: Cluster) -> None:
    await asyncio.gather(*(cluster.running["n1"].engine.propose(b"%d" % i, timeout=waiting.LIMIT) for i in range(100)))
    await cluster.stop()
    for name in NAMES:
        cluster.start(name)
    await cluster.pin_leader()
    again = await cluster.running["n2"].engine.propose(b"last", timeout=waiting.LIMIT)
    assert again.answer == b"101"
    assert sorted(cluster.running["n2"].machine.lines[:-1], key=int) == [b"%d" % i for i in range(100)]


async def test_what_others_have_is_applied_before_it_is_on_the_own_disk_and_one_can_wait_for_that(
    cluster: Cluster,
) -> None:
    name = next(name for name in NAMES if name != cluster.leader())
    follower, moves = cluster.running[name], threading.Event()
    follower.engine._disk.submit(moves.wait)
    try:
        await cluster.running[str(cluster.leader())].engine.propose(b"last", timeout=waiting.LIMIT)
        await cluster.until(lambda: follower.machine.lines[-1:] == [b"last"])
        written = asyncio.create_task(follower.engine.written())
        await asyncio.sleep(0)
        assert not written.done()
    finally:
        moves.set()
    await asyncio.wait_for(written, waiting.LIMIT)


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


async def test_a_network_that_falls_silent_costs_no_election_and_no_write(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    exclude_stalls_from_loop_time(monkeypatch)
    cluster.set_timing(waiting.PATIENT)  # The election timeout must be shorter than the test.
    for running in cluster.running.values():
        assert running.engine._transport is not None
        for peer in running.engine._transport.peers.values():
            sender = peer.paths[0].sender
            assert sender is not None
            sender.send = lambda data, *, bulk: True  # type: ignore[method-assign]  # taken, and never seen again
    terms = {r.engine.status().term for r in cluster.running.values()}
    loop = asyncio.get_running_loop()
    begun = loop.time()
    while loop.time() - begun < 1.2 * waiting.PATIENT.election_max:
        await cluster.running["n1"].engine.propose(b"x", timeout=waiting.LIMIT)
    assert {r.engine.status().term for r in cluster.running.values()} == terms


async def test_hand_over_moves_the_leadership(cluster: Cluster) -> None:
    old = cluster.leader()
    assert old is not None
    await cluster.running[old].engine.hand_over()
    await cluster.until(lambda: cluster.leader() not in (None, old))


async def test_a_leader_knows_who_answers_and_whom_each_of_them_reaches(cluster: Cluster) -> None:
    def told() -> bool:
        leader = cluster.leader()
        if leader is None:  # a busy machine may lose one
            return False
        status, others = cluster.running[leader].engine.status(), set(NAMES) - {leader}
        return status.answering == others and status.reached == {n: set(NAMES) - {n} for n in others}

    async with asyncio.timeout(waiting.LIMIT):
        while not told():
            await cluster.running["n1"].engine.propose(b"x", timeout=waiting.LIMIT)  # its answers bring the word along
    follower = next(name for name in NAMES if name != cluster.leader())
    assert cluster.running[follower].engine.status().answering is None


async def test_a_member_alone_says_that_nothing_changed(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    running = cluster.start("n1")
    with pytest.raises(Unavailable, match="nothing changed"):
        await running.engine.propose(b"x", timeout=0.2)
    assert running.engine.authority() is None
    await cluster.stop()


@proves("bounds")
async def test_a_command_over_the_limit_is_refused(cluster: Cluster) -> None:
    with pytest.raises(Refused, match="limit"):
        await cluster.running["n1"].engine.propose(bytes(proposals.MAX_COMMAND + 1), timeout=1)


@proves("bounds")
async def test_proposals_that_wait_for_a_leader_are_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposals, "MAX_WAITING", 3)
    cluster = Cluster(tmp_path)
    engine = cluster.start("n1").engine
    waiting = [asyncio.ensure_future(engine.propose(b"%d" % i, timeout=10)) for i in range(3)]
    await asyncio.sleep(0)
    with pytest.raises(Unavailable, match="3 changes already wait for a leader"):
        await engine.propose(b"one more", timeout=10)
    await cluster.stop()
    for task in waiting:
        with pytest.raises(Unavailable):
            await task


async def test_a_second_process_on_the_same_folder_is_refused(cluster: Cluster) -> None:
    config = cluster.config("n1")
    second = RaftEngine(config, PROFILES["default"], Lines(), data_dir=config.data_dir)
    with pytest.raises(Refused, match="in use"):
        await second.run()


async def test_a_folder_that_cannot_be_written_ends_the_engine_with_its_name(tmp_path: Path) -> None:
    config = Cluster(tmp_path).config("n1")
    blocked = tmp_path / "a-file"
    blocked.write_bytes(b"")
    with pytest.raises(DiskFailed, match="a-file"):
        await RaftEngine(config, PROFILES["default"], Lines(), data_dir=blocked / "data").run()


@proves("row-29")
async def test_a_disk_without_room_ends_the_engine_before_it_promises_anything(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(fd: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fdatasync", full)
    config = Cluster(tmp_path).config("n1")
    with pytest.raises(DiskFailed, match="No space left on device: this member cannot keep its log"):
        await RaftEngine(config, PROFILES["default"], Lines(), data_dir=config.data_dir).run()
    assert not (config.data_dir / "probe").exists()


async def test_a_port_that_is_taken_is_named(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    with socket.create_server(("127.0.0.1", cluster.members[0].raft_port)):
        running = cluster.start("n1")
        with pytest.raises(CannotListen, match=str(cluster.members[0].raft_port)):
            await running.task


async def test_a_missing_certificate_is_named(tmp_path: Path) -> None:
    config = Cluster(tmp_path).config("n1")
    config.certificate.unlink()
    with pytest.raises(ConfigRefused, match=r"node\.crt"):
        await RaftEngine(config, PROFILES["default"], Lines(), data_dir=config.data_dir).run()


def test_an_observer_has_no_log(tmp_path: Path) -> None:
    config = Cluster(tmp_path).config("n1")
    observer = replace(config, members=(replace(config.members[0], role="Observer"), *config.members[1:]))
    with pytest.raises(Refused, match="keeps no log"):
        RaftEngine(observer, PROFILES["default"], Lines(), data_dir=tmp_path)


async def test_a_timing_that_comes_with_the_snapshot_is_used_from_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Compaction, "entries", 1)
    monkeypatch.setattr(Compaction, "keep_entries", 0)
    cluster = Cluster(tmp_path)
    config = replace(cluster.config("n1"), members=cluster.members[:1])
    first = cluster.start("n1", config)
    for i in range(3):
        await first.engine.propose(b"%d" % i, timeout=waiting.LIMIT)
    await first.stop()

    class Retiming(Lines):
        def restore(self, index: int, data: bytes) -> None:
            super().restore(index, data)
            engine.set_timing(PROFILES["fast"])

    machine = Retiming()
    engine = RaftEngine(config, PROFILES["default"], machine, data_dir=config.data_dir)
    cluster.running["n1"] = Running(engine, machine, asyncio.create_task(engine.run()))
    await engine.propose(b"3", timeout=waiting.LIMIT)
    assert machine.lines == [b"0", b"1", b"2", b"3"]
    assert engine._core is not None
    assert engine._core.timing == PROFILES["fast"]
    await cluster.stop()


# ---------------------------------------------------------------- what must not get in
def context_of(
    cluster: Cluster, authority: Authority, name: str, *, ou: str = "node", valid_days: int = 365
) -> ssl.SSLContext:
    files = issue(authority, cluster.folder / f"intruder-{name}", name, ou=ou, valid_days=valid_days)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(files.certificate, files.key)
    return context


async def closes(cluster: Cluster, data: bytes, context: ssl.SSLContext | None) -> None:
    """Connect to n1's consensus port, send, and see the connection closed from there and counted."""
    engine = cluster.running["n1"].engine
    before = engine.refusals
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.members[0].raft_port, ssl=context)
    writer.write(data)
    async with asyncio.timeout(waiting.LIMIT):
        with contextlib.suppress(OSError):
            assert await reader.read() == b""
    writer.close()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
    assert engine.refusals == before + 1
    assert (await engine.propose(b"still here", timeout=waiting.LIMIT)).index


@proves("S4")
async def test_garbage_is_refused(cluster: Cluster) -> None:
    await closes(cluster, b"GET / HTTP/1.1\r\n\r\n" * 100, None)


@proves("T16")
async def test_a_foreign_authority_is_refused(cluster: Cluster) -> None:
    await closes(cluster, b"x", context_of(cluster, make_ca("engine-test"), "n2"))


@proves("T16")
async def test_an_expired_certificate_is_refused(cluster: Cluster) -> None:
    await closes(cluster, b"x", context_of(cluster, cluster.ca, "n2", valid_days=-1))


@proves("T16")
async def test_an_administrator_is_no_member(cluster: Cluster) -> None:
    await closes(cluster, b"x", context_of(cluster, cluster.ca, "n2", ou="admin"))


@proves("T16")
async def test_a_node_that_is_no_voter_is_refused(cluster: Cluster) -> None:
    await closes(cluster, b"x", context_of(cluster, cluster.ca, "n9"))


@proves("S4", "T20")
async def test_a_frame_over_the_limit_is_refused_by_its_length_alone(cluster: Cluster) -> None:
    await closes(cluster, struct.pack(">I", MAX_FRAME + 1), context_of(cluster, cluster.ca, "n2"))


@proves("T17")
async def test_another_cluster_of_the_same_authority_is_refused(cluster: Cluster) -> None:
    hello = frame(pb.Hello(cluster_id="another", name="n2", protocol=1))
    await closes(cluster, hello, context_of(cluster, cluster.ca, "n2"))


@proves("T56")
async def test_a_second_process_of_a_member_is_refused_while_the_first_is_heard(cluster: Cluster) -> None:
    leader = cluster.leader() or ""
    name = leader if leader != "n1" else "n2"
    hello = frame(pb.Hello(cluster_id="engine-test", name=name, protocol=1, process=7, blank=True))
    await closes(cluster, hello, context_of(cluster, cluster.ca, name))


@proves("T20")
async def test_a_frame_that_is_no_message_is_refused(cluster: Cluster) -> None:
    hello = frame(pb.Hello(cluster_id="engine-test", name="n2", protocol=1))
    await closes(cluster, hello + struct.pack(">I", 3) + b"\xff\xff\xff", context_of(cluster, cluster.ca, "n2"))


async def test_what_was_accepted_last_is_closed_with_the_listener() -> None:
    """Its task may end before it began: then nobody else knows the connection."""
    cancelled: list[asyncio.Task[None]] = []

    def never(job: Coroutine[object, object, None]) -> None:
        cancelled.append(asyncio.get_running_loop().create_task(job))
        cancelled[-1].cancel()

    nobody = cast(Any, None)
    listener = Listener(nobody, lambda: nobody, never)
    (port,) = free_ports(1)
    listener.listen("127.0.0.1", port)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    await waiting.until(lambda: bool(cancelled), lambda: listener.refusals)
    listener.close()
    async with asyncio.timeout(waiting.LIMIT):
        assert await reader.read() == b""
    writer.close()


async def test_what_is_accepted_in_the_very_turn_in_which_the_listener_closes_is_closed_too() -> None:
    loop, nobody, tasks = asyncio.get_running_loop(), cast(Any, None), list[asyncio.Task[None]]()

    def close() -> None:
        listener.close()
        for task in tasks:
            task.cancel()

    listener = Listener(nobody, lambda: nobody, lambda job: tasks.append(loop.create_task(job)))
    (port,) = free_ports(1)
    listener.listen("127.0.0.1", port)
    with socket.create_connection(("127.0.0.1", port), timeout=waiting.LIMIT) as client:
        loop.call_later(0, close)  # timers come after what the selector found
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert tasks, "it was accepted"
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.to_thread(client.recv, 1) == b""


def test_frames_are_cut_wherever_the_stream_is_split() -> None:
    bodies = [bytes([i]) * i * 100 for i in range(1, 6)]
    stream = b"".join(struct.pack(">I", len(b)) + b for b in bodies)
    for size in (1, 3, 7, 1000, len(stream)):
        reader = FrameReader()
        found = [body for at in range(0, len(stream), size) for body in reader.feed(stream[at : at + size])]
        assert found == bodies


@proves("S4", "T19")
def test_no_pickle_is_reachable_in_the_library() -> None:
    import pysyncobj.serializer
    import pysyncobj.syncobj
    import pysyncobj.tcp_connection

    for module in (pysyncobj.syncobj, pysyncobj.serializer, pysyncobj.tcp_connection):
        with pytest.raises(RuntimeError, match="not used here"):
            module.pickle.loads(b"")


def test_the_library_does_not_break_addresses_for_the_rest_of_the_process() -> None:
    import pysyncobj.tcp_connection  # noqa: F401  (it replaces inet_ntop when it is imported)

    assert socket.inet_ntop(socket.AF_INET6, bytes(15) + b"\x01") == "::1"
