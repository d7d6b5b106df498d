"""Read the inodes of XFS. See ioctl_xfs_bulkstat(2) and ioctl_xfs_inumbers(2).

Bulkstat costs nearly as much CPU time as stat. If the block device can be read, it only confirms the candidates.
"""

import ctypes
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import partial
from struct import Struct, unpack_from

from hasys.directories import native
from hasys.directories.storage.inode_tables.parts import Part, RecordFormat, Selection
from hasys.directories.storage.inode_tables.xfs_device import XfsDevice
from hasys.directories.storage.parallel_walk import FileFilter
from hasys.linux.syscalls import call_libc

_BULKSTAT, _INUMBERS = 0x8040587F, 0x80405880
_REQUEST = Struct("=QIII44x")
"""``struct xfs_bulk_ireq``: the next inode, flags, and the numbers of requested and returned records."""
_CHUNK = Struct("=QQ8x")
"""``struct xfs_inumbers``: the first of 64 inodes, and the mask of those that are in use."""
_STATUS = Struct("=Q184x")
"""``struct xfs_bulkstat``, which starts with the inode number."""
_CHUNK_INODES, _CHUNKS_PER_PART = 64, 64


def bulkstat_parts(directory: int) -> Iterator[Part]:
    """Yield parts that ask the kernel about every inode."""
    return (partial(_stat_chunks, directory, chunks) for chunks in _list_chunks(directory))


def device_parts(directory: int, disk: XfsDevice, unwritten: Sequence[int]) -> Iterator[Part]:
    """Yield parts that read the device. ``unwritten`` are the inodes that may be outdated there, in sorted order."""
    return (partial(_read_chunks, directory, disk, unwritten, chunks) for chunks in _list_chunks(directory))


def _list_chunks(directory: int) -> Iterator[Sequence[tuple[int, int]]]:
    position = 0
    while True:
        position, records = _request(directory, _INUMBERS, position, _CHUNKS_PER_PART, _CHUNK.size)
        if not records:
            return
        yield list(_CHUNK.iter_unpack(records))


def _stat_chunks(directory: int, chunks: Sequence[tuple[int, int]], wanted: FileFilter) -> Selection:
    selected, size, used = {}, _STATUS.size, sum(mask.bit_count() for _, mask in chunks)
    position, end = chunks[0][0], chunks[-1][0] + _CHUNK_INODES
    while position < end:  # One request suffices, unless files have been created since they were counted.
        position, records = _request(directory, _BULKSTAT, position, used + 1, size)
        if not records:
            break
        for index, ctime in native.extension.select_inodes(records, size, RecordFormat.XFS_BULKSTAT, wanted.ranges):
            selected[_STATUS.unpack_from(records, index * size)[0]] = ctime
    return used, selected


def _read_chunks(
    directory: int, disk: XfsDevice, unwritten: Sequence[int], chunks: Sequence[tuple[int, int]], wanted: FileFilter
) -> Selection:
    selected, size = dict[int, int](), disk.inode_bytes
    tables = disk.read_inodes([first for first, _ in chunks], _CHUNK_INODES)
    for (first, mask), table in zip(chunks, tables, strict=True):
        candidates = native.extension.select_inodes(table, size, RecordFormat.XFS_DINODE, wanted.ranges)
        is_outdated = bisect_left(unwritten, first) != bisect_left(unwritten, first + _CHUNK_INODES)
        lowest = max(0, (mask & -mask).bit_length() - 1)
        is_misplaced = unpack_from(">152xQ", table, lowest * size)[0] != first + lowest  # Each has its own number.
        if is_outdated or is_misplaced or any(mask >> index & 1 for index, _ in candidates):
            selected |= _stat_chunks(directory, [(first, mask)], wanted)[1]
    return sum(mask.bit_count() for _, mask in chunks), selected


def _request(directory: int, command: int, position: int, count: int, size: int) -> tuple[int, memoryview]:
    """Return the position for the next request, and up to ``count`` records of this size."""
    buffer = bytearray(_REQUEST.size + count * size)
    _REQUEST.pack_into(buffer, 0, position, 0, count, 0)
    # fcntl.ioctl would keep the GIL for a buffer of this size.
    call_libc("ioctl", directory, command, ctypes.byref(ctypes.c_char.from_buffer(buffer)))
    position, _, _, returned = _REQUEST.unpack_from(buffer)
    return position, memoryview(buffer)[_REQUEST.size :][: returned * size]
