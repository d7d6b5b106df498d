"""Linux file system calls that Python does not offer, or not with all of their options."""

import ctypes
import errno
import fcntl
import os
import platform
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from struct import Struct

from hasys.linux.procfs import mount_id
from hasys.model.coded_messages import msg

_OPENAT2, _CACHESTAT = 437, 451
"""The system call numbers, which are the same on every architecture."""
_RESOLVE_FLAGS = 0x01 | 0x02 | 0x04 | 0x08
"""RESOLVE_NO_XDEV, RESOLVE_NO_MAGICLINKS, RESOLVE_NO_SYMLINKS and RESOLVE_BENEATH."""
_RESOLVE_CACHED = 0x20
_FIEMAP, _FIEMAP_HEADER = 0xC020660B, Struct("=QQIIII")
"""``FS_IOC_FIEMAP`` and ``struct fiemap``: start, length, flags, extents found, room for extents, padding."""
_FIEMAP_EXTENT = Struct("=QQQ16xI12x")
"""``struct fiemap_extent``: offset in the file, offset on the disk, length, flags."""
_EXTENT_UNKNOWN, _EXTENTS_PER_CALL = 0x2, 1024
_GETDENTS64 = {"x86_64": 217, "ppc64le": 202, "s390x": 220}.get(platform.machine(), 61)
"""The system call number, for glibc before 2.30. ARM64 and all later architectures use 61."""
NOREPLACE, EXCHANGE = 1, 2
_UTIME_NOW, _UTIME_OMIT = (1 << 30) - 1, (1 << 30) - 2
_PR_SET_SECUREBITS, _NO_SETUID_FIXUP = 28, 1 << 2
_PR_SET_IO_FLUSHER = 57
_CAPABILITIES_3, _SYS_RESOURCE = 0x20080522, 1 << 24
_DIRENT = Struct("=QqHB")
_GET_FLAGS, _SET_FLAGS = 0x80086601, 0x40086602
"""``FS_IOC_GETFLAGS`` and ``FS_IOC_SETFLAGS`` of linux/fs.h."""
NO_COW, _IMMUTABLE_FLAGS = 0x00800000, 0x10 | 0x20
"""``FS_NOCOW_FL``; ``FS_IMMUTABLE_FL`` and ``FS_APPEND_FL``."""
MAX_TIME_NS = (2**63 - 1) // 10**9 * 10**9
"""The latest time that a message can carry, in the year 2262. The earliest is equally far before 1970."""

_libc = ctypes.CDLL(None, use_errno=True)
_libc_with_gil = ctypes.PyDLL(None, use_errno=True)
"""Calls through this handle keep the GIL. It is only for calls that never block."""


_int, _long, _bytes, _offset = ctypes.c_int, ctypes.c_long, ctypes.c_char_p, ctypes.c_int64


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


class _CapHeader(ctypes.Structure):
    _fields_ = (("version", ctypes.c_uint32), ("pid", _int))


class _CapData(ctypes.Structure):
    _fields_ = (("effective", ctypes.c_uint32), ("permitted", ctypes.c_uint32), ("inheritable", ctypes.c_uint32))


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


_openat2 = _libc["syscall"]
_openat2.argtypes = (_long, _long, _bytes, ctypes.POINTER(_OpenHow), _long)
_openat2.restype = _long
_cachestat = _libc["syscall"]
_cachestat.argtypes = (_long, _long, ctypes.c_void_p, ctypes.c_void_p, _long)
_renameat2 = _libc["renameat2"]
_renameat2.argtypes = (_int, _bytes, _int, _bytes, ctypes.c_uint)
_fallocate = _libc["fallocate64"]
_fallocate.argtypes = (_int, _int, _offset, _offset)
_ioctl = _libc["ioctl"]
_ioctl.argtypes = (_int, ctypes.c_ulong, ctypes.c_void_p)
_syncfs = _libc["syncfs"]
_syncfs.argtypes = (_int,)
_utimensat = _libc["utimensat"]
_utimensat.argtypes = (_int, _bytes, ctypes.POINTER(_Timespec), _int)
_setfsuid, _setfsgid, _prctl = _libc_with_gil["setfsuid"], _libc_with_gil["setfsgid"], _libc_with_gil["prctl"]
_setfsuid.argtypes = _setfsgid.argtypes = (ctypes.c_uint,)
_prctl.argtypes = (_int, *[ctypes.c_ulong] * 4)


def _find_getdents() -> Callable[[int, ctypes.Array[ctypes.c_char], int], int]:
    has_wrapper = hasattr(_libc, "getdents64")
    function = _libc["getdents64" if has_wrapper else "syscall"]
    function.argtypes = (*(() if has_wrapper else (_long,)), _int, ctypes.c_void_p, ctypes.c_size_t)
    function.restype = ctypes.c_ssize_t
    return function if has_wrapper else partial(function, _GETDENTS64)


_getdents = _find_getdents()
_HAS_OPENAT2 = _openat2(_OPENAT2, -1, b"", None, 0) < 0 and ctypes.get_errno() == errno.EINVAL
_open_how_cache: dict[int, _OpenHow] = {}
_OPEN_IF_CACHED = _OpenHow(os.O_PATH | os.O_CLOEXEC | os.O_NOFOLLOW, 0, _RESOLVE_FLAGS | _RESOLVE_CACHED)
_DirentBuffer = ctypes.c_char * (1 << 16)


def _oserror_from_errno() -> OSError:
    return OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def open_beneath(directory: int, name: bytes, flags: int) -> int:
    """Open a path below a directory, without following symbolic links or crossing into another file system."""
    # At a "..", openat2(2) fails with EAGAIN whenever anything on the machine has just been renamed or mounted.
    if not _HAS_OPENAT2 or (b".." in name and b".." in name.split(b"/")):
        return _open_by_components(directory, name, flags)
    how = _open_how_cache.get(flags)
    if how is None:
        how = _open_how_cache[flags] = _OpenHow(flags | os.O_CLOEXEC | os.O_NOFOLLOW, 0, _RESOLVE_FLAGS)
    fd: int = _openat2(_OPENAT2, directory, name, how, 24)
    if fd < 0:
        raise _oserror_from_errno()
    return fd


def is_path_cached(directory: int, path: bytes) -> bool:
    """Return whether the kernel can resolve a path, or deny it, from its cache. Always False before Linux 5.12."""
    fd: int = _openat2(_OPENAT2, directory, path, _OPEN_IF_CACHED, 24)
    if fd < 0:
        return ctypes.get_errno() == errno.ENOENT
    os.close(fd)
    return True


def _open_by_components(directory: int, path: bytes, flags: int) -> int:
    """Do the work of :func:`open_beneath` without openat2(2). Any ``..`` in the path is refused."""
    name, separator, rest = path.partition(b"/")
    if name == b".." or (separator and not name):
        raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
    step_flags = os.O_PATH | os.O_DIRECTORY if separator else flags
    fd = os.open(name, step_flags | os.O_CLOEXEC | os.O_NOFOLLOW, dir_fd=directory)
    try:
        # Device numbers would not reveal a bind mount, and they differ between the subvolumes of one Btrfs mount.
        if mount_id(fd) != mount_id(directory):
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        return _open_by_components(fd, rest or b".", flags) if separator else os.dup(fd)
    finally:
        os.close(fd)


def rename(directory: int, name: bytes, new_directory: int, new_name: bytes, flags: int) -> None:
    """Call renameat2(2). ``flags`` is ``NOREPLACE`` or ``EXCHANGE``."""
    if _renameat2(directory, name, new_directory, new_name, flags) < 0:
        raise _oserror_from_errno()


def allocate(fd: int, mode: int, offset: int, length: int) -> None:
    """Call fallocate(2) with any of its modes."""
    if _fallocate(fd, mode, offset, length) < 0:
        raise _oserror_from_errno()


def count_extents(fd: int, offset: int, length: int) -> int:
    """Return the number of extents in a range of a file."""
    header = fcntl.ioctl(fd, _FIEMAP, _FIEMAP_HEADER.pack(offset, length, 0, 0, 0, 0))
    return int(_FIEMAP_HEADER.unpack(header)[3])


def disk_ranges(fd: int, offset: int, length: int) -> Iterator[tuple[int, int]]:
    """Yield the offset on the disk and the length of each extent in a range of a file that has blocks."""
    end, found = offset + length, _EXTENTS_PER_CALL
    buffer = bytearray(_FIEMAP_HEADER.size + _EXTENTS_PER_CALL * _FIEMAP_EXTENT.size)
    while found == _EXTENTS_PER_CALL and offset < end:
        _FIEMAP_HEADER.pack_into(buffer, 0, offset, end - offset, 0, 0, _EXTENTS_PER_CALL, 0)
        # fcntl.ioctl may keep the GIL while it fills a large buffer.
        if _ioctl(fd, _FIEMAP, (ctypes.c_char * len(buffer)).from_buffer(buffer)) < 0:
            raise _oserror_from_errno()
        found = _FIEMAP_HEADER.unpack_from(buffer)[3]
        for start, position, size, flags in islice(_FIEMAP_EXTENT.iter_unpack(buffer[_FIEMAP_HEADER.size :]), found):
            offset = start + size
            if not flags & _EXTENT_UNKNOWN:
                yield position, size


def count_dirty_pages(fd: int, offset: int, length: int) -> int:
    """Return the number of dirty pages in a range of a file. Raises ``OSError`` before Linux 6.5."""
    counts = (ctypes.c_uint64 * 5)()  # cached, dirty, under writeback, evicted, recently evicted
    if _cachestat(_CACHESTAT, fd, (ctypes.c_uint64 * 2)(offset, length), counts, 0) < 0:
        raise _oserror_from_errno()
    return int(counts[1])


def write_all(fd: int, data: bytes | memoryview, offset: int) -> None:
    """Write all of the data or raise ``OSError``.

    A disk that fills up accepts a short write before it reports an error.
    """
    rest = memoryview(data)
    while rest:
        count = os.pwrite(fd, rest, offset)
        rest, offset = rest[count:], offset + count


def seek_data(fd: int, offset: int) -> int:
    """Return the first offset at or after ``offset`` that is not in a hole, or the end of the file if there is none."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return max(offset, os.fstat(fd).st_size)


def sync_file_system(fd: int) -> None:
    """Call syncfs(2). Raises ``OSError`` for any write-back error since the last call with this descriptor."""
    if _syncfs(fd) < 0:
        raise _oserror_from_errno()


def set_times(path: bytes, accessed: int | None, modified: int | None) -> None:
    """Set the times of a file in nanoseconds, following symbolic links.

    :data:`TIME_NOW` stands for the current time of the clock that stamps files. None leaves a time unchanged.
    """
    times = (_Timespec * 2)(_to_timespec(accessed), _to_timespec(modified))
    if _utimensat(-100, path, times, 0) < 0:
        raise _oserror_from_errno()


def clamp_time(time: int) -> int:
    """Limit a file time to the range that replication messages can carry."""
    return max(-MAX_TIME_NS, min(time, MAX_TIME_NS))


def _to_timespec(time_ns: int | None) -> _Timespec:
    if time_ns is None:
        return _Timespec(0, _UTIME_OMIT)
    if time_ns == TIME_NOW:
        return _Timespec(0, _UTIME_NOW)
    return _Timespec(*divmod(time_ns, 1_000_000_000))


TIME_NOW = -(1 << 70)
"""A value for :func:`set_times` that no real file time can have."""


def get_flags(fd: int) -> int:
    """Return the inode flags like ``lsattr``. Raises ``OSError``."""
    flags = bytearray(8)
    fcntl.ioctl(fd, _GET_FLAGS, flags)
    return int.from_bytes(flags, sys.byteorder)


def set_flags(fd: int, on: int = 0, off: int = 0) -> bool:
    """Set and clear inode flags like ``chattr``, and return whether anything changed.

    Raises ``OSError``. Many file systems do not support these flags.
    """
    current = get_flags(fd)
    wanted = current & ~off | on
    if wanted != current:
        fcntl.ioctl(fd, _SET_FLAGS, wanted.to_bytes(8, sys.byteorder))
    return wanted != current


def is_immutable(path: str) -> bool:
    """Return whether a regular file or a directory has the flag of ``chattr +i`` or ``chattr +a``."""
    with suppress(OSError):
        if stat.S_IFMT(os.lstat(path).st_mode) in (stat.S_IFREG, stat.S_IFDIR):  # Opening a device can have effects.
            fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC)
            try:
                return bool(get_flags(fd) & _IMMUTABLE_FLAGS)
            finally:
                os.close(fd)
    return False


def clear_immutable(fd: int) -> bool:
    """Clear the flags of ``chattr +i`` and ``chattr +a``, and return whether any was set.

    These flags block even root, so a replica could not apply changes to such a file.
    """
    with suppress(OSError):
        return set_flags(fd, off=_IMMUTABLE_FLAGS)
    return False


def set_xattr(target: int | bytes, name: bytes, value: bytes) -> None:
    """Set an extended attribute. An error names the attribute, because these may have tighter limits than files."""
    try:
        os.setxattr(target, name, value)
    except OSError as error:
        raise xattr_error(error, os.fsdecode(name), value) from error


def xattr_error(error: OSError, name: str, value: bytes) -> OSError:
    """Return an error that names the extended attribute which could not be set."""
    message = msg(
        "directory_replica.xattr_failed",
        "{output}: cannot set extended attribute {name} ({count} bytes)",
        output=error.strerror,
        name=name,
        count=len(value),
    )
    return OSError(error.errno, message)


def set_private_xattr(target: int | bytes, name: str, value: bytes, follow: bool) -> None:
    """Set one of hasys's own extended attributes, even on an immutable file."""
    try:
        os.setxattr(target, name, value, follow_symlinks=follow)
    except PermissionError:
        flags = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC | (0 if follow else os.O_NOFOLLOW)
        fd = os.open(target, flags) if isinstance(target, bytes) else os.dup(target)
        try:
            if not clear_immutable(fd):
                raise
        finally:
            os.close(fd)
        os.setxattr(target, name, value, follow_symlinks=follow)


def read_directory(directory: int, start: int, size: int) -> Iterator[tuple[int, int, int, bytes]]:
    """Yield the inode, the next position, the type and the name of each entry from position ``start`` on.

    Reads as many entries as fit into ``size`` bytes, or all if ``size`` is 0. The positions are the file system's own,
    so they stay valid while entries are added and removed.
    """
    os.lseek(directory, start, os.SEEK_SET)
    buffer = _DirentBuffer()  # Several threads read directories.
    while True:
        count = _getdents(directory, buffer, min(size, len(buffer)) if size else len(buffer))
        if count < 0:
            raise _oserror_from_errno()
        entries, offset = ctypes.string_at(buffer, count), 0
        while offset < count:
            inode, next_position, length, kind = _DIRENT.unpack_from(entries, offset)
            yield inode, next_position, kind, entries[offset + 19 : entries.index(0, offset + 19)]
            offset += length
        if size or not count:
            return


def enable_impersonation() -> None:
    """Let this thread take on other users' file system identities, while keeping all capabilities except one.

    Without CAP_SYS_RESOURCE, quotas and the blocks reserved for root apply to the thread as to any user. The thread is
    also marked as an I/O flusher, so the kernel knows that other I/O depends on it and does not wait for it when
    reclaiming memory.
    """
    _prctl(_PR_SET_IO_FLUSHER, 1, 0, 0, 0)  # since Linux 5.6
    if _prctl(_PR_SET_SECUREBITS, _NO_SETUID_FIXUP, 0, 0, 0) < 0:
        raise _oserror_from_errno()
    header, capabilities = _CapHeader(_CAPABILITIES_3, 0), (_CapData * 2)()
    if _libc.capget(ctypes.byref(header), capabilities) < 0:
        raise _oserror_from_errno()
    capabilities[0].effective &= ~_SYS_RESOURCE
    if _libc.capset(ctypes.byref(header), capabilities) < 0:
        raise _oserror_from_errno()


def set_fs_identity(uid: int, gid: int) -> None:
    """Set the user and the group that own the files that this thread creates."""
    _setfsgid(gid)
    _setfsuid(uid)
