"""When a guard asks for its next grant, and whom: the rhythm of keep-alives. Pure; the caller passes the time."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence

from hasys.lease.wire import Grant, LeaderHint

_MAX_NONCES = 256
_MAX_EXPEDITED = 4
"""Keep-alives that may be sent out of turn within one interval."""
_NEVER = float("inf")


class KeepAliveSchedule:
    """One per keeper. ``nonce`` gives 64 unguessable bits, ``interval`` is in seconds."""

    def __init__(self, stores: Sequence[str], interval: float, nonce: Callable[[], int]) -> None:
        self.stores = tuple(stores)
        """Who may grant; replaced when the members change. What was granted stays as it is."""
        self.leader = ""
        """The store that granted last; empty before the first grant."""
        self.broadcast_next = self.was_broadcast = True
        """Whether the next keep-alive goes to every store, and whether the last one did."""
        self.sent: OrderedDict[int, tuple[float, int]] = OrderedDict()
        """Nonce -> (time before sending, sequence number)."""
        self.next_at = -_NEVER
        self.broadcast_at = _NEVER
        """The first keep-alive after this time goes to every store."""
        self._interval, self._nonce = interval, nonce
        self._seq = 0
        self._burst = (-_NEVER, 0)
        """Out-of-turn keep-alives: (start of the interval they are counted in, how many)."""
        self._unanswered = True
        """No answer since the last keep-alive."""

    def is_due(self, now: float) -> bool:
        return now >= self.next_at

    def advance(self, now: float) -> tuple[int, int, tuple[str, ...]]:
        """Sequence number, nonce and stores of the next one. To the store that granted last; to all of them while an
        answer is missing. The next is due after half a period; an answer makes that a whole one."""
        if now >= self.broadcast_at:
            self.broadcast_next, self.broadcast_at = True, _NEVER
        self.was_broadcast = self._unanswered or self.broadcast_next or self.leader not in self.stores
        self._seq += 1
        nonce = self._nonce()
        self.sent[nonce] = (now, self._seq)
        while len(self.sent) > _MAX_NONCES:
            self.sent.popitem(last=False)
        self._unanswered, self.broadcast_next = True, False
        self.next_at = now + self._interval / 2
        return self._seq, nonce, self.stores if self.was_broadcast else (self.leader,)

    def on_grant(self, grant: Grant, now: float) -> None:
        """By a grant that counts. While a group waits the next one stays early: that grant's push may be lost."""
        self.leader = grant.leader
        if grant.keepalive > 0:
            self._interval = grant.keepalive
        if grant.seq == self._seq:
            self._unanswered = False
            if (grant.probe or not grant.withheld) and self.next_at > now:  # else something is to be told sooner
                self.next_at = self.sent[grant.nonce][0] + self._interval
            if grant.probe:
                self.expedite(now)

    def on_hint(self, hint: LeaderHint, now: float) -> None:
        """A store said that it does not lead: ask everybody, at once."""
        if self.sent and hint.nonce == next(reversed(self.sent)) and not self.was_broadcast:
            self.broadcast_next = True
            self.expedite(now)

    def expedite(self, now: float) -> None:
        """Send the next keep-alive now, unless that was asked for too often."""
        start, count = self._burst
        if now - start >= self._interval:
            start, count = now, 0
        if count < _MAX_EXPEDITED:
            self._burst = (start, count + 1)
            self.next_at = now

    def send_now(self, now: float) -> None:
        """Something was given up: the leader is to hear it now, however much it was told before, for others wait."""
        self.next_at = now

    def broadcast_now(self, now: float) -> None:
        """The same, to every store."""
        self.broadcast_next = True
        self.send_now(now)
