"""What a decision changes: records that the store keeps, so that the next leader decides from the same.

Changing one is ``replace(record, ...)``; ``hasys/store/records.py`` says how each is stored.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, field, replace
from enum import StrEnum
from zlib import crc32

from hasys.model.copies import ReplicaRecord
from hasys.model.copyset import CopySet

RECOVERY_JUMP = 1_000_000_000
"""A restore or a site takeover advances log indexes, terms and epochs by this much, past any that were lost."""


def boot_hash(boot_id: str) -> int:
    """A short number for the start of the machine, from the boot id of its guard: the same when only the guard was
    started anew, and all goes on. 0: none is known."""
    return crc32(boot_id.partition(".")[0].encode()) or 1 if boot_id else 0


class NodeState(StrEnum):
    """The contract's node states."""

    READY = "Ready"
    NOT_READY = "NotReady"
    LOST = "Lost"
    DRAINED = "Drained"


class Phase(StrEnum):
    """The contract's group phases."""

    STOPPED = "Stopped"
    STARTING = "Starting"
    RUNNING = "Running"
    DEGRADED = "Degraded"
    STOPPING = "Stopping"
    FAILING_OVER = "FailingOver"
    FAILED = "Failed"
    BLOCKED = "Blocked"


@dataclass(frozen=True, slots=True)
class Reboot:
    """A group that asks for it has failed over from this node."""

    boot_id: str
    """With another one the node has been started again."""
    group: str
    epoch: int
    """Of the group there: its release must be confirmed first."""
    cause: str
    due: bool = False
    """Its agent runs the reboot command."""


Holder = tuple[str, int]
"""A node and the epoch at which it had a group."""
NO_HOLDER: Holder = ("", 0)


@dataclass(frozen=True, slots=True)
class Assignment:
    """Who should run a group. Never authority to act: that is the grant."""

    node: str = ""
    epoch: int = 0
    previous_node: str = ""
    previous_epoch: int = 0
    revoked: bool = False
    cause: str = ""
    operation: str = ""
    attempt: int = 0
    retry_step: str = ""
    last_node: str = ""
    """Nobody has it: the node that had it last."""
    earlier: tuple[Holder, ...] = ()
    """Before the previous holder, newest first, each node once: not proven to be out either. None without a previous
    one, which is all that the state machine and older versions look at."""
    carried: int = 0
    """The node's own earlier epoch, which it never left: what runs there goes on. 0: it starts anew."""
    stopped: bool = False
    """An operator stopped it, as ``cause`` says: nobody has it until somebody starts it."""

    @property
    def previous_holders(self) -> tuple[Holder, ...]:
        """All who had it before, newest first, and are not proven to be out."""
        return ((self.previous_node, self.previous_epoch), *self.earlier) if self.previous_node else ()

    def move_to(self, node: str, cause: str, *, operation: str = "", revoke: bool) -> Assignment:
        """The next epoch, on ``node`` (empty: nobody); the present holder becomes the previous one.

        With ``revoke`` the previous holder gets no more grants for it; without, it may stop in order first. Who had it
        earlier and is not proven to be out stays recorded, as long as it is another node.
        """
        assert node != self.node or revoke, "a move to the same node has nobody to wait for"
        holders = [(n, epoch) for n, epoch in self.previous_holders if n not in (node, self.node)]
        if self.node:
            holders.insert(0, (self.node, self.epoch))
        previous, *earlier = holders or [NO_HOLDER]
        return Assignment(
            node=node,
            epoch=self.epoch + 1,
            previous_node=previous[0],
            previous_epoch=previous[1],
            revoked=revoke or not self.node,
            cause=cause,
            operation=operation,
            last_node="" if node else self.latest_node,
            earlier=tuple(earlier),
        )

    @property
    def latest_node(self) -> str:
        """The node that has the group, or had it last; empty: it never ran."""
        return self.node or self.last_node

    def adopt_override(self, node: str, override_epoch: int, cause: str) -> Assignment:
        """The node that holds the group by an operator's oath keeps it, at an epoch above the oath's."""
        moved = self.move_to(node, cause, revoke=True)
        return replace(moved, epoch=max(moved.epoch, override_epoch + 1))

    def turn_back(self, cause: str) -> Assignment:
        """The previous holder, which could not let go, goes on: nobody else had it since."""
        moved = self.move_to(self.previous_node, cause, revoke=True)
        return replace(moved, carried=self.previous_epoch)

    def drop_released(self, may_hold: Set[str]) -> Assignment:
        """Without those who had it before and are proven to be out: all but ``may_hold``. When the previous holder
        goes, the newest that is left takes its place, and has nothing to stop in order any more."""
        previous, *earlier = [(n, e) for n, e in self.previous_holders if n != self.node and n in may_hold] or [
            NO_HOLDER
        ]
        unchanged = previous in (NO_HOLDER, (self.previous_node, self.previous_epoch))
        return replace(
            self,
            previous_node=previous[0],
            previous_epoch=previous[1],
            revoked=self.revoked or not unchanged,
            earlier=tuple(earlier),
        )

    def revoke_previous(self) -> Assignment:
        """The previous holder gets no more grants."""
        return replace(self, revoked=True)

    def retry(self, cause: str, *, step: str = "", operation: str = "") -> Assignment:
        """The same node tries again what failed, at the same epoch."""
        return replace(self, attempt=self.attempt + 1, retry_step=step, cause=cause, operation=operation)


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a group could not run on a node, and how often in a row."""

    epoch: int
    message: str
    count: int = 1


@dataclass(frozen=True, slots=True)
class NodeRecord:
    """What is recorded of a node."""

    state: NodeState | None = None
    """None: none was recorded yet."""
    message: str = ""
    """Why it is in that state."""
    drained: bool = False
    """An operator drained it."""
    shutdown_boot_id: str = ""
    """Not empty: this boot of the node left in order and gets nothing."""
    fence_confirmed: bool = False
    """An operator or a fence agent confirmed that it is off."""
    fence_boot_id: str = ""
    """The boot that was ended so."""
    cut: tuple[str, ...] = ()
    """Addresses of its store that the leader's store does not reach, while it reaches another."""
    networks: Mapping[str, str] = field(default_factory=dict)
    """Interface -> what is wrong with it."""
    watchdog: float = 0.0
    """Seconds of its armed watchdog, which a leader goes by when the guard is silent; 0: none."""
    stays_up: bool = False
    """Nothing ends it when it can neither hear a leader nor let go of a disk: its silence frees none."""
    reboot: Reboot | None = None


@dataclass(frozen=True, slots=True)
class FencingRecord:
    """How far the fence of a node from outside is."""

    operation: str = ""
    """Under way."""
    failed: str = ""
    """Why the last attempt failed: an operator is needed."""


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """What is recorded of a group."""

    assignment: Assignment = Assignment()
    phase: Phase = Phase.STOPPED
    reason: str = ""
    paused: bool = False
    paused_until: int = 0
    """When the pause ends by itself, by the wall, in seconds since 1970; 0: it does not."""
    starts_at: int = 0
    """When a stopped one starts by itself, by the wall, in seconds since 1970; 0: it does not."""
    failures: Mapping[str, Failure] = field(default_factory=dict)
    """Node -> why the group could not run there."""
    failovers: tuple[int, ...] = ()
    """Epochs of the failovers that count for the group's limit."""
    alone: str = ""
    """Why the loss of its node would not be survived, as the alert told; empty: it would, or nothing was told."""
    copies: Mapping[str, ReplicaRecord] = field(default_factory=dict)
    """Resource -> which copies of its data may take over."""
    directories: CopySet = field(default_factory=CopySet)
    """Which copies of its replicated directories have everything."""
    seed: int = 0
    """Of a farm: of the hash that gives each client a bucket."""
    shares: Mapping[str, int] = field(default_factory=dict)
    """Of a farm: node -> the buckets that it should serve (:mod:`hasys.model.buckets`)."""
    waits: str = ""
    """Groups that it needs and that do not run: its node begins nothing of it before them. What runs goes on."""
    stuck: bool = False
    """One of them waits for an operator, or for a retry: the group stays where it runs, for it could not elsewhere."""
    destination: str = ""
    """The node to which a planned move is about to go (:mod:`hasys.placement.destinations`); empty: none."""
    destination_until: int = 0
    """When the destination expires, in seconds since 1970."""

    def outdated_reason(self, node: str, ignored: Collection[str] = ()) -> str:
        """Why the data on this node may lack something that was confirmed; empty: they have everything."""
        records = ((name, record) for name, record in self.copies.items() if name not in ignored)
        return "; ".join(
            f"{name}: {_describe_in_sync(record)}" for name, record in records if not record.can_serve(node)
        )


def _describe_in_sync(record: ReplicaRecord) -> str:
    nodes = " and ".join(filter(None, (record.primary, record.partner)))
    return f"only the copy on {nodes} has everything" if nodes else "which copy has everything is not in the backup"


class OperationState(StrEnum):
    """The contract's states of an operation."""

    PENDING = "Pending"
    RUNNING = "Running"
    SUCCEEDED = "Succeeded"
    FAILED = "Failed"


@dataclass(frozen=True, slots=True)
class OperationRecord:
    """How far an operation is."""

    state: OperationState = OperationState.PENDING
    epoch: int = 0
    """The epoch it made, once begun."""
    message: str = ""
    """How it ended."""
    duration: float = 0.0
    """Seconds that it took until its end."""

    @property
    def is_running(self) -> bool:
        """Begun; False: pending."""
        return self.state is OperationState.RUNNING


Record = NodeRecord | FencingRecord | GroupRecord | OperationRecord
