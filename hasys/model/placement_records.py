"""The records that placement decisions change.

The store persists them, so that a new leader starts from the same state.

Records are immutable; use ``dataclasses.replace`` to change one. ``hasys/conversion/records.py`` maps them to
protobuf messages by field name, so the field names must not change.
"""

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, field, replace
from enum import StrEnum
from zlib import crc32

from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.in_sync_set import CopySet
from hasys.model.message_codes import NO_REASON, Reason
from hasys.model.value_class import value_class

RECOVERY_JUMP = 1_000_000_000
"""A restore or a site takeover advances log indexes, terms and epochs by this much, past any that were lost."""


def boot_hash(boot_id: str) -> int:
    """Return a number that identifies a boot of the machine, given the boot ID of its guard.

    The number stays the same if only the guard restarts and everything else keeps running. It is 0 for an empty ID.
    """
    return crc32(boot_id.partition(".")[0].encode()) or 1 if boot_id else 0


class ResourceState(StrEnum):
    """The states of a resource, as they appear in the API."""

    STOPPED = "Stopped"
    STARTING = "Starting"
    RUNNING = "Running"
    STOPPING = "Stopping"
    FAILED = "Failed"
    UNKNOWN = "Unknown"


class NodeState(StrEnum):
    """The states of a node, as they appear in the API."""

    READY = "Ready"
    NOT_READY = "NotReady"
    LOST = "Lost"
    DRAINED = "Drained"


class Phase(StrEnum):
    """The phases of a group, as they appear in the API."""

    STOPPED = "Stopped"
    STARTING = "Starting"
    RUNNING = "Running"
    DEGRADED = "Degraded"
    STOPPING = "Stopping"
    FAILING_OVER = "FailingOver"
    FAILED = "Failed"
    BLOCKED = "Blocked"


@value_class
class Reboot:
    """A pending reboot of a node, recorded when a group with ``rebootFailedNode`` fails over from it."""

    boot_id: str
    """The node's boot ID at the time. A different ID means that the node has rebooted."""
    group: str
    epoch: int
    """The group's epoch on the node. The node must confirm the release of this epoch before it reboots."""
    cause: str
    due: bool = False
    """Whether the node's agent should now run the reboot command."""


Holder = tuple[str, int]
"""A node and the epoch at which it held a group."""
NO_HOLDER: Holder = ("", 0)


@dataclass(frozen=True, slots=True)
class Assignment:
    """The node that should run a group. An assignment never authorizes a node to act; only a grant does."""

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
    """While the group is unassigned, the node that last had it."""
    earlier: tuple[Holder, ...] = ()
    """The holders before the previous one that may not have released the group either, newest first, each node once.

    Empty if there is no previous holder, because the state machine and older versions look only at that holder.
    """
    carried: int = 0
    """An earlier epoch that the same node never released, so that its resources keep running. 0 for a fresh start."""
    stopped: bool = False
    """Whether an operator stopped the group, as ``cause`` describes. It stays unassigned until it is started again."""

    @property
    def previous_holders(self) -> tuple[Holder, ...]:
        """All earlier holders that may not have released the group, newest first."""
        return ((self.previous_node, self.previous_epoch), *self.earlier) if self.previous_node else ()

    def move_to(self, node: str, cause: str, *, operation: str = "", revoke: bool) -> Assignment:
        """Return the assignment of the next epoch to ``node``, or to no node if ``node`` is empty.

        The current holder becomes the previous holder. With ``revoke`` it receives no more grants for the group;
        otherwise it may stop gracefully first. Earlier holders that may not have released the group stay recorded,
        unless they are the new or the current node.
        """
        assert node != self.node or revoke, (
            "a move to the same node must revoke, because there is no previous holder to wait for"
        )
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
            last_node="" if node else self.current_or_last_node,
            earlier=tuple(earlier),
        )

    @property
    def current_or_last_node(self) -> str:
        """The node that has the group or last had it. Empty if the group has never run."""
        return self.node or self.last_node

    def adopt_override(self, node: str, override_epoch: int, cause: str) -> Assignment:
        """Return an assignment to the node that holds the group under a quorum override, at a higher epoch."""
        moved = self.move_to(node, cause, revoke=True)
        return replace(moved, epoch=max(moved.epoch, override_epoch + 1))

    def revert_to_previous_holder(self, cause: str) -> Assignment:
        """Return an assignment back to the previous holder, which could not release the group.

        No other node has held the group in the meantime, so its resources keep running.
        """
        moved = self.move_to(self.previous_node, cause, revoke=True)
        return replace(moved, carried=self.previous_epoch)

    def without_released_holders(self, may_hold: Set[str]) -> Assignment:
        """Return the assignment without the earlier holders that have released the group, keeping those in
        ``may_hold``.

        If the previous holder is dropped, the newest remaining holder takes its place. That holder is revoked, because
        it has nothing left to stop gracefully.
        """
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

    def revoke_previous_holder(self) -> Assignment:
        """Return an assignment under which the previous holder receives no more grants."""
        return replace(self, revoked=True)

    def retry(self, cause: str, *, step: str = "", operation: str = "") -> Assignment:
        """Return an assignment with which the same node retries what failed, at the same epoch."""
        return replace(self, attempt=self.attempt + 1, retry_step=step, cause=cause, operation=operation)


@value_class
class GroupFailureRecord:
    """The reason why a group could not run on a node, and the number of consecutive failures."""

    epoch: int
    message: str
    count: int = 1
    refused: bool = False
    """Whether the node only refused the start. The failure is then forgotten once that node reports its repair."""


@value_class
class NodeRecord:
    """The stored state of a node."""

    state: NodeState | None = None
    """None if no state has been recorded yet."""
    message: str = ""
    """The reason for the state."""
    drained: bool = False
    """Whether an operator drained the node."""
    shutdown_boot_id: str = ""
    """The ID of the boot that shut down gracefully, or empty. No group is assigned to that boot."""
    fence_confirmed: bool = False
    """Whether an operator or a fence agent confirmed that the node is off."""
    fence_boot_id: str = ""
    """The ID of the boot that was fenced."""
    cut: tuple[str, ...] = ()
    """The addresses of the node's store that the leader's store cannot reach while it can reach another one."""
    networks: Mapping[str, str] = field(default_factory=dict)
    """A description of the fault of each faulty interface."""
    watchdog: float = 0.0
    """The timeout of the node's armed watchdog in seconds, or 0. The leader relies on it when the guard is
    unreachable.
    """
    stays_up: bool = False
    """Whether the node keeps running when it can neither reach a leader nor release a disk.

    The leader then cannot assume that the disks of the unreachable node are free.
    """
    reboot: Reboot | None = None
    maintenance: str = ""
    """Who put the node in maintenance mode, and why. Empty if it is not in maintenance mode."""


@value_class
class FencingRecord:
    """The progress of fencing a node through a fence agent."""

    operation: str = ""
    """The fence operation in progress, if any."""
    failed: str = ""
    """Why the last attempt failed. If this is set, an operator must act."""


@value_class
class GroupRecord:
    """The stored state of a group."""

    assignment: Assignment = Assignment()
    phase: Phase = Phase.STOPPED
    reason: str = ""
    typed_reason: Reason = NO_REASON
    """The cause that ``reason`` describes, for programs. Placement itself never reads it."""
    paused: bool = False
    paused_until: int = 0
    """The time at which the pause expires, in seconds since 1970. 0 if it does not expire."""
    maintenance: str = ""
    """Who put the group itself in maintenance mode, and why. See :mod:`hasys.placement.maintenance`."""
    starts_at: int = 0
    """The time at which a stopped group starts automatically, in seconds since 1970. 0 if it does not."""
    failures: Mapping[str, GroupFailureRecord] = field(default_factory=dict)
    """Why the group could not run, by node."""
    failovers: tuple[int, ...] = ()
    """The epochs of the failovers that count toward the group's failover limit."""
    alone: str = ""
    """Why the group would not survive the loss of its node, as the last alert stated.

    Empty if the group is redundant or no alert was raised.
    """
    copies: Mapping[str, ReplicaRecord] = field(default_factory=dict)
    """The record of which replicas may take over, by resource name."""
    directories: CopySet = field(default_factory=CopySet)
    """The in-sync set of the group's replicated directories."""
    seed: int = 0
    """For a farm, the seed of the hash that maps clients to buckets."""
    shares: Mapping[str, int] = field(default_factory=dict)
    """For a farm, the buckets that each node should serve (:mod:`hasys.model.farm_bucket_sets`)."""
    waits: str = ""
    """The groups that this group depends on and that are not running.

    The node starts no resource of this group until they run. Resources that already run are not stopped.
    """
    stuck: bool = False
    """Whether one of those groups waits for an operator or a retry.

    The group then stays on its node, because it could not start on another one.
    """
    placement_wait: str = ""
    """Why a placement rule delays the start on the assigned node (:mod:`hasys.placement.rule_enforcement`)."""
    destination: str = ""
    """The target node of an upcoming planned move (:mod:`hasys.placement.pre_switchover_sync`), or empty."""
    destination_until: int = 0
    """The time at which the destination expires, in seconds since 1970."""
    loss_accepted_epoch: int = 0
    """The epoch in which the assigned node may promote its instances of promotable resources, whatever they lack."""

    def outdated_reason(self, node: str, ignored: Collection[str] = ()) -> str:
        """Return why the data on ``node`` may lack acknowledged writes, or "" if it is complete.

        Skip the resources named in ``ignored``.
        """
        records = ((name, record) for name, record in self.copies.items() if name not in ignored)
        return join_texts(
            "; ",
            (concat(name, ": ", describe_in_sync(record)) for name, record in records if not record.can_serve(node)),
        )


def describe_in_sync(record: ReplicaRecord) -> str:
    if record.standbys:
        names = ", ".join((record.primary, *record.standbys))
        return msg("placement.only_replicas_eligible", t"only the replicas on {names} are recent enough")
    match [node for node in (record.primary, record.partner) if node]:
        case [node]:
            return msg("placement.only_replica_in_sync", t"only the replica on {node} is in sync")
        case [primary, standby]:
            return msg("placement.only_replicas_in_sync", t"only the replicas on {primary} and {standby} are in sync")
    return msg("placement.in_sync_unknown_after_restore", "the backup does not record which replica is in sync")


class OperationState(StrEnum):
    """The states of an operation, as they appear in the API."""

    PENDING = "Pending"
    RUNNING = "Running"
    SUCCEEDED = "Succeeded"
    FAILED = "Failed"


@value_class
class OperationRecord:
    """The stored progress of an operation."""

    state: OperationState = OperationState.PENDING
    epoch: int = 0
    """The epoch that the operation created, once it has started."""
    message: str = ""
    """The outcome of the operation."""
    duration: float = 0.0
    """The total duration in seconds."""
    job_wait_until: int = 0
    """The latest end of the current wait for scheduled jobs, in seconds since 1970, or 0."""
    job_wait_node: str = ""
    """The node for whose scheduled jobs a pending operation waits or has waited."""
    group_was_moving: bool = False
    """Whether the operation was refused while its group was moving or stopping, so that it may succeed later."""

    @property
    def is_running(self) -> bool:
        """Whether the operation is in progress, as opposed to pending or finished."""
        return self.state is OperationState.RUNNING


Record = NodeRecord | FencingRecord | GroupRecord | OperationRecord
