"""The ``arbiter`` policy: which locks a node claims on the shared disk, and which groups it takes over.

The Active has a lock for each of its groups. It acquires the lock while a grant names the group, and the lock lets it
continue without grants. The peer takes a lock over when the Active's block stops changing.

The disk protocol is in :mod:`hasys.lease.disk_lock`, the rights that a lock confers are in
:mod:`hasys.lease.group_hold_rules`, and the design is in docs/development/architecture/pairs.md. This module does no
I/O: the caller passes the time, and reads and writes the disk.
"""

from collections.abc import Mapping, Set
from dataclasses import replace

from hasys.lease.disk_lock import ClaimBlock, DiskRound
from hasys.lease.frozen_groups import CANNOT_THAW
from hasys.lease.group_hold_rules import HoldBasis, RenewalSource
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect, SplitBrainDetected
from hasys.lease.yields import Yields
from hasys.model.coded_messages import msg
from hasys.model.farm_names import farm_of, instance_name, is_instance
from hasys.model.node_fault import NodeFault

ROUNDS_PER_LIFETIME = 8
"""The number of disk rounds within the lifetime of a lock."""
_DISTANT_PAST = float("-inf")


class ArbiterLocks:
    """Manages the arbiter locks of one lease holder.

    Pass the ``up_to_date`` value that an earlier guard saved during this boot of the machine.
    """

    def __init__(self, holder: LeaseHolder, *, up_to_date: bool = False) -> None:
        self.holder, self.claim_table = holder, holder.claim_table
        self.up_to_date = up_to_date
        """Whether this node knew everything that the peer knew at their last contact.

        That requires that a leader has answered since the machine booted, that the peer's block has changed on this
        same disk, and that the peer has not continued without quorum since.
        """
        self._lost_at = _DISTANT_PAST
        """When a lock was last lost. A grant from before that time says nothing about what the peer has done since."""
        self.standbys: Mapping[str, float] = {}
        """The groups that this node would take over, each with the seconds that it may outlive its lock on the peer."""
        self.interrupted: set[str] = set()
        """The groups that stopped here only because they had no valid lock. They start again once they have one."""
        self._running_by_lock: Mapping[str, float] = {}
        """When the lock of each group that ran at the end of the last round expires."""
        self.yields = Yields(holder)
        self._read_at = self._readable_since = _DISTANT_PAST
        """The end of the last round, and of the first one after the arbiter was unavailable."""

    def next_claims_to_write(self, now: float) -> ClaimBlock | None:
        """Return the lock claims to write to the arbiter disk before the next read, or None to only read."""
        if self.claim_table.loaded:
            self._update_claims(now)
        block, yields = self.claim_table.next_claims_to_write(), self.yields
        if block is None:
            return None
        accepted = yields.accept(self._wanted_groups(), self.peer_fault(now))
        return replace(block, fault=yields.fault, accepted=frozenset(accepted), yielded=frozenset(yields.completed()))

    def peer_fault(self, now: float) -> NodeFault:
        """Return the fault that the peer announces, if it still writes to the arbiter."""
        table = self.claim_table
        return table.peer.fault if table.peer is not None and table.is_peer_active(now) else NodeFault.NONE

    def has_peer_yielded(self, group: str) -> bool:
        return self.claim_table.peer is not None and group in self.claim_table.peer.yielded

    def can_yield(self, group: str, now: float) -> bool:
        """Return whether the peer accepts the group and has all its data."""
        table = self.claim_table
        is_accepted = table.peer is not None and table.is_peer_active(now) and group in table.peer.accepted
        return is_accepted and table.valid_until(group) > now and not table.is_standalone(group)

    def is_yield_ignored(self, group: str, now: float) -> bool:
        """Return whether the peer has not claimed the group."""
        return self.claim_table.valid_until(group) > now

    def _wanted_groups(self) -> Set[str]:
        """Return the groups that this node would take if the peer yielded them.

        It need not be ``up_to_date``, because a peer that yields a group vouches for this node's replica.
        """
        if self.holder.is_disarmed or self.holder.answered_at <= self._lost_at:
            return set()
        return {*self.standbys, *self._peer_instances()} - self.holder.retained_groups().keys()

    def on_round(self, disk_round: DiskRound, now: float) -> list[Effect]:
        """Process one write and read of the arbiter disk: give up groups whose lock was lost, and extend the rest."""
        effects = self.holder.expire(now)
        self._note_interrupted_groups(now)
        if now - self._read_at >= self.claim_table.lifetime:
            self._readable_since = now
        self._read_at = now
        before, owned = (
            self.claim_table.peer_changed_at,
            {group for group in self.claim_table.claims if self.claim_table.is_lock_held(group)},
        )
        lost = self.claim_table.on_round(disk_round, now)
        effects += self._detect_split_brains(lost, disk_round.peer, now)
        if disk_round.written is None:
            self._suspend_claims_without_token()
        for group in lost:
            if group in owned and is_instance(group):  # this node's instance, or the peer's that it took over
                group = instance_name(farm_of(group), self.holder.node)
            effects += self.holder.revoke_group(
                group, msg("arbiter_disk.lock_lost", "the lock on the arbiter disk was lost")
            )
        if lost:
            self.up_to_date, self._lost_at = False, now  # the peer has the lock
        elif disk_round.peer is None:
            self.up_to_date = False  # the peer may be using other storage
        elif self.claim_table.peer_changed_at != before != _DISTANT_PAST:
            self._on_peer_activity(now)
        extensions = {
            group: self.claim_table.valid_until(group)
            for group, held in self.holder.held_groups().items()
            if self.holder.is_extended_by(held.right, RenewalSource.LOCK)
            and self.claim_table.valid_until(group) > held.until > now + self.holder.fence_budget
        }
        self._running_by_lock = {
            group: self.claim_table.valid_until(group)
            for group, held in self.holder.held_groups().items()
            if self.holder.is_extended_by(held.right, RenewalSource.LOCK) and not is_instance(group)
        }
        return effects + self.holder.extend(extensions) + self._stop_groups_that_cannot_thaw(now)

    def _detect_split_brains(self, lost: list[str], peer: ClaimBlock | None, now: float) -> list[Effect]:
        """Report each group whose lock the peer already owns, although it ran here by a lock that seems valid.

        The peer has waited for that lock to expire, so this node's clock has stopped, or it was confirmed to be off.
        """
        owned_by_peer = {group for group, claim in peer.claims.items() if claim.owned} if peer is not None else set()
        return [
            SplitBrainDetected(group, self.holder.retained_groups().get(group, 0), self.holder.node)
            for group in lost
            if group in owned_by_peer
            and group not in self.holder.stopped
            and self._running_by_lock.get(group, _DISTANT_PAST) > now
        ]

    def _stop_groups_that_cannot_thaw(self, now: float) -> list[Effect]:
        """Stop the groups that froze before they had their lock, as after a switchover, so that they can start."""
        holder, effects = self.holder, list[Effect]()
        for group in sorted(self.interrupted & holder.frozen.keys()):
            has_lock = self.claim_table.valid_until(group) > now
            if holder.frozen[group].lock_mark is None and has_lock and holder.is_isolated(now):
                effects += holder.stop_frozen_group(group, CANNOT_THAW)
        return effects

    def _suspend_claims_without_token(self) -> None:
        """Suspend each claim of an earlier guard whose group this node neither holds nor has the token for.

        The node may have given up the token before it could withdraw the claim. The peer may then act by a grant, and
        its own claim is missing from the disk if its guard has restarted too.
        """
        own = {*self.holder.tokens(), *self.holder.held_groups()}
        for group in self.claim_table.claims.keys() - own:
            if not is_instance(group):
                self.claim_table.suspend(group, self.holder.ttl)

    def _note_interrupted_groups(self, now: float) -> None:
        """Remember each group that has stopped for lack of a valid lock while no leader answered.

        Its epoch has been released, so its ownership token alone cannot start it again.
        """
        holder = self.holder
        expired = {group for group, until in self._running_by_lock.items() if until - holder.fence_budget <= now}
        idle = holder.tokens().keys() - holder.held_groups().keys() if not holder.lease_status(now)[0] else set()
        self.interrupted = (self.interrupted | expired) & idle & self.claim_table.claims.keys()
        self.interrupted -= self.yields.begun()

    def set_standalone(self, group: str, standalone: bool) -> bool:
        """Set whether this node continues without the peer's replica, and return whether that has taken effect.

        An operator's quorum override has no claim that could carry the flag, but it declares the peer to be off. The
        flag is published when a leader adopts the group.
        """
        if standalone and group in self.yields.begun():
            return False
        held = self.holder.held_groups().get(group)
        is_forced = held is not None and held.right is HoldBasis.OVERRIDE
        return self.claim_table.set_standalone(group, standalone) or is_forced

    def _on_peer_activity(self, now: float) -> None:
        if self.holder.lease_status(now)[0]:
            self.up_to_date |= self.holder.answered_at > self._lost_at
        elif self.holder.is_isolated(now):
            self.up_to_date = False  # the peer continues alone, so this node's knowledge is stale

    def _update_claims(self, now: float) -> None:
        """Decide which group locks this node claims or withdraws in its next write to the arbiter disk."""
        holder, table = self.holder, self.claim_table
        to_take = {group for group in {*self.standbys, *self._peer_instances()} if self._can_take_over(group, now)}
        taken_over = {group for group, held in holder.held_groups().items() if held.right is HoldBasis.TAKEOVER}
        desired = {*holder.tokens(), *taken_over, *to_take}
        for group in [*table.claims]:
            if group not in desired:
                table.drop(group)
        for group in sorted(desired - set(table.claims)):
            if group in to_take:
                table.claim(group, max(self.standbys.get(group, 0.0), holder.ttl))
            elif group in holder.granted_groups and holder.lease_status(now)[0]:
                # The peer has reported to the leader or is off, so only an old lock can conflict.
                table.claim(group, is_peer_off=holder.is_peer_off)
            elif not table.is_claimed_by_peer(group):
                table.claim(group, holder.ttl)

    def _can_take_over(self, group: str, now: float) -> bool:
        """Return whether the peer has yielded the group, or is inactive while this node is up to date."""
        holder, table = self.holder, self.claim_table
        if table.is_lock_held(group) or (group in table.claims and group not in holder.tokens()):
            return holder.is_isolated(now)
        if self.has_peer_yielded(group) and group in self._wanted_groups():
            return holder.is_isolated(now)
        is_peer_inactive = self._has_seen_no_writes(now) and holder.is_isolated(now)
        return self.is_ready_to_take_over(group) and is_peer_inactive and not holder.is_group_held_or_releasing(group)

    def _has_seen_no_writes(self, now: float) -> bool:
        """Return whether the peer's block has stayed unchanged for a lifetime in which this node could read it.

        Otherwise the Standby would take the lock from a healthy Active whenever both get their arbiter back.
        """
        table = self.claim_table
        unchanged_since = max(table.peer_changed_at, self._readable_since)
        return now - self._read_at < table.lifetime / 2 and now - unchanged_since >= table.lifetime

    def is_ready_to_take_over(self, group: str) -> bool:
        """Return whether takeovers are enabled and this node has missed nothing that the peer did with the group."""
        return self.up_to_date and not self.holder.is_disarmed and not self.claim_table.is_peer_standalone(group)

    def _peer_instances(self) -> set[str]:
        """Return the peer's instances of the farms that this node also serves."""
        peer = self.claim_table.peer
        own = filter(is_instance, self.holder.held_groups())
        return {instance_name(farm_of(group), peer.node) for group in own} if peer is not None else set()

    def owns_whole_farm(self, farm: str, now: float) -> bool:
        """Return whether this node has the lock of the peer's farm instance, and so serves every client of the farm."""
        peer_instance = next((group for group in self._peer_instances() if farm_of(group) == farm), "")
        return (
            self.holder.is_isolated(now)
            and self.claim_table.valid_until(peer_instance) - self.holder.fence_budget > now
        )

    def won_groups(self, now: float) -> list[str]:
        """Return the groups that no node runs and whose lock this node has.

        Pass them to :meth:`LeaseHolder.take_over`.
        """
        holder = self.holder
        candidates = sorted({*self.standbys, *self.interrupted})
        locked = [g for g in candidates if self.claim_table.valid_until(g) - holder.fence_budget > now]
        return [group for group in locked if holder.is_isolated(now) and not holder.is_group_held_or_releasing(group)]
