"""Read the inode tables and bitmaps of ext4 from its block device. See Documentation/filesystems/ext4 in Linux.

The reads go through the cache in which ext4 changes its inodes, so they also see changes that are not written yet.
"""

import os
import re
from collections.abc import Iterable, Iterator
from functools import partial
from struct import unpack_from

from hasys.directories import native
from hasys.directories.storage.inode_tables.parts import Part, RecordFormat, Selection, UnusableTablesError
from hasys.directories.storage.parallel_walk import FileFilter

_EXT4_MAGIC = 0xEF53
_META_BG, _64BIT = 0x10, 0x80
_KNOWN_INCOMPATIBLE_FEATURES = 0x3E7D6
"""filetype, needs_recovery, meta_bg, extent, 64bit, mmp, flex_bg, ea_inode, metadata_csum_seed, large_dir, inline_data,
encrypt and casefold. Any other feature could change the layout of the tables.
"""
_USED_INODES = re.compile(rb"[^\0](?:\0{0,32}[^\0])*")
"""Matches the bytes of an inode bitmap whose inodes are read together."""
_INODES_PER_READ = 1024


class Ext4Tables:
    """The inode tables on the block device of a mounted ext4 file system."""

    def __init__(self, disk: int) -> None:
        """Read the superblock. Raises ``OSError`` if the layout is not supported."""
        self._disk = disk
        os.posix_fadvise(disk, 0, 0, os.POSIX_FADV_RANDOM)  # Readahead would load the unused inodes too.
        superblock = self._read(1024, 1024)
        inodes, first_block, block_shift, self._group_inodes, magic = unpack_from("<I16xII12xI12xH", superblock)
        self._inode_bytes, features = unpack_from("<H6xI", superblock, 0x58)
        descriptor_bytes, first_meta_group = unpack_from("<H4xI", superblock, 0xFE)
        if magic != _EXT4_MAGIC or features & ~_KNOWN_INCOMPATIBLE_FEATURES or self._inode_bytes < 128:
            raise UnusableTablesError
        self._block_bytes = 1024 << block_shift
        self._first_group_offset = first_block * self._block_bytes
        self._group_bytes = unpack_from("<I", superblock, 0x20)[0] * self._block_bytes
        self._descriptor_bytes = descriptor_bytes if features & _64BIT else 32
        size = inodes // self._group_inodes * self._descriptor_bytes
        is_scattered = features & _META_BG and size > max(1, first_meta_group) * self._block_bytes
        if is_scattered or first_block != 1024 // self._block_bytes:
            raise UnusableTablesError
        self._descriptors = self._read((first_block + 1) * self._block_bytes, size)

    def parts(self) -> Iterator[Part]:
        """Yield one part for each block group that has inodes in use."""
        for group, offset in enumerate(range(0, len(self._descriptors), self._descriptor_bytes)):
            descriptor = self._descriptors[offset : offset + self._descriptor_bytes].ljust(64, b"\0")
            bitmap, table, free, bitmap_high, table_high, free_high = unpack_from("<4xII2xH20xII2xH", descriptor)
            if (free | free_high << 16) != self._group_inodes:
                yield partial(self._read_group, group, bitmap | bitmap_high << 32, table | table_high << 32)

    def load_block_bitmaps(self, ranges: Iterable[tuple[int, int]]) -> None:
        """Bring the bitmaps that describe these offsets and lengths on the device into the cache, in parallel."""
        groups: set[int] = set()
        for offset, length in ranges:
            start = offset - self._first_group_offset
            groups.update(range(start // self._group_bytes, (start + length - 1) // self._group_bytes + 1))
        offsets = sorted(map(self._block_bitmap_offset, groups))
        for offset in offsets:
            os.posix_fadvise(self._disk, offset, self._block_bytes, os.POSIX_FADV_WILLNEED)
        for offset in offsets:
            self._read(offset, 1)

    def _block_bitmap_offset(self, group: int) -> int:
        offset = group * self._descriptor_bytes
        low, high = unpack_from("<I28xI", self._descriptors[offset : offset + self._descriptor_bytes].ljust(64, b"\0"))
        return int((low | high << 32) * self._block_bytes)

    def _read_group(self, group: int, bitmap_block: int, table_block: int, wanted: FileFilter) -> Selection:
        bitmap = self._read(bitmap_block * self._block_bytes, self._group_inodes // 8)
        selected, size = {}, self._inode_bytes
        for run in _USED_INODES.finditer(bitmap):
            for first in range(8 * run.start(), 8 * run.end(), _INODES_PER_READ):
                count = min(_INODES_PER_READ, 8 * run.end() - first)
                table = self._read(table_block * self._block_bytes + first * size, count * size)
                for index, ctime in native.extension.select_inodes(table, size, RecordFormat.EXT4_INODE, wanted.ranges):
                    selected[group * self._group_inodes + first + index + 1] = ctime
        return int.from_bytes(bitmap).bit_count(), selected

    def _read(self, offset: int, size: int) -> bytes:
        data = os.pread(self._disk, size, offset)
        if len(data) != size:
            raise UnusableTablesError
        return data
