"""Run the rounds of :mod:`hasys.lease.disk_lock` on a share or a bucket. This module does no I/O.

Unlike a disk, such storage may execute a write long after the writer has given up on it, and a cache may lie between it
and a node. Each node therefore wraps its block in a numbered *record* and follows these rules. The safety argument is
in docs/development/architecture/pairs.md.

1.  A late write must not replace the newest record. On a share, each record is written to two areas in turn, and a
    reader takes the higher version. In a bucket, each write is conditional on the tag of the record that it replaces.
2.  After a start or an error, a node reads before it writes, and writes two versions. An abandoned write is at most one
    version ahead of the storage, so the second version outranks it.
3.  Each record carries the version of the peer's record that was last read. This proves when a read was stale
    (:class:`StaleReadDetector`), and the storage is then refused.
"""

from collections.abc import Generator
from typing import Any

from hasys.lease.disk_lock import ClaimBlock, DiskRound
from hasys.model.value_class import value_class

CHECKS_TO_RECOVER = 16
"""The number of consecutive checks that must pass after a stale read before the storage is used again."""


@value_class
class Record:
    """A node's block as it is stored on a share or in a bucket."""

    version: int
    seen: int
    """The version of the peer's record that the writer last read, or 0."""
    is_refusing: bool
    """Whether the writer refuses the storage because of a stale read. Only ``hasys doctor`` uses this."""
    block: ClaimBlock


@value_class
class Read:
    """A request for a node's newest intact record. The answer is the record or None, and the tag of the object."""

    node: str


@value_class
class Write:
    """A request to store a record durably in one of this node's areas. The answer is the new tag.

    A bucket executes the request only if its object still has ``tag``. An empty tag stands for no object.
    """

    record: Record
    area: int
    tag: str


@value_class
class ReadClock:
    """A request for the time on the local clock."""


type Requests[ResultT] = Generator[Read | Write | ReadClock, Any, ResultT]
"""A procedure that yields requests and receives their answers. The caller abandons it when a request fails."""


class StaleReadDetector:
    """Detects, without any clock, that a read by either node has missed a completed write.

    Suppose that this node has completed version V and then reads the peer's version P. The peer completes P + 1 only
    after that read has started, and it reads again before it writes P + 2. Every record from P + 2 on must therefore
    have seen V. Otherwise one of the two reads was stale.
    """

    def __init__(self) -> None:
        self._expected: dict[int, int] = {}
        """V for each P that has not been checked yet."""
        self._peer_version = self._checks_needed = 0

    @property
    def is_stale(self) -> bool:
        """Whether a stale read was detected, and too few checks have passed since."""
        return self._checks_needed > 0

    def on_stale_read(self) -> None:
        self._checks_needed = CHECKS_TO_RECOVER
        self._expected.clear()

    def observe(self, completed: int, peer: Record | None) -> None:
        """Check the peer's record, which was read after this node had completed its version ``completed``."""
        if peer is None:
            return
        due = [self._expected.pop(version) for version in [*self._expected] if version + 2 <= peer.version]
        # A late write can legitimately replace a version that has reached only its first area.
        if peer.version < self._peer_version - 1 or peer.seen < max(due, default=0):
            self.on_stale_read()
        elif due and self.is_stale:
            self._checks_needed -= 1
        self._peer_version, self._expected[peer.version] = peer.version, completed


class RecordRounds:
    """The rounds of one node. ``areas`` is 2 on a share and 1 in a bucket."""

    def __init__(self, node: str, peer: str, areas: int) -> None:
        self._node, self._peer, self._areas = node, peer, areas
        self.detector = StaleReadDetector()
        self._version = self._seen = 0
        self._issued = 0
        """The highest version that this process has begun to write. It repeats a version until that is complete."""
        self._completed = 0
        """The last version that this process has written to every area, or 0."""
        self._tag = ""
        self._is_settled = False
        """Whether the previous round wrote and completed, so that the newest record outranks every abandoned write."""

    def run(self, block: ClaimBlock | None) -> Requests[DiskRound | None]:
        """Write ``block``, if given, and read both blocks. Return None if the storage is refused for stale reads."""
        was_settled, self._is_settled = self._is_settled, False
        if block is None:
            return (yield from self._read(None))
        if not was_settled:
            completed = self._completed
            before = yield from self._read(block)
            if self._completed != completed:
                return before  # The block does not read back, so the lock protocol drops this node's claims.
            yield from self._outrank_abandoned_writes(block)
        yield from self._write(block)
        result = yield from self._read(block)
        if result.own != block:
            self.detector.on_stale_read()
        self._is_settled = True
        return None if self.detector.is_stale else result

    def _outrank_abandoned_writes(self, block: ClaimBlock) -> Requests[None]:
        yield from self._write(block)
        yield from self._read(block)

    def _write(self, block: ClaimBlock) -> Requests[None]:
        record = Record(self._version + 1, self._seen, self.detector.is_stale, block)
        self._issued = record.version
        for area in range(self._areas):
            self._tag = yield Write(record, area, self._tag)
        self._version = self._completed = record.version

    def _read(self, written: ClaimBlock | None) -> Requests[DiskRound]:
        started = yield ReadClock()
        own, self._tag = yield Read(self._node)
        peer, _ = yield Read(self._peer)  # The detector requires this order.
        stored_version = own.version if own else 0
        if stored_version < self._completed:  # The storage has lost a write.
            self._completed = 0
        if stored_version > self._issued:  # An earlier process wrote it.
            self._version = self._issued = stored_version
        self._seen = peer.version if peer else 0
        self.detector.observe(self._completed, peer)
        return DiskRound(written, started, own.block if own else None, peer.block if peer else None)
