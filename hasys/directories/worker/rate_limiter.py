"""Adapt the send rate to another site, so that replication leaves room for other traffic on the WAN link.

An unlimited connection fills the router queues in front of a narrow link, and all other packets are then delayed or
dropped. The sender therefore watches its own round-trip time. A time well above the minimum indicates a queue, and the
sender stays below the delivery rate until that queue has drained.
"""

import socket
import struct

MAX_QUEUE_DELAY_US = 30_000
"""The queueing delay that is tolerated, in microseconds."""
SAMPLE_SECONDS = 0.5
"""The interval between two adjustments."""
MIN_RATE = 8_000
"""The bytes per second that are sent on any link."""
DECREASE_FACTOR, INCREASE_FACTOR = 0.8, 1.1
UNLIMITED = 0xFFFF_FFFF
_SO_MAX_PACING_RATE = 47
"""See socket(7)."""
_TCP_INFO = struct.Struct("=68xI48xQ16xII")
"""From ``struct tcp_info`` (linux/tcp.h): tcpi_rtt, tcpi_bytes_acked, tcpi_notsent_bytes, and tcpi_min_rtt, which
covers five minutes.
"""


class RateLimiter:
    """Controls the pacing rate of one TCP connection."""

    def __init__(self, sock: socket.socket) -> None:
        self.rate = UNLIMITED
        """The current limit in bytes per second."""
        self._sock = sock
        self._sampled_at = 0.0
        self._acked_before = 0

    def adjust(self, now: float) -> None:
        """Adjust the rate if the sample interval has passed. Call this often. Raises ``OSError``."""
        elapsed = now - self._sampled_at
        if elapsed < SAMPLE_SECONDS:
            return
        rtt, acked, unsent, min_rtt = _TCP_INFO.unpack(
            self._sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        )
        delivery_rate, self._sampled_at, self._acked_before = (acked - self._acked_before) / elapsed, now, acked
        rate = next_rate(self.rate, delivery_rate, rtt - min_rtt, unsent > 0)
        if rate != self.rate:
            self.rate = rate
            self._sock.setsockopt(socket.SOL_SOCKET, _SO_MAX_PACING_RATE, rate)


def next_rate(rate: int, delivery_rate: float, queue_delay: int, has_backlog: bool) -> int:
    """Return the next rate limit.

    ``delivery_rate`` is the bytes per second since the last sample, and ``queue_delay`` is in microseconds.
    ``has_backlog`` means that more data is waiting than may be sent.
    """
    if not has_backlog:
        return rate
    if queue_delay > MAX_QUEUE_DELAY_US:
        return round(max(MIN_RATE, delivery_rate * DECREASE_FACTOR))
    return min(UNLIMITED, round(rate * INCREASE_FACTOR))
