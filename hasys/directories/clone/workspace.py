"""The directory that holds the index and the markers of one clone, from locking it to making the clone durable."""

import fcntl
import os
from collections.abc import Sequence
from contextlib import suppress
from hashlib import file_digest
from pathlib import Path

from hasys.directories.clone import location
from hasys.directories.clone.file_copy import supports_reflinks
from hasys.directories.clone.index import CloneIndex
from hasys.directories.clone.location import COMPLETE, DIRECTORY_FLAGS, WANTED, run_uncovered
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.removal import remove_tree
from hasys.directories.paths import BACKUP_WORKSPACE, DRILL_CLONE, DRILL_WORKSPACE, METADATA_DIR
from hasys.directories.storage.incarnation import birth_time
from hasys.util.files import path_exists, read_or_empty

FORMAT = 1
"""A clone with another format is rebuilt."""


class Workspace:
    """A clone that this process has locked until it exits. The descriptors keep no mount of hasys busy."""

    def __init__(self, path: str, exclude: Sequence[str], *, is_backup: bool, home: str = "") -> None:
        """Open the clone of a replicated directory, and empty it unless it can be trusted. Raises ``OSError``."""
        self.path, self.exclude, self._is_backup = path, exclude, is_backup
        name, files = (BACKUP_WORKSPACE, location.BACKUP_SUBDIR) if is_backup else (DRILL_WORKSPACE, DRILL_CLONE)
        self.source = run_uncovered(path, lambda: os.open(path, DIRECTORY_FLAGS))
        self.home_path, self.home = home or path, self.source
        """The directory in whose metadata directory the clone lies."""
        if home:
            location.remove_backup_clone(self.source, force=False)
            os.makedirs(f"{home}/{METADATA_DIR}", 0o700, exist_ok=True)
            self.home = os.open(home, DIRECTORY_FLAGS)
        self._fd = self._lock(name)
        self._wanted = os.open(WANTED, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600, dir_fd=self._fd)
        self.has_reflinks = not home and supports_reflinks(self._wanted)
        self._marker = Path(f"/proc/self/fd/{self._fd}", COMPLETE)
        # The inode numbers in the index mean nothing in a copy of the disk's files.
        identities = [(os.fstat(fd).st_ino, birth_time(fd, "")) for fd in (self._fd, self.source)]
        self._signature = ascii((FORMAT, identities, sorted(exclude))).encode()
        index = self._index_file = self._marker.with_name("index")
        is_intact = path_exists(index) and os.access(files, os.F_OK, dir_fd=self.home)
        self.is_new = not (is_intact and self._is_marked_complete())
        location.invalidate(self._fd)
        if self.is_new:
            index.unlink(missing_ok=True)
            for tree in (files, f"{name}/aside"):
                with suppress(FileNotFoundError):
                    remove_tree(f"/proc/self/fd/{self.home}/{tree}")
        self.files, self.aside = self._open_directory(files), self._open_directory(f"{name}/aside")
        with suppress(OSError):  # On Btrfs, new files would inherit this flag from the metadata directory.
            fs_syscalls.set_flags(self.files, off=fs_syscalls.NO_COW)
        # SQLite needs a real path.
        self.index = run_uncovered(path, lambda: CloneIndex(f"{self.home_path}/{name}/index"))

    def _is_marked_complete(self) -> bool:
        """Return whether the marker fits this clone and its index. An earlier release has stored no digest."""
        content = read_or_empty(self._marker)
        return content.startswith(self._signature) and content in (self._signature, self._build_marker())

    def _build_marker(self) -> bytes:
        """SQLite does not notice a wrong row, which could keep a changed file out of every later backup."""
        with self._index_file.open("rb") as file:
            return self._signature + file_digest(file, "sha256").digest()

    def _open_directory(self, name: str) -> int:
        with suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=self.home)
        return fs_syscalls.open_beneath(self.home, name.encode(), DIRECTORY_FLAGS)

    def _lock(self, name: str) -> int:
        fd = self._open_directory(name)
        fcntl.flock(fd, fcntl.LOCK_EX)
        if os.fstat(fd).st_nlink:
            return fd
        os.close(fd)  # The previous holder has removed it.
        return self._lock(name)

    def is_wanted(self) -> bool:
        """Return False if another process is waiting to remove the clone."""
        return os.fstat(self._wanted).st_nlink > 0

    def save(self) -> None:
        """Let the next backup continue from this clone, even after a power loss. Raises ``OSError``."""
        self.index.close()
        if self._is_backup:
            fs_syscalls.sync_file_system(self.files)
            self._marker.write_bytes(self._build_marker())
