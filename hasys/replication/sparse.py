"""Holes in files. A replica that stored them as zeros could need far more space than the writer."""

from __future__ import annotations

from collections.abc import Iterator

from hasys.replication.changes import Allocated, Id, Written
from hasys.replication.port import Objects

PAGE = 1 << 12
"""The size of the smallest hole that is preserved."""
PUNCH = 3
"""``FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE``."""


def split_at_holes(objects: Objects, id: Id, offset: int, data: bytes, mtime: int = 0) -> Iterator[Written | Allocated]:
    """Yield the changes that reproduce ``data``, which was just read from this file at ``offset``, and its holes.

    Zeros that the file has allocated stay data. The disk is asked only where a whole page is zero.
    """
    zeros, done, at = bytes(PAGE), 0, 0
    while (at := data.find(zeros, at)) >= 0:
        at += -(offset + at) % PAGE
        end = min(objects.next_bytes(id, offset + at) - offset, len(data))
        if end <= at:
            at += PAGE
            continue
        if done < at:
            yield Written(id, offset + done, data[done:at], mtime)
        yield Allocated(id, PUNCH, offset + at, end - at, mtime)
        done = at = end
    if done < len(data):
        yield Written(id, offset + done, data[done:], mtime)


def nonzero_runs(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the bytes of each run of pages that are not all zeros, for a whole small file."""
    zeros, start = bytes(PAGE), 0
    for at in range(0, len(data), PAGE) if zeros in data else ():
        if data.startswith(zeros, at):
            if start < at:
                yield start, data[start:at]
            start = at + PAGE
    if start < len(data):
        yield start, data[start:]
