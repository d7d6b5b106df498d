"""What the leader's applied state says about groups, as far as grants depend on it. Never authority by itself."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.model.records import Assignment


@dataclass(frozen=True, slots=True)
class GroupAssignment(Assignment):
    """Who should run a group, and what may be left of it elsewhere. The previous holder may stop in order until it
    released or ``revoked`` is committed: only then does the END of its grant free the group; without it nothing but its
    guard's confirmed release does (docs/decisions/0002)."""

    version: int = 0
    """``resources_version``: the last change of the group's or its resources' spec."""
    overrun: float = 0.0
    """Seconds from ``t_q`` during which things of this group may outlive a grant on any lost node: the time that a
    guard has for an unmount; 0 when the group holds addresses alone."""
    node_overruns: Mapping[str, float] = field(default_factory=dict)
    """The same for one node when the group holds more than addresses: its watchdog + 0.5 s, or the wait for a fence."""
    candidates: frozenset[str] = frozenset()
    """Nodes of which an operator's oath for the group is taken over (docs/decisions/0005)."""

    farm: str = ""
    """Of a seat: the farm that it belongs to."""
    share: int = 0
    """Of a seat: the buckets that it should serve (:mod:`hasys.model.buckets`)."""

    def overrun_on(self, node: str) -> float:
        """Seconds from ``t_q`` during which something of the group may outlive a grant on this node."""
        return max(self.overrun, self.node_overruns.get(node, 0.0))


@dataclass(frozen=True, slots=True)
class Assignments:
    """One version of everything that grants depend on. Build a new object for each change, and only then: the granter
    recognises an unchanged one by identity."""

    groups: Mapping[str, GroupAssignment]
    fenced: Mapping[str, str] = field(default_factory=dict)
    """Node -> boot id of the guard of which the operator swore that its machine is off."""
