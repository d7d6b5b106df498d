"""Work that may hang, as a disk may: done in a thread of its own, one piece after the other, answered in the loop's."""

from __future__ import annotations

import json
import queue
import socket
import threading
from collections import deque
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Generic, TypeAlias, TypeVar

from hasys.files import ensure_private_directory, replace_file
from hasys.guard.loop import EventLoop
from hasys.model.errors import Refused

RequestT = TypeVar("RequestT")
ResultT = TypeVar("ResultT")
_STACK_BYTES = 256 * 1024
"""Bytes: memory is locked, and the thread needs little."""


class WorkerThread(Generic[RequestT, ResultT]):
    """``work`` returns what went wrong; what it raises ends the process."""

    def __init__(self, name: str, loop: EventLoop, work: Callable[[RequestT], ResultT]) -> None:
        self._work = work
        self._requests: queue.SimpleQueue[RequestT] = queue.SimpleQueue()
        self._results: queue.SimpleQueue[ResultT] = queue.SimpleQueue()
        self._callbacks: deque[Callable[[ResultT], None]] = deque()
        self._write_end, self._read_end = socket.socketpair()
        loop.add_reader(self._read_end.fileno(), self._deliver_result)
        size = threading.stack_size(_STACK_BYTES)
        threading.Thread(target=self._run, name=name, daemon=True).start()
        threading.stack_size(size)

    def submit(self, request: RequestT, on_done: Callable[[ResultT], None]) -> None:
        """Have it done; ``on_done`` is called from the loop."""
        self._callbacks.append(on_done)
        self._requests.put(request)

    def _run(self) -> None:
        while True:
            self._results.put(self._work(self._requests.get()))
            self._write_end.send(b"x")

    def _deliver_result(self) -> None:
        self._read_end.recv(1)
        self._callbacks.popleft()(self._results.get())


def save(path: Path, content: Mapping[str, Any]) -> None:
    """Replace the file as a whole; durable when it returns. Raises ``OSError``, ``Refused`` for a folder of others."""
    ensure_private_directory(path.parent)
    replace_file(path, json.dumps(content).encode())


FileWriter: TypeAlias = WorkerThread[Mapping[str, Any], OSError | None]
"""Of a file on a disk that may hang: answers with what went wrong."""


def start_file_writer(
    path: Path, loop: EventLoop, save: Callable[[Path, Mapping[str, Any]], None] = save
) -> FileWriter:
    """Replaces one file again and again; answers with what went wrong."""

    def work(content: Mapping[str, Any]) -> OSError | None:
        try:
            save(path, content)
        except OSError as e:
            return e
        except Refused as e:  # the folder is not ours any more
            return OSError(0, str(e))
        return None

    return WorkerThread(path.name, loop, work)
