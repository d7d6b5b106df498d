"""The operations, flags and structures of the FUSE protocol, as in include/uapi/linux/fuse.h.

This module does no I/O.
"""

import os
from enum import IntEnum, IntFlag
from stat import S_ISREG
from struct import Struct

MAJOR, MINOR = 7, 31
"""This protocol version predates Linux 5.10. Newer kernels speak it too, plus the accepted features of
:class:`InitFlag`.
"""
ROOT_NODE = 1
PAGE_SIZE = 4096
"""The smallest page size. With larger pages, ``max_write`` and ``max_read`` limit the size of a request."""
MAX_IO_BYTES = 1 << 20
"""The size of the largest read or write request."""
BUFFER_BYTES = MAX_IO_BYTES + PAGE_SIZE
"""The buffer size that one read from /dev/fuse needs."""


class Op(IntEnum):
    """The FUSE opcodes."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    SETXATTR = 21
    GETXATTR = 22
    LISTXATTR = 23
    REMOVEXATTR = 24
    FLUSH = 25
    INIT = 26
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    FSYNCDIR = 30
    GETLK = 31
    SETLK = 32
    SETLKW = 33
    ACCESS = 34
    CREATE = 35
    INTERRUPT = 36
    BMAP = 37
    DESTROY = 38
    IOCTL = 39
    POLL = 40
    NOTIFY_REPLY = 41
    BATCH_FORGET = 42
    FALLOCATE = 43
    READDIRPLUS = 44
    RENAME2 = 45
    LSEEK = 46
    COPY_FILE_RANGE = 47
    SETUPMAPPING = 48
    REMOVEMAPPING = 49
    SYNCFS = 50
    TMPFILE = 51
    STATX = 52


class InitFlag(IntFlag):
    """The features that the kernel may offer in INIT and that the file system accepts."""

    ASYNC_READ = 1 << 0
    EXPORT_SUPPORT = 1 << 4
    BIG_WRITES = 1 << 5
    DONT_MASK = 1 << 6
    DO_READDIRPLUS = 1 << 13
    READDIRPLUS_AUTO = 1 << 14
    ASYNC_DIO = 1 << 15
    WRITEBACK_CACHE = 1 << 16
    NO_OPEN_SUPPORT = 1 << 17
    PARALLEL_DIROPS = 1 << 18
    POSIX_ACL = 1 << 20
    ABORT_ERROR = 1 << 21
    MAX_PAGES = 1 << 22
    CACHE_SYMLINKS = 1 << 23
    NO_OPENDIR_SUPPORT = 1 << 24
    EXPLICIT_INVAL_DATA = 1 << 25
    HANDLE_KILLPRIV_V2 = 1 << 28
    SETXATTR_EXT = 1 << 29


class SetattrFlag(IntFlag):
    """The attributes that a SETATTR request changes."""

    MODE = 1 << 0
    UID = 1 << 1
    GID = 1 << 2
    SIZE = 1 << 3
    ATIME = 1 << 4
    MTIME = 1 << 5
    FH = 1 << 6
    ATIME_NOW = 1 << 7
    MTIME_NOW = 1 << 8
    LOCKOWNER = 1 << 9
    CTIME = 1 << 10
    KILL_SUIDGID = 1 << 11


WRITE_CACHE = 1 << 0
"""The kernel is writing back dirty pages, so the request has no caller."""
WRITE_KILL_SUIDGID = 1 << 2
SETXATTR_ACL_KILL_SGID = 1 << 0
FSYNC_DATA_ONLY = 1 << 0
NOTIFY_INVAL_INODE, NOTIFY_PRUNE = 2, 9

IN_HEADER = Struct("=IIQQIIIHH")
"""``fuse_in_header``: length, opcode, unique, node ID, UID, GID, PID, extension length in units of 8 bytes, padding."""
OUT_HEADER = Struct("=IiQ")
"""``fuse_out_header``: length, negative errno, unique."""
ATTR = Struct("=QQQQQQIIIIIIIIII")
"""``fuse_attr``: inode, size, blocks, three times, their nanoseconds, mode, links, UID, GID, device, block size,
flags.
"""
ENTRY = Struct("=QQQQII" + ATTR.format[1:])
"""``fuse_entry_out``: node ID, generation, cache times of the name and the attributes, their nanoseconds,
attributes.
"""
ATTR_OUT = Struct("=QII" + ATTR.format[1:])
INIT_IN = Struct("=IIII")
INIT_OUT = Struct("=IIIIHHIIHHI7I")
EMPTY_OPEN_OUT = bytes(16)
"""``fuse_open_out`` without a file handle or flags."""
SETATTR_IN = Struct("=IIQQQQQQIIIIIIII")
MKNOD_IN = Struct("=IIII")
MKDIR_IN = Struct("=II")
RENAME2_IN = Struct("=QII")
UINT64 = Struct("=Q")
READ_IN = Struct("=QQIIQII")
WRITE_IN = READ_IN
WRITE_OUT = Struct("=II")
STATFS_OUT = Struct("=QQQQQIIII6I")
FSYNC_IN = Struct("=QII")
SETXATTR_IN = Struct("=II")
SETXATTR_EXT_IN = Struct("=IIII")
GETXATTR = Struct("=II")
FORGET_ONE = Struct("=QQ")
FALLOCATE_IN = Struct("=QQQII")
LSEEK_IN = Struct("=QqII")  # The offset is signed, because the kernel forwards negative ones.
DIRENT = Struct("=QQII")
INVAL_INODE = Struct("=Qqq")
PRUNE_OUT = Struct("=I12x")
"""``fuse_notify_prune_out``: the number of node IDs that follow."""

_UINT64_MASK = (1 << 64) - 1
_WANTED_FEATURES = sum(InitFlag) - InitFlag.WRITEBACK_CACHE
_MAX_BACKGROUND = 64
"""The number of background requests, such as read-ahead and write-back, that the kernel may have in flight."""
_CACHE_SECONDS = 3600
"""The kernel may cache names and attributes for this long, because nothing else changes them."""


def attr_fields(stat: os.stat_result, inode: int = 0, write_back: bool = False) -> tuple[int, ...]:
    """Return the fields of ``fuse_attr``. A nonzero ``inode`` replaces the file's local inode number.

    A file that may have dirty pages has at least one block, because ``tar --sparse`` reads no file without blocks. With
    ``write_back``, that includes a file that is still empty on the disk.
    """
    accessed, modified, changed = stat.st_atime_ns, stat.st_mtime_ns, stat.st_ctime_ns
    return (
        inode or stat.st_ino,
        stat.st_size,
        stat.st_blocks or int(S_ISREG(stat.st_mode) and (write_back or stat.st_size > 0)),
        accessed // 1_000_000_000 & _UINT64_MASK,
        modified // 1_000_000_000 & _UINT64_MASK,
        changed // 1_000_000_000 & _UINT64_MASK,
        accessed % 1_000_000_000,
        modified % 1_000_000_000,
        changed % 1_000_000_000,
        stat.st_mode,
        stat.st_nlink,
        stat.st_uid,
        stat.st_gid,
        stat.st_rdev & 0xFFFFFFFF,
        stat.st_blksize,
        0,
    )


def encode_entry_reply(node_id: int, stat: os.stat_result, inode: int = 0, write_back: bool = False) -> bytes:
    """Return the reply to LOOKUP, and to every request that creates a name."""
    return ENTRY.pack(node_id, 0, _CACHE_SECONDS, _CACHE_SECONDS, 0, 0, *attr_fields(stat, inode, write_back))


NEGATIVE_ENTRY = ENTRY.pack(0, 0, _CACHE_SECONDS, *[0] * 19)
"""The reply to LOOKUP for a name that does not exist. The kernel caches it."""


def encode_attr_reply(stat: os.stat_result, inode: int = 0, write_back: bool = False) -> bytes:
    """Return the reply to GETATTR and SETATTR."""
    return ATTR_OUT.pack(_CACHE_SECONDS, 0, 0, *attr_fields(stat, inode, write_back))


def encode_dirent(inode: int, next_position: int, kind: int, name: bytes) -> bytes:
    """Return one entry of a READDIR reply. ``next_position`` is where reading continues after it."""
    return DIRENT.pack(inode, next_position, len(name), kind) + name + bytes(-len(name) % 8)


def to_nanoseconds(seconds: int, nanoseconds: int) -> int:
    """Convert a time from the kernel to nanoseconds. ``seconds`` is unsigned on the wire, but may be before 1970."""
    return (seconds - (1 << 64) if seconds >> 63 else seconds) * 1_000_000_000 + nanoseconds


def negotiate_init_reply(offered: int, readahead: int, write_back: bool = False) -> tuple[InitFlag, bytes]:
    """Return the accepted subset of the offered features, and the reply to INIT."""
    accepted = InitFlag(offered & (_WANTED_FEATURES | (InitFlag.WRITEBACK_CACHE if write_back else 0)))
    background = (_MAX_BACKGROUND, _MAX_BACKGROUND * 3 // 4)
    pages = MAX_IO_BYTES // PAGE_SIZE
    return accepted, INIT_OUT.pack(MAJOR, MINOR, readahead, accepted, *background, MAX_IO_BYTES, 1, pages, *[0] * 9)
