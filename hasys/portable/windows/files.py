"""The Windows implementation of :mod:`hasys.portable.files`, which documents the functions."""

import ctypes
import errno
import msvcrt
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR
from pathlib import Path

from hasys.portable.windows import security
from hasys.portable.windows.api import POINTER, check, close_handle, declare, kernel32, last_error

assert sys.platform == "win32"

DIRECTORY_LOCK_FILE = ".lock"
"""Windows cannot lock a directory, so this file in the directory is locked instead."""
REPLACE_TIMEOUT_SECONDS = 2.0
"""How long a replacement waits for readers of the old file, such as a virus scanner or a backup program."""

_READ, _WRITE, _SHARE_ALL = 0x8000_0000, 0x4000_0000, 0x7
_CREATE_NEW, _OPEN_EXISTING, _OPEN_ALWAYS = 1, 3, 4
_NORMAL, _OPEN_DIRECTORY, _OPEN_LINK = 0x80, 0x0200_0000, 0x0020_0000
_REPLACE_AND_WRITE_THROUGH = 0x1 | 0x8
_FAIL_IMMEDIATELY, _EXCLUSIVE = 0x1, 0x2
_ACCESS_DENIED, _SHARING_VIOLATION, _LOCK_VIOLATION = 5, 32, 33
_INVALID_HANDLE = HANDLE(-1).value

_create_file = declare(kernel32, "CreateFileW", HANDLE, LPCWSTR, DWORD, DWORD, POINTER, DWORD, DWORD, HANDLE)
_create_directory = declare(kernel32, "CreateDirectoryW", BOOL, LPCWSTR, POINTER)
_move_file = declare(kernel32, "MoveFileExW", BOOL, LPCWSTR, LPCWSTR, DWORD)
_lock_file = declare(kernel32, "LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, POINTER)
_flush = declare(kernel32, "FlushFileBuffers", BOOL, HANDLE)


class _Overlapped(ctypes.Structure):
    _fields_ = (("status", POINTER * 2), ("offset", DWORD), ("offset_high", DWORD), ("event", HANDLE))


def open_file(path: Path, flags: int, mode: int = 0o600, *, follow_links: bool = True) -> int:
    """Unlike :func:`os.open`, this permits renaming, translates no line ends, and turns a private mode into an ACL."""
    access = _READ | _WRITE if flags & os.O_RDWR else _WRITE if flags & os.O_WRONLY else _READ
    creation = _OPEN_EXISTING if not flags & os.O_CREAT else _CREATE_NEW if flags & os.O_EXCL else _OPEN_ALWAYS
    options = _NORMAL | (0 if follow_links else _OPEN_LINK)
    with security.private_attributes() if flags & os.O_CREAT and not mode & 0o077 else nullcontext() as attributes:
        handle = _create_file(str(path), access, _SHARE_ALL, attributes, creation, options, None)
        if handle == _INVALID_HANDLE:
            raise last_error(path)
    descriptor = msvcrt.open_osfhandle(handle, flags & os.O_APPEND | os.O_NOINHERIT)
    try:
        if flags & os.O_TRUNC:
            os.ftruncate(descriptor, 0)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def open_for_lock(path: Path) -> int:
    if path.is_dir():
        return open_file(path / DIRECTORY_LOCK_FILE, os.O_RDWR | os.O_CREAT)
    return open_file(path, os.O_RDONLY)


def lock(descriptor: int, *, wait: bool = False, shared: bool = False) -> None:
    """A lock of Windows blocks reads and writes, so this locks one byte far beyond the end of the file."""
    flags = (0 if wait else _FAIL_IMMEDIATELY) | (0 if shared else _EXCLUSIVE)
    position = _Overlapped(offset_high=0x4000_0000)
    if not _lock_file(msvcrt.get_osfhandle(descriptor), flags, 0, 1, 0, ctypes.byref(position)):
        if ctypes.get_last_error() == _LOCK_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        raise last_error()


def set_mode(descriptor: int, mode: int) -> None:
    """Do nothing, because :func:`open_file` has set the ACL."""


def write_at(descriptor: int, data: bytes, offset: int) -> int:
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    os.lseek(descriptor, offset, os.SEEK_SET)
    try:
        return os.write(descriptor, data)
    finally:
        os.lseek(descriptor, position, os.SEEK_SET)


def sync_data(descriptor: int) -> None:
    os.fsync(descriptor)


def replace(source: Path, target: Path) -> None:
    """Windows refuses to replace a file that any process has open, and offers no way to wait for that process."""
    deadline = time.monotonic() + REPLACE_TIMEOUT_SECONDS
    while not _move_file(str(source), str(target), _REPLACE_AND_WRITE_THROUGH):
        if ctypes.get_last_error() not in (_ACCESS_DENIED, _SHARING_VIOLATION) or time.monotonic() > deadline:
            raise last_error(target)
        time.sleep(0.01)


def sync_directory(directory: Path) -> None:
    """Not every file system can flush a directory. :func:`replace` does not depend on it, because it writes through."""
    handle = _create_file(str(directory), _WRITE, _SHARE_ALL, None, _OPEN_EXISTING, _OPEN_DIRECTORY, None)
    if handle != _INVALID_HANDLE:
        _flush(handle)
        close_handle(handle)


def make_private_directory(path: Path) -> None:
    """The missing parents are private too, and everything that is created in the directory inherits its ACL."""
    if path.is_dir():
        return
    if path.parent != path:
        make_private_directory(path.parent)
    with security.private_attributes() as attributes:
        try:
            check(_create_directory(str(path), attributes), path)
        except FileExistsError:
            if not path.is_dir():
                raise


def restrict_directory(path: Path) -> None:
    """Do nothing, because each private file has an ACL of its own."""


def copy_owner(source: Path, target: Path) -> None:
    """Do nothing, because the account of a service has access to every private file."""


@contextmanager
def temporary_path(text: str) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "content")
        path.write_text(text, "utf-8")
        yield str(path)
