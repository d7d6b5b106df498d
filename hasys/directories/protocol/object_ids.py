"""Generate object IDs.

IDs are unique across all replicas, even after a split brain, and increase over time. An ID therefore shows whether its
object is newer than a checkpoint. Such an object needs no record in that checkpoint's log segment.
"""

from hasys.directories.protocol.changes import ObjectId

_NONCE_BYTES = 4
_PREFIX_BYTES = 4 + _NONCE_BYTES


class IdGenerator:
    """Generates the object IDs of one primary."""

    def __init__(self, generation: int, nonce: bytes) -> None:
        """Start a sequence for the generation at which this node became the primary. ``nonce`` is four random bytes."""
        self._prefix = generation.to_bytes(4, "big") + nonce[:_NONCE_BYTES]
        self._count = 0

    def next(self) -> ObjectId:
        """Return a new, unique ID."""
        self._count += 1
        return self._prefix + self._count.to_bytes(8, "big")

    def max_id(self) -> ObjectId:
        """Return the current upper bound: every later ID is greater, and no earlier one is."""
        return self._prefix + self._count.to_bytes(8, "big")


def is_generated_after(id: ObjectId, earlier: ObjectId) -> bool:
    """Return whether the primary that generated ``earlier`` generated ``id`` after it. ``earlier`` may be empty."""
    return id > earlier and id[:_PREFIX_BYTES] == earlier[:_PREFIX_BYTES]


def preexisting_id(random: bytes) -> ObjectId:
    """Return an ID for an object that replication did not create. The ID is older than every checkpoint."""
    return bytes(4) + b"\1" + random[:11]
