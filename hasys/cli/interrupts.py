"""Let a multi-step command survive the loss of its terminal, so that it finishes or undoes its work.

A lost SSH connection makes writes fail. It also sends SIGHUP, but only if the session has a terminal. Kills and power
losses are the subject of :mod:`hasys.workflows.tracking`.
"""

import errno
import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from typing import Any, Literal, TextIO, cast

from hasys.util import grpc_event_loop


@contextmanager
def multi_step(*, on_hangup: Literal["finish", "interrupt"]) -> Iterator[None]:
    """Decorate a command so that it ignores lost output, and treats SIGTERM like Ctrl-C.

    Choose ``interrupt`` only if the service runs after Ctrl-C at every step. SIGHUP then acts like Ctrl-C too.
    """
    received: list[int] = []

    def interrupt(number: int, frame: object) -> None:
        received.append(number)
        if len(received) == 1:  # The kernel, the shell and systemd may each send a signal.
            grpc_event_loop.interrupt()

    handlers = {"SIGTERM": interrupt, "SIGHUP": interrupt if on_hangup == "interrupt" else signal.SIG_IGN}
    try:
        with ExitStack() as stack:
            stack.enter_context(redirect_stdout(cast(TextIO, _OptionalOutput(sys.stdout))))
            stack.enter_context(redirect_stderr(cast(TextIO, _OptionalOutput(sys.stderr))))
            for number in signal.Signals if threading.current_thread() is threading.main_thread() else ():
                if number.name in handlers and signal.getsignal(number) == signal.SIG_DFL:  # This respects nohup.
                    signal.signal(number, handlers[number.name])
                    stack.callback(signal.signal, number, signal.SIG_DFL)
            yield
    except KeyboardInterrupt:
        if received:  # The parent must see which signal ended the process.
            signal.raise_signal(received[0])
        raise


class _OptionalOutput:
    """A text stream that discards its output once nobody can read it."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        with self._discarding_if_lost():
            self._stream.write(text)
        return len(text)

    def flush(self) -> None:
        with self._discarding_if_lost():
            self._stream.flush()

    @contextmanager
    def _discarding_if_lost(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno not in (errno.EIO, errno.EPIPE, errno.ECONNRESET):
                raise
            # Child processes write to the descriptor too, and so does Python when it exits.
            with suppress(OSError), open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), self._stream.fileno())
