"""Run work that may hang, such as disk I/O, sequentially in its own thread, with results delivered in the loop."""

import errno
import json
import queue
import socket
import threading
from collections import deque
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from hasys.config.state import records
from hasys.guard.event_loop import EventLoop
from hasys.model.errors import Refused
from hasys.util.files import ensure_private_directory

_EUCLEAN = 117
"""A corrupt file system. Commands import this module on Windows too, where :mod:`errno` lacks the name."""
DISK_FAILURE_ERRNOS = frozenset((errno.EIO, errno.EROFS, errno.ENODEV, errno.ENXIO, _EUCLEAN))
_STACK_BYTES = 256 * 1024
"""The stack size of the thread. It is small because memory is locked and the thread needs little."""


class WorkerThread[RequestT, ResultT]:
    """Runs ``work`` for each request. If ``work`` raises an exception, ``error_result`` turns it into the result."""

    def __init__(
        self,
        name: str,
        loop: EventLoop,
        work: Callable[[RequestT], ResultT],
        error_result: Callable[[Exception], ResultT],
    ) -> None:
        self._work, self._loop = work, loop
        self._error_result = error_result
        self._requests: queue.SimpleQueue[tuple[RequestT] | None] = queue.SimpleQueue()
        self._results: queue.SimpleQueue[ResultT] = queue.SimpleQueue()
        self._callbacks: deque[Callable[[ResultT], None]] = deque()
        self._write_end, self._read_end = socket.socketpair()
        loop.add_reader(self._read_end.fileno(), self._deliver_result)
        size = threading.stack_size(_STACK_BYTES)
        threading.Thread(target=self._run, name=name, daemon=True).start()
        threading.stack_size(size)

    def submit(self, request: RequestT, on_done: Callable[[ResultT], None]) -> None:
        """Queue a request. The event loop calls ``on_done`` with the result."""
        self._callbacks.append(on_done)
        self._requests.put((request,))

    def close(self) -> None:
        """End the thread after the queued requests, whose results are discarded. It then closes ``work``, if it can."""
        self._loop.remove(self._read_end.fileno())
        self._requests.put(None)

    def _run(self) -> None:
        for (request,) in iter(self._requests.get, None):
            try:
                result = self._work(request)
            except Exception as e:  # If the thread ended, no later request would be answered.
                result = self._error_result(e)
            self._results.put(result)
            self._write_end.send(b"x")
        self._write_end.close()
        self._read_end.close()
        getattr(self._work, "close", lambda: None)()

    def _deliver_result(self) -> None:
        self._read_end.recv(1)
        self._callbacks.popleft()(self._results.get())


class WriteRejected(OSError):
    """The disk has failed, and the file certainly has its old content."""


def save(path: Path, content: Mapping[str, Any]) -> None:
    """Replace the record atomically and durably.

    Raise ``OSError``, or ``Refused`` if other users control its directory.
    """
    data, may_be_replaced = json.dumps(content).encode(), False

    def on_staged() -> None:
        nonlocal may_be_replaced
        may_be_replaced = True

    try:
        ensure_private_directory(path.parent)
        records.write(path, data, on_staged=on_staged)
    except OSError as e:
        if e.errno in DISK_FAILURE_ERRNOS and not may_be_replaced:
            raise WriteRejected(e.errno, e.strerror) from e
        raise


FileWriter = WorkerThread[Mapping[str, Any], OSError | None]
"""A worker that writes a file on a disk that may hang. Its result is the error, or None on success."""


def start_file_writer(
    path: Path, loop: EventLoop, save: Callable[[Path, Mapping[str, Any]], None] = save
) -> FileWriter:
    """Start a worker that replaces one file with each submitted content."""

    def work(content: Mapping[str, Any]) -> OSError | None:
        try:
            save(path, content)
        except OSError as e:
            return e
        except Refused as e:  # the directory is no longer private
            return OSError(0, str(e))
        return None

    return WorkerThread(path.name, loop, work, lambda error: OSError(0, repr(error)))
