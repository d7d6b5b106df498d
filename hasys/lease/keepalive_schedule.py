"""Decide when a guard sends its next keep-alive and to which stores.

This module does no I/O. The caller passes the time.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence

from hasys.lease.wire import Grant, LeaderHint

_MAX_NONCES = 256
_MAX_EXPEDITED = 4
"""The maximum number of keep-alives that :meth:`KeepAliveSchedule.expedite` brings forward in one interval."""
_NEVER = float("inf")


class KeepAliveSchedule:
    """The keep-alive schedule of one lease holder.

    ``nonce`` returns 64 unpredictable bits, and ``interval`` is in seconds.
    """

    def __init__(self, stores: Sequence[str], interval: float, nonce: Callable[[], int]) -> None:
        self.stores = tuple(stores)
        """The stores that may issue grants. A membership change replaces them without affecting existing grants."""
        self.leader = ""
        """The store that sent the last grant, or "" before the first grant."""
        self.broadcast_next = self.was_broadcast = True
        """Whether the next keep-alive goes to every store, and whether the last one did."""
        self.sent: OrderedDict[int, tuple[float, int]] = OrderedDict()
        """Maps each nonce to the time just before its keep-alive was sent and to the sequence number."""
        self.next_at = -_NEVER
        self.broadcast_at = _NEVER
        """The first keep-alive after this time goes to every store."""
        self._interval, self._nonce = interval, nonce
        self._seq = 0
        self._burst = (-_NEVER, 0)
        """The start of the current counting interval, and the number of expedited keep-alives in that interval."""
        self._unanswered = True
        """Whether the last keep-alive is still unanswered."""

    def is_due(self, now: float) -> bool:
        return now >= self.next_at

    def advance(self, now: float) -> tuple[int, int, tuple[str, ...]]:
        """Return the sequence number, nonce and target stores of the next keep-alive, and schedule the one after it.

        A keep-alive goes to the store that granted last, or to all stores while an answer is missing. The following
        keep-alive is due after half an interval; an answer extends that to a full interval.
        """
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
        """Update the schedule for an accepted grant.

        While a group is withheld, the next keep-alive stays early, because the pushed grant for that group may be lost.
        It also stays early after a grant that was half expired when it was issued, as after a pause of the leader.
        """
        self.leader = grant.leader
        if grant.keepalive > 0:
            self._interval = grant.keepalive
        if grant.seq == self._seq:
            self._unanswered = False
            is_complete = not grant.withheld and grant.age < grant.ttl / 2
            if (grant.probe or is_complete) and self.next_at > now:  # keep an expedited one
                self.next_at = self.sent[grant.nonce][0] + self._interval
            if grant.probe:
                self.expedite(now)

    def on_not_leader_reply(self, hint: LeaderHint, now: float) -> None:
        """Broadcast a keep-alive immediately, because the addressed store replied that it is not the leader."""
        if self.sent and hint.nonce == next(reversed(self.sent)) and not self.was_broadcast:
            self.broadcast_next = True
            self.expedite(now)

    def expedite(self, now: float) -> None:
        """Make the next keep-alive due now, subject to a rate limit."""
        start, count = self._burst
        if now - start >= self._interval:
            start, count = now, 0
        if count < _MAX_EXPEDITED:
            self._burst = (start, count + 1)
            self.next_at = now

    def send_now(self, now: float) -> None:
        """Make the next keep-alive due now, bypassing the rate limit.

        Use this after giving something up, because other nodes are waiting for the leader to learn of it.
        """
        self.next_at = now

    def broadcast_now(self, now: float) -> None:
        """Make the next keep-alive due now and address it to every store, bypassing the rate limit."""
        self.broadcast_next = True
        self.send_now(now)
