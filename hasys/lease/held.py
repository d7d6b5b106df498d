"""What a keeper knows: groups that it holds, epochs at which it may act, tokens of two nodes, the node's lease."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from hasys.lease.effects import Effect, LeaseChanged, StaleEpoch, TokenAcquired, TokenDropped
from hasys.lease.rights import Right

_DISTANT_PAST = float("-inf")
_MAX_MIN_EPOCHS = 512
"""Groups whose released epochs are remembered, the newest. Of others it is forgotten that they were given up here: one
that is still assigned to this very node at that epoch may be started here again."""
_MIN_EPOCHS_BYTES = 24_000
"""Bytes of a keep-alive that released epochs may take: what is held needs its place too."""


@dataclass(frozen=True, slots=True)
class PlannedGroup:
    """The agent's plan for a group, as far as the lease depends on it."""

    epoch: int
    version: int


@dataclass(frozen=True, slots=True)
class QuorumOverride:
    """A right at an epoch that this node gave itself, above all that it knows; it belongs to no assignment."""

    epoch: int
    not_before: float
    """Own clock: not permitted before, for grants of earlier leaders run out first."""
    self_renewing: bool = True
    """No leader answered since: it renews itself. False: it lives by the leader's grants."""


@dataclass(frozen=True, slots=True)
class HeldGroup:
    """A group that this node may act for, or will as soon as its plan is there."""

    epoch: int
    version: int
    until: float
    """Own clock; the kernel mutes at this time."""
    permitted_version: int | None = None
    """Version of the plan that was permitted; None: pending."""
    right: Right = Right.GRANT
    override: QuorumOverride | None = None
    """Of an oath or a takeover."""


@dataclass(frozen=True, slots=True)
class HolderState:
    """What must survive a restart of the guard, but not of the machine."""

    min_epochs: Mapping[str, int]
    plans: Mapping[str, PlannedGroup]
    overrides: Mapping[str, QuorumOverride] = field(default_factory=dict)
    """A plan of a group with an oath stands for the oath's epoch."""


def restore_held_groups(
    state: HolderState, remaining: Mapping[str, float], tokens: Mapping[str, int], taken_over: Collection[str]
) -> dict[str, HeldGroup]:
    """What an earlier guard left. An oath that the kernel carries no more has ended: anything may have happened."""
    held = {}
    for group, plan in state.plans.items():
        override = state.overrides.get(group) if group in remaining else None
        right = Right.TAKEOVER if group in taken_over else Right.OVERRIDE
        if override is None:
            right = Right.TOKEN if tokens.get(group) == plan.epoch else Right.GRANT
        held[group] = HeldGroup(
            plan.epoch, plan.version, remaining.get(group, _DISTANT_PAST), plan.version, right, override
        )
    return held


def with_min_epoch(min_epochs: Mapping[str, int], group: str, epoch: int) -> dict[str, int]:
    """The floors with one more, the newest last; bounded, because groups come and go for years."""
    others = [(g, e) for g, e in min_epochs.items() if g != group]
    return dict([*others[-(_MAX_MIN_EPOCHS - 1) :], (group, max(epoch, min_epochs.get(group, -1)))])


class EpochTracker:
    """Of one node."""

    def __init__(self, node: str, min_epochs: Mapping[str, int], plans: Mapping[str, PlannedGroup]) -> None:
        self._node = node
        self.min_epochs, self.plans = dict(min_epochs), dict(plans)
        self.fencing: dict[str, int] = {}
        """Group -> epoch that was given up, and is not released yet."""

    def highest_closed(self, group: str) -> int:
        """At this epoch and below nothing begins here any more."""
        return max(self.min_epochs.get(group, -1), self.fencing.get(group, -1))

    def check(self, group: str, epoch: int) -> None:
        """Raises :class:`StaleEpoch`."""
        if epoch <= self.min_epochs.get(group, -1):
            raise StaleEpoch(f"group {group}: epoch {epoch} was released on {self._node}, wait for a newer one")
        if epoch <= self.fencing.get(group, -1):
            raise StaleEpoch(f"group {group}: epoch {epoch} is being fenced on {self._node}")
        plan = self.plans.get(group)
        if plan is not None and epoch < plan.epoch:
            raise StaleEpoch(f"group {group}: epoch {epoch} is older than the plan's {plan.epoch}")

    def give_up(self, group: str, epoch: int) -> None:
        """The group is to be fenced at this epoch and below."""
        self.fencing[group] = max(epoch, self.fencing.get(group, -1))

    def on_released(self, group: str, epoch: int) -> None:
        """Nothing of the group acts here any more at this epoch and below."""
        if epoch > self.min_epochs.get(group, -1):
            self.min_epochs = with_min_epoch(self.min_epochs, group, epoch)
        if self.fencing.get(group, epoch + 1) <= epoch:
            del self.fencing[group]
        plan = self.plans.get(group)
        if plan is not None and plan.epoch <= epoch:
            del self.plans[group]

    def reportable(self) -> tuple[tuple[str, int], ...]:
        """The newest floors that fit into a keep-alive."""
        space, entries = _MIN_EPOCHS_BYTES, []
        for group, epoch in reversed(self.min_epochs.items()):
            space -= len(group) + 24  # quotes, brackets, commas, and an epoch as long as they get
            if space < 0:
                break
            entries.append((group, epoch))
        return tuple(reversed(entries))


class OwnershipTokens:
    """Which groups this node had last, by their epochs; beyond the machine's power (docs/decisions/0007)."""

    def __init__(self, owned: Mapping[str, int]) -> None:
        self.owned = dict(owned)
        """What must be on the disk."""
        self.dropping: dict[str, int] = {}
        """On their way off the disk."""

    def acquire(self, group: str, epoch: int) -> list[Effect]:
        """From its first effect on this node is the one that had the group last."""
        if self.owned.get(group) == epoch:
            return []
        self.owned[group] = epoch
        return [TokenAcquired(group, epoch)]

    def drop(self, group: str) -> Effect:
        """A leader took it back."""
        self.dropping[group] = self.owned[group]
        return TokenDropped(group, self.owned[group])

    def on_removed(self, group: str, epoch: int) -> bool:
        """It is off the disk. True when this node has no other by now."""
        if self.dropping.get(group) == epoch:
            del self.dropping[group]
        if self.owned.get(group) != epoch:
            return False
        del self.owned[group]
        return True


class NodeLease:
    """The node's own, which may name no group. Times are of its own clock."""

    def __init__(self) -> None:
        self.until = _DISTANT_PAST
        self.epoch = 0
        """Term of the leader that gave it."""
        self._reported_valid = False

    @property
    def next_change_at(self) -> float:
        """When that is to be said; inf: it was."""
        return self.until if self._reported_valid else -_DISTANT_PAST

    def poll(self, now: float) -> list[Effect]:
        """Whether it began or ended."""
        valid = self.until > now
        if valid == self._reported_valid:
            return []
        self._reported_valid = valid
        return [LeaseChanged(valid)]
