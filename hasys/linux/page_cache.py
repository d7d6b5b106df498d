"""Find the cgroup that wrote a new file. Sources: proc_kpagecgroup(5) and proc_pid_pagemap(5).

A cached page is charged to the memory cgroup of the process that brought it into the cache. For a file that nobody has
read yet, that is the writer.
"""

import mmap
import os
import re
import struct
from contextlib import suppress
from pathlib import Path
lazy import ctypes  # It costs memory.

from hasys.linux.syscalls import call_libc

_AT_FDCWD, _AT_SYMLINK_NOFOLLOW, _STATX_BTIME = -100, 0x100, 0x800
_STATX = struct.Struct("=I76xqI164x")
"""The mask, and the seconds and nanoseconds of the birth time in ``struct statx``."""
_ENTRY = struct.Struct("=Q")
_PRESENT, _FRAME_MASK = 1 << 63, (1 << 55) - 1
_LEASE = re.compile(r"(?:LEASE|DELEG) .* \w+:\w+:(\d+) ")


def list_leased_inodes() -> set[int]:
    """Return the inode numbers of the files whose holder would be interrupted if they were opened."""
    return set(map(int, _LEASE.findall(Path("/proc/locks").read_text())))


def find_creator(path: str, since: float) -> int:
    """Return the inode number of the memory cgroup that created a file after ``since``, or 0 if that is unknown."""
    with suppress(OSError):
        # In an older file, the first page can be that of a reader, and somebody else can have appended to it.
        if _read_birth_time(path) >= since:
            descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME)
            try:
                info = os.fstat(descriptor)
                if info.st_atime_ns <= info.st_mtime_ns and not os.fstatvfs(descriptor).f_flag & os.ST_NOATIME:
                    frame = _find_first_frame(descriptor)
                    return frame and _read_entry("/proc/kpagecgroup", frame)
            finally:
                os.close(descriptor)
    return 0


def _read_birth_time(path: str) -> float:
    buffer = ctypes.create_string_buffer(_STATX.size)
    call_libc("statx", _AT_FDCWD, os.fsencode(path), _AT_SYMLINK_NOFOLLOW, _STATX_BTIME, buffer)
    mask, seconds, nanoseconds = _STATX.unpack(buffer)
    return seconds + nanoseconds / 1e9 if mask & _STATX_BTIME else 0.0


def _find_first_frame(descriptor: int) -> int:
    """Return the page frame that caches the start of a file, or 0 if there is none."""
    map_file = ctypes.CDLL(None).mmap
    map_file.restype, map_file.argtypes = ctypes.c_long, [ctypes.c_long] * 6
    if (address := map_file(0, mmap.PAGESIZE, mmap.PROT_READ, mmap.MAP_SHARED, descriptor, 0)) == -1:
        return 0
    try:
        residence = ctypes.create_string_buffer(1)
        call_libc("mincore", address, mmap.PAGESIZE, residence)
        if not residence.raw[0] & 1:
            return 0
        # This maps the page. Reading it instead would raise SIGBUS if the file has just been truncated.
        call_libc("mlock", address, mmap.PAGESIZE)
        entry = _read_entry("/proc/self/pagemap", address // mmap.PAGESIZE)
        return entry & _FRAME_MASK if entry & _PRESENT else 0
    finally:
        call_libc("munmap", address, mmap.PAGESIZE)


def _read_entry(table: str, index: int) -> int:
    with open(table, "rb", buffering=0) as file:
        data = os.pread(file.fileno(), _ENTRY.size, index * _ENTRY.size)
    return _ENTRY.unpack(data)[0] if data else 0
