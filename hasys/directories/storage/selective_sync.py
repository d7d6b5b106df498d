"""Sync the changes of one replicated directory without waiting for other data on its file system.

ext4 and XFS have one journal, which they commit in order. An fsync of each written file and one commit therefore make
every earlier change durable, including names and attributes. syncfs(2) would also write the data of all other programs.
"""

import ctypes
import errno
import os
import re
import stat as modes
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import METADATA_NAME
from hasys.directories.fuse import mount
from hasys.linux import procfs

_MAX_THREADS = 16
"""The number of concurrent fsyncs. They share journal commits and flushes of the disk's cache."""
_FSYNC_COST_BYTES = 64 << 10
"""The amount of data that a disk writes in about the time that one more fsync takes."""
_WAIT_BEFORE, _WRITE, _WAIT_AFTER = 1, 2, 4
"""Flags of sync_file_range(2)."""
_BEYOND_ANY_DATA = 1 << 62

_sync_file_range = ctypes.CDLL(None, use_errno=True)["sync_file_range"]
_sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)


def is_supported(device: int) -> bool:
    """Return whether the file system on a device has a journal that it commits in order."""
    number = f"{os.major(device)}:{os.minor(device)}"
    types = {entry.type for entry in mount.mount_table() if entry.device == number}
    if types & {"ext3", "ext4"}:  # Their journal is optional.
        return procfs.read_value(f"/sys/fs/ext4/{_device_name(device)}/journal_task").isdigit()
    return "xfs" in types


def is_cheaper_than_syncfs(file_count: int) -> bool:
    """Return False if there are so many files that writing all unsynced data of the machine takes less time."""
    if file_count <= _MAX_THREADS:
        return True
    sizes = re.findall(r"^(?:Dirty|Writeback):\s+(\d+) kB", procfs.read_value("/proc/meminfo"), re.MULTILINE)
    return sum(map(int, sizes)) << 10 > file_count * _FSYNC_COST_BYTES


def sync(root: int, files: Sequence[int], count_failed_fsyncs: Callable[[], int]) -> bool:
    """Sync the files and commit the journal, and return whether that has certainly succeeded. This blocks.

    If it has not, the caller falls back to syncfs, which reports any write-back error once more.
    ``count_failed_fsyncs`` covers the application's fsyncs, which may have received an error before this function.
    Raises ``OSError`` if the disk has failed.
    """
    try:
        for fd in files:
            _sync_file_range(fd, 0, 0, _WRITE)  # The first fsync can then commit the new blocks of all files.
        with ThreadPoolExecutor(_MAX_THREADS) as threads:
            list(threads.map(_fsync_each, (files[i::_MAX_THREADS] for i in range(min(len(files), _MAX_THREADS)))))
        _commit_journal(root)
        return not (_uses_fast_commits(os.fstat(root).st_dev) or count_failed_fsyncs())
    except OSError as error:
        if error.errno == errno.EIO:
            raise
        return False
    except RuntimeError:  # No thread could be started.
        return False


def take_writeback_error(files: Sequence[int]) -> str:
    """Return a write-back error that one of these descriptors has not reported yet, or "". This does not block.

    A descriptor that was opened after the error misses it if another process has already received it.
    """
    for fd in files:
        if _sync_file_range(fd, _BEYOND_ANY_DATA, 1, _WAIT_BEFORE) < 0:
            return os.strerror(ctypes.get_errno())
    return ""


def write_back(fd: int, offset: int = 0, length: int = 0) -> None:
    """Write the dirty pages of a range, or of the whole file, and wait. This commits nothing. Raises ``OSError``."""
    if _sync_file_range(fd, offset, length, _WAIT_BEFORE | _WRITE | _WAIT_AFTER) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def close_all(files: Sequence[int]) -> None:
    """Close descriptors. This blocks while the blocks of a deleted file are freed."""
    for fd in files:
        with suppress(OSError):
            os.close(fd)


def _device_name(device: int) -> str:
    return os.path.basename(os.path.realpath(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"))


def _uses_fast_commits(device: int) -> bool:
    """Return whether ext4 has answered any fsync with a fast commit, which covers only certain kinds of changes."""
    statistics = procfs.read_value(f"/proc/fs/ext4/{_device_name(device)}/fc_info")
    return re.search(r"^[1-9]\d* commits", statistics, re.MULTILINE) is not None


def _fsync_each(files: Sequence[int]) -> None:
    """Sync files through new descriptors, because each reports an error only once and the application needs it too."""
    for fd in files:
        reopened = os.open(f"/proc/self/fd/{fd}", os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(reopened)
        finally:
            os.close(reopened)


def _commit_journal(root: int) -> None:
    """Make a change that needs no free space, and sync it. The journal then has all earlier changes too."""
    fd = fs_syscalls.open_beneath(root, METADATA_NAME, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fchmod(fd, modes.S_IMODE(os.fstat(fd).st_mode))
        os.fsync(fd)
    finally:
        os.close(fd)
