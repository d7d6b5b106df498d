"""The file operations that the journal needs, in one class so that a simulated disk can replace the real one.

Each operation documents what it guarantees after a power failure, and the journal relies on nothing else.
"""

import errno
import os
from functools import partial
from pathlib import Path

from hasys.portable import files as portable_files
from hasys.util.disk_reserve import Borrower
from hasys.util.files import sync_directory

LOCK_FILE = "lock"
MIN_FREE_BYTES = 256 * 1024
"""Free space that a member needs before it promises to persist anything."""
_RESERVED_FOR_OTHERS_BYTES = 4 << 20
"""The part of the disk reserve that the log leaves to the guard and the agent, whose records keep a service running."""


class LogDirectory:
    """The directory that holds a member's log. Errors are :class:`OSError`.

    Files are addressed by plain names and stay open between writes. Only one thread may use the object at a time.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._fds: dict[str, int] = {}
        self._reserve = Borrower(path / LOCK_FILE, keep=_RESERVED_FOR_OTHERS_BYTES)
        portable_files.make_private_directory(path)
        portable_files.restrict_directory(path)

    def read(self, name: str) -> bytes | None:
        """Return the whole file, or None if it does not exist."""
        try:
            return (self.path / name).read_bytes()
        except FileNotFoundError:
            return None

    def create(self, name: str, data: bytes) -> None:
        """Create or truncate a file and write ``data``. Nothing is durable before :meth:`sync`."""
        self._close_file(name)
        flags = os.O_CREAT | os.O_TRUNC | os.O_WRONLY
        fd = self._fds[name] = self._reserve.run(partial(portable_files.open_file, self.path / name, flags, 0o600))
        self._write_all(fd, data)

    def append(self, name: str, data: bytes) -> None:
        """Append to a file. After a power failure before :meth:`sync`, any part of the data, or garbage, may be
        there.
        """
        fd = self._fds.get(name)
        if fd is None:
            fd = self._fds[name] = portable_files.open_file(self.path / name, os.O_WRONLY | os.O_APPEND)
        self._write_all(fd, data)

    def overwrite(self, name: str, offset: int, data: bytes) -> None:
        """Overwrite part of an existing file, within one sector.

        A power failure before :meth:`sync` leaves the old bytes, the new bytes or garbage in that range, and does not
        affect the rest of the file.
        """
        fd = self._fds.get(name)
        if fd is None:
            fd = self._fds[name] = portable_files.open_file(self.path / name, os.O_WRONLY)
        if portable_files.write_at(fd, data, offset) != len(data):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def sync(self, name: str) -> None:
        """Make the contents of the file durable."""
        portable_files.sync_data(self._fds[name])

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically. Until :meth:`sync_directory`, either name may exist after a power failure."""
        self._close_file(new)
        self._reserve.run(partial(portable_files.replace, self.path / old, self.path / new))
        if old in self._fds:
            self._fds[new] = self._fds.pop(old)

    def sync_directory(self) -> None:
        """Make all renames and new file names durable."""
        sync_directory(self.path)
        self._reserve.repay()  # A file that was replaced has freed its space.

    def try_lock(self) -> bool:
        """Lock the directory for this process until :meth:`close`. Return False if another process holds the lock."""
        fd = portable_files.open_file(self.path / LOCK_FILE, os.O_CREAT | os.O_RDWR, 0o600)
        try:
            portable_files.lock(fd)
        except BlockingIOError:
            os.close(fd)
            return False
        self._fds[LOCK_FILE] = fd
        return True

    def check_writable(self) -> None:
        """Write a test file, so that a full or broken disk is detected at startup. Raises :class:`OSError`."""
        self._reserve.run(self._write_test_file, MIN_FREE_BYTES)

    def _write_test_file(self) -> None:
        path = self.path / "probe"
        try:
            with path.open("wb") as file:
                file.write(bytes(MIN_FREE_BYTES))
                file.flush()
                portable_files.sync_data(file.fileno())
        finally:
            path.unlink(missing_ok=True)

    def close(self) -> None:
        for name in list(self._fds):
            self._close_file(name)

    def _write_all(self, fd: int, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[self._reserve.run(partial(os.write, fd, view), len(view)) :]

    def _close_file(self, name: str) -> None:
        fd = self._fds.pop(name, None)
        if fd is not None:
            os.close(fd)


def replace_atomically(directory: LogDirectory, name: str, data: bytes) -> None:
    """Replace a file with ``data``, so that a crash leaves either the old or the new contents."""
    temporary = name + ".new"
    directory.create(temporary, data)
    directory.sync(temporary)
    directory.rename(temporary, name)
    directory.sync_directory()
