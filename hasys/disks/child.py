"""Work that may hang in the kernel, in a forked process that nobody waits for.

What sits in the kernel cannot be killed: such a child is left there. It keeps nothing open that it inherited, so that a
guard that starts anew finds its ports free, and it ends when whoever asked is gone.
"""

from __future__ import annotations

import os
import select
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn, TypeAlias

MAX_FD = 1 << 20
"""Above any descriptor of the process that forks."""
MAX_LINE_BYTES = 2000
"""Bytes of one line."""

ProgressCallback: TypeAlias = Callable[[str], None]


class ForkedWorker:
    """``work`` gets a function that tells its parent a line while it goes on; what it returns is the answer."""

    def __init__(self, work: Callable[[ProgressCallback], str], clock: Callable[[], float] = time.monotonic) -> None:
        self.result: str | None = None
        """None: there is none yet, or it failed."""
        self.progress = ""
        self.ended = False
        self.started_at = self.last_output_at = clock()
        """When it began, and when it last said something."""
        self._clock = clock
        self._partial_line = b""
        self._pipe, write_end = os.pipe2(os.O_CLOEXEC)
        self._pid = os.fork()
        if self._pid == 0:
            _child_main(work, write_end)
        os.close(write_end)
        os.set_blocking(self._pipe, False)

    def poll(self) -> bool:
        """Take what it has said; True once it has ended."""
        while not self.ended:
            try:
                data = os.read(self._pipe, 65536)
            except BlockingIOError:
                return False
            if not data:
                self._reap()
            self._consume(data)
        return self.ended

    def wait(self, seconds: float) -> bool:
        """As :meth:`poll`, waiting no longer than this for its end."""
        deadline = time.monotonic() + seconds
        while not self.poll() and (remaining := deadline - time.monotonic()) > 0:
            poller = select.poll()
            poller.register(self._pipe, select.POLLIN)
            poller.poll(remaining * 1000)
        return self.ended

    def _consume(self, data: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            self.last_output_at = self._clock()
            kind, text = line[:1], line[1:].decode(errors="replace")
            if kind == b"=":
                self.result = text
            else:
                self.progress = text

    def _reap(self) -> None:
        """Its end of the pipe is closed: it is at its last instruction."""
        self.ended = True
        os.close(self._pipe)
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def run_with_timeout(seconds: float, work: Callable[[], str]) -> str | None:
    """What ``work`` returns; None when it takes longer."""
    worker = ForkedWorker(lambda _: work())
    worker.wait(seconds)
    return worker.result


def _child_main(work: Callable[[ProgressCallback], str], pipe: int) -> NoReturn:
    status = 1
    try:
        for signum in (signal.SIGTERM, signal.SIGINT):
            signal.signal(signum, signal.SIG_DFL)
        os.dup2(pipe, 3) if pipe != 3 else os.set_inheritable(3, False)
        os.closerange(4, MAX_FD)
        devnull = os.open("/dev/null", os.O_RDWR)
        for fd in (0, 1, 2):
            os.dup2(devnull, fd)
        os.close(devnull)
        _write(b"=", work(lambda line: _write(b"-", line)))
        status = 0
    finally:
        os._exit(status)


def _write(kind: bytes, line: str) -> None:
    os.write(3, kind + line.replace("\n", " ").encode(errors="replace")[:MAX_LINE_BYTES] + b"\n")
