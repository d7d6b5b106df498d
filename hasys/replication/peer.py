"""What the writer knows of a receiver that it is connected to."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import TYPE_CHECKING

from hasys.replication.join import ResyncSender
from hasys.replication.outside import Checkpoint, IntentRecord, Link, WriteIntentLog
from hasys.replication.stalls import StallMeter

if TYPE_CHECKING:
    from hasys.replication.rounds import AsyncSender

MAX_RESYNC_BACKLOG_BYTES = 64 << 20
"""Bytes on their way to a joining copy, above which bytes of files are not sent but compared later."""
REMOTE_TIMEOUT_FACTOR = 5
"""So many times longer may a copy at another site be silent: nothing waits for it."""
MAX_UNTHROTTLED_PASSES = 8
"""So many rounds of a join may end with something new to do."""


@dataclass(frozen=True, slots=True)
class ReplicationLimits:
    """Seconds and bytes."""

    loss_timeout: float = 3.0
    """Without a sign of life for so long, a copy is given up, if something waits for it."""
    slow_timeout: float = 5.0
    """A copy that lives, but lets something wait for so long that is done here, is given up too. So is one whose
    shorter stalls add up to twice this time (:mod:`.stalls`)."""
    initial_backoff: float = 10.0
    """Then it does not join before this has passed."""
    stuck: float = 15.0
    """If this node's own disk lets something wait for so long, the group goes to another copy."""
    checkpoint_interval: float = 30.0
    idle_delay: float = 2.0
    """A checkpoint is made after so long without a change."""
    batch_interval: float = 30.0
    """From one round of a copy that is behind to the next."""
    max_rate: float = 0.0
    """Bytes that a join may send in a second; 0: as many as go through."""
    max_backlog: int = 8 << 20
    """A join sends nothing while so much waits in the link."""


class PeerState(IntEnum):
    """From ``RESYNCING`` on it gets every change; from ``FINALIZING`` on nothing is confirmed without it."""

    CONNECTED = 0
    WAITING = 1
    """It has told how its copy is, and cannot join before it has left the set."""
    ASYNC = 2
    """It is at another site, and gets everything in rounds."""
    RESYNCING = 3
    FINALIZING = 4
    """Nothing is left to do but the last checkpoint."""
    READY = 5
    """It has everything; the store has yet to say that it is in the set."""
    IN_SYNC = 6


@dataclass(slots=True, eq=False)
class Peer:
    """One link, from its beginning to its end: a broken one is never resumed."""

    node: str
    link: Link
    last_seen: float
    """When something was heard last."""
    state: PeerState = PeerState.CONNECTED
    heard: bool = False
    last_ping: float = 0.0
    done: int = 0
    """The last change that it has."""
    required_from: int = 0
    """Everything before this number was on its disk before it was needed."""
    stored_generation: int = 0
    sent_generation: int = 0
    """The generation of the set that it was told last."""
    failure_count: int = 0
    incarnation: str = ""
    timeline: str = ""
    inconsistent: bool = False
    """It said that it is a mixture."""
    common_checkpoint: bytes = b""
    records: list[IntentRecord] = field(default_factory=list)
    """What stands in its lists since the common one."""
    identical: bool = False
    final_checkpoint: bytes = b""
    """The list that its last checkpoint opens."""
    join: ResyncSender | None = None
    byte_budget: float = 0.0
    async_sender: AsyncSender | None = None
    """Of a copy at another site: nothing ever waits for it."""
    stalls: StallMeter = field(default_factory=StallMeter)

    @property
    def needed(self) -> bool:
        """Nothing is confirmed without it."""
        return self.state >= PeerState.FINALIZING

    @property
    def followed(self) -> bool:
        """The application goes no faster than this copy: else its join might never end."""
        return self.needed or (
            self.async_sender is None and self.join is not None and self.join.clean_passes > MAX_UNTHROTTLED_PASSES
        )

    def loss_timeout(self, limits: ReplicationLimits) -> float:
        """Seconds."""
        return limits.loss_timeout * (1 if self.async_sender is None else REMOTE_TIMEOUT_FACTOR)

    def differences(self, log: WriteIntentLog) -> tuple[Checkpoint | None, list[IntentRecord]]:
        """The newest list that is good on both, and all that was entered since, on either side."""
        common = next(
            (checkpoint for checkpoint in log.durable_checkpoints() if checkpoint.name == self.common_checkpoint), None
        )
        return common, list(dict.fromkeys((*log.records_since(common.name), *self.records))) if common else []

    def refill_budget(self, seconds: float, limits: ReplicationLimits) -> None:
        """A join may send more, but no more than a second's worth at once."""
        if self.join is not None:
            self.join.advance_time(seconds)
        self.byte_budget = min(self.byte_budget + limits.max_rate * seconds, limits.max_rate)

    def is_lagging(self) -> bool:
        """It joins, and so much waits for it that memory has to be spared."""
        return self.state == PeerState.RESYNCING and self.link.backlog() > MAX_RESYNC_BACKLOG_BYTES

    def can_send(self, limits: ReplicationLimits) -> bool:
        """Has the join room now?"""
        ready = self.join is None or self.join.backoff <= 0
        return ready and (not limits.max_rate or self.byte_budget > 0) and self.link.backlog() < limits.max_backlog
