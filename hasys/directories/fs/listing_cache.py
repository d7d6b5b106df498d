"""Find the name of an inode in a directory, without listing a large directory again for each of its files."""

import threading
from array import array
from typing import NamedTuple

from hasys.directories.fs import syscalls as fs_syscalls
from hasys.directories.fs.handle_index import INODE_MASK

ENTRIES_PER_CHUNK = 64
MAX_ENTRIES = 1 << 20
"""Older listings are dropped above this total. An entry needs about four bytes."""
_CHUNK_BYTES = ENTRIES_PER_CHUNK * 280
"""Enough for a chunk of entries with the longest names."""


class _Listing(NamedTuple):
    inodes: bytes
    """Four bytes for each entry."""
    positions: array[int]
    """Where each chunk of entries starts in the directory."""


class ListingCache:
    """Remembers where the inodes of recently listed directories are. That is only a hint. Any thread may use this."""

    def __init__(self) -> None:
        self._listings: dict[int, _Listing] = {}
        self._entry_count = 0
        self._lock = threading.Lock()

    def find_names(self, directory: int, fd: int, inode: int) -> list[bytes]:
        """Return names whose inode number ends in the bits ``inode``. ``directory`` is the inode number of ``fd``."""
        listing, key = self._listings.get(directory), inode.to_bytes(4, "little")
        names, offset = [], -1
        while listing is not None and (offset := listing.inodes.find(key, offset + 1)) >= 0:
            chunk = fs_syscalls.read_directory(fd, listing.positions[offset // 4 // ENTRIES_PER_CHUNK], _CHUNK_BYTES)
            names += [name for found, _, _, name in chunk if found & INODE_MASK == inode]
        return [name for name in names or self._list(directory, fd, inode) if name not in (b".", b"..")]

    def _list(self, directory: int, fd: int, inode: int) -> list[bytes]:
        names, inodes, positions = [], bytearray(), array("q", (0,))
        for count, (found, next_position, _, name) in enumerate(fs_syscalls.read_directory(fd, 0, 0), 1):
            inodes += (found & INODE_MASK).to_bytes(4, "little")
            if count % ENTRIES_PER_CHUNK == 0:
                positions.append(next_position)
            if found & INODE_MASK == inode:
                names.append(name)
        if len(positions) > 8:  # Reading a chunk of a smaller directory saves nothing.
            self._store(directory, _Listing(bytes(inodes), positions))
        return names

    def _store(self, directory: int, listing: _Listing) -> None:
        with self._lock:
            while directory in self._listings or self._entry_count > MAX_ENTRIES:
                outdated = directory if directory in self._listings else next(iter(self._listings))
                self._entry_count -= len(self._listings.pop(outdated).inodes) // 4
            self._listings[directory] = listing
            self._entry_count += len(listing.inodes) // 4
