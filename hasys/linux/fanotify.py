"""Receive a notification for each write through a mount. This needs Linux 5.9. Source: fanotify(7).

The events contain file handles, not descriptors. They therefore keep no mount busy, and no writer waits for the reader.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from hasys.linux.syscalls import call_libc

_CLOEXEC, _NONBLOCK, _REPORT_DFID_NAME = 0x1, 0x2, 0xC00
_MODIFY, _QUEUE_OVERFLOW, _EVENT_ON_CHILD = 0x2, 0x4000, 0x0800_0000
_ADD, _DONT_FOLLOW, _MOUNT, _IGNORED_MASK, _IGNORED_SURVIVES_MODIFY, _FLUSH = 0x1, 0x4, 0x10, 0x20, 0x40, 0x80
_AT_FDCWD = -100
_INFO_DFID_NAME = 2
_METADATA = struct.Struct("=I4xQ4xi")
"""The length, the mask and the process ID in ``struct fanotify_event_metadata``."""
_INFO = struct.Struct("=B3xIII4x")
"""The type, the halves of the file system ID and the size of the handle in ``struct fanotify_event_info_fid``."""
_HANDLE_HEADER_BYTES = 8
_READ_BYTES = 16 * 1024


class Directory(NamedTuple):
    """Identifies a directory without referring to a mount."""

    file_system: int
    """The ``f_fsid`` of statvfs(3)."""
    handle: bytes


class Write(NamedTuple):
    """One or more writes of a process to a file."""

    pid: int
    """0 for a process that is outside the reader's PID namespace."""
    directory: Directory
    name: bytes


class WriteNotifier:
    """A fanotify group. The constructor and the methods that change marks raise ``OSError``."""

    def __init__(self) -> None:
        self._descriptor = call_libc("fanotify_init", _CLOEXEC | _NONBLOCK | _REPORT_DFID_NAME, os.O_RDONLY)

    def fileno(self) -> int:
        return self._descriptor

    def close(self) -> None:
        os.close(self._descriptor)

    def watch_mount(self, path: str) -> None:
        """Report the writes through the mount at a path. Its copy in another namespace needs its own call."""
        self._mark(_ADD | _MOUNT | _DONT_FOLLOW, _MODIFY, _AT_FDCWD, os.fsencode(path))

    def mute_file(self, directory: int, name: bytes) -> None:
        """Have the kernel drop the events of a file in an open directory."""
        self._mark(_ADD | _DONT_FOLLOW | _IGNORED_MASK | _IGNORED_SURVIVES_MODIFY, _MODIFY, directory, name)

    def mute_directory(self, directory: int) -> None:
        """Have the kernel drop the events of all files directly in an open directory."""
        self.mute_file(directory, b".")
        self._mark(_ADD, _EVENT_ON_CHILD, directory, b".")  # This extends the ignored mask to the children.

    def unmute_all(self) -> None:
        self._mark(_FLUSH, 0, _AT_FDCWD, b"/")

    def read(self) -> tuple[list[Write], bool]:
        """Return the oldest events, and whether the kernel has dropped any because the queue was full."""
        try:
            data = os.read(self._descriptor, _READ_BYTES)
        except BlockingIOError:
            return [], False
        writes, has_overflowed, offset = [], False, 0
        while offset < len(data):
            length, mask, pid = _METADATA.unpack_from(data, offset)
            has_overflowed |= bool(mask & _QUEUE_OVERFLOW)
            if length > _METADATA.size + _INFO.size:
                kind, low, high, size = _INFO.unpack_from(data, offset + _METADATA.size)
                start = offset + _METADATA.size + _INFO.size
                if kind == _INFO_DFID_NAME:
                    directory = Directory(high << 32 | low, data[start - _HANDLE_HEADER_BYTES : start + size])
                    writes.append(Write(pid, directory, data[start + size : offset + length].partition(b"\0")[0]))
            offset += length
        return writes, has_overflowed

    def _mark(self, flags: int, mask: int, directory: int, path: bytes) -> None:
        import ctypes  # imported lazily because it costs memory

        call_libc("fanotify_mark", self._descriptor, flags, ctypes.c_uint64(mask), directory, path)


@contextmanager
def open_directory(directory: Directory, mount_point: str) -> Iterator[int]:
    """Yield an ``O_PATH`` descriptor on a mount of the directory's file system. Raise ``OSError`` if it is gone."""
    mount = os.open(mount_point, os.O_RDONLY | os.O_DIRECTORY)
    try:
        descriptor = call_libc("open_by_handle_at", mount, directory.handle, os.O_PATH | os.O_CLOEXEC)
    finally:
        os.close(mount)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
