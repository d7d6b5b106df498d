"""The state of a lease holder: held groups, usable epochs, ownership tokens and the node's lease."""

from collections.abc import Collection, Mapping
from dataclasses import field

from hasys.lease.group_hold_rules import HoldBasis
from hasys.lease.holder_actions import Effect, LeaseValidityChanged, StaleEpoch, TokenAcquired, TokenDropped
from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class

_DISTANT_PAST = float("-inf")
_MAX_RELEASED_EPOCHS = 512
"""The number of groups, newest first, whose released epoch is remembered.

The node forgets that it gave up older groups. It may therefore start such a group again if the group is still assigned
to it at the same epoch.
"""
_RELEASED_EPOCHS_BYTES = 24_000
"""The space in a keep-alive that released epochs may use. The remainder is needed for the held groups."""


@value_class
class PlannedGroup:
    """The part of the agent's plan for a group on which the lease depends."""

    epoch: int
    version: int


@value_class
class QuorumOverride:
    """A right to run a group without a majority, which this node gave itself at an epoch above all it knows.

    It belongs to no assignment.
    """

    epoch: int
    not_before: float
    """The time on the local clock before which nothing is permitted, so that earlier leaders' grants expire first."""
    self_renewing: bool = True
    """True until a leader answers. From then on, the override depends on the leader's grants."""


@value_class
class HeldGroup:
    """A group that this node may act for, either now or as soon as its plan arrives."""

    epoch: int
    version: int
    until: float
    """The time on the local clock at which the kernel blocks the group's addresses."""
    permitted_version: int | None = None
    """The version of the plan that was permitted, or None while the permit is pending."""
    right: HoldBasis = HoldBasis.GRANT
    override: QuorumOverride | None = None
    """Set if the group is held by a quorum override or a takeover."""


@value_class
class HolderState:
    """The state that must survive a restart of the guard, but not a reboot of the machine."""

    released_epochs: Mapping[str, int]
    plans: Mapping[str, PlannedGroup]
    overrides: Mapping[str, QuorumOverride] = field(default_factory=dict)
    """The quorum override of each group. The plan of such a group has the epoch of the override."""


def restore_held_groups(
    state: HolderState, remaining: Mapping[str, float], tokens: Mapping[str, int], taken_over: Collection[str]
) -> dict[str, HeldGroup]:
    """Rebuild the held groups from the state that the previous guard left.

    A quorum override that the kernel no longer carries has ended, because anything may have happened in the meantime.
    """
    held = {}
    for group, plan in state.plans.items():
        override = state.overrides.get(group) if group in remaining else None
        right = HoldBasis.TAKEOVER if group in taken_over else HoldBasis.OVERRIDE
        if override is None:
            right = HoldBasis.TOKEN if tokens.get(group) == plan.epoch else HoldBasis.GRANT
        held[group] = HeldGroup(
            plan.epoch, plan.version, remaining.get(group, _DISTANT_PAST), plan.version, right, override
        )
    return held


def with_released_epoch(released_epochs: Mapping[str, int], group: str, epoch: int) -> dict[str, int]:
    """Return the released epochs with this group's entry raised to ``epoch`` and placed last.

    The result is bounded, because groups are created and deleted over many years.
    """
    others = [(g, e) for g, e in released_epochs.items() if g != group]
    return dict([*others[-(_MAX_RELEASED_EPOCHS - 1) :], (group, max(epoch, released_epochs.get(group, -1)))])


class EpochTracker:
    """Tracks the epochs at which one node may still act for each group.

    The node acts for a group only at epochs above the group's released epoch.
    """

    def __init__(self, node: str, released_epochs: Mapping[str, int], plans: Mapping[str, PlannedGroup]) -> None:
        self._node = node
        self.released_epochs, self.plans = dict(released_epochs), dict(plans)
        self.fencing: dict[str, int] = {}
        """The epoch of each group that has been given up but not yet released."""

    def highest_stale_epoch(self, group: str) -> int:
        """Return the epoch at and below which nothing of the group may start on this node."""
        return max(self.released_epochs.get(group, -1), self.fencing.get(group, -1))

    def check(self, group: str, epoch: int) -> None:
        """Raise :class:`StaleEpoch` if the epoch was released, is being fenced, or is older than the plan."""
        if epoch <= self.released_epochs.get(group, -1):
            raise StaleEpoch(
                msg(
                    "lease.epoch_released",
                    t"group {group}: epoch {epoch} was released on {self._node}; wait for a newer epoch",
                )
            )
        if epoch <= self.fencing.get(group, -1):
            raise StaleEpoch(
                msg("lease.epoch_being_fenced", t"group {group}: epoch {epoch} is being fenced on {self._node}")
            )
        plan = self.plans.get(group)
        if plan is not None and epoch < plan.epoch:
            raise StaleEpoch(
                msg(
                    "lease.epoch_older_than_plan",
                    "group {group}: epoch {epoch} is older than the planned epoch {planned}",
                    group=group,
                    epoch=epoch,
                    planned=plan.epoch,
                )
            )

    def mark_epoch_revoked(self, group: str, epoch: int) -> None:
        """Record that the group must be fenced at this epoch and below."""
        self.fencing[group] = max(epoch, self.fencing.get(group, -1))

    def on_released(self, group: str, epoch: int) -> None:
        """Record that nothing of the group is active on this node at this epoch or below."""
        if epoch > self.released_epochs.get(group, -1):
            self.released_epochs = with_released_epoch(self.released_epochs, group, epoch)
        if self.fencing.get(group, epoch + 1) <= epoch:
            del self.fencing[group]
        plan = self.plans.get(group)
        if plan is not None and plan.epoch <= epoch:
            del self.plans[group]

    def released_epochs_to_report(self) -> tuple[tuple[str, int], ...]:
        """Return the newest released epochs that fit into a keep-alive."""
        space, entries = _RELEASED_EPOCHS_BYTES, []
        for group, epoch in reversed(self.released_epochs.items()):
            space -= len(group) + 24  # quotes, brackets, commas and the longest possible epoch
            if space < 0:
                break
            entries.append((group, epoch))
        return tuple(reversed(entries))


class OwnershipTokens:
    """The groups that this node ran last, with their epochs. Tokens survive a power failure.

    See docs/development/architecture/pairs.md.
    """

    def __init__(self, owned: Mapping[str, int]) -> None:
        self.owned = dict(owned)
        """The tokens that must be on disk."""
        self.dropping: dict[str, int] = {}
        """The tokens that are being removed from disk."""

    def acquire(self, group: str, epoch: int) -> list[Effect]:
        """Acquire the token. From its first effect on, this node is the last one to have run the group."""
        if self.owned.get(group) == epoch:
            return []
        self.owned[group] = epoch
        return [TokenAcquired(group, epoch)]

    def drop(self, group: str) -> Effect:
        """Start to remove a token that a leader has taken back."""
        self.dropping[group] = self.owned[group]
        return TokenDropped(group, self.owned[group])

    def on_removed(self, group: str, epoch: int) -> bool:
        """Record that the token is no longer on disk.

        Return True unless the node has acquired a newer one meanwhile.
        """
        if self.dropping.get(group) == epoch:
            del self.dropping[group]
        if self.owned.get(group) != epoch:
            return False
        del self.owned[group]
        return True


class NodeLease:
    """The lease of the node itself, which may name no group. Times are on the local clock."""

    def __init__(self) -> None:
        self.until = _DISTANT_PAST
        self.epoch = 0
        """The term of the leader that granted the lease."""
        self._reported_valid = False

    @property
    def expiry_report_due_at(self) -> float:
        """The time at which the expiry of the lease must be reported, or infinity if it has been reported already."""
        return self.until if self._reported_valid else -_DISTANT_PAST

    def poll_validity_change(self, now: float) -> list[Effect]:
        """Return a ``LeaseValidityChanged`` effect if the lease became valid or expired since the last call."""
        valid = self.until > now
        if valid == self._reported_valid:
            return []
        self._reported_valid = valid
        return [LeaseValidityChanged(valid)]
