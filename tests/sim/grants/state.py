"""The replicated state that grants depend on, and the conditional, deterministic commands that change it."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.model.farm_names import farm_of, instance_name, is_instance
from hasys.model.timing import Timing

ALL_NODES = frozenset({"n1", "n2", "n3"})


@dataclass(frozen=True, slots=True)
class Assign:
    """Assign the group to ``node`` in the next epoch. The current holder becomes the previous holder."""

    group: str
    expected_epoch: int
    """The command has no effect unless this is the current epoch."""
    node: str
    revoke: bool
    above: int = 0
    """The epoch of an adopted quorum override. The new epoch is greater than this one too."""


@dataclass(frozen=True, slots=True)
class RevokePrevious:
    """Revoke the previous holder's grant, provided that the group is still in the expected epoch."""

    group: str
    expected_epoch: int


@dataclass(frozen=True, slots=True)
class SetTiming:
    """The first step of a timing change, during which the larger of the two TTLs applies."""

    timing: Timing


@dataclass(frozen=True, slots=True)
class LowerTtlMax:
    """The second step of a timing change, after all grants with the old TTL have expired."""

    expected_timing: Timing


@dataclass(frozen=True, slots=True)
class SetShares:
    """Assign the buckets of a farm to its nodes."""

    farm: str
    shares: tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class ConfirmFenced:
    """Record an operator's confirmation that this boot of the node's guard has ended."""

    node: str
    boot: str


@dataclass(frozen=True, slots=True)
class WithdrawConfirmation:
    """Record that a node which was confirmed to be off has returned."""

    node: str


Command = Assign | RevokePrevious | SetTiming | LowerTtlMax | SetShares | ConfirmFenced | WithdrawConfirmation


@dataclass(frozen=True)
class ClusterState:
    """An immutable snapshot of the assignments and the timing profile."""

    groups: Mapping[str, GroupAssignment] = field(default_factory=dict)
    timing: Timing | None = None
    ttl_max: float = 0.0
    fenced: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        object.__setattr__(self, "assignments", Assignments(self.groups, fenced=self.fenced))

    assignments: Assignments = field(init=False, compare=False)

    def after(self, command: Command) -> ClusterState:
        """Return the state after ``command``, or this state if the command's condition does not hold."""
        match command:
            case Assign(group, expected, node, revoke, above):
                a = self.groups.get(group)
                if (a.epoch if a else 0) != expected:
                    return self
                previous = (a.node, a.epoch) if a else ("", 0)
                new = GroupAssignment(
                    node,
                    max(expected, above) + 1,
                    *previous,
                    revoke or not previous[0],
                    version=1,
                    candidates=ALL_NODES,
                    farm=farm_of(group) if is_instance(group) else "",
                    share=a.share if a else 0,
                )
                return replace(self, groups={**self.groups, group: new})
            case RevokePrevious(group, expected):
                a = self.groups[group]
                if a.epoch != expected:
                    return self
                return replace(self, groups={**self.groups, group: replace(a, revoked=True)})
            case SetShares(farm, shares):
                instance_shares = {instance_name(farm, node): share for node, share in shares}
                return replace(
                    self, groups={g: replace(a, share=instance_shares.get(g, a.share)) for g, a in self.groups.items()}
                )
            case ConfirmFenced(node, boot):
                return replace(self, fenced={**self.fenced, node: boot})
            case WithdrawConfirmation(node):
                return replace(self, fenced={name: boot for name, boot in self.fenced.items() if name != node})
            case SetTiming(timing):
                old_ttl = self.timing.ttl if self.timing else 0.0
                return replace(self, timing=timing, ttl_max=max(timing.ttl, old_ttl, self.ttl_max))
            case LowerTtlMax(expected):
                return replace(self, ttl_max=expected.ttl) if self.timing == expected else self
