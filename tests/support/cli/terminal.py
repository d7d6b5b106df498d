"""Run a command on a real 80x24 pseudo-terminal, read its output and send it keystrokes."""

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
    """A hasys command on a pseudo-terminal, used as ``with Terminal(["top"], environment, cwd) as terminal``.

    A wait ends when the expected text appears or the command exits. Otherwise only the test's timeout ends it.
    """

    def __init__(
        self, args: Sequence[str], environment: Mapping[str, str], cwd: Path, prefix: Sequence[str] = ()
    ) -> None:
        """Start the command. ``prefix`` is a wrapper command that precedes it, such as nsenter."""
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
        """Send keystrokes to the command."""
        os.write(self._master_fd, keys.encode())

    def expect(self, text: str) -> None:
        """Read until ``text`` appears after the previous match. Fail if the command exits first."""
        while text.encode() not in self.pending:
            assert self._read(), f"ended before it printed {text!r}: {self.pending.decode(errors='replace')}"
        self.pending = self.pending[self.pending.index(text.encode()) + len(text.encode()) :]

    def comes_before(self, text: str, other: str) -> bool:
        """Read until one of two texts appears, and return whether that is ``text``. It remains to be matched."""
        while text.encode() not in self.pending and other.encode() not in self.pending:
            assert self._read(), f"ended before it printed {text!r}: {self.pending.decode(errors='replace')}"
        return text.encode() in self.pending

    def read_to_end(self) -> str:
        """Wait for the command to exit and return the output that follows the last match."""
        while self._read():
            pass
        self.process.wait()
        return self.pending.decode(errors="replace")

    def _read(self) -> bool:
        try:
            chunk = os.read(self._master_fd, 65536)
        except OSError:  # EIO: the other end is closed.
            return False
        self.pending += chunk
        self.transcript += chunk
        return bool(chunk)
