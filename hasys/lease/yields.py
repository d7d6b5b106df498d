"""Yields: how a broken Active of a pair passes groups to its peer without a leader.

The Active announces a fault, and the peer answers with the groups that it accepts. The Active fences such a group and
then announces it as yielded, which lets the peer take it over. The heartbeats or the arbiter carry the announcements.
This module does no I/O.

See docs/development/architecture/pairs.md.
"""

from collections.abc import Iterable, Set

from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect
from hasys.model.farm_names import farm_of
from hasys.model.node_fault import NodeFault


class Yields:
    """One node's side of the yields. The guard keeps the public attributes up to date."""

    def __init__(self, holder: LeaseHolder) -> None:
        self.fault = NodeFault.NONE
        self.broken: Set[str] = frozenset()
        """The groups that this node cannot serve."""
        self.ready: Set[str] = frozenset()
        """The groups for which nothing is missing on this node."""
        self._holder = holder
        self._begun: set[str] = set()

    def begin(self, group: str, cause: str) -> list[Effect]:
        """Fence the group, and yield it afterward. The policy's ``can_yield`` must allow that."""
        self._begun.add(group)
        return self._holder.revoke_group(group, cause)

    def end(self, group: str) -> None:
        """Stop announcing the yield. The peer may already have acted on it."""
        self._begun.discard(group)

    def begun(self) -> Set[str]:
        """Return the groups that are yielded or being fenced for that. A new hold or the loss of the token ends it."""
        if self._begun:
            self._begun &= self._holder.tokens().keys() - self._holder.held_groups().keys()
        return self._begun

    def completed(self) -> Set[str]:
        """Return the yielded groups, of which nothing is left on this node."""
        return {group for group in self.begun() if not self._holder.is_group_held_or_releasing(group)}

    def accept(self, wanted: Iterable[str], peer_fault: NodeFault) -> Set[str]:
        """Return those of the groups that this node could take over which it asks a faulty peer to yield."""
        if peer_fault is NodeFault.NONE or self.fault.prevents_takeover:
            return frozenset()
        return {group for group in wanted if farm_of(group) in self.ready}
