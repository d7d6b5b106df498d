"""A compact map from stable inode numbers to locations. A dictionary would need ten times the memory."""

from struct import Struct
from typing import NamedTuple

INODE_MASK = (1 << 32) - 1
_ENTRY = Struct("<QQIB")
_BUCKETS = 16381
"""A prime, because the numbers of excluded objects are not random."""


class Location(NamedTuple):
    """Where an object was last seen. Renaming one of its ancestors does not change this."""

    parent: int
    """The number of its directory."""
    inode: int
    """The low bits of its local inode number, by which a listing of that directory reveals its name."""
    scan: int = 0
    """The scan, from 1 to 255, during which the kernel forgot the object. That scan's own finding may be older."""


class HandleIndex:
    """Holds at most one location for each number."""

    def __init__(self) -> None:
        self._buckets = [b""] * _BUCKETS

    def __len__(self) -> int:
        return sum(map(len, self._buckets)) // _ENTRY.size

    def get(self, number: int) -> Location | None:
        """Return the location of a number."""
        bucket, offset = self._find(number)
        return Location(*_ENTRY.unpack_from(bucket, offset)[1:]) if offset < len(bucket) else None

    def put(self, number: int, location: Location | None) -> None:
        """Set the location of a number, or remove it."""
        bucket, offset = self._find(number)
        entry, end = b"" if location is None else _ENTRY.pack(number, *location), offset + _ENTRY.size
        if bucket[offset:end] != entry:
            self._buckets[number % _BUCKETS] = bucket[:offset] + entry + bucket[end:]

    def _find(self, number: int) -> tuple[bytes, int]:
        """Return the bucket of a number and the offset of its entry, which is the end if it has none."""
        bucket, key = self._buckets[number % _BUCKETS], number.to_bytes(8, "little")
        offset = bucket.find(key)
        while offset > 0 and offset % _ENTRY.size:  # The number also occurs as a parent.
            offset = bucket.find(key, offset + 1)
        return bucket, len(bucket) if offset < 0 else offset
