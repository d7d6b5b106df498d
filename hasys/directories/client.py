"""The agent's end of its talk with a worker: see :mod:`.talk`."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
from anyio.abc import SocketStream

from hasys.directories.forms import DecodeError
from hasys.directories.talk import Lines, ToAgent, ToWorker, control_socket, encode_line
from hasys.model.errors import Unavailable


def worker_command(run_dir: Path, group: str) -> tuple[str, ...]:
    """What starts the worker of a group. It ends by itself after ``End``, or when it writes no more."""
    return (sys.executable, "-m", "hasys.directories", "--run-dir", str(run_dir), "--group", group)


class WorkerGone(Unavailable):
    """No worker listens, or it has ended: start one, connect again."""


class WorkerConnection:
    """With one worker."""

    def __init__(self, stream: SocketStream) -> None:
        self._stream = stream
        self._lock = anyio.Lock()

    async def send(self, message: ToWorker) -> None:
        """Raises :class:`WorkerGone`."""
        try:
            async with self._lock:
                await self._stream.send(encode_line(message))
        except (anyio.BrokenResourceError, anyio.ClosedResourceError) as e:
            raise WorkerGone("the worker of the directories has ended") from e

    async def heard(self) -> AsyncIterator[ToAgent]:
        """All that it says. Ends with :class:`WorkerGone`."""
        decoder = Lines(ToAgent)
        while True:
            try:
                decoded = decoder.feed(await self._stream.receive())
            except (anyio.EndOfStream, anyio.BrokenResourceError, anyio.ClosedResourceError, DecodeError) as e:
                raise WorkerGone(f"the worker of the directories has ended: {e}".rstrip(": ")) from e
            for message in decoded:
                yield message


@asynccontextmanager
async def connect(run_dir: Path, group: str) -> AsyncIterator[WorkerConnection]:
    """Raises :class:`WorkerGone` when none listens."""
    try:
        stream = await anyio.connect_unix(control_socket(run_dir, group))
    except OSError as e:
        raise WorkerGone(f"no worker listens for the directories of {group}") from e
    async with stream:
        yield WorkerConnection(stream)
