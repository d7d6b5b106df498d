"""Policy arbiter: what a node claims on the disk of two nodes, and what it takes over by it (docs/decisions/0012).

The Active has a lock for each of its groups, taken while it was named, and goes on by it without grants. The other one
takes a lock over when the Active's block stands still. The rules of the disk are in :mod:`hasys.lease.ballots`, what a
lock is worth in :mod:`hasys.lease.rights`. Pure; the caller passes the time, reads and writes the disk.
"""

from __future__ import annotations

from collections.abc import Mapping

from hasys.lease.ballots import ClaimBlock, DiskRound
from hasys.lease.effects import Effect
from hasys.lease.keeping import LeaseHolder
from hasys.lease.rights import ExtendedBy, Right
from hasys.model.farms import farm_of, instance_name, is_instance

ROUNDS_PER_LIFETIME = 8
"""Rounds on the disk per life of a lock."""
_DISTANT_PAST = float("-inf")


class ArbiterLocks:
    """Of one keeper. ``up_to_date``: what an earlier guard of this boot of the machine knew."""

    def __init__(self, holder: LeaseHolder, *, up_to_date: bool = False) -> None:
        self.holder, self.claim_table = holder, holder.claim_table
        self.up_to_date = up_to_date
        """This node knew what the other knew, when it heard it last: a leader was heard since the machine started, the
        other's block moved on this very disk, and the other did not go on alone since."""
        self._lost_at = _DISTANT_PAST
        """When a lock was lost last; what a leader granted before says nothing of what the other did since."""
        self.standbys: Mapping[str, float] = {}
        """Groups that this node would run in the other's place -> seconds that they may go on there after its lock."""

    def next_block(self, now: float) -> ClaimBlock | None:
        """What to write before the next read; None: only read."""
        if self.claim_table.loaded:
            self._update_claims(now)
        return self.claim_table.next_block()

    def on_round(self, disk_round: DiskRound, now: float) -> list[Effect]:
        effects = self.holder.expire(now)
        before, owned = (
            self.claim_table.peer_changed_at,
            {group for group in self.claim_table.claims if self.claim_table.is_owned(group)},
        )
        lost = self.claim_table.on_round(disk_round, now)
        for group in lost:
            if group in owned and is_instance(group):  # this node's own, or by which it had all clients of the farm
                group = instance_name(farm_of(group), self.holder.node)
            effects += self.holder.give_up(group, "the lock on the arbiter's disk was lost")
        if lost:
            self.up_to_date, self._lost_at = False, now  # the other has it
        elif self.claim_table.peer_changed_at != before != _DISTANT_PAST:
            self._on_peer_activity(now)
        extensions = {
            group: self.claim_table.valid_until(group)
            for group, held in self.holder.holdings().items()
            if self.holder.is_extended_by(held.right, ExtendedBy.LOCK)
            and self.claim_table.valid_until(group) > held.until > now + self.holder.fence_budget
        }
        return effects + self.holder.extend(extensions)

    def _on_peer_activity(self, now: float) -> None:
        if self.holder.lease_status(now)[0]:
            self.up_to_date |= self.holder.answered_at > self._lost_at
        elif self.holder.is_isolated(now):
            self.up_to_date = False  # it goes on without this node, which does not know any more what it does

    def _update_claims(self, now: float) -> None:
        """What to claim in the next block, and what no longer."""
        holder, table = self.holder, self.claim_table
        to_take = {group for group in {*self.standbys, *self._peer_instances()} if self._can_take_over(group, now)}
        taken_over = {group for group, held in holder.holdings().items() if held.right is Right.TAKEOVER}
        desired = {*holder.tokens(), *taken_over, *to_take}
        for group in [*table.claims]:
            if group not in desired:
                table.drop(group)
        for group in sorted(desired - set(table.claims)):
            if group in to_take:
                table.claim(group, max(self.standbys.get(group, 0.0), holder.ttl))
            elif group in holder.granted_groups and holder.lease_status(now)[0]:
                table.claim(group)  # the leader has the other's word, so only an old lock of its can stand against it
            elif not table.is_claimed_by_peer(group):
                table.claim(group, holder.ttl)

    def _can_take_over(self, group: str, now: float) -> bool:
        """Nothing of the other node moves, on the network or on the disk, and this one knows all that it knew."""
        holder, table = self.holder, self.claim_table
        if table.is_owned(group) or (group in table.claims and group not in holder.tokens()):
            return holder.is_isolated(now)
        peer_idle = now - table.peer_changed_at >= table.lifetime
        up_to_date = self.up_to_date and not table.is_peer_standalone(group)
        return up_to_date and peer_idle and holder.is_isolated(now) and not holder.is_busy(group)

    def _peer_instances(self) -> set[str]:
        """The other node's seats of the farms that this one serves too."""
        peer = self.claim_table.peer
        own = filter(is_instance, self.holder.holdings())
        return {instance_name(farm_of(group), peer.node) for group in own} if peer is not None else set()

    def owns_whole_farm(self, farm: str, now: float) -> bool:
        """The lock of the other node's seat is here: every client of the farm is this one's."""
        peer_instance = next((group for group in self._peer_instances() if farm_of(group) == farm), "")
        return (
            self.holder.is_isolated(now)
            and self.claim_table.valid_until(peer_instance) - self.holder.fence_budget > now
        )

    def won_groups(self, now: float) -> list[str]:
        """Groups whose lock is here and which nobody runs: to be sworn with :meth:`LeaseHolder.take_over`."""
        holder = self.holder
        locked = [g for g in self.standbys if self.claim_table.valid_until(g) - holder.fence_budget > now]
        return [group for group in locked if holder.is_isolated(now) and not holder.is_busy(group)]
