"""Run work that may hang in the kernel in a forked process that the parent does not wait for.

A process that hangs in the kernel cannot be killed, so it is left there. The child closes every inherited descriptor,
so that a restarted guard finds its ports free, and it exits when its parent is gone.
"""

import os
import select
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

from hasys.linux.syscalls import close_from

MAX_LINE_BYTES = 2000
"""The maximum length of a line that the child sends."""

type ProgressCallback = Callable[[str], None]


class ForkedWorker:
    """Runs ``work`` in a forked process.

    ``work`` receives a function that sends a line of progress to the parent, and its return value is the result.
    """

    def __init__(self, work: Callable[[ProgressCallback], str], clock: Callable[[], float] = time.monotonic) -> None:
        self.result: str | None = None
        """The result, or None if the work has not finished or has failed."""
        self.progress = ""
        self.ended = False
        self.started_at = self.last_output_at = clock()
        """When the worker started, and when it last sent a line."""
        self._clock = clock
        self._partial_line = b""
        self._pipe, write_end = os.pipe2(os.O_CLOEXEC)
        self._pid = os.fork()
        if self._pid == 0:
            _child_main(work, write_end)
        os.close(write_end)
        os.set_blocking(self._pipe, False)

    def poll(self) -> bool:
        """Read the available output without blocking. Return True once the process has ended."""
        while not self.ended:
            try:
                data = os.read(self._pipe, 65536)
            except BlockingIOError:
                return False
            if not data:
                self._reap()
            self._parse_output(data)
        return self.ended

    def wait(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for the process to end, reading its output. Return True if it has ended."""
        deadline = time.monotonic() + seconds
        while not self.poll() and (remaining := deadline - time.monotonic()) > 0:
            poller = select.poll()
            poller.register(self._pipe, select.POLLIN)
            poller.poll(remaining * 1000)
        return self.ended

    def _parse_output(self, data: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            self.last_output_at = self._clock()
            kind, text = line[:1], line[1:].decode(errors="replace")
            if kind == b"=":
                self.result = text
            else:
                self.progress = text

    def _reap(self) -> None:
        """Reap the process. It has closed its end of the pipe, so it is about to exit."""
        self.ended = True
        os.close(self._pipe)
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def run_with_timeout(seconds: float, work: Callable[[], str]) -> str | None:
    """Run ``work`` in a forked process and return its result, or None if it takes longer than ``seconds``."""
    worker = ForkedWorker(lambda _: work())
    worker.wait(seconds)
    return worker.result


def _child_main(work: Callable[[ProgressCallback], str], pipe: int) -> NoReturn:
    status = 1
    try:
        for signum in (signal.SIGTERM, signal.SIGINT):
            signal.signal(signum, signal.SIG_DFL)
        os.dup2(pipe, 3) if pipe != 3 else os.set_inheritable(3, False)
        close_from(4)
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
