"""What the application waits for, and when it may be told that it is done."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from math import inf

from hasys.replication.outside import Callback
from hasys.replication.peer import Peer, ReplicationLimits


@dataclass(slots=True)
class _PendingFlush:
    answer: Callable[[str], None]
    started: float
    here: float = inf
    """Since when this copy's disk has it."""
    local_only: bool = False
    flushed_nodes: frozenset[str] = frozenset()


class PendingWrites:
    """Changes are confirmed in their order, each fsync by itself."""

    def __init__(self) -> None:
        self.needed: tuple[Peer, ...] = ()
        """Who has to have everything that is confirmed."""
        self.followed: tuple[Peer, ...] = ()
        """These, and who could not catch up otherwise."""
        self.blocked = True
        """Some needed copy is not there, or the set does not stand in all notes yet."""
        self.waiting: deque[tuple[int, Callback]] = deque()
        """What will be answered, by the change that has to be everywhere."""
        self.flushes: dict[int, _PendingFlush] = {}
        self._oldest = (0, 0.0)
        """The change that has waited longest, and since when."""
        self._now = 0.0

    def __bool__(self) -> bool:
        return bool(self.waiting or self.flushes)

    # ---- changes ----

    def add(self, number: int, reply: Callback) -> None:
        """Everything up to this number has to be everywhere."""
        if self.blocked or self.followed or self.waiting:
            self.waiting.append((number, reply))
        else:
            reply()

    def answer(self) -> None:
        """Some copy has come further."""
        waiting = self.waiting
        if not waiting or self.blocked:
            return
        done = min([peer.done for peer in self.followed], default=waiting[-1][0])
        while waiting and waiting[0][0] <= done and not self.blocked:
            waiting.popleft()[1]()

    # ---- fsync ----

    def flush(self, number: int, reply: Callable[[str], None], local_only: bool) -> None:
        """``local_only``: no other copy needs it."""
        self.flushes[number] = _PendingFlush(reply, self._now, local_only=local_only)

    def on_local_flush(self, number: int) -> None:
        """This copy's disk has it."""
        self.flushes[number].here = self._now
        self.complete_flushes((number,))

    def flushed(self, peer: Peer, number: int) -> None:
        """That copy's disk has it."""
        flush = self.flushes.get(number)
        if flush is not None:
            flush.flushed_nodes |= {peer.node}
            self.complete_flushes((number,))

    def fail_flush(self, number: int, error: str) -> None:
        """No other copy can help."""
        self.flushes.pop(number).answer(error)

    def complete_flushes(self, numbers: Iterable[int] | None = None) -> None:
        """All of them when the set has changed."""
        for number in list(self.flushes) if numbers is None else numbers:
            flush = self.flushes.get(number)
            if flush is None or flush.here == inf or self.blocked:
                continue
            if flush.local_only or all(_has_flushed(peer, number, flush) for peer in self.needed):
                del self.flushes[number]
                flush.answer("")

    # ---- patience ----

    def tick(self, now: float) -> None:
        """Since when does the oldest wait?"""
        self._now = now
        if self.waiting and self.waiting[0][0] != self._oldest[0]:
            self._oldest = (self.waiting[0][0], now)

    def is_stuck(self, now: float, limits: ReplicationLimits) -> bool:
        """Does an fsync wait for this node's own disk, which should have answered long ago?"""
        return any(flush.here == inf and now - flush.started >= limits.stuck for flush in self.flushes.values())

    def oldest_waiting_for(self, peer: Peer) -> int | None:
        """Return the number of the oldest request that is complete on this node and waits for that replica."""
        if self.waiting and peer.done < self.waiting[0][0]:
            return self.waiting[0][0]
        done_here = ((n, flush) for n, flush in self.flushes.items() if flush.here != inf and not flush.local_only)
        return min((number for number, flush in done_here if not _has_flushed(peer, number, flush)), default=None)

    def is_slow(self, peer: Peer, now: float, limits: ReplicationLimits) -> bool:
        """Does something that is done here wait for this copy longer than anything should?"""
        number, since = self._oldest
        if self.waiting and peer.done < number and now - since >= limits.slow_timeout:
            return True
        return any(
            not flush.local_only and now - flush.here >= limits.slow_timeout and not _has_flushed(peer, number, flush)
            for number, flush in self.flushes.items()
        )


def _has_flushed(peer: Peer, number: int, flush: _PendingFlush) -> bool:
    return number < peer.required_from or peer.node in flush.flushed_nodes
