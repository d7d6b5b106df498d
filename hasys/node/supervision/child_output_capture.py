"""Capture the output of the children of ``hasys node run``.

Each child writes to its own file, which the supervisor copies to its own output with a prefix. Files are used instead
of pipes because a pipe blocks or kills its writer when the reader stalls or dies, and a terminal must never block the
guard. The files are on /run, so a slow disk cannot block a child either.
"""

import contextlib
import os
import select
import shutil
from pathlib import Path

from hasys.config import LogConfig

_CHUNK_BYTES = 4096
"""The value of PIPE_BUF. A pipe that polls as writable accepts this many bytes without blocking."""


class NonBlockingOutput:
    """The supervisor's output. It never blocks; text that cannot be printed now is read from the log file later."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._poll = select.poll()
        self._poll.register(fd, select.POLLOUT)
        self._broken = False
        self.is_terminal = os.isatty(fd)
        """Whether the output is a terminal, which a user may be watching."""

    @property
    def is_writable(self) -> bool:
        """Whether one chunk can be printed without blocking."""
        if self._broken:
            return False
        try:
            events = self._poll.poll(0)
        except OSError:
            self._broken = True
            return False
        return bool(events) and bool(events[0][1] & select.POLLOUT)

    def print(self, data: bytes) -> None:
        """Print complete lines of at most one chunk in total.

        If the reader has gone away, discard all further output.
        """
        try:
            os.write(self._fd, data)
        except OSError:
            self._broken = True


class LogTail:
    """Copies the lines that a child appends to its log file to the supervisor's output, and rotates the file."""

    # The default is immutable.
    def __init__(self, path: Path, prefix: str, output: NonBlockingOutput, log: LogConfig = LogConfig()) -> None:  # noqa: B008
        self.path = path
        self.log_settings = log
        self._prefix = prefix.encode()
        self._output = output
        self._offset = path.stat().st_size if path.exists() else 0

    def open_for_child(self) -> int:
        """Open the log file for the child's output, and return a descriptor that the caller must close."""
        return os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o640)

    def print_new_lines_and_rotate(self) -> None:
        """Print as many new complete lines as the output accepts, and rotate the file if it exceeds its size limit."""
        try:
            size = self.path.stat().st_size
        except OSError:
            return
        if size < self._offset:
            self._offset = 0
        if size > self._offset:
            self._print_new_lines()
        if size > self.log_settings.max_bytes and (self._offset >= size or size > 4 * self.log_settings.max_bytes):
            self._rotate()

    def _rotate(self) -> None:
        """Copy the file to ``.1``, after shifting the older files, and truncate it. The child keeps its descriptor."""
        for number in range(self.log_settings.keep - 1, 0, -1):
            with contextlib.suppress(FileNotFoundError):
                self._rotated_path(number).replace(self._rotated_path(number + 1))
        shutil.copyfile(self.path, self._rotated_path(1))
        os.truncate(self.path, 0)
        self._offset = 0

    def _rotated_path(self, number: int) -> Path:
        return self.path.with_name(f"{self.path.name}.{number}")

    def _print_new_lines(self) -> None:
        with self.path.open("rb") as file:
            while self._output.is_writable:
                file.seek(self._offset)
                consumed, text = _prefix_complete_lines(file.read(_CHUNK_BYTES), self._prefix)
                if not consumed:
                    return
                self._output.print(text)
                self._offset += consumed


def _prefix_complete_lines(block: bytes, prefix: bytes) -> tuple[int, bytes]:
    """Return how many bytes of ``block`` are consumed, and their complete lines with the prefix added.

    The text is at most one chunk long. An overlong line is split.
    """
    consumed, text = 0, b""
    for line in block.splitlines(keepends=True):
        if not line.endswith(b"\n"):
            break
        if len(text) + len(prefix) + len(line) > _CHUNK_BYTES:
            break
        consumed += len(line)
        text += prefix + line
    if not consumed and len(block) > _CHUNK_BYTES // 2:
        consumed = _CHUNK_BYTES // 2
        text = prefix + block[:consumed].rstrip(b"\n") + b"\n"
    return consumed, text
