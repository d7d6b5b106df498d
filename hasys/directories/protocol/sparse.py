"""Preserve holes in files. A replica that stored them as zeros could need far more space than the primary."""

from collections.abc import Iterator

from hasys.directories.protocol.changes import Allocated, ObjectId, Written
from hasys.directories.protocol.storage_interfaces import ObjectStore

MIN_HOLE_BYTES = 1 << 12
"""The size of the smallest hole that is preserved."""
PUNCH_HOLE = 3
"""``FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE``."""


def split_at_holes(
    objects: ObjectStore, id: ObjectId, offset: int, data: bytes, mtime: int = 0
) -> Iterator[Written | Allocated]:
    """Yield the changes that reproduce ``data``, which was just read from this file at ``offset``, and its holes.

    Zeros that the file has allocated stay data. The file system is queried only where a whole page is zero.
    """
    zeros, done, position = bytes(MIN_HOLE_BYTES), 0, 0
    while (position := data.find(zeros, position)) >= 0:
        position += -(offset + position) % MIN_HOLE_BYTES
        end = min(objects.seek_data(id, offset + position) - offset, len(data))
        if end <= position:
            position += MIN_HOLE_BYTES
            continue
        if done < position:
            yield Written(id, offset + done, data[done:position], mtime)
        yield Allocated(id, PUNCH_HOLE, offset + position, end - position, mtime)
        done = position = end
    if done < len(data):
        yield Written(id, offset + done, data[done:], mtime)


def nonzero_page_runs(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the bytes of each run of pages that are not all zeros, for a whole small file."""
    zeros, start = bytes(MIN_HOLE_BYTES), 0
    for position in range(0, len(data), MIN_HOLE_BYTES) if zeros in data else ():
        if data.startswith(zeros, position):
            if start < position:
                yield start, data[start:position]
            start = position + MIN_HOLE_BYTES
    if start < len(data):
        yield start, data[start:]
