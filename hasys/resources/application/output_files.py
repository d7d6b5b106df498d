"""Capture the output of programs in files of bounded size.

A program writes to a named pipe that it also holds open for reading. It therefore survives the agent's exit, and the
kernel bounds a flood of output. The agent drains the pipes at a limited rate into files, and keeps only the end of each
file. A program that writes faster blocks, as with any log service. While no agent is running, a pipe buffers
``PIPE_BYTES`` and then blocks the writer.
"""

import contextlib
import fcntl
import os
import shutil
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.linux import selinux
from hasys.model.log_format import redact_log
from hasys.model.output_decoding import decode_output
from hasys.util.files import open_regular

REPLICA_GROUP_PREFIX = ".copies."
"""A prefix for the group name in a replica's paths, so that a cleanup of the group leaves its records alone."""
RETAINED_BYTES = 64 * 1024
"""The amount of output that is kept when a file is truncated."""
TRUNCATE_AT_BYTES = 4 * RETAINED_BYTES
"""The file size above which a file is truncated."""
TAIL_BYTES = 4 * 1024
"""The amount of output that a status includes."""
PIPE_BYTES = 1024 * 1024
"""The pipe capacity, which is how much a program can write between two reads without blocking."""
DRAIN_INTERVAL_SECONDS = 0.1
"""The interval between reads from a pipe that is never empty."""


class OutputFiles:
    """The size-limited files that capture the output of the programs on one node."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._pipes: dict[Path, _OutputPipe] = {}
        self._tasks: TaskGroup | None = None

    def ensure_file(self, group: str, name: str) -> Path:
        """Return the path of a resource's output file, after making sure that its pipe exists and is being drained."""
        file = self.directory / group / f"{name}.log"
        self._ensure_pipe(file)
        return file

    def drain_pipe_to_file(self, file: Path) -> None:
        """Move pending output from the pipe to ``file`` now."""
        if file in self._pipes:
            self._pipes[file].drain()

    def received_bytes(self, file: Path) -> int:
        """Return how much output has been drained for ``file``, including the part that was not retained."""
        return self._pipes[file].received_bytes if file in self._pipes else 0

    def remove(self, file: Path) -> None:
        """Remove the output file and the pipe of one program."""
        if file in self._pipes:
            self._pipes.pop(file).close()
        for path in (file, pipe_path(file)):
            path.unlink(missing_ok=True)

    def remove_group_files(self, group: str) -> None:
        """Remove the output files and pipes of a group."""
        directory = self.directory / group
        if directory.is_dir():
            for file in [path for path in self._pipes if path.parent == directory]:
                self._pipes.pop(file).close()
            shutil.rmtree(directory, ignore_errors=True)

    async def run(self) -> None:
        """Drain the pipes until cancelled, including those of programs that an earlier agent started."""
        async with anyio.create_task_group() as self._tasks:
            for pipe in tuple(self._pipes.values()):
                self._tasks.start_soon(pipe.drain_until_closed)
            for path in self.directory.glob("*/*.pipe"):
                self._ensure_pipe(path.with_suffix(".log"))
            await anyio.sleep_forever()

    def _ensure_pipe(self, file: Path) -> None:
        """Open the pipe for ``file``, recreating it if it was removed."""
        existing = self._pipes.get(file)
        if existing is not None:
            if existing.is_still_at_path():
                return
            existing.close()
        self._pipes[file] = pipe = _OutputPipe(file)
        if self._tasks is not None:
            self._tasks.start_soon(pipe.drain_until_closed)


class _OutputPipe:
    """The named pipe that feeds one output file."""

    def __init__(self, file: Path) -> None:
        """Create and open the pipe. Raise ``OSError`` on failure."""
        self._file = file
        self._path = pipe_path(file)
        self._scope: anyio.CancelScope | None = None
        self._closed = False
        self.received_bytes = 0
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with contextlib.suppress(FileExistsError):
            os.mkfifo(self._path, 0o600)
        selinux.set_type(self._path, "hasys_output_t")  # The policy module lets confined programs write to it.
        self._fd = os.open(self._path, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        with contextlib.suppress(OSError):  # If not permitted, keep the default size.
            fcntl.fcntl(self._fd, fcntl.F_SETPIPE_SZ, PIPE_BYTES)

    def is_still_at_path(self) -> bool:
        """Return whether a program that opens the path would get this pipe."""
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(self._fd))
        except OSError:
            return False

    async def drain_until_closed(self) -> None:
        """Drain the pipe until it is closed."""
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
        """Read at most one pipe's capacity, and append the end of that data to the file."""
        try:
            data = os.read(self._fd, PIPE_BYTES)
            self.received_bytes += len(data)
            with self._file.open("ab") as f:
                f.write(data[-RETAINED_BYTES:])
                size = f.tell()
            if size > TRUNCATE_AT_BYTES:
                _truncate_keeping_tail(self._file)
        except OSError:
            return  # No data or no disk space. Neither is the program's fault.

    def close(self) -> None:
        """Stop reading. The descriptor is closed only when no task waits on it, because its number may be reused."""
        self._closed = True
        if self._scope is None:
            os.close(self._fd)
        else:
            self._scope.cancel()


def pipe_path(file: Path) -> Path:
    """Return the path of the pipe that feeds an output file."""
    return file.with_suffix(".pipe")


def file_size(path: Path) -> int:
    """Return the size of the file in bytes, or 0 if it does not exist."""
    try:
        return path.stat().st_size
    except OSError:
        return 0


def tail(path: Path, offset: int = 0, limit: int = TAIL_BYTES) -> str:
    """Return at most the last ``limit`` bytes of the file as text, or "" if the file does not exist.

    Data before ``offset`` is left out, unless the file has since been truncated to less than that.
    """
    try:
        with open_regular(path) as f:
            end = f.seek(0, os.SEEK_END)
            f.seek(max(offset if offset <= end else 0, end - limit))
            data = f.read(limit)
    except OSError:
        return ""
    text = decode_output(data).replace("\ufffd", "").replace("\0", "")
    return text.encode()[-limit:].decode("utf-8", "ignore")


def redacted_tail(path: Path, offset: int = 0) -> str:
    """Return :func:`tail` without secrets. More is read, because the cut could separate a secret from its name."""
    return redact_log(tail(path, offset, 2 * TAIL_BYTES)).encode()[-TAIL_BYTES:].decode("utf-8", "ignore")


def _truncate_keeping_tail(path: Path) -> None:
    """Discard all but the end of the file, starting at a line boundary."""
    with path.open("r+b") as f:
        f.seek(-RETAINED_BYTES, os.SEEK_END)
        data = f.read(RETAINED_BYTES)
        f.seek(0)
        f.truncate()
        f.write(data[data.find(b"\n") + 1 :])
