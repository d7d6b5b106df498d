"""The few file operations that the journal needs, so that a simulated disk can stand in for the real one.

Each operation says what it promises after a power cut; the journal relies on nothing else.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
from pathlib import Path

from hasys.files import sync_directory

LOCK_FILE = "lock"
MIN_FREE_BYTES = 256 * 1024
"""Bytes that must be free before a member promises to keep anything."""


class LogDirectory:
    """Files with plain names; errors are :class:`OSError`. Appends to an open file; used by one thread at a time."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fds: dict[str, int] = {}
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        if path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
            path.chmod(0o700)

    def read(self, name: str) -> bytes | None:
        """The whole file, or None when there is none."""
        try:
            return (self._path / name).read_bytes()
        except FileNotFoundError:
            return None

    def create(self, name: str, data: bytes) -> None:
        """Write a new file, or the same name anew. Nothing is promised before :meth:`sync`."""
        self._close_file(name)
        fd = os.open(self._path / name, os.O_CREAT | os.O_TRUNC | os.O_WRONLY | os.O_CLOEXEC, 0o600)
        self._fds[name] = fd
        _write_all(fd, data)

    def append(self, name: str, data: bytes) -> None:
        """Write at the end. After a power cut any part of it, or garbage in its place, may be there."""
        fd = self._fds.get(name)
        if fd is None:
            fd = self._fds[name] = os.open(self._path / name, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        _write_all(fd, data)

    def overwrite(self, name: str, offset: int, data: bytes) -> None:
        """Write over a part of the file that exists, inside one sector. Before :meth:`sync` a power cut leaves the old
        bytes, the new ones, or garbage there, and everything else alone."""
        fd = self._fds.get(name)
        if fd is None:
            fd = self._fds[name] = os.open(self._path / name, os.O_WRONLY | os.O_CLOEXEC)
        if os.pwrite(fd, data, offset) != len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def sync(self, name: str) -> None:
        """Return when the content of the file survives a power cut."""
        os.fdatasync(self._fds[name])

    def rename(self, old: str, new: str) -> None:
        """Atomic; which of the two names exists after a power cut is open until :meth:`sync_directory`."""
        os.replace(self._path / old, self._path / new)
        self._close_file(new)
        if old in self._fds:
            self._fds[new] = self._fds.pop(old)

    def remove(self, name: str) -> None:
        """For good when this returns."""
        self._close_file(name)
        (self._path / name).unlink()
        self.sync_directory()

    def sync_directory(self) -> None:
        """Return when every rename and new name survives a power cut."""
        sync_directory(self._path)

    def try_lock(self) -> bool:
        """Claim the folder for this process, until :meth:`close`. False: another process has it."""
        fd = os.open(self._path / LOCK_FILE, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            return False
        self._fds[LOCK_FILE] = fd
        return True

    def check_writable(self) -> None:
        """Is there room, and can it be written? Raises :class:`OSError`: a full disk is known before it is needed."""
        path = self._path / "probe"
        try:
            with path.open("wb") as file:
                file.write(bytes(MIN_FREE_BYTES))
                file.flush()
                os.fdatasync(file.fileno())
        finally:
            path.unlink(missing_ok=True)

    def close(self) -> None:
        for name in list(self._fds):
            self._close_file(name)

    def _close_file(self, name: str) -> None:
        fd = self._fds.pop(name, None)
        if fd is not None:
            os.close(fd)


def replace_atomically(directory: LogDirectory, name: str, data: bytes) -> None:
    """Put ``data`` in the place of a file, so that a crash leaves the old content or the new one, never a mixture."""
    temporary = name + ".new"
    directory.create(temporary, data)
    directory.sync(temporary)
    directory.rename(temporary, name)
    directory.sync_directory()


def _write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]
