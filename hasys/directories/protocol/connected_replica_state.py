"""The state that the primary keeps for each connected replica."""

from dataclasses import dataclass, field
from enum import IntEnum
from math import inf
from typing import TYPE_CHECKING

from hasys.directories.protocol import provisional_records
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord, LocalReplica, PeerConnection
from hasys.directories.protocol.resync_sender import ResyncSender

if TYPE_CHECKING:
    from hasys.directories.protocol.async_sender import AsyncSender
    from hasys.directories.protocol.verification import Verifier

MAX_RESYNC_BACKLOG_BYTES = 64 << 20
"""Above this backlog, writes are not sent to a resyncing replica. Their ranges are compared later instead."""
REMOTE_TIMEOUT_FACTOR = 5
"""The loss timeout of an asynchronous replica is this many times longer, because no write waits for it."""
MAX_UNTHROTTLED_PASSES = 8
"""After this many resync passes that end with new work, the application is throttled to the replica's speed."""

RECOVERY_FACTOR = 3.0
"""One second without a stall cancels this many seconds of stalls. The total therefore grows only while the
application is stalled more than three quarters of the time."""
MAX_SAMPLE_SECONDS = 0.5
"""A longer gap between two samples means that the primary itself was not running."""


class StallMeter:
    """Adds up the time for which one replica stalls the application.

    The primary's timer takes the samples, so the write path does no extra work. A stall is a wait that lasts for two
    samples or more. The short waits of ordinary replication never count, however many there are.
    """

    def __init__(self) -> None:
        self.seconds = 0.0
        """The stall time that has not been cancelled yet."""
        self._request: int | None = None
        self._if_stalled = 0.0
        """The value of ``seconds`` if the wait in the last sample turns out to be a stall."""

    def sample_oldest_request(self, request: int | None, elapsed: float) -> None:
        """Record the oldest request that waits for this replica, if any, and the seconds since the last sample."""
        elapsed = min(elapsed, MAX_SAMPLE_SECONDS)
        if request is not None and request == self._request:
            self.seconds = self._if_stalled = self._if_stalled + elapsed
        else:
            self._if_stalled = self.seconds + elapsed
            self.seconds = max(0.0, self.seconds - RECOVERY_FACTOR * elapsed)
        self._request = request


@dataclass(frozen=True, slots=True)
class ReplicationLimits:
    """The timeouts, intervals and rate limits of replication, in seconds and bytes."""

    loss_timeout: float = 3.0
    """A replica that has been unreachable for this long is dropped if a request waits for it."""
    slow_timeout: float = 5.0
    """A reachable replica is dropped if a request that is complete locally waits for it this long.

    It is also dropped if its shorter stalls add up to twice this time (see :class:`StallMeter`).
    """
    initial_backoff: float = 10.0
    """The first delay before a replica that was dropped for being slow is resynced."""
    disk_timeout: float = 15.0
    """If a request waits this long for the local disk, the group fails over to another replica."""
    checkpoint_interval: float = 30.0
    idle_delay: float = 2.0
    """A checkpoint starts after this long without a change."""
    batch_interval: float = 30.0
    """The time between two batches to an asynchronous replica."""
    max_rate: float = 0.0
    """The bytes per second that a resync may send, or 0 for no limit."""
    max_backlog: int = 8 << 20
    """A resync pauses while the connection has this many unsent bytes."""


class PeerState(IntEnum):
    """The replication state of a connected replica.

    From ``RESYNCING`` on, it receives every change. From ``FINALIZING`` on, it must acknowledge every write.
    """

    CONNECTED = 0
    WAITING = 1
    """The handshake is complete, but the resync cannot start until the replica has left the in-sync set."""
    ASYNC = 2
    """The replica is at another site and receives changes in batches."""
    RESYNCING = 3
    FINALIZING = 4
    """Only the final checkpoint of the resync remains."""
    READY = 5
    """The replica is up to date, but the store has not added it to the in-sync set yet."""
    IN_SYNC = 6


@dataclass(slots=True, eq=False)
class Peer:
    """One connection to a replica. A broken connection is never resumed; a new one gets a new ``Peer``.

    The native fast path accesses ``link``, ``seen_since_tick``, ``done`` and ``join`` by name.
    """

    node: str
    link: PeerConnection
    last_seen: float
    """The time of the last tick that found ``seen_since_tick`` set by an incoming message."""
    state: PeerState = PeerState.CONNECTED
    seen_since_tick: bool = False
    last_ping: float = 0.0
    done: int = 0
    """The sequence number of the last change that the replica has acknowledged."""
    required_from: int = 0
    """The first sequence number for which the replica is required. Everything earlier was already on its disk."""
    stored_generation: int = 0
    sent_generation: int = 0
    """The generation of the in-sync set that was last sent to the replica."""
    failure_count: int = 0
    flags: int = 0
    """The :class:`hasys.directories.protocol.messages.ReplyFlag` bits of the handshake."""
    incarnation: str = ""
    timeline: str = ""
    inconsistent: bool = False
    """Whether the replica reported an unfinished resync in the handshake."""
    common_checkpoint: bytes = b""
    records: list[IntentRecord] = field(default_factory=list)
    """The records that the replica has logged since the common checkpoint."""
    identical: bool = False
    final_checkpoint: bytes = b""
    """The name of the checkpoint that ends the resync."""
    join: ResyncSender | None = None
    verifier: Verifier | None = None
    """Unlike ``join``, it leaves the fast path on, because a verification with a rate limit can take days."""
    byte_budget: float = 0.0
    async_sender: AsyncSender | None = None
    """The sender for an asynchronous replica. No write ever waits for such a replica."""
    stalls: StallMeter = field(default_factory=StallMeter)
    is_count_requested: bool = False
    stored_count: int | None = None
    """The count of the progress counter on the replica's disk, or None while its reply is due."""
    last_counted: tuple[int, float] = (-1, -inf)
    """The sequence number and the time at which that counter last advanced."""

    @property
    def needed(self) -> bool:
        """Whether the replica must acknowledge every write and every fsync."""
        return self.state >= PeerState.FINALIZING

    @property
    def followed(self) -> bool:
        """Whether writes wait for this replica, because it is required or because its resync might otherwise never
        end.
        """
        return self.needed or (
            self.async_sender is None and self.join is not None and self.join.clean_passes > MAX_UNTHROTTLED_PASSES
        )

    def unreachable_timeout(self, limits: ReplicationLimits) -> float:
        """Return for how many seconds the replica may be unreachable."""
        return limits.loss_timeout * (1 if self.async_sender is None else REMOTE_TIMEOUT_FACTOR)

    def records_since_common_checkpoint(self, local: LocalReplica) -> tuple[Checkpoint | None, list[IntentRecord]]:
        """Return the newest checkpoint that is durable on both replicas, and the records of both sides since then."""
        log = local.log
        common = next(
            (checkpoint for checkpoint in log.durable_checkpoints() if checkpoint.name == self.common_checkpoint), None
        )
        if common is None:
            return None, []
        logs = {local.node: log.records_since(common.name), self.node: self.records}
        return common, provisional_records.resolve(logs)

    def refill_send_budget(self, seconds: float, limits: ReplicationLimits) -> None:
        """Add the send budget for the elapsed time. At most one second's worth accumulates."""
        if self.join is not None:
            self.join.advance_time(seconds)
        self.byte_budget = min(self.byte_budget + limits.max_rate * seconds, limits.max_rate)

    def is_resync_backlog_full(self) -> bool:
        """Return whether the replica is resyncing and its backlog is so large that writes must be skipped to save
        memory.
        """
        return self.state == PeerState.RESYNCING and self.link.backlog() > MAX_RESYNC_BACKLOG_BYTES

    def can_send_resync_data(self, limits: ReplicationLimits) -> bool:
        """Return whether the backoff, the rate limit and the backlog allow more resync data to be sent."""
        ready = self.join is None or self.join.backoff <= 0
        return ready and (not limits.max_rate or self.byte_budget > 0) and self.link.backlog() < limits.max_backlog
