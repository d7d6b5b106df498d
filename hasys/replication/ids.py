"""Ids of objects: unique in all copies, also when two nodes ever wrote apart from each other, and growing with time.

So an id says whether its object is newer than a list, and such an object needs no entry there.
"""

from __future__ import annotations

from hasys.replication.changes import ObjectId

_NONCE_BYTES = 4


class IdGenerator:
    """Those that one writer gives."""

    def __init__(self, generation: int, nonce: bytes) -> None:
        """``generation`` is the one that its begin made; ``nonce``: four random bytes."""
        self._prefix = generation.to_bytes(4, "big") + nonce[:_NONCE_BYTES]
        self._count = 0

    def next(self) -> ObjectId:
        """One that nobody has."""
        self._count += 1
        return self._prefix + self._count.to_bytes(8, "big")

    def max_id(self) -> ObjectId:
        """All later ids are greater, all earlier ones are not."""
        return self._prefix + self._count.to_bytes(8, "big")


def preexisting_id(random: bytes) -> ObjectId:
    """For an object that nobody gave one, since it lay there before hasys: older than every list."""
    return bytes(4) + b"\1" + random[:11]
