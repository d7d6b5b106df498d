"""The part of the leader's applied state on which grants depend.

An assignment alone never permits a node to act. Only a grant does.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.model.placement_records import Assignment


@dataclass(frozen=True, slots=True)
class GroupAssignment(Assignment):
    """The node that should run a group, and what may be left of the group on other nodes.

    The previous holder may stop gracefully until it releases the group or ``revoked`` is committed. The expiry of its
    grant frees the group only after ``revoked`` is committed. Until then, only a release confirmed by its guard does
    (docs/development/architecture/leases.md).
    """

    version: int = 0
    """The ``resources_version``, which identifies the last change to the spec of the group or its resources."""
    overrun: float = 0.0
    """The seconds from ``t_q`` during which the group's resources may outlive a grant on any lost node.

    This is the time that a guard has for an unmount. It is 0 if the group has only addresses.
    """
    node_overruns: Mapping[str, float] = field(default_factory=dict)
    """The overrun of individual nodes, if the group has more than addresses.

    Each value is the node's watchdog timeout plus 0.5 s, or the time to wait for a fence.
    """
    unbounded: frozenset[str] = frozenset()
    """The nodes on which the group's resources may write until the node reports their end or is confirmed to be off."""
    candidates: frozenset[str] = frozenset()
    """The nodes whose quorum override for this group the leader adopts (docs/development/architecture/leases.md)."""

    farm: str = ""
    """The farm that the group belongs to, if the group is a farm instance."""
    share: int = 0
    """The buckets that the group should serve, if it is a farm instance (:mod:`hasys.model.farm_bucket_sets`)."""

    def post_lease_seconds_on(self, node: str) -> float:
        """Return the seconds for which the group's resources may stay active on ``node`` after its last grant.

        They count from ``t_q``, when the leader sent the heartbeats that proved its leadership for that grant.
        """
        return max(self.overrun, self.node_overruns.get(node, 0.0))


@dataclass(frozen=True, slots=True)
class Assignments:
    """One version of all the state on which grants depend.

    Build a new object for every change and only for a change, because the grantor detects changes by object identity.
    """

    groups: Mapping[str, GroupAssignment]
    fenced: Mapping[str, str] = field(default_factory=dict)
    """Maps each node that an operator has confirmed to be powered off to the boot ID of its guard."""
