"""Test that two workers connect through the agent's listener, authenticate each other, and lose no message."""

import ctypes
import os
import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from anyio.from_thread import start_blocking_portal

from hasys.directories import control_protocol, native
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.paths import handoff_socket_path
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.messages import Alive, Ping
from hasys.directories.protocol.wire import pack
from hasys.directories.replication_listener import ReplicationListener
from hasys.directories.worker import primary_role
from hasys.directories.worker.agent_channel import bind_private_socket
from hasys.directories.worker.peer_connections import ConnectError, TlsLink, accept, dial
from tests.support.certs import CertificateFiles, ClusterCa, issue, make_ca
from tests.support.messages import has_message
from tests.support.ports import free_port

FILE = b"f" * 16


def make_settings(files: CertificateFiles) -> control_protocol.Settings:
    return control_protocol.Settings(
        "x", "shop", "n1", (), {}, str(files.ca), str(files.certificate), str(files.key), "/nowhere"
    )


class FakeWorker:
    """A worker behind the listener that only performs the handshake."""

    def __init__(self, directory: Path, authority: ClusterCa) -> None:
        (directory / "directories").mkdir()
        self.settings = make_settings(issue(authority, directory / "n2", "n2"))
        self.handoff = bind_private_socket(handoff_socket_path(directory, "shop"), socket.SOCK_DGRAM)
        self.handoff.setblocking(True)
        self.handoff.settimeout(10)
        self.port = free_port()

    def accept(self, nodes: tuple[str, ...], on_result: Callable[[object], None]) -> threading.Thread:
        def job() -> None:
            _, fds, _, _ = socket.recv_fds(self.handoff, 16, 1)
            try:
                on_result(accept(socket.socket(fileno=fds[0]), self.settings, nodes))
            except ConnectError as e:
                on_result(str(e))

        thread = threading.Thread(target=job)
        thread.start()
        return thread


@pytest.fixture(scope="module")
def authority() -> ClusterCa:
    return make_ca()


@pytest.fixture(params=["", "off"])
def fastpath_mode(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the test with the native fast path, if it was built, and without it."""
    monkeypatch.setattr(native, "DISABLED_REASON", request.param or native.DISABLED_REASON)


@pytest.fixture
def worker(tmp_path: Path, authority: ClusterCa) -> Iterator[FakeWorker]:
    fake = FakeWorker(tmp_path, authority)
    with start_blocking_portal() as portal:
        serving = portal.start_task_soon(ReplicationListener(tmp_path).serve, ["127.0.0.1"], fake.port)
        while True:
            with socket.socket() as sock:
                if sock.connect_ex(("127.0.0.1", fake.port)) == 0:
                    break
        yield fake
        serving.cancel()
    fake.handoff.close()


def connect(door: FakeWorker, settings: control_protocol.Settings) -> tuple[object, object]:
    """Connect to ``worker`` and return both ends. An end that failed is replaced by its error message."""
    accepted: list[object] = []
    thread = door.accept(("n1",), accepted.append)
    try:
        client: object = dial(["127.0.0.1"], door.port, "shop", "n2", settings)
    except ConnectError as e:
        client = str(e)
    thread.join()
    return client, accepted[0]


@pytest.mark.usefixtures("fastpath_mode")
def test_messages_arrive_unchanged_with_a_slow_reader(worker: FakeWorker, authority: ClusterCa, tmp_path: Path) -> None:
    ends = connect(worker, make_settings(issue(authority, tmp_path / "n1", "n1")))
    loop, received, errors = EventLoop(), [], []
    ignore = partial(lambda *_: None)
    local = TlsLink(loop, ends[0], ignore, ignore, lambda _, reason: errors.append(reason))  # type: ignore[arg-type]
    data = os.urandom(3 << 20)
    reused = bytearray(data)
    for number in range(4):
        local.send(pack(Written(FILE, number, memoryview(reused)), number))
    local.send(pack(Ping(), 4))
    reused[:] = bytes(len(reused))  # The caller may reuse its buffer.
    assert local.backlog() > 1 << 20

    def on_message(link: TlsLink, number: int, message: object) -> None:
        received.append((number, message if number == 4 else bytes(message.data) == data))  # type: ignore[attr-defined]
        if number == 4:
            link.close("enough")

    TlsLink(loop, ends[1], on_message, ignore, ignore)  # type: ignore[arg-type]
    run_until(loop, lambda: bool(errors))
    assert received == [(0, True), (1, True), (2, True), (3, True), (4, Ping())]
    assert (local.open, local.backlog()) == (False, 0)
    loop.close()


def test_buffered_frames_leave_without_further_traffic(
    worker: FakeWorker, authority: ClusterCa, tmp_path: Path
) -> None:
    ends: Any = connect(worker, make_settings(issue(authority, tmp_path / "n1", "n1")))
    loop, received, ignore = EventLoop(), [], partial(lambda *_: None)
    local = TlsLink(loop, ends[0], ignore, ignore, ignore)

    def buffer_frame(number: int) -> None:
        ends[0].encrypt(pack(Ping(), number)[0])  # as the fast path does
        local.push_soon()
        assert local.backlog()

    def on_message(_link: TlsLink, number: int, _message: object) -> None:
        received.append(number)
        if number < 3:
            buffer_frame(number + 1)

    remote = TlsLink(loop, ends[1], on_message, ignore, ignore)
    buffer_frame(1)
    run_until(loop, lambda: len(received) == 3)
    assert received == [1, 2, 3]
    for link in (local, remote):
        link.close("done")
    loop.close()


@pytest.mark.usefixtures("fastpath_mode")
def test_keepalive_is_sent_only_when_the_link_was_idle(
    worker: FakeWorker, authority: ClusterCa, tmp_path: Path
) -> None:
    ends = connect(worker, make_settings(issue(authority, tmp_path / "n1", "n1")))
    loop, received = EventLoop(), []
    ignore = partial(lambda *_: None)
    local = TlsLink(loop, ends[0], lambda _, number, message: received.append(message), ignore, ignore)  # type: ignore[arg-type]
    remote = TlsLink(loop, ends[1], ignore, ignore, ignore)  # type: ignore[arg-type]
    remote.send(pack(Ping(), 1))
    remote.send_keepalive()  # A message was sent since the last call, so this one sends nothing.
    remote.send_keepalive()
    run_until(loop, lambda: len(received) == 2)
    assert received == [Ping(), Alive()]
    local.close("")
    remote.close("")
    loop.close()


def test_no_frame_is_sent_after_one_fails(
    worker: FakeWorker, authority: ClusterCa, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ends = connect(worker, make_settings(issue(authority, tmp_path / "n1", "n1")))
    loop, errors, attempts, ignore = EventLoop(), [], [], partial(lambda *_: None)
    local = TlsLink(loop, ends[0], ignore, ignore, lambda _, reason: errors.append(reason))  # type: ignore[arg-type]

    def encrypt(data: object) -> None:
        attempts.append(data)
        raise ssl.SSLError("no more")

    monkeypatch.setattr(ends[0], "encrypt", encrypt)
    local.send(pack(Ping(), 1))
    local.send(pack(Ping(), 2))
    run_until(loop, lambda: bool(errors))
    assert "no more" in errors[0]
    assert len(attempts) == 1
    ends[1].close()  # type: ignore[attr-defined]
    loop.close()


def test_unauthorized_peer_is_refused(worker: FakeWorker, authority: ClusterCa, tmp_path: Path) -> None:
    client, server = connect(worker, make_settings(issue(authority, tmp_path / "n3", "n3")))
    assert has_message(str(server), "directory_worker.peer_not_allowed", node="n3")
    if not isinstance(client, str):
        client.close()  # type: ignore[attr-defined]
    stranger = make_settings(issue(make_ca(), tmp_path / "s", "n1"))
    client, server = connect(worker, stranger)
    assert "certificate" in str(client)
    assert isinstance(server, str)


@pytest.mark.parametrize("line", [b"GET / HTTP/1.1\r\n", b"hasys directories 1 ../x\n", b"x" * 500])
def test_listener_closes_connection_on_invalid_greeting(worker: FakeWorker, line: bytes) -> None:
    with socket.create_connection(("127.0.0.1", worker.port)) as sock:
        sock.settimeout(10)
        sock.sendall(line)
        with suppress(ConnectionResetError):
            assert sock.recv(10) == b""


def run_until(loop: EventLoop, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 20

    def poll() -> None:
        if condition() or time.monotonic() > deadline:
            loop.stop()
        else:
            loop.call_later(0.005, poll)

    poll()
    loop.run()
    assert condition()


def test_worker_of_another_key_generation_is_rejected(worker: FakeWorker, authority: ClusterCa, tmp_path: Path) -> None:
    client, server = connect(worker, make_settings(issue(authority, tmp_path / "n1", "n1", key_generation=1)))
    assert has_message(str(client), "directory_worker.other_key_generation")
    assert isinstance(server, str)


def drop_large_packets(fd: int) -> None:
    """Attach a classic BPF program (``SO_ATTACH_FILTER``) that discards the packets of more than 1,000 bytes."""
    instructions = ((0x80, 0, 0, 0), (0x25, 0, 1, 1000), (0x06, 0, 0, 0), (0x06, 0, 0, 0xFFFF))
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    with socket.socket(fileno=os.dup(fd)) as sock:
        sock.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HP", len(instructions), ctypes.addressof(program)))


@pytest.mark.parametrize(("is_lossy", "addresses"), [(True, ("second", "first")), (False, ("first", "second"))])
def test_next_connection_prefers_another_network_only_after_packet_loss(
    worker: FakeWorker, authority: ClusterCa, tmp_path: Path, is_lossy: bool, addresses: tuple[str, str]
) -> None:
    near, far = connect(worker, make_settings(issue(authority, tmp_path / "n1", "n1")))
    loop, ignore = EventLoop(), lambda *_: None
    link = TlsLink(loop, near, ignore, ignore, ignore)
    remote = TlsLink(loop, far, lambda link, *_: link.close("enough"), ignore, ignore)
    if is_lossy:
        drop_large_packets(far.fileno())
    link.send(pack(Written(FILE, 0, memoryview(bytes(2000))), 0))
    run_until(loop, lambda: not link.open)
    remote.close("done")
    loop.close()

    role = mock.MagicMock(_links={"n2": link}, _lossy_connections={})
    role._primary.is_departing.return_value = False
    role._loop.run_in_thread = lambda job, on_done: job()
    primary_role.PrimaryRole._reconnect_and_adjust_rates(role)
    with mock.patch.object(primary_role, "dial") as next_dial:
        primary_role.PrimaryRole._dial(role, "n2", mock.Mock(addresses=("first", "second")))
    assert next_dial.call_args.args[0] == addresses
