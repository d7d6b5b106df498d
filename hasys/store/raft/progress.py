"""What a leader knows of its followers, and what to send them next. Pure.

Two modes. *Probing*: one request at a time, until the follower's log is known to match. *Streaming*: requests follow
each other without waiting, as far as the window allows. A refusal, or something lost, leads back to probing, and what
is refused of requests sent before that is dropped. (In PySyncObj's core a late answer undoes such a step for ever.)
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TypeVar

from hasys.store.raft.frames import SnapshotFile
from hasys.store.raft.journal import FIRST_INDEX, Journal
from hasys.store.raft.membership import MembershipTracker
from hasys.v1 import raft_pb2 as pb

Number = TypeVar("Number", bound=float)

BATCH_BYTES = 64 * 1024
"""About this much log in one request; one larger entry goes alone."""
PIPELINE_DEPTH = 2
"""Requests under way after which small ones wait for an answer and then go together: one on the follower's disk, one
behind it. More would wait there; here they cost one message instead of many. Full requests do not wait."""
WINDOW_BYTES = 1024 * 1024
"""Sent and not acknowledged, per follower: bounds what waits in buffers."""
CHUNK_BYTES = 256 * 1024
"""Of a snapshot, per message; one at a time."""


@dataclass(slots=True)
class InflightRequest:
    """A request whose entries are not acknowledged yet."""

    last_index: int
    size: int
    sent_at: float


@dataclass(slots=True)
class SnapshotTransfer:
    """A snapshot on its way to a follower that is behind the log."""

    snapshot: SnapshotFile
    offset: int = 0
    sent_at: float | None = None
    """When the chunk at ``offset`` was sent; None: it is due."""


@dataclass(slots=True)
class Progress:
    """One follower, during one term of leadership."""

    next_index: int
    """Index of the first entry that the next request carries."""
    match_index: int = 0
    """Durable on the follower and equal to our log."""
    incarnation: int = 0
    voting: bool = False
    connected: bool = False
    probing: bool = True
    inflight: deque[InflightRequest] = field(default_factory=deque)
    inflight_bytes: int = 0
    """Bytes in ``inflight``."""
    min_request: int = 0
    """Refusals of requests with smaller numbers are of the past."""
    received_index: int = 0
    """End of the follower's log in memory, as last heard."""
    transfer: SnapshotTransfer | None = None
    round_sent_at: float | None = None
    """Send time of the newest heartbeat round that it acknowledged."""
    answered_round: int = 0
    asked_round: int = 1
    """The newest round that it was to answer; at first the first one."""
    network: int = 0
    """On which it answered last."""
    report: pb.Sight | None = None
    """What it said last of its ways to the others; None: nothing."""
    report_at: float = 0.0
    responded_at: float = 0.0
    """When it answered last as a voter; at first: when this began."""
    admit_at: float = 0.0
    """When its admission may be proposed again."""
    wants_commit: bool = False
    """It waits for one of its own proposals: tell it of the commit at once."""
    sent_commit: int = 0

    def can_send(self, last_index: int) -> bool:
        """Is a request with entries (or a first probe without any) due?"""
        if not self.connected or self.transfer is not None:
            return False
        if self.probing:
            return not self.inflight
        if len(self.inflight) >= PIPELINE_DEPTH and self.inflight[-1].size < BATCH_BYTES // 2:
            return False
        return self.next_index <= last_index and self.inflight_bytes < WINDOW_BYTES

    def on_sent(self, last_index: int, size: int, now: float) -> None:
        """A request that ends at ``last_index`` leaves now."""
        self.inflight.append(InflightRequest(last_index, size, now))
        self.inflight_bytes += size
        if not self.probing:
            self.next_index = last_index + 1

    def on_ack(self, match_index: int) -> None:
        """Everything up to ``match_index`` is durable there; true however old the answer is, if it is of this term."""
        self.match_index = max(self.match_index, match_index)
        while self.inflight and self.inflight[0].last_index <= self.match_index:
            self.inflight_bytes -= self.inflight.popleft().size
        if self.transfer is not None and self.match_index >= self.transfer.snapshot.index:
            self.transfer = None
        self.next_index = max(self.next_index, self.match_index + 1)
        if self.probing and not self.inflight:
            self.probing = False

    def on_reject(self, request: int, hint: int, newest_request: int) -> None:
        """The follower's log does not match in front of a request; it proposes to go on at ``hint``."""
        if request < self.min_request:
            return
        self.match_index = min(self.match_index, hint - 1)  # it forgot what it had acknowledged: count it no more
        self.start_probing(max(FIRST_INDEX + 1, min(hint, self.next_index)), newest_request)

    def start_probing(self, start: int, newest_request: int) -> None:
        """Begin again at ``start``; what is under way does not count."""
        self.next_index = start
        self.probing = True
        self.inflight.clear()
        self.inflight_bytes = 0
        self.min_request = newest_request + 1

    def restart(self, newest_request: int) -> None:
        """Something was lost. Go on behind what is acknowledged; when nothing is yet, ask again at the same place (from
        the log's beginning it would take a snapshot, which may not exist)."""
        self.start_probing(self.match_index + 1 if self.match_index else self.next_index, newest_request)

    def set_incarnation(self, incarnation: int, newest_request: int) -> None:
        """A follower that lost its journal starts from nothing."""
        if incarnation != self.incarnation:
            if self.incarnation:
                self.match_index = self.received_index = 0
                self.round_sent_at = None
                self.transfer = None
                self.start_probing(self.next_index, newest_request)
            self.incarnation = incarnation

    @property
    def owes_response(self) -> bool:
        """It has not answered what it was asked last."""
        return self.answered_round < self.asked_round

    def has_lost_request(self, now: float, timeout: float) -> bool:
        """Was something lost on the way? Not, when it has arrived and only the follower's disk is slow."""
        if not self.inflight or now - self.inflight[0].sent_at < timeout:
            return False
        return self.probing or self.received_index < self.inflight[0].last_index


class ProgressTracker:
    """What a leader knows of each other member; empty while this one does not lead."""

    def __init__(self, members: MembershipTracker, journal: Journal) -> None:
        self._members, self._journal = members, journal
        self.progress: dict[str, Progress] = {}
        self.connected: set[str] = set()
        """To whom there is a way, leading or not."""
        self.last_request = 0
        """Number of the newest request to any of them."""

    def start_term(self, now: float) -> None:
        self.progress, self.last_request = {}, 0
        self.sync_members(now)

    def sync_members(self, now: float) -> None:
        """Those that are members now, and no others."""
        start = self._journal.last_index + 1
        self.progress = {
            peer: self.progress.get(peer)
            or Progress(next_index=start, connected=peer in self.connected, responded_at=now)
            for peer in self._members.peers
        }

    def on_response(self, peer: str, message: pb.Message, now: float) -> Progress:
        """It has answered in this term."""
        progress = self.progress[peer]
        progress.set_incarnation(message.incarnation, self.last_request)
        progress.voting = message.voting
        if message.voting:
            progress.responded_at = now
        return progress

    def connect(self, peer: str) -> None:
        self.connected.add(peer)
        if peer in self.progress:
            self.progress[peer].connected = True
            self.progress[peer].restart(self.last_request)

    def disconnect(self, peer: str) -> None:
        self.connected.discard(peer)
        if peer in self.progress:
            self.progress[peer].connected = False

    def voters(self) -> dict[str, Progress]:
        """Without those that do not vote yet."""
        return {peer: p for peer, p in self.progress.items() if peer in self._members.voters}

    def admitted_voters(self) -> list[Progress]:
        """Those whose answers count."""
        return [p for p in self.voters().values() if p.voting]

    def quorum_value(self, own: Number | None, others: Iterable[Number | None]) -> Number | None:
        """The highest number that a majority of the voters has reached; None: too few are known."""
        values = sorted((value for value in (own, *others) if value is not None), reverse=True)
        return values[self._members.majority - 1] if len(values) >= self._members.majority else None

    def time_since_quorum(self, now: float) -> float:
        """Seconds since a majority, with ourselves, had answered last."""
        return now - (self.quorum_value(now, (p.responded_at for p in self.voters().values())) or now)
