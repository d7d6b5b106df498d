"""Test FUSE requests and replies in the kernel's format, through a socket that stands in for ``/dev/fuse``."""

import errno
import os
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.directories.fuse import protocol
from hasys.directories.fuse.connection import FuseConnection
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.fuse.protocol import IN_HEADER, INIT_IN, INIT_OUT, OUT_HEADER, InitFlag, Op


@pytest.mark.parametrize(
    ("structure", "size"),
    [
        ("IN_HEADER", 40), ("OUT_HEADER", 16), ("ATTR", 88), ("ENTRY", 128), ("ATTR_OUT", 104), ("INIT_OUT", 64),
        ("SETATTR_IN", 88),
        ("STATFS_OUT", 80), ("WRITE_IN", 40), ("FALLOCATE_IN", 32),
    ],
)  # fmt: skip
def test_structure_sizes_match_the_linux_header(structure: str, size: int) -> None:
    assert getattr(protocol, structure).size == size


@pytest.mark.parametrize("time", [0, 1_700_000_000_123_456_789, -1, -5_000_000_001])
def test_timestamps_before_1970_are_converted(time: int) -> None:
    seconds = time // 1_000_000_000 & (1 << 64) - 1
    assert protocol.to_nanoseconds(seconds, time % 1_000_000_000) == time


def test_directory_entries_are_aligned_to_eight_bytes() -> None:
    for length in range(1, 18):
        entry = protocol.encode_dirent(5, 7, 8, b"n" * length)
        assert len(entry) % 8 == 0
        assert len(entry) - 24 - length < 8


class FakeKernel:
    """The kernel's end of a FUSE connection."""

    def __init__(self) -> None:
        self._socket, self._device = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._device.setblocking(False)
        self.ended = False
        self.connection = FuseConnection(self._device.fileno(), self._end)

    def send_request(self, operation: int, body: bytes = b"", unique: int = 7) -> None:
        self._socket.send(IN_HEADER.pack(IN_HEADER.size + len(body), operation, unique, 1, 1000, 100, 42, 0, 0) + body)
        self.connection.ready(0)

    def read_reply(self) -> tuple[int, int, bytes]:
        """Return the request ID, the errno and the body of the next reply."""
        self._socket.setblocking(False)
        reply = self._socket.recv(1 << 16)
        length, error, unique = OUT_HEADER.unpack_from(reply)
        assert length == len(reply)
        return unique, -error, reply[OUT_HEADER.size :]

    def close(self) -> None:
        self._socket.close()
        self._device.close()

    def _end(self) -> None:
        self.ended = True


@pytest.fixture
def kernel() -> Iterator[FakeKernel]:
    fake = FakeKernel()
    yield fake
    fake.close()


def test_features_that_the_kernel_lacks_are_not_requested(kernel: FakeKernel) -> None:
    offered = InitFlag.POSIX_ACL | InitFlag.MAX_PAGES | 1 << 16
    kernel.send_request(Op.INIT, INIT_IN.pack(7, 32, 131072, offered) + bytes(48))
    _, error, reply = kernel.read_reply()
    major, minor, readahead, accepted, *_ = INIT_OUT.unpack(reply)
    assert (error, major, minor, readahead) == (0, 7, 31, 131072)
    assert accepted == kernel.connection.features == InitFlag.POSIX_ACL | InitFlag.MAX_PAGES


def test_handler_error_becomes_the_reply(kernel: FakeKernel) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    kernel.connection.handlers[Op.WRITE] = fail
    kernel.send_request(Op.WRITE)
    assert kernel.read_reply() == (7, errno.ENOSPC, b"")


def test_unsupported_request_gets_enosys_and_forget_gets_no_reply(kernel: FakeKernel) -> None:
    kernel.send_request(Op.TMPFILE)
    assert kernel.read_reply() == (7, errno.ENOSYS, b"")
    kernel.send_request(Op.FORGET, bytes(8))
    with pytest.raises(BlockingIOError):
        kernel.read_reply()


def test_request_buffer_is_not_reused_while_referenced(kernel: FakeKernel) -> None:
    held = []
    kernel.connection.handlers[Op.WRITE] = lambda _unique, _node, body, _user, _group: held.append(body[2:])
    for text in (b"..first", b"..second", b"..third"):
        kernel.send_request(Op.WRITE, text)
    assert [bytes(view) for view in held] == [b"first", b"second", b"third"]


def test_request_of_a_killed_program_is_not_an_error(kernel: FakeKernel) -> None:
    kernel.connection.ready(0)
    assert not kernel.ended


def test_job_that_raises_ends_the_event_loop() -> None:
    loop = EventLoop(max_threads=1)
    loop.call_later(60, loop.stop)
    loop.run_in_thread(lambda: 1 // 0, lambda _: loop.stop())
    with pytest.raises(ZeroDivisionError):
        loop.run()
    loop.close()


def test_event_loop_runs_descriptors_timers_and_threads() -> None:
    loop, results = EventLoop(max_threads=1), []
    reader, writer = os.pipe()
    loop.watch(reader, lambda _: results.append(os.read(reader, 1)))
    loop.call_later(30, lambda: results.append(b"never"))

    def on_done(result: bytes) -> None:
        results.append(result)
        os.write(writer, b"p")
        loop.call_later(0.001, loop.stop)

    loop.run_in_thread(lambda: b"thread", on_done)
    started_at = time.monotonic()
    loop.run()
    loop.unwatch(reader)
    loop.close()
    os.close(reader)
    os.close(writer)
    assert results == [b"thread", b"p"]
    assert time.monotonic() - started_at < 20


def test_fsync_reports_completion_and_errors(tmp_path: Path) -> None:
    loop, results = EventLoop(), []
    reader, writer = os.pipe()

    def on_done(error: str) -> None:
        results.append(error)
        if len(results) == 3:
            loop.stop()

    with (tmp_path / "file").open("wb") as file:
        for data_only in (True, False):
            loop.fsync(file.fileno(), data_only, on_done)
    loop.fsync(writer, False, on_done)
    loop.run()
    loop.close()
    os.close(reader)
    os.close(writer)
    assert sorted(results) == ["", "", "Invalid argument"]
