"""How fast a copy at another site gets what has changed: as fast as the line is, less what others need of it.

A connection fills whatever routers keep for a line that is too narrow. Everybody else's packets then stand behind that,
or are lost. So the sender looks how long its own packets take: clearly longer than the line alone means a queue, and
until that is gone it sends less than arrives.
"""

from __future__ import annotations

import socket
import struct

MAX_QUEUE_DELAY_US = 30_000
"""Microseconds that its packets may stand behind each other."""
SAMPLE_SECONDS = 0.5
"""Seconds between two looks."""
MIN_RATE = 8_000
"""Bytes per second: so much goes out on any line."""
DECREASE_FACTOR, INCREASE_FACTOR = 0.8, 1.1
UNLIMITED = 0xFFFF_FFFF
_SO_MAX_PACING_RATE = 47
"""socket(7)."""
_TCP_INFO = struct.Struct("=68xI48xQ16xII")
"""struct tcp_info (linux/tcp.h): tcpi_rtt, tcpi_bytes_acked, tcpi_notsent_bytes, tcpi_min_rtt (of five minutes)."""


class RateLimiter:
    """Of one connection."""

    def __init__(self, sock: socket.socket) -> None:
        self.rate = UNLIMITED
        """Bytes per second."""
        self._sock = sock
        self._sampled_at = 0.0
        self._acked_before = 0

    def adjust(self, now: float) -> None:
        """Called often. Raises OSError."""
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
    """The next rate. ``delivery_rate``: bytes per second since the last look; ``queue_delay``: microseconds; ``has_backlog``: there is
    more to send than may go out."""
    if not has_backlog:
        return rate
    if queue_delay > MAX_QUEUE_DELAY_US:
        return round(max(MIN_RATE, delivery_rate * DECREASE_FACTOR))
    return min(UNLIMITED, round(rate * INCREASE_FACTOR))
