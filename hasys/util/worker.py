"""Keep an object in a child process, so that no file or name service that it uses can hold up this process.

A thread does not suffice: it cannot be killed, it shares the memory, and some calls keep the interpreter lock. The
child is a new interpreter, because gRPC's threads do not survive a fork. It starts with the first call and then stays.
See docs/development/architecture/processes.md.
"""

import logging
import mmap
import os
import pickle
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Concatenate

import anyio

from hasys import __version__
from hasys.linux import syscalls
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.util import commands, worker_child
from hasys.util.async_commands import run_abandonable
from hasys.util.worker_child import HEADER, MAX_MEMORY_BYTES, NOTE_BYTES

STALL_SECONDS = 45.0
"""The time that a call may spend on one file or lookup. A program that it runs counts as one file."""
CALL_SECONDS = 300.0
_POLL_SECONDS = 1.0


class WorkerFailed(HasysError):
    """A call has exceeded a limit, or the child has ended. The message names what it was reading."""


class Worker[State]:
    """Calls functions in a child, one at a time. Their first argument is the object that ``create`` returns there.

    Functions, arguments and results must be picklable. After :class:`WorkerFailed`, the next call gets a new object.
    """

    def __init__(self, create: Callable[[], State]) -> None:
        self.cpu_seconds = 0.0
        """The CPU time of all calls that have returned."""
        self._create = create
        self._child: _Child | None = None
        self._lock = threading.Lock()
        self._limiter = anyio.CapacityLimiter(1)  # A call must not use up the threads that the drivers need.

    async def run[**Arguments, Result](
        self,
        function: Callable[Concatenate[State, Arguments], Result],
        *args: Arguments.args,
        **kwargs: Arguments.kwargs,
    ) -> Result:
        """Like :meth:`call`, for an event loop. A call that is cancelled continues in the child."""
        call = partial(self.call, function, *args, **kwargs)
        return await run_abandonable(call, limiter=self._limiter)

    def call[**Arguments, Result](
        self,
        function: Callable[Concatenate[State, Arguments], Result],
        *args: Arguments.args,
        **kwargs: Arguments.kwargs,
    ) -> Result:
        """Return the result of a function, or raise its exception or :class:`WorkerFailed`. This blocks."""
        with self._lock:
            if self._child is not None and self._child.has_exited():
                self._child.kill()
                self._child = None
            self._child = self._child or _Child()
            reply = self._child.exchange(pickle.dumps((self._create, function, args, kwargs)))
            result: Result
            result, error, cpu_seconds, records = pickle.loads(reply)  # noqa: S301  # It comes from our own child.
            self.cpu_seconds += cpu_seconds
        for name, level, text in records:
            logging.getLogger(name).log(level, "%s", text)
        if error is not None:
            raise error
        return result

    def close(self) -> None:
        """End the child after the current call. Another call starts a new one."""
        with self._lock:
            if self._child is not None:
                self._child.kill()
                self._child = self._child if self._child.is_hung() else None


class _Child:
    """One child process. A killed one may hang in the kernel, and keeps its place until it has exited."""

    def __init__(self) -> None:
        self._failure = ""
        with ExitStack() as own, ExitStack() as passed:
            try:
                self._socket, theirs = socket.socketpair()
                own.enter_context(self._socket)
                page = passed.enter_context(open(syscalls.memfd_create("hasys-worker"), "r+b"))
                page.truncate(NOTE_BYTES)
                self._note = own.enter_context(mmap.mmap(page.fileno(), NOTE_BYTES))
                descriptors = passed.enter_context(theirs).fileno(), page.fileno()
                self._process = subprocess.Popen(  # noqa: TID251  # It has no timeout, and takes many requests.
                    (sys.executable, "-P", "-m", worker_child.__name__, __version__, *map(str, descriptors)),
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    pass_fds=descriptors,
                    env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
                )
            except OSError as error:
                raise WorkerFailed(
                    msg("worker.not_started", "cannot start a child process: {cause}", cause=error.strerror)
                ) from None
            own.enter_context(self._process.stdin or ExitStack())
            self._resources = own.pop_all()

    def has_exited(self) -> bool:
        return self._process.poll() is not None

    def is_hung(self) -> bool:
        """Return whether the child still exists shortly after it was killed."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(commands.KILL_TIMEOUT_SECONDS)
        return not self.has_exited()

    def kill(self) -> None:
        self._process.kill()
        self._resources.close()
        self._failure = self._failure or msg("worker.closed", "the previous child process has not exited")

    def exchange(self, request: bytes) -> bytearray:
        if not self._failure:
            try:
                return self._exchange(request)
            except WorkerFailed as error:
                self._failure = str(error)
            self.kill()
            self.is_hung()
        raise WorkerFailed(self._failure)

    def _exchange(self, request: bytes) -> bytearray:
        reply = bytearray()
        with suppress(OSError):  # A child that has ended is noticed below.
            self._socket.settimeout(STALL_SECONDS)
            self._socket.sendall(HEADER.pack(len(request)) + request)
        self._socket.settimeout(_POLL_SECONDS)
        note, stalled, total = self._note[:], 0.0, 0.0
        while len(reply) < HEADER.size or len(reply) < HEADER.size + HEADER.unpack_from(reply)[0]:
            started = time.monotonic()
            try:
                if not (data := self._socket.recv(1 << 20)):
                    raise self._explain_exit()
                reply += data
            except ConnectionError:
                raise self._explain_exit() from None
            except TimeoutError:
                waited = min(time.monotonic() - started, 2 * _POLL_SECONDS)  # A freeze of this machine does not count.
                previous, note = note, self._note[:]
                stalled, total = stalled + waited if note == previous else 0.0, total + waited
                if stalled >= STALL_SECONDS or total >= CALL_SECONDS:
                    raise WorkerFailed(
                        msg("worker.timeout", "reading {subject} takes too long", subject=self._subject())
                    ) from None
        return reply[HEADER.size :]

    def _explain_exit(self) -> WorkerFailed:
        self.is_hung()
        status, subject = self._process.returncode, self._subject()
        if status == worker_child.OTHER_VERSION:
            return WorkerFailed(
                msg("worker.upgraded", "hasys was upgraded; run 'hasys node restart-process NODE agent'")
            )
        if status == worker_child.OUT_OF_MEMORY:
            return WorkerFailed(
                msg(
                    "worker.memory",
                    "reading {subject} needs more than {limit} MiB of memory",
                    subject=subject,
                    limit=MAX_MEMORY_BYTES >> 20,
                )
            )
        return WorkerFailed(msg("worker.ended", t"reading {subject} ended with the status {status}"))

    def _subject(self) -> str:
        kind, name = worker_child.read_note(self._note[:])
        if kind == worker_child.ACCOUNT:
            return msg("worker.user_database", t"{name} from the user database (see /etc/nsswitch.conf)")
        if kind == worker_child.HOST:
            return msg("worker.host", t"the address of {name} (see /etc/resolv.conf)")
        return name or sys.executable
