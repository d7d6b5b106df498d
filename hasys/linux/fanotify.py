"""Receive a notification for each write or each new file name. This needs Linux 5.9. Source: fanotify(7).

The events contain file handles, not descriptors. They therefore keep no mount busy, and no writer waits for the reader.
"""

import os
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
lazy import ctypes  # It costs memory.

from hasys.linux.syscalls import call_libc

_CLOEXEC, _NONBLOCK, _REPORT_DFID_NAME = 0x1, 0x2, 0xC00
_MODIFY, _QUEUE_OVERFLOW, _EVENT_ON_CHILD = 0x2, 0x4000, 0x0800_0000
_MOVED_TO, _CREATE, _ON_DIRECTORY = 0x80, 0x100, 0x4000_0000
_ADD, _DONT_FOLLOW, _MOUNT, _IGNORED_MASK, _IGNORED_SURVIVES_MODIFY, _FLUSH = 0x1, 0x4, 0x10, 0x20, 0x40, 0x80
_FILE_SYSTEM = 0x100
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
    """One or more writes of a process to a file, or the creation of a name."""

    pid: int
    directory: Directory
    name: bytes
    """It ends with a slash for a directory that was moved here."""


class Notifier(ABC):
    """A fanotify group. The constructor and the methods that change marks raise ``OSError``."""

    def __init__(self) -> None:
        self._descriptor = call_libc("fanotify_init", _CLOEXEC | _NONBLOCK | _REPORT_DFID_NAME, os.O_RDONLY)

    def fileno(self) -> int:
        return self._descriptor

    def close(self) -> None:
        os.close(self._descriptor)

    @abstractmethod
    def mute_directory(self, directory: int) -> None:
        """Have the kernel drop the events of all files directly in an open directory."""

    def unmute_all(self) -> None:
        self._mark(_FLUSH, 0, _AT_FDCWD, b"/")

    def read(self) -> tuple[list[Write], bool]:
        """Return the oldest events, and whether the kernel has dropped any because the queue was full.

        The events of processes outside the reader's PID namespace, such as those of a container's host, are left out.
        """
        try:
            data = os.read(self._descriptor, _READ_BYTES)
        except BlockingIOError:
            return [], False
        writes, has_overflowed, offset = [], False, 0
        while offset < len(data):
            length, mask, pid = _METADATA.unpack_from(data, offset)
            has_overflowed |= bool(mask & _QUEUE_OVERFLOW)
            is_new_directory = mask & _ON_DIRECTORY and not mask & _MOVED_TO
            if pid and length > _METADATA.size + _INFO.size and not is_new_directory:
                kind, low, high, size = _INFO.unpack_from(data, offset + _METADATA.size)
                start = offset + _METADATA.size + _INFO.size
                if kind == _INFO_DFID_NAME:
                    directory = Directory(high << 32 | low, data[start - _HANDLE_HEADER_BYTES : start + size])
                    name = data[start + size : offset + length].partition(b"\0")[0]
                    writes.append(Write(pid, directory, name + b"/" if mask & _ON_DIRECTORY else name))
            offset += length
        return writes, has_overflowed

    def _mark(self, flags: int, mask: int, directory: int, path: bytes) -> None:
        call_libc("fanotify_mark", self._descriptor, flags, ctypes.c_uint64(mask), directory, path)


class WriteNotifier(Notifier):
    """Reports changes to the contents of files."""

    def watch_mount(self, path: str) -> None:
        """Report the writes through the mount at a path. Its copy in another namespace needs its own call."""
        self._mark(_ADD | _MOUNT | _DONT_FOLLOW, _MODIFY, _AT_FDCWD, os.fsencode(path))

    def mute_file(self, directory: int, name: bytes) -> None:
        """Have the kernel drop the events of a file in an open directory."""
        self._mark(_ADD | _DONT_FOLLOW | _IGNORED_MASK | _IGNORED_SURVIVES_MODIFY, _MODIFY, directory, name)

    def mute_directory(self, directory: int) -> None:
        self.mute_file(directory, b".")
        self._mark(_ADD, _EVENT_ON_CHILD, directory, b".")  # This extends the ignored mask to the children.


class NameNotifier(Notifier):
    """Reports files that are created, linked or renamed, and directories that are renamed."""

    def watch_file_system(self, path: str) -> None:
        """Report the new names on the whole file system of a path. The kernel cannot limit them to one mount."""
        events = _CREATE | _MOVED_TO | _ON_DIRECTORY
        self._mark(_ADD | _FILE_SYSTEM | _DONT_FOLLOW, events, _AT_FDCWD, os.fsencode(path))

    def mute_directory(self, directory: int) -> None:
        self._mark(_ADD | _IGNORED_MASK | _IGNORED_SURVIVES_MODIFY, _CREATE | _MOVED_TO, directory, b".")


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
