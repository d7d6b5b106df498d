"""Test that the native fast path behaves like the Python code for any input from the kernel or from another node."""

import errno
import os
import random
import re
import resource
import select
import socket
import ssl
import struct
import time
from collections.abc import Callable, Iterator
from itertools import product
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.directories import native
from hasys.directories.fs.file_io import FileHandlers
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import FILE as FILE_KIND
from hasys.directories.fs.tree import Node, Tree
from hasys.directories.fuse.connection import _REQUESTS_PER_ITERATION, FuseConnection
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.fuse.protocol import (
    BUFFER_BYTES,
    FALLOCATE_IN,
    FSYNC_IN,
    IN_HEADER,
    MAX_IO_BYTES,
    OUT_HEADER,
    READ_IN,
    WRITE_IN,
    WRITE_KILL_SUIDGID,
    Op,
)
from hasys.directories.protocol import intent_cache, storage_interfaces, wire
from hasys.directories.protocol.changes import Removed, Written
from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.dirty_set import DirtySet
from hasys.directories.protocol.environment_interfaces import Buffer, LocalReplica
from hasys.directories.protocol.messages import (
    Applied,
    ApplyFailed,
    Flush,
    Flushed,
    IntentRecords,
    Located,
    Message,
    Ping,
    PutObject,
)
from hasys.directories.protocol.primary import Primary
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.directories.worker.tls_socket import TLS_RECORD_BYTES
from hasys.model.errors import HasysError
from tests.integration.directories.fastpath_fakes import FakeTls, make_metadata_dir, tls_record
from tests.sim.directories.metadata import FakeMetadataFiles

EXTENT_BYTES = 4 << 20  # Simulations in the same process reduce the product's constant.

pytestmark = pytest.mark.skipif(bool(native.DISABLED_REASON), reason=native.DISABLED_REASON)
FILE_ID, OTHER_ID = b"f" * 16, b"o" * 16


def _split_randomly(data: bytes, rng: random.Random, max_bytes: int) -> Iterator[bytes]:
    while data:
        size = rng.randrange(1, max_bytes + 1)
        yield data[:size]
        data = data[size:]


def random_message(rng: random.Random) -> Message:
    written = Written(
        rng.choice((FILE_ID, OTHER_ID)), rng.randrange(99999), rng.randbytes(rng.choice((0, 9, 4096, 70000))), 5
    )
    others = (
        Flush(rng.choice((FILE_ID, OTHER_ID)), True),
        Applied(),
        Flushed(),
        Ping(),
        Removed(OTHER_ID, b"n", FILE_ID),
        ApplyFailed((), "한"),
    )
    return rng.choice((written, written, *others))


def random_frames(rng: random.Random) -> bytes:
    """Return a stream of frames. About a third of the streams are corrupted, and about a third are truncated."""
    data = bytearray()
    for number in range(1, rng.randrange(2, 9)):
        data += b"".join(bytes(part) for part in wire.pack(random_message(rng), number))
    if rng.random() < 0.3:
        data[rng.randrange(min(60, len(data)))] ^= 1 << rng.randrange(8)
    return bytes(data[: rng.randrange(len(data))] if rng.random() < 0.3 else data)


def decode_in_python(data: bytes) -> tuple[list[tuple[int, Message]], str]:
    decoded: list[tuple[int, Message]] = []
    try:
        decoded.extend(wire.FrameDecoder().feed(data))
    except HasysError as e:
        return [], str(e)
    return decoded, ""


def decode_in_native(data: bytes, rng: random.Random, *pipe_args: Any) -> tuple[list[tuple[int, Message]], str, bytes]:
    """Feed ``data`` to the native pipe.

    Return the messages passed to Python, the error if any, and the bytes sent back.
    """
    fake_tls, decoded = FakeTls(), []
    link = SimpleNamespace(open=True, is_idle=True, pipe=None, push=lambda: None)
    link.pipe = pipe = native.extension.Pipe(
        fake_tls, fake_tls.tls, fake_tls.incoming, fake_tls.outgoing, fake_tls.lock, wire, *pipe_args  # type: ignore[arg-type]
    )  # fmt: skip
    try:
        stream = b"".join(tls_record(piece) for piece in _split_randomly(data, rng, 16384))
        for piece in _split_randomly(stream, rng, 40000):
            fake_tls.remote.sendall(piece)
            pipe.take()
            pipe.process(link, lambda _, number, message: decoded.append((number, message)))  # type: ignore[arg-type]
    except HasysError as e:
        return [], str(e), b""
    else:
        fake_tls.remote.setblocking(False)
        try:
            reply = fake_tls.remote.recv(1 << 20)
        except BlockingIOError:
            reply = b""
        return decoded, "", reply
    finally:
        fake_tls.close()


@pytest.mark.parametrize("seed", range(100))
def test_native_decoder_yields_the_same_messages_and_errors(seed: int) -> None:
    rng = random.Random(seed)
    data = random_frames(rng)
    decoded, error, _ = decode_in_native(data, rng, (), None, None, None, None)
    assert (decoded, error) == decode_in_python(data)


@pytest.mark.parametrize("seed", range(50))
def test_receiver_writes_open_files_natively_and_passes_the_rest_to_python(seed: int, tmp_path: Path) -> None:
    rng, session = random.Random(seed), SimpleNamespace(done=0, confirmed=0)
    data = random_frames(rng)
    messages, error = decode_in_python(data)
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        node: Any = Node(5, 8, None, b"file", None)
        node.file = file.fileno()
        written: dict[Node, int] = {}
        decoded, native_error, reply = decode_in_native(
            data, rng, (({FILE_ID: node}, written, SimpleNamespace(watcher=None)),), lambda _: session, None, None, None
        )
        if error:
            assert native_error == error
            return
        expected = bytearray()
        native_writes = [
            (number, message) for number, message in messages if isinstance(message, Written) and message.id == FILE_ID
        ]
        for _, message in native_writes:
            expected += bytes(max(0, message.offset + len(message.data) - len(expected)) if message.data else 0)
            expected[message.offset : message.offset + len(message.data)] = message.data
        assert decoded == [message for message in messages if message not in native_writes]
        assert (tmp_path / "file").read_bytes() == expected
        assert written == ({node: native_writes[-1][1].mtime} if native_writes else {})
        acknowledged = [
            number for number, message in wire.FrameDecoder().feed(_record_payloads(reply)) if message == Applied()
        ]
        assert acknowledged == sorted(acknowledged)
        assert (
            session.confirmed
            == max(acknowledged, default=0)
            <= session.done
            == max((n for n, _ in native_writes), default=0)
        )


def test_encryption_failure_breaks_the_link(tmp_path: Path) -> None:
    fake_tls, errors = FakeTls(), []

    def write(_: memoryview) -> None:
        raise ssl.SSLError("no more")

    tls = SimpleNamespace(write=write, read=fake_tls.tls.read)
    link: Any = SimpleNamespace(open=True, is_idle=True, pipe=None, push=lambda: None, fail=errors.append)
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        node: Any = Node(5, 8, None, b"file", None)
        node.file = file.fileno()
        pipe_args: Any = (
            (({FILE_ID: node}, {}, SimpleNamespace(watcher=None)),),
            lambda _: SimpleNamespace(done=0, confirmed=0),
            None,
            None,
            None,
        )
        untyped_tls: Any = fake_tls
        link.pipe = native.extension.Pipe(
            untyped_tls, tls, fake_tls.incoming, fake_tls.outgoing, fake_tls.lock, wire, *pipe_args
        )
        fake_tls.remote.sendall(
            tls_record(b"".join(bytes(part) for part in wire.pack(Written(FILE_ID, 0, b"x", 5), 1)))
        )
        link.pipe.take()
        link.pipe.process(link, lambda *_: None)
    assert len(errors) == 1
    assert "no more" in str(errors[0])
    fake_tls.close()


def _record_payloads(records: bytes) -> bytes:
    data = b""
    while records:
        (size,) = struct.unpack_from(">H", records, 3)
        data, records = data + records[5 : 5 + size], records[5 + size :]
    return data


def test_c_constants_match_python() -> None:
    directory = Path(native.__file__).parent
    text = "".join(path.read_text() for path in sorted(directory.glob("*.[ch]")))
    kinds = {name.upper(): number for number, kind in wire._KINDS.items() for name in (kind.__name__,)}
    (enumerators,) = re.findall(r"enum frame_kind \{(.+?)\}", text, re.DOTALL)
    for name, number in re.findall(r"(\w+) = (\d+)", enumerators):
        assert kinds[name] == int(number), name
    constants = {
        "REGULAR_FILE": FILE_KIND,
        "TLS_RECORD": TLS_RECORD_BYTES,
        "REQUESTS_PER_ITERATION": _REQUESTS_PER_ITERATION,
    }
    for name, value in constants.items():
        assert re.search(rf"#define {name} +{value}\b", text), name
    # Simulations change the constant at run time.
    (extent,) = re.findall(r"^EXTENT_BYTES = (.+)$", Path(storage_interfaces.__file__).read_text(), re.MULTILINE)
    assert f"#define EXTENT_BYTES ({extent})" in text
    assert f"#define BUFFER_BYTES (({MAX_IO_BYTES >> 20} << 20) + {BUFFER_BYTES - MAX_IO_BYTES})" in text


class FakeMount:
    """A file system with one file and a socket in place of ``/dev/fuse``."""

    def __init__(self, directory: Path, fast: bool) -> None:
        directory.mkdir()
        self.file = directory / "file"
        self.file.write_bytes(bytes(5000))
        self.file.chmod(0o4755)
        self.loop = EventLoop()
        tree = Tree(os.open(directory, os.O_RDONLY | os.O_DIRECTORY))
        disk = DiskStore(tree, self.loop)
        node, _ = tree.lookup(tree.root, b"file")
        node.lookups, node.id = 1, FILE_ID
        tree.ids[FILE_ID] = node
        tree.open(node)
        self.inode = node.inode
        metadata_files = FakeMetadataFiles(make_metadata_dir(), lambda _, callback: callback())  # type: ignore[arg-type]
        self.primary = Primary(
            LocalReplica("n1", "a", disk, metadata_files, metadata_files), None, ("n1",), os.urandom, print
        )  # type: ignore[arg-type]
        self.dirty_set = DirtySet(disk)
        self.primary.stream.watchers = (self.dirty_set,)
        self.primary.pending.blocked = False
        self.primary.checkpoints.cover.newest = b"\xff" * 16
        self.kernel, device = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        device.setblocking(False)
        self.kernel.settimeout(1)
        self._device = device
        connection = FuseConnection(device.fileno(), lambda: None)
        connection.handlers.update(
            FileHandlers(RequestContext(disk, self.primary, connection, lambda _: False), self.loop).handlers
        )
        self.ready = connection.ready
        if fast:
            syncs: Any = self.loop.syncs
            self.ready = native.extension.Requests(
                connection,
                tree.nodes,
                disk.unsynced_files,
                self.primary,
                self.primary.stream,
                self.primary.pending,
                syncs,
            ).ready

    def request(self, data: bytes) -> object:
        """Send a request and return the reply, or ``"truncated"`` if the request was too short."""
        self.kernel.send(data)
        try:
            self.ready(0)
        except struct.error:
            return "truncated"
        assert self.loop.syncs is not None
        deadline = time.monotonic() + 10
        while not select.select([self.kernel], [], [], 0.001)[0] and time.monotonic() < deadline:
            self.loop.syncs.done()
        return self.kernel.recv(1 << 16)

    def close(self) -> None:
        self.loop.close()
        self.kernel.close()
        self._device.close()


def random_request(rng: random.Random, node: int, unique: int) -> bytes:
    data = rng.randbytes(rng.choice((0, 1, 4096)))
    size = len(data) + rng.choice((0, 0, 0, 7))
    offset = rng.choice((0, 4095, EXTENT_BYTES - 5, 3 * EXTENT_BYTES, 1 << 62))
    flags, open_flags = rng.choice((0, 0, 2, WRITE_KILL_SUIDGID)), rng.choice((0, 0, os.O_DSYNC))
    write = WRITE_IN.pack(1, offset, size, flags, 0, open_flags, 0) + data
    operation, body = rng.choice(
        ((Op.WRITE, write), (Op.WRITE, write), (Op.FSYNC, FSYNC_IN.pack(1, rng.randrange(2), 0)))
    )
    if rng.random() < 0.1:
        body = body[: rng.randrange(len(body))]
    return (
        IN_HEADER.pack(IN_HEADER.size + len(body), operation, unique, rng.choice((node, node, node, 99)), 0, 0, 1, 0, 0)
        + body
    )


def test_fuse_requests_have_the_same_replies_and_effects(tmp_path: Path) -> None:
    mounts = [FakeMount(tmp_path / name, fast) for name, fast in (("python", False), ("fast", True))]
    for seed in range(400):
        replies = [mount.request(random_request(random.Random(seed), mount.inode, seed + 1)) for mount in mounts]
        assert replies[0] == replies[1], seed
        states = [(m.primary.stream.number, m.file.stat().st_mode, m.file.stat().st_size) for m in mounts]
        assert states[0] == states[1], seed
    assert mounts[0].dirty_set.files == mounts[1].dirty_set.files
    assert mounts[0].file.read_bytes() == mounts[1].file.read_bytes()
    for mount in mounts:
        mount.close()


def _open_directory(mount: FakeMount, id: bytes) -> int:
    """Create a directory that the replicas know, and return its node ID."""
    mount.file.with_name(id.decode()).mkdir()
    tree = mount.primary.replica.objects.tree
    node, _ = tree.lookup(tree.root, id)
    node.lookups, node.id = 1, id
    tree.ids[id] = node
    tree.open(node)
    mount.primary.stream.located.add(id)
    return node.inode


@pytest.mark.parametrize("data_only", [False, True])
def test_fsync_of_a_directory_waits_for_both_replicas(tmp_path: Path, data_only: bool) -> None:
    for fast in (False, True):
        mount = FakeMount(tmp_path / str(fast), fast)
        mount.inode = _open_directory(mount, b"d" * 16)
        if fast:
            mount.primary.flush = lambda *_: pytest.fail("the request reached Python")
        application = Application(mount)
        application.request(Op.FSYNCDIR, FSYNC_IN.pack(1, data_only, 0))
        assert application.replica.sent == [(1, Flush(b"d" * 16, data_only))]
        number = application.finish_local_syncs()
        assert application.reply_errno() is None
        application.replica.sync(number)
        assert application.reply_errno() == 0
        mount.close()


def test_reads_have_the_same_replies(tmp_path: Path) -> None:
    content = random.Random(1).randbytes(50_000)
    for fast in (False, True):
        mount = FakeMount(tmp_path / str(fast), fast)
        mount.file.write_bytes(content)
        for offset, size in product((0, 1, 16384, 49_999, 50_000, 1 << 32, 1 << 62), (0, 1, 16384, MAX_IO_BYTES)):
            header = IN_HEADER.pack(IN_HEADER.size + READ_IN.size, Op.READ, 7, mount.inode, 0, 0, 1, 0, 0)
            data = content[offset : offset + size]
            reply = mount.request(header + READ_IN.pack(1, offset, size, 0, 0, 0, 0))
            assert reply == OUT_HEADER.pack(OUT_HEADER.size + len(data), 0, 7) + data
        mount.close()


class FakeReplica:
    """An in-sync replica on another node that acknowledges only when the test tells it to."""

    pipe = None

    def __init__(self, mount: FakeMount) -> None:
        self.sent: list[tuple[int, Message]] = []
        self.is_idle = True
        self._decoder, self._primary = wire.FrameDecoder(), mount.primary
        self._peer = Peer("n2", self, 0.0, PeerState.IN_SYNC)  # type: ignore[arg-type]
        mount.primary.peers["n2"] = self._peer
        mount.primary.stream.receivers = mount.primary.pending.needed = mount.primary.pending.followed = (self._peer,)
        mount.primary.stream.located.add(FILE_ID)

    def send(self, parts: tuple[Buffer, ...]) -> None:
        self.sent += self._decoder.feed(b"".join(parts))

    def push(self) -> None:
        """Do nothing, because this fake buffers no data."""

    push_soon = push

    def backlog(self) -> int:
        return 0

    def take(self) -> list[type]:
        """Acknowledge the messages received since the last call as applied but not synced, and return their types."""
        received, self.sent = self.sent, []
        self._primary.confirmed("n2", self, received[-1][0] if received else 0, synced=False)  # type: ignore[arg-type]
        return [type(message) for _, message in received]

    def sync(self, number: int) -> None:
        self._primary.confirmed("n2", self, number, synced=True)  # type: ignore[arg-type]


class Application:
    """A program that writes to the file of a mount with one replica."""

    def __init__(self, mount: FakeMount) -> None:
        self.mount, self.replica, self._unique = mount, FakeReplica(mount), 0

    def request(self, operation: Op, body: bytes) -> None:
        self._unique += 1
        head = IN_HEADER.pack(IN_HEADER.size + len(body), operation, self._unique, self.mount.inode, 0, 0, 1, 0, 0)
        self.mount.kernel.send(head + body)
        self.mount.ready(0)

    def write(self, data: bytes, offset: int = 0) -> None:
        self.request(Op.WRITE, WRITE_IN.pack(1, offset, len(data), 0, 0, 0, 0) + data)

    def sync(self) -> None:
        self.request(Op.FSYNC, FSYNC_IN.pack(1, 1, 0))

    def reply_errno(self) -> int | None:
        """Return the errno of the last request, or ``None`` if the request is still pending."""
        if not select.select([self.mount.kernel], [], [], 0)[0]:
            return None
        _, error, unique = OUT_HEADER.unpack_from(self.mount.kernel.recv(1 << 16))
        assert unique == self._unique
        return -int(error)

    def finish_local_syncs(self) -> int:
        """Wait until the local disk has completed all syncs, and return the number of the last one."""
        flushes = self.mount.primary.pending.flushes
        while any(flush.synced_at == inf for flush in flushes.values()):
            assert self.mount.loop.syncs is not None
            self.mount.loop.syncs.done()
        return max(flushes)

    def commit(self) -> None:
        """Write and then sync, as a database does."""
        self.write(b"row")
        self.replica.take()
        assert self.reply_errno() == 0
        self.sync()
        self.replica.sync(self.finish_local_syncs())
        assert self.reply_errno() == 0


@pytest.fixture
def wal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Application]:
    """Yield an application that has synced its file after every write so far."""
    monkeypatch.setattr(intent_cache, "EXTENT_BYTES", EXTENT_BYTES)
    mount = FakeMount(tmp_path / "log", fast=True)
    mount.file.chmod(0o644)
    application = Application(mount)
    for _ in range(5):
        application.commit()
    application.replica.sent.clear()
    yield application
    mount.close()


def test_sync_starts_with_the_write_for_a_log_file(wal: Application) -> None:
    wal.write(b"row")
    assert wal.replica.take() == [Written, Flush]
    assert wal.reply_errno() == 0
    wal.sync()
    assert wal.replica.take() == []
    number = wal.finish_local_syncs()
    assert wal.reply_errno() is None
    wal.replica.sync(number)
    assert wal.reply_errno() == 0


def _hold_log_appends(application: Application) -> list[Callable[[], None]]:
    """Return a list that collects the completions of the write-intent log, for the test to call."""
    completions: list[Callable[[], None]] = []
    application.mount.primary.replica.log.add = lambda _, on_done: completions.append(on_done)  # type: ignore[assignment]
    return completions


def test_first_write_to_an_extent_waits_for_its_record_and_then_starts_its_sync(wal: Application) -> None:
    completions = _hold_log_appends(wal)
    wal.write(b"row", 9 * EXTENT_BYTES)
    assert wal.replica.take() == [IntentRecords]
    wal.mount.primary.checkpoints.cover.extents.clear()  # as after a checkpoint
    completions.pop()()
    assert wal.replica.take() == [IntentRecords]
    assert wal.mount.file.stat().st_size < EXTENT_BYTES
    completions.pop()()
    assert wal.reply_errno() is None
    assert wal.replica.take() == [Written, Flush]
    assert wal.reply_errno() == 0


def test_waiting_writes_keep_their_own_data(wal: Application) -> None:
    completions, rows = _hold_log_appends(wal), {3 * EXTENT_BYTES: b"one", 5 * EXTENT_BYTES: b"two"}
    for offset, row in rows.items():
        wal.write(row, offset)
    completions.pop()()
    assert {m.offset: m.data for _, m in wal.replica.sent if isinstance(m, Written)} == rows
    with wal.mount.file.open("rb") as file:
        assert {offset: os.pread(file.fileno(), 3, offset) for offset in rows} == rows


def test_waiting_write_continues_in_python_if_the_receivers_have_changed(wal: Application) -> None:
    completions = _hold_log_appends(wal)
    wal.write(b"row", 9 * EXTENT_BYTES)
    wal.mount.primary.stream.located.clear()
    completions.pop()()
    assert wal.replica.take() == [IntentRecords, Located, Written]
    assert wal.reply_errno() == 0


def test_fsyncs_of_directories_do_not_stop_early_syncs(wal: Application) -> None:
    mount, log = wal.mount, wal.mount.inode
    for number in range(20):
        mount.inode = _open_directory(mount, b"%016d" % number)
        wal.request(Op.FSYNCDIR, FSYNC_IN.pack(1, 0, 0))
        wal.replica.sync(wal.finish_local_syncs())
        assert wal.reply_errno() == 0
    mount.inode = log
    wal.replica.sent.clear()
    wal.write(b"row")
    assert wal.replica.take() == [Written, Flush]


def test_already_completed_sync_is_answered_immediately(wal: Application) -> None:
    wal.write(b"row")
    wal.replica.take()
    assert wal.reply_errno() == 0
    wal.replica.sync(wal.finish_local_syncs())
    wal.sync()
    assert wal.reply_errno() == 0
    assert wal.replica.take() == []


def test_change_after_early_sync_is_synced_too(wal: Application) -> None:
    wal.write(b"row")
    wal.replica.take()
    assert wal.reply_errno() == 0
    wal.request(Op.FALLOCATE, FALLOCATE_IN.pack(1, 0, 9000, 0, 0))
    wal.replica.take()
    assert wal.reply_errno() == 0
    wal.sync()
    assert wal.replica.take() == [Flush]
    assert wal.reply_errno() is None


def test_second_write_before_sync_disables_early_sync(wal: Application) -> None:
    for _ in range(2):
        wal.write(b"row")
        wal.replica.take()
        assert wal.reply_errno() == 0
    wal.sync()
    assert wal.replica.take() == [Flush]
    wal.replica.sync(wal.finish_local_syncs())
    assert wal.reply_errno() == 0
    wal.write(b"row")
    assert wal.replica.take() == [Written]


def test_failure_of_early_sync_is_reported_once(wal: Application) -> None:
    wal.write(b"row")
    wal.replica.take()
    assert wal.reply_errno() == 0
    wal.mount.primary.pending.fail_flush(wal.finish_local_syncs(), "gone")
    wal.sync()
    assert wal.reply_errno() == errno.EIO
    wal.sync()
    wal.replica.sync(wal.finish_local_syncs())
    assert wal.reply_errno() == 0


@pytest.mark.parametrize("limit", [0, 50000, 190000])
def test_large_write_is_identical_on_both_replicas_after_a_short_local_write(tmp_path: Path, limit: int) -> None:
    mount = FakeMount(tmp_path / "mount", fast=True)
    mount.file.chmod(0o644)
    application, data, before = Application(mount), os.urandom(200000), resource.getrlimit(resource.RLIMIT_FSIZE)
    if limit:
        resource.setrlimit(resource.RLIMIT_FSIZE, (limit, before[1]))
    try:
        application.write(data, 4096)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    remote_data, remote_mtime = bytearray(5000), 0
    for _, message in application.replica.sent:
        if isinstance(message, PutObject):
            size = message.state.attributes.size or 0
            remote_data = remote_data[:size].ljust(size, b"\0")
        if isinstance(message, Written):
            end = message.offset + len(message.data)
            remote_data += bytes(max(0, end - len(remote_data)))
            remote_data[message.offset : end] = message.data
            remote_mtime = message.mtime
    assert remote_data == mount.file.read_bytes()
    assert remote_mtime == mount.file.stat().st_mtime_ns
    assert len(remote_data) == (limit or 4096 + len(data))
    application.replica.take()
    assert application.reply_errno() == 0
    mount.close()
