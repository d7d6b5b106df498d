"""Test the order of the stages of a write on the primary."""

import errno
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.directories.fs.replicated_write import ReplicatedWrite
from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import FILE, Node
from hasys.directories.fuse.protocol import WRITE_OUT
from hasys.directories.protocol.changes import Change, Written

ID = b"i" * 16
SUCCESS = WRITE_OUT.pack(4, 0)


class Harness:
    """One open file, with a replicator whose callbacks run only when the test calls them."""

    def __init__(self, fd: int) -> None:
        self.fd = fd
        self.node = Node(5, FILE, None, b"f", None)
        self.node.id = ID
        self.sent: list[bytes] = []
        self.replies: list[bytes | int] = []
        """The payload or the errno of each reply."""
        tree = SimpleNamespace(nodes={}, open=lambda node: fd)
        disk: Any = SimpleNamespace(tree=tree, record_write=lambda node: None)
        connection: Any = SimpleNamespace(reply=self._record_reply, refuse=self._record_reply, replies_early=False)
        replicator: Any = self
        self._context = RequestContext(disk, replicator, connection, lambda reason: False)

    def write(self, buffer: bytearray, open_flags: int = 0) -> None:
        ReplicatedWrite(self._context, 1, self.node, 0, len(buffer), 0, open_flags, 0, 0).start(memoryview(buffer))

    def before_change(self, touched: object, proceed: Callable[[], None]) -> None:
        self._proceed = [proceed]

    def complete_log_append(self) -> None:
        self._proceed.pop()()

    def after_change(self, changes: Sequence[Change], reply: Callable[[], None]) -> None:
        self.sent += [bytes(change.data) for change in changes if isinstance(change, Written)]
        self.acknowledge = reply

    def flush(self, id: bytes, data_only: bool, reply: Callable[[str], None]) -> None:
        self.data_only, self.complete_fsync = data_only, reply

    def _record_reply(self, unique: int, result: bytes | int) -> None:
        self.replies.append(result)


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[Harness]:
    with (tmp_path / "file").open("w+b") as file:
        yield Harness(file.fileno())


def test_write_waits_for_the_log_and_reply_waits_for_the_replicas(harness: Harness) -> None:
    harness.write(bytearray(b"data"))
    assert (os.pread(harness.fd, 9, 0), harness.sent, harness.replies) == (b"", [], [])
    harness.complete_log_append()
    assert (os.pread(harness.fd, 9, 0), harness.sent, harness.replies) == (b"data", [b"data"], [])
    harness.acknowledge()
    assert harness.replies == [SUCCESS]


@pytest.mark.parametrize(("flags", "error", "reply"), [(os.O_DSYNC, "", SUCCESS), (os.O_SYNC, "failed", errno.EIO)])
def test_synchronous_write_replies_after_its_fsync(harness: Harness, flags: int, error: str, reply: object) -> None:
    harness.write(bytearray(b"data"), flags)
    harness.complete_log_append()
    harness.acknowledge()
    assert (harness.replies, harness.data_only) == ([], flags == os.O_DSYNC)
    harness.complete_fsync(error)
    assert harness.replies == [reply]


def test_write_to_a_file_removed_meanwhile_is_not_replicated(harness: Harness) -> None:
    harness.write(bytearray(b"data"))
    harness.node.name = None
    harness.complete_log_append()
    assert (os.pread(harness.fd, 9, 0), harness.sent, harness.replies) == (b"data", [], [SUCCESS])


def test_request_buffer_is_free_while_the_reply_waits(harness: Harness) -> None:
    buffer = bytearray(b"data")
    harness.write(buffer)
    harness.complete_log_append()
    buffer.clear()  # raises BufferError if a view remains
    harness.acknowledge()
    assert harness.replies == [SUCCESS]
