"""Bring metadata and pages into the kernel's cache in a thread, so that the event loop does not wait for the disk.

A prefetch only reads, and its results and errors are discarded. The event loop then makes the real calls, so the order
of all changes stays in one thread. A prefetch that a concurrent change has overtaken merely costs time.
"""

import fcntl
import os
import resource
import stat as modes
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice

from hasys.directories import native
from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.tree import Node
from hasys.directories.fuse.thread_pool import Threads
from hasys.linux.syscalls import read_cached

type Read = Callable[[int], object]
"""Reads something of an object, given a descriptor that may have been opened with ``O_PATH``."""
_PAGE_BYTES = resource.getpagesize()
_is_path_cached = fs_syscalls.is_path_cached if native.DISABLED_REASON else native.extension.is_path_cached


def prefetch(threads: Threads, node: Node, read: Read, on_done: Callable[[bool], None]) -> None:
    """Open an object and call ``read`` in a thread. ``on_done`` learns whether that has read from a disk."""
    start, names = _route(node)
    try:
        fd = os.dup(start)
    except OSError:
        threads.run_in_thread(lambda: False, on_done)  # The caller does not expect on_done before this returns.
    else:
        threads.run_in_thread(partial(_open_and_read, fd, names, read), on_done)


def prefetch_natively(
    readers: native.extension.MetadataReaders, node: Node, read: Read, on_done: Callable[[bool], None]
) -> bool:
    """Do the work of :func:`prefetch` without a Python thread. Return False if that is not possible for this read."""
    start, names = _route(node)
    if not isinstance(read, partial):
        return read is read_xattrs and readers.read_xattrs(start, b"/".join(names), on_done)
    if read.func is read_entry:
        return readers.read_entry(start, b"/".join((*names, *read.args)), on_done)
    return read.func is read_listing and readers.read_listing(start, b"/".join(names), on_done, *read.args)


def _route(node: Node) -> tuple[int, list[bytes]]:
    """Return the nearest open descriptor at or above a node, or -1, and the names that lead from it to the node."""
    names = []
    while node.file is None:
        if node.parent is None or node.name is None:
            return -1, []
        names.append(node.name)
        node = node.parent
    return node.file, names[::-1]


def _open_and_read(fd: int, names: Iterable[bytes], read: Read) -> bool:
    before = blocks_read()
    with suppress(OSError):
        for name in names:
            parent, fd = fd, fs_syscalls.open_beneath(fd, name, os.O_PATH)
            os.close(parent)
        read(fd)
    with suppress(OSError):
        os.close(fd)
    return blocks_read() != before


def blocks_read() -> int:
    """Return how many blocks the calling thread has requested from disks."""
    return resource.getrusage(resource.RUSAGE_THREAD).ru_inblock


# ---- probes, for the event loop


def is_cached(node: Node, *names: bytes) -> bool:
    """Return whether the kernel is known to have cached an object, or the result of looking up ``names`` below it."""
    start, route = _route(node)
    return not (route or names) or _is_path_cached(start, b"/".join((*route, *names)))


def partial_pages(offset: int, size: int) -> list[int]:
    """Return the offset of one unchanged byte in each page that a write covers only partly, and therefore reads."""
    end = offset + size
    return [byte for edge, byte in ((offset, offset - 1), (end, end)) if edge % _PAGE_BYTES]


def are_pages_cached(fd: int, offsets: Iterable[int]) -> bool:
    """Return False if reading one of these bytes is known to wait for the disk.

    The descriptor must have no status flags. Updating the access time would be visible, and could itself wait.
    """
    try:
        fcntl.fcntl(fd, fcntl.F_SETFL, os.O_NOATIME)
        for offset in offsets:
            read_cached(fd, bytearray(1), offset)
    except (OSError, OverflowError) as error:
        return not isinstance(error, BlockingIOError)
    finally:
        fcntl.fcntl(fd, fcntl.F_SETFL, 0)
    return True


# ---- reads, for the threads


def read_entry(name: bytes, directory: int) -> None:
    """Read one entry of a directory and its inode."""
    os.stat(name, dir_fd=directory, follow_symlinks=False)


def read_listing(position: int, size: int, inodes: int, directory: int) -> None:
    """Read ``size`` bytes of entries from ``position`` on, and the first ``inodes`` inodes.

    This updates the access time. Otherwise the request would, and the event loop could wait for the inode table.
    """
    fd = os.open(b".", os.O_RDONLY | os.O_DIRECTORY, dir_fd=directory)
    try:
        entries = fs_syscalls.read_directory(fd, position, size)
        for _, _, _, name in sorted(islice(entries, inodes)):  # Neighboring inodes share a block.
            if name not in (b".", b".."):
                with suppress(FileNotFoundError):
                    read_entry(name, fd)
        next(entries, None)  # Without inodes, nothing has been read so far.
    finally:
        os.close(fd)


def read_xattrs(fd: int) -> None:
    """Read the extended attributes, which may have a block of their own."""
    os.listxattr(b"/proc/self/fd/%d" % fd)


def read_link(fd: int) -> None:
    """Read the target of a symbolic link."""
    os.readlink(b"", dir_fd=fd)


def read_pages(offsets: Iterable[int], file: int) -> None:
    """Read the pages that contain these bytes."""
    with reopened(file) as fd:
        for offset in offsets:
            os.pread(fd, 1, offset)


def read_extents(offset: int, length: int, file: int) -> None:
    """Read the map of the disk blocks in a range of a file."""
    with reopened(file) as fd:
        fs_syscalls.count_extents(fd, offset, length)


@contextmanager
def reopened(fd: int) -> Iterator[int]:
    """Yield a readable descriptor with its own position. Only files and directories are opened, never a device."""
    is_file = modes.S_ISREG(os.fstat(fd).st_mode)
    own = os.open(b"/proc/self/fd/%d" % fd, os.O_RDONLY | os.O_NOATIME | (0 if is_file else os.O_DIRECTORY))
    try:
        yield own
    finally:
        os.close(own)
