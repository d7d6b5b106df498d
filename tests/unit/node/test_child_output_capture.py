"""Tests for tailing the logs of child processes: complete lines only, no blocking, and bounded disk usage."""

import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.config import LogConfig
from hasys.node.supervision.child_output_capture import LogTail, NonBlockingOutput


class PipeTerminal:
    """A terminal that is backed by a pipe with a buffer of one page."""

    def __init__(self) -> None:
        self.read_fd, self.write_fd = os.pipe()
        fcntl.fcntl(self.write_fd, fcntl.F_SETPIPE_SZ, 4096)
        os.set_blocking(self.read_fd, False)
        self.terminal = NonBlockingOutput(self.write_fd)

    def read(self) -> bytes:
        try:
            return os.read(self.read_fd, 1 << 20)
        except BlockingIOError:
            return b""

    def close(self) -> None:
        os.close(self.read_fd)
        os.close(self.write_fd)


@pytest.fixture
def pipe() -> Iterator[PipeTerminal]:
    pipe = PipeTerminal()
    yield pipe
    pipe.close()


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "store.log"


def _append(log: Path, text: bytes) -> None:
    with log.open("ab") as file:
        file.write(text)


def test_each_complete_line_is_printed_once_with_prefix(log: Path, pipe: PipeTerminal) -> None:
    tail = LogTail(log, "store | ", pipe.terminal)
    _append(log, b"one\ntwo\nhal")
    tail.print_new_lines_and_rotate()
    tail.print_new_lines_and_rotate()
    assert pipe.read() == b"store | one\nstore | two\n"
    _append(log, b"f\n")
    tail.print_new_lines_and_rotate()
    assert pipe.read() == b"store | half\n"


def test_existing_content_is_not_printed(log: Path, pipe: PipeTerminal) -> None:
    _append(log, b"old\n")
    tail = LogTail(log, "", pipe.terminal)
    _append(log, b"new\n")
    tail.print_new_lines_and_rotate()
    assert pipe.read() == b"new\n"


def test_full_terminal_neither_blocks_nor_loses_output(log: Path, pipe: PipeTerminal) -> None:
    tail = LogTail(log, "", pipe.terminal)
    lines = [b"%04d %s\n" % (i, b"x" * 90) for i in range(300)]
    _append(log, b"".join(lines))
    received = b""
    while len(received) < sum(map(len, lines)):
        tail.print_new_lines_and_rotate()
        chunk = pipe.read()
        assert chunk
        received += chunk
    assert received == b"".join(lines)


def test_overlong_line_is_split_and_does_not_block_later_lines(log: Path, pipe: PipeTerminal) -> None:
    tail = LogTail(log, "", pipe.terminal)
    _append(log, b"y" * 10_000 + b"\nend\n")
    received = b""
    for _ in range(10):
        tail.print_new_lines_and_rotate()
        received += pipe.read()
    assert received.replace(b"\n", b"") == b"y" * 10_000 + b"end"
    assert received.endswith(b"end\n")


def test_output_is_disabled_when_reader_closes_pipe(log: Path) -> None:
    read_fd, write_fd = os.pipe()
    terminal = NonBlockingOutput(write_fd)
    tail = LogTail(log, "", terminal)
    os.close(read_fd)
    _append(log, b"one\n")
    tail.print_new_lines_and_rotate()
    terminal.print(b"two\n")
    assert not terminal.is_writable
    os.close(write_fd)


def test_oversized_log_is_rotated(log: Path, pipe: PipeTerminal) -> None:
    tail = LogTail(log, "", pipe.terminal)
    descriptor = tail.open_for_child()
    os.write(descriptor, b"z" * 4 * LogConfig().max_bytes + b"\n")
    tail.print_new_lines_and_rotate()
    assert log.stat().st_size == 0
    assert log.with_name("store.log.1").stat().st_size == 4 * LogConfig().max_bytes + 1
    os.write(descriptor, b"after\n")
    assert log.read_bytes() == b"after\n"
    os.close(descriptor)


def test_rotation_keeps_configured_number_of_files(log: Path, pipe: PipeTerminal) -> None:
    tail = LogTail(log, "", pipe.terminal, LogConfig(max_bytes=64 << 10, keep=2))
    for number in range(4):
        _append(log, b"%d" % number * (4 * 64 << 10) + b"\n")
        tail.print_new_lines_and_rotate()
    assert sorted(path.name for path in log.parent.iterdir()) == ["store.log", "store.log.1", "store.log.2"]
    assert [log.with_name(f"store.log.{n}").read_bytes()[:1] for n in (1, 2)] == [b"3", b"2"]
    assert log.stat().st_size == 0
