"""Track the application's writes and fsyncs until they may be acknowledged."""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from math import inf

from hasys.directories.protocol.connected_replica_state import Peer, ReplicationLimits
from hasys.directories.protocol.environment_interfaces import Callback

MAX_BACKLOG_BYTES = 16 << 20
"""The size of the changes that may be answered before the required replicas have them."""
MAX_BACKLOG_SECONDS = 1.0
"""No change is answered early while an earlier one has been unacknowledged for this long."""
MAX_BUSY_DISK_WAIT_SECONDS = 600.0
"""The longest wait for a local disk that makes progress. One request can hang while others keep the disk busy."""
REQUEST_BYTES = 4096
"""The size that each request adds to the backlog besides its data, so that the number of requests is bounded too."""


@dataclass(slots=True)
class _PendingFlush:
    """An fsync that waits for the local disk or for other replicas.

    The native fast path reads ``answer`` and ``synced_at``.
    """

    answer: Callable[[str], None]
    started: float
    synced_at: float = inf
    """The time at which the local fsync completed, or infinity if it has not."""
    local_only: bool = False
    flushed_nodes: frozenset[str] = frozenset()


class PendingWrites:
    """The requests that wait for replication. Changes are acknowledged in order, and each fsync independently.

    The native fast path accesses the public attributes, :meth:`add`, :meth:`add_early` and :meth:`flush` by name.
    """

    def __init__(self) -> None:
        self.needed: tuple[Peer, ...] = ()
        """The replicas that must have everything that is acknowledged."""
        self.followed: tuple[Peer, ...] = ()
        """The required replicas, and the resyncing ones that could not catch up unless writes wait for them."""
        self.blocked = True
        """Whether nothing may be acknowledged, because a required replica is missing or has not stored the current set
        yet.
        """
        self.waiting: deque[tuple[int, Callback]] = deque()
        """The replies that are held back, each with the sequence number that the replicas must reach first.

        A change that was answered early stays here without a reply, so that the timeouts apply to it too.
        """
        self._backlog: deque[tuple[int, int, float]] = deque()
        """The changes that were answered early: the sequence number, the ``_early_bytes`` before it, and the time."""
        self._early_bytes = 0
        """The total size of all changes that were ever answered early."""
        self.flushes: dict[int, _PendingFlush] = {}
        self._oldest = (0, 0.0)
        """The sequence number of the change that has waited longest, and the time at which it was first seen
        waiting.
        """
        self._now = 0.0

    def __bool__(self) -> bool:
        return bool(self.waiting or self.flushes)

    # ---- changes ----

    def add(self, number: int, reply: Callback) -> None:
        """Call ``reply`` once the replicas have acknowledged everything up to this sequence number."""
        if self.blocked or self.followed or self.waiting:
            self.waiting.append((number, reply))
        else:
            reply()

    def add_early(self, number: int, size: int, reply: Callback) -> None:
        """Call ``reply`` at once if the backlog has room for a change of ``size`` bytes, otherwise as :meth:`add` does.

        Nothing is answered early while a required replica is missing.
        """
        if self.blocked or not self.followed:
            return self.add(number, reply)
        backlog, size = self._trim_backlog(), size + REQUEST_BYTES
        if backlog and (
            self._early_bytes + size - backlog[0][1] > MAX_BACKLOG_BYTES
            or self._now - backlog[0][2] >= MAX_BACKLOG_SECONDS
        ):
            return self.waiting.append((number, reply))
        backlog.append((number, self._early_bytes, self._now))
        self._early_bytes += size
        self.waiting.append((number, _already_answered))
        return reply()

    def after_backlog(self, reply: Callback) -> None:
        """Call ``reply`` once the required replicas have every change that was answered early."""
        if self._trim_backlog():
            self.waiting.append((self.waiting[-1][0], reply))
        else:
            reply()

    def oldest_early_number(self) -> float:
        """Return the sequence number of the oldest change in the backlog, or infinity if that is empty."""
        backlog = self._trim_backlog()
        return backlog[0][0] if backlog else inf

    def _trim_backlog(self) -> deque[tuple[int, int, float]]:
        """Remove the acknowledged changes from the backlog, and return it."""
        backlog = self._backlog
        if not self.waiting:
            backlog.clear()
        while backlog and backlog[0][0] < self.waiting[0][0]:
            backlog.popleft()
        return backlog

    def answer(self) -> None:
        """Complete the application's writes that every replica for which writes wait has acknowledged."""
        waiting = self.waiting
        if not waiting or self.blocked:
            return
        done = min([peer.done for peer in self.followed], default=inf)  # A reply may add another change.
        while waiting and waiting[0][0] <= done and not self.blocked:
            waiting.popleft()[1]()

    # ---- fsync ----

    def flush(self, number: int, reply: Callable[[str], None], local_only: bool) -> None:
        """Register an fsync. ``local_only`` means that no other replica has to perform it."""
        self.flushes[number] = _PendingFlush(reply, self._now, local_only=local_only)

    def on_local_flush(self, number: int) -> None:
        """Record that an fsync has completed on the local disk."""
        self.flushes[number].synced_at = self._now
        self.complete_flushes((number,))

    def flushed(self, peer: Peer, number: int) -> None:
        """Record that an fsync has completed on another replica."""
        flush = self.flushes.get(number)
        if flush is not None:
            flush.flushed_nodes |= {peer.node}
            self.complete_flushes((number,))

    def fail_flush(self, number: int, error: str) -> None:
        """Fail an fsync whose local error no other replica can compensate for."""
        self.flushes.pop(number).answer(error)

    def complete_flushes(self, numbers: Iterable[int] | None = None) -> None:
        """Reply to those of the given fsyncs that are complete.

        By default, check all, as is needed after a set change.
        """
        for number in list(self.flushes) if numbers is None else numbers:
            flush = self.flushes.get(number)
            if flush is None or flush.synced_at == inf or self.blocked:
                continue
            if flush.local_only or all(_has_flushed(peer, number, flush) for peer in self.needed):
                del self.flushes[number]
                flush.answer("")

    # ---- timeouts

    def tick(self, now: float) -> None:
        """Advance the clock, and note when the oldest waiting change was first seen.

        The timeout of an fsync does not run while the replicas work through the backlog before it. A replica that makes
        no progress with the backlog exceeds the timeout of the oldest change instead.
        """
        self._now = now
        if (oldest := self.oldest_early_number()) != inf:
            for number, flush in self.flushes.items():
                if oldest < number and flush.synced_at != inf:
                    flush.synced_at = now
        if self.waiting and self.waiting[0][0] != self._oldest[0]:
            self._oldest = (self.waiting[0][0], now)

    def longest_local_fsync(self, now: float) -> float:
        """Return the seconds for which the oldest fsync has been waiting for the local disk, or 0 if none is."""
        return max((now - flush.started for flush in self.flushes.values() if flush.synced_at == inf), default=0.0)

    def oldest_request_waiting_for(self, peer: Peer) -> int | None:
        """Return the number of the oldest request that is complete on this node and waits for that replica."""
        if self.waiting and peer.done < self.waiting[0][0]:
            return self.waiting[0][0]
        done_here = ((n, flush) for n, flush in self.flushes.items() if flush.synced_at != inf and not flush.local_only)
        return min((number for number, flush in done_here if not _has_flushed(peer, number, flush)), default=None)

    def is_replica_slow(self, peer: Peer, now: float, limits: ReplicationLimits) -> bool:
        """Return whether a request that is complete locally has waited for this replica longer than the slow
        timeout.
        """
        number, since = self._oldest
        if self.waiting and peer.done < number and now - since >= limits.slow_timeout:
            return True
        return any(
            not flush.local_only
            and now - flush.synced_at >= limits.slow_timeout
            and not _has_flushed(peer, number, flush)
            for number, flush in self.flushes.items()
        )


def _already_answered() -> None:
    """Do nothing when the replicas acknowledge a change that was answered early."""


def _has_flushed(peer: Peer, number: int, flush: _PendingFlush) -> bool:
    return number < peer.required_from or peer.node in flush.flushed_nodes
