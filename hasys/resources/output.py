"""What programs print, kept with a bound.

A program writes into a named pipe that it holds open for reading too: so it outlives the agent, and a flood is bounded
by the kernel. The agent empties the pipes into files, whose ends it keeps, at a bounded rate; who prints faster waits,
as with any log service. While the agent is away the pipe takes ``PIPE_BYTES`` bytes, after which printing waits for it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

RETAINED_BYTES = 64 * 1024
"""Bytes kept of each program's output when the file is cut."""
TRUNCATE_AT_BYTES = 4 * RETAINED_BYTES
"""Bytes at which it is cut."""
TAIL_BYTES = 4 * 1024
"""Bytes that a status carries."""
PIPE_BYTES = 1024 * 1024
"""Bytes that a program may print while nobody reads, and between two looks of the agent."""
DRAIN_INTERVAL_SECONDS = 0.1
"""Seconds between two looks at a pipe that is never empty."""


class OutputFiles:
    """The output files of one node."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._pipes: dict[Path, _OutputPipe] = {}
        self._tasks: TaskGroup | None = None

    def ensure_file(self, group: str, name: str) -> Path:
        """Where the end of what a resource prints is found; its pipe is there and emptied from now on."""
        file = self.directory / group / f"{name}.log"
        self._ensure_pipe(file)
        return file

    def drain(self, file: Path) -> None:
        """Take over now what was printed so far."""
        if file in self._pipes:
            self._pipes[file].drain()

    def remove(self, file: Path) -> None:
        """Remove what one program printed."""
        if file in self._pipes:
            self._pipes.pop(file).close()
        for path in (file, pipe_path(file)):
            path.unlink(missing_ok=True)

    def remove_group(self, group: str) -> None:
        """Remove what the programs of a group printed."""
        directory = self.directory / group
        if directory.is_dir():
            for file in [path for path in self._pipes if path.parent == directory]:
                self._pipes.pop(file).close()
            shutil.rmtree(directory, ignore_errors=True)

    async def run(self) -> None:
        """Empty the pipes until cancelled, those of programs that an earlier agent started too."""
        async with anyio.create_task_group() as self._tasks:
            for pipe in tuple(self._pipes.values()):
                self._tasks.start_soon(pipe.follow)
            for path in self.directory.glob("*/*.pipe"):
                self._ensure_pipe(path.with_suffix(".log"))
            await anyio.sleep_forever()

    def _ensure_pipe(self, file: Path) -> None:
        """Have the pipe open; made anew when somebody removed it."""
        existing = self._pipes.get(file)
        if existing is not None:
            if existing.is_current():
                return
            existing.close()
        self._pipes[file] = pipe = _OutputPipe(file)
        if self._tasks is not None:
            self._tasks.start_soon(pipe.follow)


class _OutputPipe:
    """One program's way to its file."""

    def __init__(self, file: Path) -> None:
        """Raises ``OSError``."""
        self._file = file
        self._path = pipe_path(file)
        self._scope: anyio.CancelScope | None = None
        self._closed = False
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with contextlib.suppress(FileExistsError):
            os.mkfifo(self._path, 0o600)
        self._fd = os.open(self._path, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        with contextlib.suppress(OSError):  # not permitted: it keeps the kernel's usual size
            fcntl.fcntl(self._fd, fcntl.F_SETPIPE_SZ, PIPE_BYTES)

    def is_current(self) -> bool:
        """Whether a program that opens the path would get this pipe."""
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(self._fd))
        except OSError:
            return False

    async def follow(self) -> None:
        """Empty it until closed."""
        if self._closed:
            return
        try:
            with anyio.CancelScope() as self._scope:
                while True:
                    await anyio.wait_readable(self._fd)
                    self.drain()
                    await anyio.sleep(DRAIN_INTERVAL_SECONDS)
        finally:
            os.close(self._fd)

    def drain(self) -> None:
        """One look: at most as much as the pipe holds, of which the end is kept."""
        try:
            data = os.read(self._fd, PIPE_BYTES)
            with self._file.open("ab") as f:
                f.write(data[-RETAINED_BYTES:])
                size = f.tell()
            if size > TRUNCATE_AT_BYTES:
                _truncate(self._file)
        except OSError:
            return  # nothing there, or no place for it: neither is the program's fault

    def close(self) -> None:
        """Stop reading. The descriptor is closed when nobody waits for it any more: its number may come again."""
        self._closed = True
        if self._scope is None:
            os.close(self._fd)
        else:
            self._scope.cancel()


def pipe_path(file: Path) -> Path:
    """The pipe that leads to an output file."""
    return file.with_suffix(".pipe")


def file_size(path: Path) -> int:
    """Bytes in the file now; 0 when there is none."""
    try:
        return path.stat().st_size
    except OSError:
        return 0


def tail(path: Path, offset: int = 0) -> str:
    """The end of the file as text of at most :data:`TAIL_BYTES` bytes; empty when there is none. ``offset``: only what came
    after so many bytes, unless the file was cut meanwhile."""
    try:
        with path.open("rb") as f:
            end = f.seek(0, os.SEEK_END)
            f.seek(max(offset if offset <= end else 0, end - TAIL_BYTES))
            data = f.read(TAIL_BYTES)
    except OSError:
        return ""
    text = data.decode("utf-8", "ignore").replace("\0", "")
    return text.encode()[-TAIL_BYTES:].decode("utf-8", "ignore")


def last_line(path: Path) -> str:
    """The last line that says something, at most 200 characters."""
    lines = [line.strip() for line in tail(path).splitlines()]
    return next((line for line in reversed(lines) if line), "")[:200]


def _truncate(path: Path) -> None:
    """Keep the end, from the beginning of a line."""
    with path.open("r+b") as f:
        f.seek(-RETAINED_BYTES, os.SEEK_END)
        data = f.read(RETAINED_BYTES)
        f.seek(0)
        f.truncate()
        f.write(data[data.find(b"\n") + 1 :])
