"""The replicated state that grants depend on, and the commands that change it: conditional, deterministic."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.model.farms import farm_of, instance_name, is_instance
from hasys.model.timing import Timing

ALL_NODES = frozenset({"n1", "n2", "n3"})


@dataclass(frozen=True, slots=True)
class Assign:
    """Next epoch, on ``node``; the present holder becomes the previous one."""

    group: str
    expected_epoch: int
    """Refused unless this is the present epoch."""
    node: str
    revoke: bool
    above: int = 0
    """The new epoch is above this one too: that of an operator's oath which is taken over."""


@dataclass(frozen=True, slots=True)
class RevokePrevious:
    group: str
    expected_epoch: int


@dataclass(frozen=True, slots=True)
class SetTiming:
    """First write of a change of timings: the larger TTL counts."""

    timing: Timing


@dataclass(frozen=True, slots=True)
class LowerTtlMax:
    """Second write: grants of the old TTL are over."""

    expected_timing: Timing


@dataclass(frozen=True, slots=True)
class SetShares:
    """Who should serve which buckets of a farm."""

    farm: str
    shares: tuple[tuple[str, int], ...]


Command = Assign | RevokePrevious | SetTiming | LowerTtlMax | SetShares


@dataclass(frozen=True)
class ClusterState:
    groups: Mapping[str, GroupAssignment] = field(default_factory=dict)
    timing: Timing | None = None
    ttl_max: float = 0.0

    def __post_init__(self) -> None:
        object.__setattr__(self, "assignments", Assignments(self.groups))

    assignments: Assignments = field(init=False, compare=False)

    def after(self, command: Command) -> ClusterState:
        match command:
            case Assign(group, expected, node, revoke, above):
                a = self.groups.get(group)
                if (a.epoch if a else 0) != expected:
                    return self
                previous = (a.node, a.epoch) if a else ("", 0)
                new = GroupAssignment(
                    node, max(expected, above) + 1, *previous, revoke or not previous[0], version=1, candidates=ALL_NODES,
                    farm=farm_of(group) if is_instance(group) else "", share=a.share if a else 0,
                )  # fmt: skip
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
            case SetTiming(timing):
                old_ttl = self.timing.ttl if self.timing else 0.0
                return replace(self, timing=timing, ttl_max=max(timing.ttl, old_ttl, self.ttl_max))
            case LowerTtlMax(expected):
                return replace(self, ttl_max=expected.ttl) if self.timing == expected else self
