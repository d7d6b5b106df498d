"""The agent's end of the control connection to a worker.

:mod:`hasys.directories.control_protocol` defines the messages.
"""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
from anyio.abc import SocketStream

from hasys.directories.control_protocol import MessageDecoder, ToAgent, ToWorker, encode_line
from hasys.directories.paths import control_socket_path
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.util.dataclass_json import DecodeError


def worker_command(run_dir: Path, group: str) -> tuple[str, ...]:
    """Return the command that starts a group's worker.

    The worker exits after ``Stop``, or when it stops being the primary.
    """
    return (sys.executable, "-m", "hasys.directories", "--run-dir", str(run_dir), "--group", group)


class WorkerGone(Unavailable):
    """No worker is listening, or the worker has exited. The caller should start one and reconnect."""


class WorkerConnection:
    """The connection to one worker."""

    def __init__(self, stream: SocketStream) -> None:
        self._stream = stream
        self._lock = anyio.Lock()

    async def send(self, message: ToWorker) -> None:
        """Send a message to the worker. Raises :class:`WorkerGone`."""
        try:
            async with self._lock:
                await self._stream.send(encode_line(message))
        except (anyio.BrokenResourceError, anyio.ClosedResourceError) as e:
            raise WorkerGone(msg("directory_worker.exited", "the directory worker has exited")) from e

    async def messages(self) -> AsyncIterator[ToAgent]:
        """Yield the worker's messages. Raises :class:`WorkerGone` when the connection ends."""
        decoder = MessageDecoder(ToAgent)
        while True:
            try:
                decoded = decoder.feed(await self._stream.receive())
            except (anyio.EndOfStream, anyio.BrokenResourceError, anyio.ClosedResourceError, DecodeError) as e:
                raise WorkerGone(
                    (msg("directory_worker.exited", "the directory worker has exited") + f": {e}").rstrip(": ")
                ) from e
            for message in decoded:
                yield message


@asynccontextmanager
async def connect(run_dir: Path, group: str) -> AsyncIterator[WorkerConnection]:
    """Connect to a group's worker. Raises :class:`WorkerGone` if none is listening."""
    try:
        stream = await anyio.connect_unix(control_socket_path(run_dir, group))
    except OSError as e:
        raise WorkerGone(
            msg("directory_worker.not_listening", t"no directory worker is listening for group {group}")
        ) from e
    async with stream:
        yield WorkerConnection(stream)
