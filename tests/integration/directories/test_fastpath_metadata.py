"""Test that the native fast path changes names and attributes like the Python code, in both roles."""

import errno
import os
import random
import re
import socket
import stat
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.directories import native
from hasys.directories.fs import syscalls
from hasys.directories.fs.attributes import AttributeHandlers
from hasys.directories.fs.directory_entry_requests import NamespaceHandlers
from hasys.directories.fs.inode_cache_limiter import CacheLimiter
from hasys.directories.fs.rename_requests import RenameHandlers
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import ABSENT_XATTR_BITS, DIRECTORY, ID_XATTR, RESERVED_NAMES, Tree
from hasys.directories.fuse import protocol as fuse
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.fuse.protocol import Op, SetattrFlag
from hasys.directories.protocol import wire
from hasys.directories.protocol.changes import Attributes, AttributesChanged, Created, Removed, Renamed, Written
from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.environment_interfaces import Buffer, LocalReplica
from hasys.directories.protocol.intent_cache import IntentCache
from hasys.directories.protocol.messages import ApplyFailed, Flush, Forgotten, IntentRecords, Message
from hasys.directories.protocol.object_ids import IdGenerator
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.receiver_session import ReceiverSession
from hasys.directories.protocol.resync_journal import ResyncJournal
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.model.errors import HasysError
from tests.integration.directories.fastpath_fakes import FakeTls, make_metadata_dir, tls_record
from tests.sim.directories.metadata import FakeMetadataFiles

pytestmark = [
    pytest.mark.skipif(bool(native.DISABLED_REASON), reason=native.DISABLED_REASON),
    pytest.mark.skipif(os.geteuid() != 0, reason="object IDs are trusted extended attributes"),
]
NO_REPLY = -1
ROOT_ID = bytes(4) + b"r" * 12
NAMES = (b"a", b"b", b"c", b"d", b".hasys", b"\xff" * 255, b"x" * 256)
TIMES = ((0, 0), (1_000_000_000, 5), (-86_400, 999_999_999), (1 << 40, 0))
DEFAULT_ACL = bytes.fromhex("02000000 01000700ffffffff 04000500ffffffff 20000000ffffffff")


class Replica:
    """A directory with the objects that both roles need."""

    def __init__(self, path: Path, stack: ExitStack, exclude: tuple[bytes, ...]) -> None:
        path.mkdir()
        path.chmod(0o777)
        self.path, self.loop = path, EventLoop()
        self.tree = Tree(os.open(path, os.O_RDONLY | os.O_DIRECTORY), exclude, ROOT_ID)
        self.tree.birth_time, self.tree._max_open = 12345, 12
        self.disk = DiskStore(self.tree, self.loop)
        self.files: Any = FakeMetadataFiles(make_metadata_dir(), lambda _, callback: callback())
        self.local = LocalReplica("n1", "a", self.disk, self.files, self.files)
        stack.callback(self._close)

    def _close(self) -> None:
        self.loop.close()
        self.disk.close()
        for node in self.tree.nodes.values():
            if node.file is not None:
                os.close(node.file)

    def contents(self, with_times: bool = True) -> dict[str, tuple[object, ...]]:
        """Return everything that must be equal on all replicas."""
        result: dict[str, tuple[object, ...]] = {}
        for path in self.path.rglob("*"):
            if path.is_relative_to(self.path / ".hasys"):
                continue
            info, stored = path.stat(), os.getxattr(path, ID_XATTR)
            assert stored[16:] == self.tree.inode_binding_suffix(info.st_ino)
            mtime = syscalls.clamp_time(info.st_mtime_ns) if with_times else 0
            result[str(path.relative_to(self.path))] = (stored[:16], info.st_mode, info.st_uid, info.st_gid, mtime)
        return result

    def references(self) -> set[tuple[object, ...]]:
        """Return the bookkeeping of the nodes that are in use."""
        nodes = self.tree.nodes.values()
        return {(n.id, n.name, n.kind, n.lookups, n.refs) for n in nodes if (n.lookups or n.refs) and not n.inner}


class Standby(Replica):
    """A receiver, and the primary's link to it."""

    pipe = None

    def __init__(
        self,
        path: Path,
        stack: ExitStack,
        fast: bool,
        exclude: tuple[bytes, ...] = (),
        others: tuple[Replica, ...] = (),
    ) -> None:
        super().__init__(path, stack, exclude)
        self.received: list[tuple[int, Message]] = []
        self.in_python: Counter[type] = Counter()
        self.replies: list[Message] = []
        self.is_idle, self.fast = True, fast
        self._link: Any = SimpleNamespace(open=True, is_idle=True, push=lambda: None, close=lambda _: None)
        self._link.send = lambda parts: self.replies.extend(m for _, m in wire.FrameDecoder().feed(b"".join(parts)))
        journal = ResyncJournal(self.local, pytest.fail)
        owner: Any = SimpleNamespace(replica=self.local, async_receiver=None, journal=journal)
        owner.prefetch = owner.start_truncation = owner.release = lambda *_: None
        self.session = ReceiverSession(owner, self._link)
        tls: Any = FakeTls()
        stack.callback(tls.close)
        files = tuple((replica.tree.ids, replica.disk.unsynced_files, replica.tree) for replica in (self, *others))
        self._tls, self._link.pipe = tls, native.extension.Pipe(
            tls, tls.tls, tls.incoming, tls.outgoing, tls.lock, wire, files, lambda _: self.session, None, None,
            self.loop.syncs,
        )  # fmt: skip

    def send(self, parts: tuple[Buffer, ...]) -> None:
        data = b"".join(parts)
        self.received += wire.FrameDecoder().feed(data)
        self.receive(data)

    def receive(self, data: bytes) -> None:
        if self.fast:
            self._tls.remote.sendall(tls_record(data))
            self._link.pipe.take()
            self._link.pipe.process(self._link, self._on_message)
            with suppress(BlockingIOError):
                self._tls.remote.recv(1 << 16, socket.MSG_DONTWAIT)  # the acknowledgments
        else:
            for number, message in wire.FrameDecoder().feed(data):
                self._on_message(self._link, number, message)

    def _on_message(self, _link: object, number: int, message: Any) -> None:
        self.in_python[type(message)] += 1
        self.session.on_message(number, message)

    def push(self) -> None:
        """Do nothing, because this link buffers no data."""

    push_soon = push

    def backlog(self) -> int:
        return 0


class Active(Replica):
    """A primary with one receiver, and a socket in place of ``/dev/fuse``."""

    def __init__(self, path: Path, stack: ExitStack, fast: bool, early: bool, exclude: tuple[bytes, ...] = ()) -> None:
        super().__init__(path, stack, exclude)
        self.standby = Standby(path.with_suffix(".standby"), stack, fast, exclude)
        self.primary = primary = Primary(self.local, None, ("n1",), bytes, print)  # type: ignore[arg-type]
        primary._replicas.id_generator = IdGenerator(1, b"1234")
        primary.peers["n2"] = peer = Peer("n2", self.standby, 0.0, PeerState.IN_SYNC)  # type: ignore[arg-type]
        primary.stream.receivers = primary.pending.needed = primary.pending.followed = (peer,)
        primary.stream.located.add(ROOT_ID)
        primary.pending.blocked = False
        self.start_checkpoint()
        self._kernel, device = map(stack.enter_context, socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET))
        self._kernel.setblocking(False)
        device.setblocking(False)
        self.connection = connection = FuseConnection(device.fileno(), lambda: None, early)
        context = RequestContext(self.disk, primary, connection, lambda _: False)
        limiter = CacheLimiter(context, self.loop, str(path))
        self.in_python: Counter[int] = Counter()
        groups = NamespaceHandlers(context, limiter), AttributeHandlers(context), RenameHandlers(context)
        for op, handler in (item for group in groups for item in group.handlers.items()):
            connection.handlers[op] = lambda *args, op=op, run=handler: (self.in_python.update([op]), run(*args))[1]
        self.ready = connection.ready
        if fast:
            state = self.tree.nodes, self.disk.unsynced_files, primary, primary.stream, primary.pending
            self.ready = native.extension.Requests(connection, *state, None, self.tree, limiter.check).ready
        self.known = [fuse.ROOT_NODE]
        """One node ID for each lookup that the kernel holds."""

    def start_checkpoint(self) -> None:
        """Make all existing directories need a new record in the write-intent log."""
        self.primary.checkpoints.cover = IntentCache(self.primary._replicas.id_generator.max_id())

    def request(self, op: Op, node: int, body: bytes, caller: int = 0) -> tuple[bool, int, bytes]:
        """Return whether the reply came before the replica's acknowledgment, its errno and its payload."""
        self._kernel.send(
            fuse.IN_HEADER.pack(fuse.IN_HEADER.size + len(body), op, 1, node, caller, caller, 1, 0, 0) + body
        )
        self.ready(0)
        for early in (True, False):
            with suppress(BlockingIOError):
                reply = self._kernel.recv(1 << 16)
                return early, -fuse.OUT_HEADER.unpack_from(reply)[1], reply[fuse.OUT_HEADER.size :]
            self.primary.confirmed("n2", self.standby, self.standby.session.done, synced=False)  # type: ignore[arg-type]
        return False, NO_REPLY, b""

    def random_request(self, rng: random.Random) -> tuple[object, ...]:
        """Send a request that the kernel could send, and return the part of the reply that is not local."""
        index, name, caller = rng.randrange(len(self.known)), rng.choice(NAMES) + b"\0", rng.choice((0, 0, 7))
        node = self.known[index]
        directories = [n for n in self.known if n == fuse.ROOT_NODE or self.tree.nodes[n].kind == DIRECTORY]
        parent, to = rng.choice(directories), rng.choice(directories)
        directory, old_name = self._entry_of(node) or (parent, name)
        rename_body = fuse.UINT64.pack(rng.choice((directory, to))) + old_name + rng.choice(NAMES) + b"\0"
        mode, umask = rng.choice((0o644, 0o777, 0o2775, 0o6755)), rng.choice((0, 0o027))
        (atime, atime_ns), (mtime, mtime_ns) = rng.choice(TIMES), rng.choice(TIMES)
        flags = sum(rng.sample([flag for flag in SetattrFlag if flag != SetattrFlag.SIZE], rng.randrange(1, 4)))
        times = atime % 2**64, mtime % 2**64, 0, atime_ns, mtime_ns, 0
        setattr_body = fuse.SETATTR_IN.pack(flags, 0, 0, 0, 0, *times, mode, 0, caller, rng.choice((0, 9)), 0)
        op, node, body = rng.choice((
            *[(Op.MKNOD, parent, fuse.MKNOD_IN.pack(mode | stat.S_IFREG, 0, umask, 0) + name)] * 3,
            *[(Op.MKDIR, parent, fuse.MKDIR_IN.pack(mode, umask) + name)] * 2,
            *[(Op.SETATTR, node, setattr_body)] * 3,
            *[(Op.UNLINK, parent, name)] * 3,
            *[(Op.RENAME, directory, rename_body)] * 3,
            *[(Op.FORGET, node, fuse.UINT64.pack(1))] * 2,
            (Op.BATCH_FORGET, 0, fuse.UINT64.pack(2) + fuse.FORGET_ONE.pack(2**60, 1) + fuse.FORGET_ONE.pack(node, 1)),
            (Op.LOOKUP, parent, name),
            (rng.choice((Op.READDIR, Op.READDIRPLUS)), parent, fuse.READ_IN.pack(0, 0, 4096, 0, 0, 0, 0)),
            (Op.LINK, parent, fuse.UINT64.pack(node) + name),
            (Op.GETATTR, node, bytes(16)),
            (Op.GETXATTR, node, fuse.GETXATTR.pack(0, 0) + rng.choice([*ABSENT_XATTR_BITS, b"user.x"]) + b"\0"),
        ))  # fmt: skip
        if op == Op.LINK and index and self.tree.stat(self.tree.nodes[self.known[index]]).st_nlink > 1:
            return ()  # which of two remaining names the tree prefers depends on memory addresses
        if op in (Op.FORGET, Op.BATCH_FORGET) and index:
            del self.known[index]
        early, error, payload = self.request(op, node, body, 0 if op == Op.SETATTR else caller)
        if op in (Op.READDIR, Op.READDIRPLUS):
            entries = sorted(self.parse_listing(payload, op == Op.READDIRPLUS))
            self.known += [inode for _, _, inode in entries if inode]
            return op, error, [entry[:2] for entry in entries]
        if len(payload) == fuse.ENTRY.size and payload != fuse.NEGATIVE_ENTRY:
            found = self.tree.nodes[fuse.UINT64.unpack_from(payload)[0]]
            self.known.append(found.inode)
            expected = fuse.encode_entry_reply(found.inode, self.tree.stat(found))
            assert _without_ctime(payload, 40) == _without_ctime(expected, 40)  # storing the ID changes it
        elif len(payload) == fuse.ATTR_OUT.size:
            assert payload == fuse.encode_attr_reply(
                self.tree.stat(self.tree.nodes.get(node, self.tree.root)), 0, self.connection.write_back
            )
        return op, early, error, len(payload)

    def _entry_of(self, node_id: int) -> tuple[int, bytes] | None:
        """Return the directory and the name of an object, if the kernel could name both in a request."""
        node = self.tree.nodes.get(node_id)
        if node is None or node.parent is None or not node.name:
            return None
        directory = fuse.ROOT_NODE if node.parent is self.tree.root else node.parent.inode
        return (directory, node.name + b"\0") if directory in self.known else None

    def parse_listing(self, payload: bytes, plus: bool) -> Iterator[tuple[bytes, int, int]]:
        """Yield the name, the type and the node ID of each entry, after checking its attributes."""
        while payload:
            entry, payload = payload[: plus * fuse.ENTRY.size], payload[plus * fuse.ENTRY.size :]
            _, _, length, kind = fuse.DIRENT.unpack_from(payload)
            if inode := int.from_bytes(entry[:8], sys.byteorder):
                assert entry == fuse.encode_entry_reply(
                    inode, self.tree.stat(self.tree.nodes[inode]), 0, self.connection.write_back
                )
            yield payload[fuse.DIRENT.size :][:length], kind, inode
            payload = payload[fuse.DIRENT.size + length + -length % 8 :]

    def take_messages(self) -> list[tuple[int, Message]]:
        """Return what was sent since the last call, without the times that come from the clock."""
        messages, self.standby.received = self.standby.received, []
        return [(number, _without_clock(message)) for number, message in messages]


def _without_ctime(reply: bytes, offset: int) -> tuple[int, ...]:
    fields = fuse.ATTR.unpack_from(reply, offset)
    return (*reply[:offset], *fields[:2], *fields[3:5], *fields[6:8], *fields[9:])


def _without_clock(message: Any) -> Any:
    def fixed(time: int | None) -> int | None:
        return 1 if time is not None and 1.1e18 < time < 9e18 else time

    if isinstance(message, Created):
        return replace(message, mtime=1)
    if isinstance(message, AttributesChanged):
        old = message.attributes
        return replace(message, attributes=replace(old, atime=fixed(old.atime), mtime=fixed(old.mtime)))
    return message


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as result:
        yield result


@pytest.mark.parametrize("early", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_random_requests_have_the_same_replies_frames_and_effects(
    tmp_path: Path, stack: ExitStack, seed: int, early: bool
) -> None:
    python, fast = nodes = [Active(tmp_path / str(is_fast), stack, is_fast, early) for is_fast in (False, True)]
    for step in range(600):
        results = [(node.random_request(random.Random(seed * 1000 + step)), node.take_messages()) for node in nodes]
        assert results[0] == results[1], step
        assert python.references() == fast.references(), step
        assert python.standby.references() == fast.standby.references(), step
        assert python.standby.session.done == fast.standby.session.done == fast.primary.stream.number, step
        for node in nodes if step % 100 == 99 else ():
            node.start_checkpoint()
    assert python.contents(with_times=False) == fast.contents(with_times=False)
    assert fast.contents() == fast.standby.contents()
    changes = Op.MKNOD, Op.MKDIR, Op.SETATTR, Op.UNLINK, Op.RENAME
    for op in (*changes, Op.FORGET, Op.LOOKUP, Op.GETATTR, Op.READDIRPLUS):
        assert fast.in_python[op] < python.in_python[op], op
    for kind in (Created, Removed, Renamed, AttributesChanged, Forgotten):
        assert fast.standby.in_python[kind] < python.standby.in_python[kind], kind


def _create(active: Active, name: bytes) -> int:
    """Create a file in the root, and return the errno."""
    return active.request(Op.MKNOD, fuse.ROOT_NODE, fuse.MKNOD_IN.pack(0o100666, 0, 0o022, 0) + name + b"\0")[1]


def _rename(active: Active, name: bytes, new_name: bytes, to: int = fuse.ROOT_NODE) -> int:
    """Rename a file of the root, and return the errno."""
    return active.request(Op.RENAME, fuse.ROOT_NODE, fuse.UINT64.pack(to) + name + b"\0" + new_name + b"\0")[1]


@pytest.mark.parametrize("early", [False, True])
def test_file_replaces_another_one_as_in_python(tmp_path: Path, stack: ExitStack, early: bool) -> None:
    """With the write-back cache, the dirty pages must be written first, which only Python does."""
    python, fast = nodes = [Active(tmp_path / str(is_fast), stack, is_fast, early) for is_fast in (False, True)]
    for node in nodes:
        assert [_create(node, name) for name in (b"old", b"new")] == [0, 0]
        assert _rename(node, b"new", b"old") == 0
        assert list(node.contents()) == ["old"]
        assert node.contents() == node.standby.contents()
    assert python.take_messages() == fast.take_messages()
    assert (python.references(), python.standby.references()) == (fast.references(), fast.standby.references())
    assert (fast.in_python[Op.RENAME], fast.standby.in_python[Renamed]) == (fast.connection.write_back, 0)
    assert fast.connection.write_back is early


def test_rename_reports_both_names_to_the_change_map_and_to_a_clone(tmp_path: Path, stack: ExitStack) -> None:
    active, mapped, watched = Active(tmp_path / "n1", stack, fast=True, early=False), [], []
    (to,) = fuse.UINT64.unpack_from(active.request(Op.MKDIR, fuse.ROOT_NODE, fuse.MKDIR_IN.pack(0o777, 0) + b"d\0")[2])
    assert _create(active, b"file") == 0
    active.primary.stream.change_map.record_name = lambda *entry: mapped.append(entry)
    active.standby.tree.watcher = SimpleNamespace(record_name=lambda *entry: watched.append(entry), record_object=bool)
    assert _rename(active, b"file", b"moved", to) == 0
    assert (active.in_python[Op.RENAME], active.standby.in_python[Renamed]) == (0, 0)
    assert mapped == watched == [(ROOT_ID, b"file"), (active.tree.nodes[to].id, b"moved")]


def test_receiver_leaves_a_rename_between_two_directories_of_a_group_to_python(
    tmp_path: Path, stack: ExitStack
) -> None:
    other = Standby(tmp_path / "other", stack, fast=True)
    other.receive(b"".join(wire.pack(Created(ROOT_ID, b"d", b"d" * 16, 0o40755, 0, 0, 5), 1)))
    standby = Standby(tmp_path / "first", stack, fast=True, others=(other,))
    standby.receive(b"".join(wire.pack(Created(ROOT_ID, b"f", b"f" * 16, 0o100644, 0, 0, 5), 1)))
    standby.receive(b"".join(wire.pack(Renamed(ROOT_ID, b"f", b"d" * 16, b"f", b"f" * 16), 2)))
    assert (list(standby.contents()), list(other.contents()), standby.in_python[Renamed]) == (["f"], ["d"], 1)


def test_rename_waits_until_the_log_covers_its_target(tmp_path: Path, stack: ExitStack) -> None:
    active, callbacks = Active(tmp_path / "n1", stack, fast=True, early=False), []
    (to,) = fuse.UINT64.unpack_from(active.request(Op.MKDIR, fuse.ROOT_NODE, fuse.MKDIR_IN.pack(0o777, 0) + b"d\0")[2])
    active.start_checkpoint()
    assert _create(active, b"file") == 0
    active.files.add = lambda _records, on_durable: callbacks.append(on_durable)
    assert _rename(active, b"file", b"moved", to) == NO_REPLY
    assert sorted(active.contents()) == ["d", "file"]
    callbacks.pop()()
    assert sorted(active.standby.contents()) == ["d", "d/moved"]


def test_change_waits_until_the_log_covers_its_directory(tmp_path: Path, stack: ExitStack) -> None:
    active, callbacks = Active(tmp_path / "n1", stack, fast=True, early=True), []
    active.files.add = lambda _records, on_durable: callbacks.append(on_durable)
    assert [_create(active, name) for name in (b"first", b"second")] == [NO_REPLY, NO_REPLY]
    assert not active.contents()
    assert [type(message) for _, message in active.take_messages()] == [IntentRecords]
    callbacks.pop()()
    assert sorted(active.standby.contents()) == ["first", "second"]


@pytest.mark.parametrize("op", [Op.READDIR, Op.READDIRPLUS])
def test_long_listing_equals_that_of_python(tmp_path: Path, stack: ExitStack, op: Op) -> None:
    active = Active(tmp_path / "n1", stack, fast=True, early=True)
    (active.path / "sub").mkdir()
    for number in range(100):
        (active.path / "sub" / str(number).ljust(number * 2, "x")).touch()
    (node,) = fuse.UINT64.unpack_from(active.request(Op.LOOKUP, fuse.ROOT_NODE, b"sub\0")[2])
    implementations, position, count = (active.ready, active.connection.ready), 0, 0
    while count < 102:
        replies = []
        for ready in implementations:
            active.ready = ready
            replies.append(active.request(op, node, fuse.READ_IN.pack(0, position, 4096, 0, 0, 0, 0))[2])
        assert replies[0] == replies[1] != b""
        names = [name for name, _, _ in active.parse_listing(replies[0], op == Op.READDIRPLUS)]
        last = len(replies[0]) - len(fuse.encode_dirent(0, 0, 0, names[-1]))
        position, count = fuse.DIRENT.unpack_from(replies[0], last)[1], count + len(names)
    lookups = [entry.lookups for entry in active.tree.nodes.values() if entry.kind != DIRECTORY]
    assert lookups == ([2] * 100 if op == Op.READDIRPLUS else [])


def test_excluded_file_is_not_replicated(tmp_path: Path, stack: ExitStack) -> None:
    active = Active(tmp_path / "n1", stack, fast=True, early=True, exclude=(b"*.pid",))
    assert [_create(active, name) for name in (b"data", b"local.pid")] == [0, 0]
    assert list(active.standby.contents()) == ["data"]


def test_inherited_acl_is_replicated(tmp_path: Path, stack: ExitStack) -> None:
    active = Active(tmp_path / "n1", stack, fast=True, early=True)
    assert _create(active, b"first") == 0
    os.setxattr(active.path, "system.posix_acl_default", DEFAULT_ACL)
    assert active.request(Op.MKDIR, fuse.ROOT_NODE, fuse.MKDIR_IN.pack(0o777, 0) + b"sub\0")[1] == 0
    assert os.getxattr(active.standby.path / "sub", "system.posix_acl_default") == DEFAULT_ACL


def test_creation_that_cannot_be_completed_leaves_nothing(tmp_path: Path, stack: ExitStack) -> None:
    active = Active(tmp_path / "n1", stack, fast=True, early=True)
    assert _create(active, b"first") == 0

    def fail() -> bytes:
        raise OSError(errno.ENOSPC, "full")

    active.primary.new_id = fail  # type: ignore[method-assign]
    assert _create(active, b"second") == errno.ENOSPC
    assert list(active.contents()) == list(active.standby.contents()) == ["first"]


@pytest.mark.parametrize("seed", range(4))
def test_damaged_frames_have_the_same_effects(tmp_path: Path, stack: ExitStack, seed: int) -> None:
    rng, ids = random.Random(seed), [bytes([number]) * 16 for number in range(1, 4)]
    standbys = [Standby(tmp_path / str(fast), stack, fast) for fast in (False, True)]
    for standby in standbys:
        standby.session.close = lambda reason: None  # type: ignore[method-assign]
    for number in range(1, 300):
        index = rng.randrange(3)
        id, name = ids[index], rng.choice((b"f%d" % index,) * 6 + (b"..", b"a/b", b"", b"n\0", b"x" * 300))
        moved = [entry[0] for path, entry in standbys[0].contents().items() if path != f"f{index}"]
        unused = [Created(ROOT_ID, name, id, rng.choice((0o106755, 0o40755)), 3, 4, -5)] * (
            id not in (*standbys[0].tree.ids, *moved)
        )
        attributes = Attributes(rng.choice((None, 0o4711)), rng.choice((None, 8)), None, None, 7, -(10**9) - 1)
        other = rng.randrange(3)
        replaced, is_exchange = rng.choice((b"", ids[other], ids[other - 1])), rng.random() < 0.2
        rename = Renamed(ROOT_ID, name, ROOT_ID, b"f%d" % other, rng.choice((id, *ids)), replaced, is_exchange)
        message: Any = rng.choice(
            (*unused, *unused, AttributesChanged(id, attributes), Removed(ROOT_ID, name, id), Forgotten(id), rename)
        )
        body = b"".join(wire.pack(message, number))[13:]
        body = rng.choice((body, body, body, body + b"\0", body[: rng.randrange(len(body))]))
        frame = len(body).to_bytes(4, "big") + bytes(wire.pack(message, number)[0][4:13]) + body
        results = []
        for standby in standbys:
            try:
                standby.receive(frame)
            except HasysError as error:
                standby.replies.append(ApplyFailed((), str(error)))
            results.append((standby.replies[:], standby.contents(), standby.references(), standby.session.done))
        assert results[0] == results[1], (number, message)


@pytest.mark.parametrize("data_only", [False, True])
@pytest.mark.parametrize("mtime", [-(10**9) - 1, -1, 10**18 + 7])
def test_receiver_gives_a_file_the_time_of_the_primary_before_its_fsync(
    tmp_path: Path, stack: ExitStack, mtime: int, data_only: bool
) -> None:
    id = b"f" * 16
    for fast in (False, True):
        standby = Standby(tmp_path / str(fast), stack, fast)
        messages = Created(ROOT_ID, b"f", id, 0o100644, 0, 0, 5), Written(id, 0, b"data", mtime), Flush(id, data_only)
        for number, message in enumerate(messages, 1):
            standby.receive(b"".join(wire.pack(message, number)))
        assert ((standby.path / "f").stat().st_mtime_ns == mtime) is not data_only
        assert list(standby.disk.unsynced_files.values()) == [mtime if data_only else 0]
        assert standby.in_python[Flush] == (not fast)


def test_c_constants_match_python() -> None:
    text = "".join(path.read_text() for path in sorted(Path(native.__file__).parent.glob("*.[ch]")))
    constants = {
        "DIRECTORY": DIRECTORY,
        "NOREPLACE": syscalls.NOREPLACE,
        "CACHE_SECONDS": fuse._CACHE_SECONDS,
        "MAX_SECONDS": f"{syscalls.MAX_TIME_NS // 10**9}LL",
        "ALL_XATTRS_ABSENT": sum(ABSENT_XATTR_BITS.values()),
        "DEFAULT_ACL_ABSENT": ABSENT_XATTR_BITS[b"system.posix_acl_default"],
    }
    for name, value in constants.items():
        assert re.search(rf"#define {name} +{value}\b", text), name
    assert list(ABSENT_XATTR_BITS.values()) == [1, 2, 4]
    assert ", ".join(f'"{name.decode()}"' for name in ABSENT_XATTR_BITS) in text
    assert ", ".join(f'"{name.decode()}"' for name in sorted(RESERVED_NAMES)) in text
