"""A real terminal of 80x24 around a command: what it prints, and keys that are typed into it."""

from __future__ import annotations

import fcntl
import os
import pty
import struct
import subprocess
import sys
import termios
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self


class Terminal:
    """``with Terminal(["top"], environment) as terminal``. A wait ends with the words or with the command; the test's
    own time limit ends it otherwise."""

    def __init__(
        self, args: Sequence[str], environment: Mapping[str, str], cwd: Path, prefix: Sequence[str] = ()
    ) -> None:
        """``prefix``: what stands before the command, as of nsenter."""
        self._master_fd, slave_fd = pty.openpty()
        fcntl.ioctl(slave_fd, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
        self.process = subprocess.Popen(
            [*prefix, sys.executable, "-m", "hasys", *args], stdin=slave_fd, stdout=slave_fd, stderr=slave_fd, cwd=cwd,
            env={**os.environ, "TERM": "xterm-256color", **environment}, start_new_session=True,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )  # fmt: skip
        os.close(slave_fd)
        self.pending, self.transcript = b"", b""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._master_fd)

    def press(self, keys: str) -> None:
        """Type."""
        os.write(self._master_fd, keys.encode())

    def expect(self, text: str) -> None:
        """Read until these words were printed since the last call; an end before that is a failure."""
        while text.encode() not in self.pending:
            assert self._read(), f"ended before it printed {text!r}: {self.pending.decode(errors='replace')}"
        self.pending = self.pending[self.pending.index(text.encode()) + len(text.encode()) :]

    def read_to_end(self) -> str:
        """Everything until the end of the command."""
        while self._read():
            pass
        self.process.wait()
        return self.pending.decode(errors="replace")

    def _read(self) -> bool:
        try:
            chunk = os.read(self._master_fd, 65536)
        except OSError:  # EIO: the other end is closed
            return False
        self.pending += chunk
        self.transcript += chunk
        return bool(chunk)
