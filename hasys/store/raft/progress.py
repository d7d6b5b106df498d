"""The leader's record of each follower's progress, which determines what to send next. The module does no I/O.

A follower is in one of two modes. While *probing*, one request is sent at a time until the follower's log is known to
match. While *streaming*, requests are pipelined as far as the window allows. A rejection or a lost request returns the
follower to probing, and rejections of earlier requests are then ignored. (In PySyncObj's own core, a late response
undoes such a step indefinitely.)
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.membership import MembershipTracker
from hasys.store.raft.journal import FIRST_INDEX, Journal
from hasys.v1 import raft_pb2 as pb

BATCH_BYTES = 64 * 1024
"""Approximate size of the entries in one request. A larger entry is sent alone."""
PIPELINE_DEPTH = 2
"""Number of requests in flight at which small entries wait for a response and are then sent together.

One request is being written by the follower and one is queued behind it. More would only wait there, whereas batching
on the leader needs one message instead of many. Full requests do not wait.
"""
WINDOW_BYTES = 1024 * 1024
"""Limit of unacknowledged bytes per follower, which bounds the data in buffers."""
CHUNK_BYTES = 256 * 1024
"""Size of one snapshot chunk. One chunk is in flight at a time."""


@dataclass(slots=True)
class InflightRequest:
    """A request whose entries are not acknowledged yet."""

    last_index: int
    size: int
    sent_at: float


@dataclass(slots=True)
class SnapshotTransfer:
    """A snapshot that is being sent to a follower whose next entry is no longer in the log."""

    snapshot: SnapshotFile
    offset: int = 0
    sent_at: float | None = None
    """When the chunk at ``offset`` was sent, or None if it is due now."""


@dataclass(slots=True)
class FollowerProgress:
    """The state of one follower during one term of this leader."""

    next_index: int
    """The index of the first entry of the next request."""
    match_index: int = 0
    """The index up to which the follower's log is durable and matches the leader's."""
    incarnation: int = 0
    voting: bool = False
    connected: bool = False
    probing: bool = True
    inflight: deque[InflightRequest] = field(default_factory=deque)
    inflight_bytes: int = 0
    """The total size of the requests in ``inflight``."""
    min_request: int = 0
    """Rejections of requests with lower numbers are outdated and ignored."""
    received_index: int = 0
    """The last index of the follower's in-memory log, as last reported."""
    transfer: SnapshotTransfer | None = None
    is_catching_up: bool = False
    """Whether the follower needed a snapshot and has not received all committed entries since."""
    round_sent_at: float | None = None
    """The send time of the newest heartbeat round that the follower acknowledged."""
    answered_round: int = 0
    asked_round: int = 1
    """The newest round that the follower was asked to answer. Initially the first round."""
    network: int = 0
    """The network on which the follower last responded."""
    report: pb.Sight | None = None
    """The follower's latest connectivity report, or None."""
    report_at: float = 0.0
    responded_at: float = 0.0
    """When the follower last responded as a voter. Initially the time at which tracking started."""
    admit_at: float = 0.0
    """The earliest time at which the follower's admission may be proposed again."""
    wants_commit: bool = False
    """Whether the follower waits for one of its own proposals, so that it should learn of the commit at once."""
    sent_commit: int = 0

    def is_append_due(self, last_index: int) -> bool:
        """Return whether an append request is due. The first probe may have no entries."""
        if not self.connected or self.transfer is not None:
            return False
        if self.probing:
            return not self.inflight
        if len(self.inflight) >= PIPELINE_DEPTH and self.inflight[-1].size < BATCH_BYTES // 2:
            return False
        return self.next_index <= last_index and self.inflight_bytes < WINDOW_BYTES

    def on_sent(self, last_index: int, size: int, now: float) -> None:
        """Record a request that ends at ``last_index`` and is sent now."""
        self.inflight.append(InflightRequest(last_index, size, now))
        self.inflight_bytes += size
        if not self.probing:
            self.next_index = last_index + 1

    def on_ack(self, match_index: int) -> None:
        """Record that the follower's log is durable up to ``match_index``.

        Any response of this term is valid, however old.
        """
        self.match_index = max(self.match_index, match_index)
        while self.inflight and self.inflight[0].last_index <= self.match_index:
            self.inflight_bytes -= self.inflight.popleft().size
        if self.transfer is not None and self.match_index >= self.transfer.snapshot.index:
            self.transfer = None
        self.next_index = max(self.next_index, self.match_index + 1)
        if self.probing and not self.inflight:
            self.probing = False

    def on_reject(self, request: int, hint: int, newest_request: int) -> None:
        """Handle a request whose preceding entry did not match. The follower suggests resuming at ``hint``."""
        if request < self.min_request:
            return
        self.match_index = min(self.match_index, hint - 1)  # it lost acknowledged entries: stop counting them
        self.start_probing(max(FIRST_INDEX + 1, min(hint, self.next_index)), newest_request)

    def start_probing(self, start: int, newest_request: int) -> None:
        """Search for the point where the follower's log matches, one request at a time, beginning at ``start``.

        The requests in flight are disregarded.
        """
        self.next_index = start
        self.probing = True
        self.inflight.clear()
        self.inflight_bytes = 0
        self.min_request = newest_request + 1

    def restart(self, newest_request: int) -> None:
        """Resume after the last acknowledged entry, because a request was lost.

        If nothing was acknowledged yet, probe the same position again. Starting from the beginning of the log would
        need a snapshot, which may not exist.
        """
        self.start_probing(self.match_index + 1 if self.match_index else self.next_index, newest_request)

    def set_incarnation(self, incarnation: int, newest_request: int) -> None:
        """Record the ID of the follower's journal. A new ID means that it lost its log and starts from nothing."""
        if incarnation != self.incarnation:
            if self.incarnation:
                self.match_index = self.received_index = 0
                self.round_sent_at = None
                self.transfer = None
                self.start_probing(self.next_index, newest_request)
            self.incarnation = incarnation

    @property
    def has_unanswered_heartbeat(self) -> bool:
        """Whether the follower has not answered the last heartbeat that it was asked to answer."""
        return self.answered_round < self.asked_round

    def has_lost_request(self, now: float, timeout: float) -> bool:
        """Return whether the oldest request in flight was lost, as opposed to received and waiting for a slow disk."""
        if not self.inflight or now - self.inflight[0].sent_at < timeout:
            return False
        return self.probing or self.received_index < self.inflight[0].last_index


class ProgressTracker:
    """The progress of every other member. It is empty while this member does not lead."""

    def __init__(self, members: MembershipTracker, journal: Journal) -> None:
        self._members, self._journal = members, journal
        self.progress: dict[str, FollowerProgress] = {}
        self.connected: set[str] = set()
        """The peers with an open connection. This is tracked in every role."""
        self.last_request = 0
        """The number of the newest request to any follower."""

    def start_term(self, now: float) -> None:
        self.progress, self.last_request = {}, 0
        self.sync_members(now)

    def sync_members(self, now: float) -> None:
        """Track exactly the current members, keeping the progress of those that are already tracked."""
        start = self._journal.last_index + 1
        self.progress = {
            peer: self.progress.get(peer)
            or FollowerProgress(next_index=start, connected=peer in self.connected, responded_at=now)
            for peer in self._members.peers
        }

    def on_response(self, peer: str, message: pb.Message, now: float) -> FollowerProgress:
        """Record a response from a peer in the current term, and return the peer's progress."""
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

    def mark_disconnected(self, peer: str) -> None:
        self.connected.discard(peer)
        if peer in self.progress:
            self.progress[peer].connected = False

    def catch_up_positions(self) -> list[int]:
        """Return the index after which each connected follower that is catching up from a snapshot needs entries."""
        return [
            p.transfer.snapshot.index if p.transfer is not None else p.match_index
            for p in self.progress.values()
            if p.is_catching_up and p.connected
        ]

    def voters(self) -> dict[str, FollowerProgress]:
        """Return the progress of the voters, without learners and other non-voting members."""
        return {peer: p for peer, p in self.progress.items() if peer in self._members.voters}

    def admitted_voters(self) -> list[FollowerProgress]:
        """Return the progress of the voters whose responses count toward a quorum.

        A voter that has lost its journal is left out until the leader has admitted it again.
        """
        voters = self._members.voters
        return [p for peer, p in self.progress.items() if p.voting and peer in voters]

    def highest_value_with_quorum[Number: float](
        self, own: Number | None, others: Iterable[Number | None]
    ) -> Number | None:
        """Return the highest value that a majority of the voters has reached, or None if too few values are known."""
        values = sorted([value for value in (own, *others) if value is not None], reverse=True)
        return values[self._members.majority - 1] if len(values) >= self._members.majority else None

    def time_since_quorum(self, now: float) -> float:
        """Return the seconds since a majority, including this member, last responded."""
        return now - (self.highest_value_with_quorum(now, (p.responded_at for p in self.voters().values())) or now)
