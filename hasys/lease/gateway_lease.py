"""The lease that two guards give each other under the ``gateway`` policy, and the exclusion of a silent peer.

This module implements the policy's rules 1 to 4 in docs/development/architecture/pairs.md. It knows nothing about
groups and does no I/O: the caller passes the time, and sends and receives the datagrams.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hasys.lease.gateway_wire import NO_ROUTER, Echo, GroupState, Heartbeat
from hasys.model.node_fault import NodeFault

HEARTBEATS_PER_TTL = 8
SILENCE_TTLS = 5
"""The number of TTLs without a sign of life after which a node may exclude its peer."""
ECHO_WINDOW, ECHOES_REQUIRED = 8, 4
"""An echo extends the lease only if this many of the most recent echoes have returned."""
SLOW_EXCLUSION_SILENCES, SLOW_EXCLUSION_SHARE = 3, 0.75
"""After a silence that is this many times as long, this share of the echoes suffices, except for a takeover."""
LOSSY_GAPS = 4
"""The echoes count as lossy after this many gaps, if no run between them was long enough for an exclusion."""
_MAX_SENT, _MAX_BOOTS = 128, 8
_DISTANT_PAST = float("-inf")


@dataclass(slots=True)
class _SentEcho:
    nonce: int
    sent_at: float
    has_returned: bool = False


class PairLease:
    """One guard's side of the heartbeat protocol. ``nonce`` returns 64 unpredictable bits."""

    def __init__(self, ttl: float, nonce: Callable[[], int]) -> None:
        self.ttl = ttl
        """The TTL that heartbeats announce. It applies to the lease once the peer has answered."""
        self.router = NO_ROUTER
        """The MAC address of the router through which this node sends."""
        self.fault = NodeFault.NONE
        """The fault that heartbeats announce."""
        self.until = _DISTANT_PAST
        """The end of the lease on the local clock."""
        self.peer: Heartbeat | None = None
        """The last heartbeat of the peer that was applied."""
        self.applied_at = _DISTANT_PAST
        self.answered: Heartbeat | None = None
        """The last heartbeat of this guard that the peer is known to have applied."""
        self.is_peer_excluded = False
        """Whether the peer has been excluded since its last heartbeat was applied."""
        self.wrong_key_at = _DISTANT_PAST
        """When a heartbeat of the peer last failed verification."""
        self._nonce = nonce
        self._boot, self._seq, self._quoted = nonce(), 0, 0
        self._sent: OrderedDict[int, tuple[float, Heartbeat]] = OrderedDict()
        self._newest_seqs: OrderedDict[int, int] = OrderedDict()
        """The newest sequence number that was received from each boot of the peer."""
        self._silence, self._silence_ends_at = 0.0, _DISTANT_PAST
        self._echoes: deque[_SentEcho] = deque(maxlen=ECHO_WINDOW)
        self._echoes_complete_since = self._echo_sent_at = _DISTANT_PAST
        self._echoes_in_silence: deque[tuple[float, float]] = deque()
        """The send time and the period of each recent echo that has returned since the last sign of life."""
        self._gap_count, self._first_gap_at = 0, _DISTANT_PAST
        self.is_lossy = False
        """Whether echoes are lost so regularly that this node could not take a group over."""

    @property
    def interval(self) -> float:
        """The seconds between two periodic heartbeats. While the TTL changes, the shortest one in use applies."""
        return min([self.ttl, *(h.ttl for h in (self.peer, self.answered) if h is not None)]) / HEARTBEATS_PER_TTL

    def has_echoes(self, now: float) -> bool:
        """Return whether enough echoes return to keep a lease alive."""
        return now - self._echo_sent_at < self.ttl

    def is_peer_heard(self, now: float) -> bool:
        """Return whether a heartbeat of the peer was applied within the last TTL."""
        return now - self.applied_at < self.ttl

    def estimate_exclusion(self, now: float) -> float | None:
        """Return the seconds until a silent peer should be excluded, or None if the echoes do not promise that.

        This only informs users.
        """
        is_expected = self.until > now and self.has_echoes(now) and not self.is_lossy
        is_overdue = now >= self._silence_ends_at + self._silence
        return max(0.0, self._exclusion_due_at - now) if is_expected and not is_overdue else None

    @property
    def _exclusion_due_at(self) -> float:
        return max(self._silence_ends_at, self._echoes_complete_since + self._silence)

    @property
    def shares_router(self) -> bool:
        """Whether both nodes know that they send through the same router."""
        return all(h is not None and h.router == self.router != NO_ROUTER for h in (self.peer, self.answered))

    # ------------------------------------------------------------------ Heartbeats
    def next_heartbeat(self, now: float, groups: Mapping[bytes, GroupState], *, is_truncated: bool) -> Heartbeat:
        """Return the next heartbeat. Read ``now`` before it is sent."""
        self._seq += 1
        heartbeat = Heartbeat(
            self._boot, self._seq, self._nonce(), self._quoted, self.peer.nonce if self.peer else 0, self.ttl,
            self.router, self.until > now, self.has_echoes(now), groups, is_truncated, self.fault, self.is_lossy,
        )  # fmt: skip
        self._sent[heartbeat.nonce] = now, heartbeat
        if len(self._sent) > _MAX_SENT:
            self._sent.popitem(last=False)
        return heartbeat

    def is_new(self, heartbeat: Heartbeat) -> bool:
        """Return whether the heartbeat is neither a duplicate nor older than another one of the same boot."""
        return heartbeat.seq > self._newest_seqs.get(heartbeat.boot, 0)

    def on_heartbeat(self, heartbeat: Heartbeat, now: float) -> bool:
        """Process a verified heartbeat of the peer, and return whether it was applied."""
        if not self.is_new(heartbeat):
            return False
        self._newest_seqs[heartbeat.boot], self._quoted = heartbeat.seq, heartbeat.nonce
        self._newest_seqs.move_to_end(heartbeat.boot)
        if len(self._newest_seqs) > _MAX_BOOTS:
            self._newest_seqs.popitem(last=False)
        is_current = self._is_current(heartbeat, now)
        if is_current or heartbeat.has_lease:  # Otherwise the peer sends but does not receive, and has stopped.
            self._restart_silence(now, heartbeat.ttl)
        if not is_current:
            return False
        self.peer, self.applied_at, self.is_peer_excluded = heartbeat, now, False
        if heartbeat.answered in self._sent:
            sent_at, self.answered = self._sent[heartbeat.answered]
            self.until = max(self.until, sent_at + self.answered.ttl)
        return True

    def on_wrong_key(self, now: float) -> None:
        """Record a heartbeat of the peer that cannot be verified. The peer is alive, and may have a lease."""
        self.wrong_key_at = now
        self._restart_silence(now, self.ttl)

    def _is_current(self, heartbeat: Heartbeat, now: float) -> bool:
        """Return whether the heartbeat was sent within the last TTL, and after every heartbeat applied so far."""
        quoted_at = self._sent[heartbeat.quoted][0] if heartbeat.quoted in self._sent else _DISTANT_PAST
        # Boots have no order. One that has received a heartbeat sent since the last application is the later one.
        is_later = self.peer is None or self.peer.boot == heartbeat.boot or quoted_at > self.applied_at
        return is_later and now - quoted_at <= self.ttl

    def _restart_silence(self, now: float, peer_ttl: float) -> None:
        self._echoes_in_silence.clear()
        silence = SILENCE_TTLS * max(self.ttl, peer_ttl)
        if now + silence > self._silence_ends_at:
            self._silence, self._silence_ends_at = silence, now + silence

    # ------------------------------------------------------------------ Echoes
    def next_echo(self, now: float) -> Echo:
        """Return the echo that follows a periodic heartbeat. It must not be sent unless that heartbeat was."""
        self._echoes.append(_SentEcho(self._nonce(), now))
        return Echo(self._echoes[-1].nonce)

    def on_echo(self, echo: Echo, now: float) -> bool:
        """Process a verified echo, and return whether the peer is excluded at this moment, with complete echoes.

        Only an echo can exclude the peer, because it proves that every datagram that arrived before it has been read.
        """
        index = next((i for i, sent in enumerate(self._echoes) if sent.nonce == echo.nonce), None)
        if index is None or self._echoes[index].has_returned or not self.shares_router:
            return False
        sent = self._echoes[index]
        if now - sent.sent_at > 2 * self.interval:
            return False
        sent.has_returned = True
        previous = self._echoes[index - 1] if index else None
        if previous is None or not previous.has_returned or sent.sent_at - previous.sent_at > 4 * self.interval:
            self._echoes_complete_since = max(self._echoes_complete_since, sent.sent_at)
            if (
                previous is not None and sent.sent_at - previous.sent_at < 2 * self.interval
            ):  # Not a stall of this node.
                self._record_gap(sent.sent_at)
        elif sent.sent_at - self._echoes_complete_since >= SILENCE_TTLS * self.ttl:
            self._gap_count, self.is_lossy = 0, False
        if sum(recent.has_returned for recent in self._echoes) < ECHOES_REQUIRED:
            return False
        self._echo_sent_at = max(self._echo_sent_at, sent.sent_at)
        if self.answered is None or self.until <= now:
            return False  # The peer may have excluded this node, so only an exchange can revive the lease.
        self.until = max(self.until, sent.sent_at + self.answered.ttl)
        excluded = sent.sent_at >= self._exclusion_due_at
        self.is_peer_excluded |= excluded
        if not self.is_peer_excluded:
            self._count_toward_slow_exclusion(sent.sent_at)
        return excluded

    def _count_toward_slow_exclusion(self, sent_at: float) -> None:
        """Exclude the peer once the periods without an echo are too few to have kept its lease alive unheard."""
        echoes, window = self._echoes_in_silence, SLOW_EXCLUSION_SILENCES * self._silence
        echoes.append((sent_at, self.interval))
        while echoes and echoes[0][0] <= sent_at - window:
            echoes.popleft()
        if sent_at - window >= self._silence_ends_at - self._silence:
            self.is_peer_excluded = sum(period for _, period in echoes) >= SLOW_EXCLUSION_SHARE * window

    def _record_gap(self, ended_at: float) -> None:
        if not self._gap_count:
            self._first_gap_at = ended_at
        self._gap_count += 1
        self.is_lossy |= self._gap_count >= LOSSY_GAPS and ended_at - self._first_gap_at >= SILENCE_TTLS * self.ttl
