"""The exchange of :mod:`hasys.model.progress_counters` between the primary and its in-sync replicas.

No write waits for it, and an idle group causes none.
"""

from collections.abc import Callable, Iterable
from functools import partial

from hasys.directories.protocol.change_stream import ChangeStream
from hasys.directories.protocol.connected_replica_state import Peer, PeerState
from hasys.directories.protocol.environment_interfaces import ProgressCounter, WriteIntentLog
from hasys.directories.protocol.messages import AdvanceCounter, ReplyFlag

INTERVAL_SECONDS = 1.0
_GENERATION_SHIFT = 30
"""A new counter starts from the generation of the in-sync set, and so above any that an old snapshot can have."""


class CounterExchange:
    """The primary's side. The receiver answers each ``AdvanceCounter``, and only that answer permits the next one."""

    def __init__(self, log: WriteIntentLog, stream: ChangeStream, clock: Callable[[], int]) -> None:
        self._log, self._stream, self._clock = log, stream, clock

    def tick(self, now: float, peers: Iterable[Peer], generation: int) -> None:
        """Advance the counter of each in-sync replica that has received changes since its last turn."""
        for peer in peers:
            if peer.state != PeerState.IN_SYNC or not peer.flags & ReplyFlag.KEEPS_COUNTERS:
                continue
            if not peer.is_count_requested:
                peer.is_count_requested = True
                self._stream.send_to_receiver(peer, AdvanceCounter(ProgressCounter()))
                continue
            number, time = peer.last_counted
            if peer.stored_count is not None and number != self._stream.number and now - time >= INTERVAL_SECONDS:
                count = peer.stored_count + 1 if peer.stored_count else generation << _GENERATION_SHIFT
                peer.stored_count, peer.last_counted = None, (self._stream.number, now)
                self._advance(peer, count)

    def _advance(self, peer: Peer, count: int) -> None:
        own = self._log.counters.get(peer.node, ProgressCounter())
        counter = ProgressCounter(max(count, own.count), max(1, self._clock() // 10**9))
        self._log.store_counters({**self._log.counters, peer.node: counter}, partial(self._send, peer, counter))

    def _send(self, peer: Peer, counter: ProgressCounter) -> None:
        if peer in self._stream.receivers:
            self._stream.send_to_receiver(peer, AdvanceCounter(counter))
