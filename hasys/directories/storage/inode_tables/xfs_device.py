"""Read the block device of a mounted XFS file system.

XFS has a cache of its own, so an inode on the device can be outdated. Recovery after a crash relies on every such inode
being named between the tail and the head of the log, and so does this module.
"""

import mmap
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from struct import Struct

from hasys.directories.storage.inode_tables.parts import UnusableTablesError
from hasys.linux.syscalls import call_libc

MAX_LOG_BYTES = 32 << 20
"""A longer active log is not parsed."""
_KNOWN_INCOMPATIBLE_FEATURES = 0xEF
"""ftype, sparse inodes, meta_uuid, bigtime, nrext64, exchange and parent."""
_SUPERBLOCK = Struct(">4sI40xQ28xI8xIH2xH17xBB91xI")
_RECORD_HEADER = Struct(">I4xIIII16xI276xI")
"""``struct xlog_rec_header``: magic, version, length, cycle, sector, number of operations, and size of the buffer."""
_OPERATION = Struct(">IIxB2x")
"""``struct xlog_op_header``: transaction, length and flags."""
_INODE_ITEM = Struct("=H14xQ")
"""The start of ``struct xfs_inode_log_format``: its type, and the inode number."""
_RECORD_MAGIC, _INODE_ITEM_TYPE, _CONTINUATION = 0xFEEDBABE, 0x123B, 0x08
_SECTOR, _SECTORS_PER_HEADER = 512, 64
_ALIGNMENT, _MAX_READ_BYTES, _MAX_GAP_BYTES = 4096, 256 << 10, 32 << 10


class XfsDevice:
    """A block device that is open for direct I/O. Every method raises ``OSError``."""

    def __init__(self, disk: int) -> None:
        self._disk = disk
        self.inode_bytes: int
        (
            magic, self._block_bytes, self._log_start, self._group_blocks, log_blocks, version, self.inode_bytes,
            self._inode_bits, self._block_bits, features,
        ) = _SUPERBLOCK.unpack(self._read(0, _SUPERBLOCK.size))  # fmt: skip
        if magic != b"XFSB" or version & 15 != 5 or features & ~_KNOWN_INCOMPATIBLE_FEATURES or not self._log_start:
            raise UnusableTablesError
        self._log_bytes: int = log_blocks * self._block_bytes

    def read_inodes(self, firsts: Sequence[int], count: int) -> Iterator[memoryview]:
        """Yield ``count`` inodes from each of these ascending numbers on. Each result is valid until the next one."""
        size, buffer = count * self.inode_bytes, _allocate(_MAX_READ_BYTES)
        runs: list[list[int]] = []
        for first in firsts:
            block, index = divmod(first, 1 << self._inode_bits)
            offset = self._offset_of(block) + index * self.inode_bytes
            if runs and offset <= min(runs[-1][-1] + size + _MAX_GAP_BYTES, runs[-1][0] + _MAX_READ_BYTES - size):
                runs[-1].append(offset)
            else:
                runs.append([offset])
        for run in runs:
            data = self._read(run[0], run[-1] + size - run[0], buffer)
            yield from (data[offset - run[0] :][:size] for offset in run)

    def find_unwritten_inodes(self, directory: int) -> list[int]:
        """Return, in sorted order, at least the inodes whose changes up to now a later read may lack."""
        _force_log(directory)
        tail, head = self._log_position("tail"), self._log_position("head")
        _force_log(directory)  # The head counts records that are still being written.
        if not 0 <= head - tail <= MAX_LOG_BYTES:
            raise UnusableTablesError
        log = bytearray()
        while missing := head - tail - len(log):
            offset = (tail + len(log)) % self._log_bytes
            log += self._read(self._offset_of(self._log_start) + offset, min(missing, self._log_bytes - offset))
        if self._log_position("head") - tail >= self._log_bytes:  # It was overwritten meanwhile.
            raise UnusableTablesError
        inodes, starts = set(), dict[int, bytes]()
        for transaction, flags, data in self._operations(memoryview(log), tail):
            earlier = starts.get(transaction, b"") if flags & _CONTINUATION else b""
            start = starts[transaction] = earlier + data[: _INODE_ITEM.size - len(earlier)]
            if len(start) == _INODE_ITEM.size and (item := _INODE_ITEM.unpack(start))[0] == _INODE_ITEM_TYPE:
                inodes.add(item[1])
        return sorted(inodes)

    def _operations(self, log: memoryview, position: int) -> Iterator[tuple[int, int, memoryview]]:
        """Yield the transaction, the flags and the data of each operation in the records from a position on."""
        while log:
            magic, version, length, cycle, sector, count, buffer_bytes = _RECORD_HEADER.unpack_from(log)
            headers, sectors = -(-buffer_bytes // (_SECTORS_PER_HEADER * _SECTOR)), -(-length // _SECTOR)
            end = (headers + sectors) * _SECTOR
            is_expected = (magic, version, cycle * self._log_bytes + sector * _SECTOR) == (_RECORD_MAGIC, 2, position)
            if not is_expected or not 0 < end <= len(log) or length > buffer_bytes:
                raise UnusableTablesError
            body = log[headers * _SECTOR : end]
            for number in range(sectors):  # Each sector starts with the cycle. The headers have the replaced bytes.
                header, index = divmod(number, _SECTORS_PER_HEADER)
                saved = header * _SECTOR + (4 if header else 44) + 4 * index
                body[number * _SECTOR : number * _SECTOR + 4] = log[saved : saved + 4]
            for _ in range(count):
                if len(body) < _OPERATION.size:
                    raise UnusableTablesError
                transaction, size, flags = _OPERATION.unpack_from(body)
                yield transaction, flags, body[_OPERATION.size :][:size]
                body = body[_OPERATION.size + size :]
            log, position = log[end:], position + end

    def _log_position(self, end: str) -> int:
        """Return the head or the tail of the log in bytes, counted over all its cycles."""
        device = os.fstat(self._disk).st_rdev
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").readlink().name
        cycle, sector = Path(f"/sys/fs/xfs/{name}/log/log_{end}_lsn").read_bytes().split(b":")
        return int(cycle) * self._log_bytes + int(sector) * _SECTOR

    def _offset_of(self, block: int) -> int:
        group, index = divmod(block, 1 << self._block_bits)
        return int((group * self._group_blocks + index) * self._block_bytes)

    def _read(self, offset: int, size: int, buffer: memoryview | None = None) -> memoryview:
        skipped = offset % _ALIGNMENT
        aligned = (buffer or _allocate(size))[: -(-(skipped + size) // _ALIGNMENT) * _ALIGNMENT]
        if os.preadv(self._disk, [aligned], offset - skipped) < skipped + size:
            raise UnusableTablesError
        return aligned[skipped:][:size]


def _allocate(size: int) -> memoryview:
    return memoryview(mmap.mmap(-1, size + 2 * _ALIGNMENT, mmap.MAP_PRIVATE))


def _force_log(directory: int) -> None:
    # syncfs reports a write error once for each open file, and the replica must still get its own report.
    own = os.open(".", os.O_RDONLY | os.O_CLOEXEC, dir_fd=directory)
    try:
        call_libc("syncfs", own)
    finally:
        os.close(own)
