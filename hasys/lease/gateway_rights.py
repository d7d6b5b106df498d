"""The ``gateway`` policy: which groups a node may run without a leader, and which it takes over.

This module implements the policy's rules 5 to 10 in docs/development/architecture/pairs.md. It does no I/O: the caller
passes the time, sends the datagrams, writes the records and carries out the returned effects.
"""

from collections.abc import Collection, Mapping, Set

from hasys.lease.frozen_groups import CANNOT_THAW
from hasys.lease.gateway_lease import PairLease
from hasys.lease.gateway_wire import ACCEPTED, YIELDED, Echo, GroupState, Heartbeat, group_key
from hasys.lease.group_hold_rules import HoldBasis, RenewalSource
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect, SplitBrainDetected
from hasys.lease.holder_state import HeldGroup
from hasys.lease.sole_owner_records import SoleOwnerRecords
from hasys.lease.yields import Yields
from hasys.model.coded_messages import msg
from hasys.model.farm_names import farm_of, instance_name, is_instance
from hasys.model.gateway_limits import MAX_GROUPS
from hasys.model.node_fault import NodeFault
from hasys.model.timing import add_clock_drift_margin

_DISTANT_PAST = float("-inf")
_NOTHING = GroupState(0)
_MIN_GAP_INTERVALS = 1 / 8
"""The shortest time between two heartbeats, as a fraction of their period."""
_DEAF_INTERVALS = 3
"""The number of periods without an applied heartbeat after which a node no longer expects an answer."""


class GatewayRights:
    """Manages the rights that one lease holder gets from the pair lease and from its sole-owner records."""

    def __init__(self, holder: LeaseHolder, peer: str, lease: PairLease, records: SoleOwnerRecords, now: float) -> None:
        self.holder, self.peer_name, self.lease, self.records = holder, peer, lease, records
        holder.locks = self
        self.standbys: Mapping[str, float] = {}
        """The groups that this node would take over, each with the seconds that it may outlive the peer's lease."""
        self._standalone = {group for group, standalone in records.desired.items() if standalone}
        self._offered: set[str] = set()
        self._last_offer_seqs: dict[str, int] = {}
        """The sequence number of the last heartbeat that offered each group."""
        self.unreplicated: Set[str] = frozenset()
        """The groups that are known to have no replicated data."""
        self.interrupted: set[str] = set()
        """The groups whose yield was withdrawn or whose right expired. They start again on their sole owner."""
        self._last_held: Mapping[str, HeldGroup] = {}
        self._expired: dict[str, float] = {}
        """The groups that stopped because their right expired, each with the last time at which it had no record."""
        self.yields = Yields(holder)
        self._last_yield_seqs: dict[str, int] = {}
        """The sequence number of the last heartbeat that yielded each group, until a later one has been answered."""
        self._waits_since = dict.fromkeys(records.desired.keys() - holder.tokens().keys(), now)
        """The start of the fencing wait of each group that has yet to start. A restart repeats an unfinished wait."""
        self._fresh_takeovers: set[str] = set()
        """The groups that were just taken from the peer. Other groups start only after the isolation timeout."""
        self._undecided: set[str] = set()
        """The groups for which both nodes have a record and that neither runs."""
        self._granted_since_heartbeat: set[str] = set()
        """The groups that a leader has granted here since the peer fell silent, which outdates the peer's state."""
        self._conflicts: set[str] = set()
        self._is_disarmed = False
        """Whether the peer's last offers are void, because its store outlived its guard."""
        self._renewed_at = self._sent_at = self._periodic_at = _DISTANT_PAST
        self._sent_states: Mapping[str, GroupState] = {}
        self._is_urgent = False

    # ------------------------------------------------------------------ The lease holder's view
    @property
    def claims(self) -> Collection[str]:
        """The groups that keep-alives must list because of a record."""
        return self.records.reported

    def valid_until(self, group: str) -> float:
        """Return the time on the local clock until which this node may act for the group without a grant."""
        if self.is_sole_owner(group):
            return self._renewed_at + self.lease.ttl
        return _DISTANT_PAST if self._may_belong_to_peer(group) else self.lease.until

    def is_sole_owner(self, group: str) -> bool:
        """Return whether this node has a durable record for the group that the peer does not dispute."""
        return self.records.is_durable(group) and group not in self._undecided

    def drop(self, group: str) -> None:
        """Delete the group's record. This node does not act for the group until it gets it again."""
        self.records.desired.pop(group, None)
        self._waits_since.pop(group, None)
        for groups in (self._standalone, self._fresh_takeovers, self._undecided, self.records.superseded):
            groups.discard(group)

    # ------------------------------------------------------------------ Sending
    @property
    def next_send_at(self) -> float:
        """The time at which to call :meth:`update` and then :meth:`next_datagrams`."""
        urgent_at = self._sent_at + _MIN_GAP_INTERVALS * self.lease.interval if self._is_urgent else float("inf")
        return min(urgent_at, self._periodic_at + self.lease.interval)

    def next_datagrams(self, now: float) -> tuple[Heartbeat, Echo | None]:
        """Return the next heartbeat, and the echo that follows it unless it only reports a change."""
        states = self._group_states()
        # Retained groups come first, because the peer must learn of them. An omitted wish merely prevents a takeover.
        ordered = sorted(states, key=lambda group: GroupState.RETAINED not in states[group])
        is_truncated = any(GroupState.RETAINED in states[group] for group in ordered[MAX_GROUPS:])
        listed = {group_key(group): states[group] for group in ordered[:MAX_GROUPS]}
        self.lease.fault = self.yields.fault
        heartbeat = self.lease.next_heartbeat(now, listed, is_truncated=is_truncated)
        self._last_offer_seqs |= dict.fromkeys(self._offered, heartbeat.seq)
        self._last_yield_seqs |= {group: heartbeat.seq for group, state in states.items() if state == YIELDED}
        self._sent_at, self._sent_states, self._is_urgent = now, states, False
        if now < self._periodic_at + self.lease.interval:
            return heartbeat, None
        self._periodic_at = now
        return heartbeat, self.lease.next_echo(now)

    def _group_states(self) -> dict[str, GroupState]:
        held, recorded = self.holder.held_groups(), self.records.reported
        states = dict.fromkeys(self._wanted_groups(), GroupState.WANTED)
        if self.lease.peer is not None:
            states |= dict.fromkeys(self.yields.accept(states, self.lease.peer.fault), ACCEPTED)
        yielded = self.yields.completed()
        for group in self.holder.retained_groups():
            state = GroupState.RETAINED
            if group in recorded:
                state |= GroupState.RECORD
            if group in self._standalone:
                state |= GroupState.STANDALONE
            if group in self._offered:
                state |= GroupState.OFFERED
            if group in held and held[group].permitted_version is not None and group not in self.holder.stopped:
                state |= GroupState.RUNNING
            if group in held and held[group].override is not None:
                state |= GroupState.TAKEN_OVER
            states[group] = YIELDED if group in yielded and state == GroupState.RETAINED else state
        return states

    def _wanted_groups(self) -> Set[str]:
        """Return the groups that this node could take over. Only a leader's answer tells it the cluster's TTL."""
        if self.holder.answered_at == _DISTANT_PAST or self.holder.is_disarmed:
            return set()
        instances = {instance_name(farm_of(g), self.peer_name) for g in self.holder.held_groups() if is_instance(g)}
        return (self.standbys.keys() | instances) - self.holder.retained_groups().keys()

    # ------------------------------------------------------------------ Receiving
    def on_heartbeat(self, heartbeat: Heartbeat, now: float) -> list[Effect]:
        """Process a verified heartbeat of the peer."""
        if not self.lease.is_new(heartbeat):
            return []
        effects = self.holder.expire(now)
        previous = self.lease.peer
        if self.lease.on_heartbeat(heartbeat, now):
            self._is_disarmed = False
            self._granted_since_heartbeat.clear()
            self._is_urgent |= previous is None or previous.groups != heartbeat.groups
            effects += self._resolve_conflicts()
            self._claim(list(filter(self.has_peer_yielded, self._wanted_groups())), now)
        self._is_urgent |= not heartbeat.has_lease or self.lease.until <= now
        return effects + self.update(now)

    def on_echo(self, echo: Echo, now: float) -> list[Effect]:
        """Process a verified echo of this node."""
        effects = self.holder.expire(now)
        if self.lease.on_echo(echo, now):
            self._claim_armed_groups(now)
        return effects + self.update(now)

    def _claim_armed_groups(self, now: float) -> None:
        """Write a record for each group that the peer offered, now that the peer is excluded."""
        if now - self.holder.answered_at < self.lease.ttl:
            # The peer's machine is alive. If only the heartbeats are filtered, it continues alone from now on.
            self._is_disarmed = True
        self._claim(self.armed_groups(), now)

    def _claim(self, groups: Collection[str], now: float) -> None:
        if not self._have_grants_expired(now):
            return
        for group in groups:
            self.records.desired[group], self._waits_since[group] = False, now
            self._fresh_takeovers.add(group)

    def _have_grants_expired(self, now: float) -> bool:
        """Return whether every grant to the peer that rests on a report of this node has expired."""
        return now - self.holder.answered_at >= add_clock_drift_margin(self.holder.ttl)

    def _resolve_conflicts(self) -> list[Effect]:
        """Apply rule 10 to every group that both nodes run or have a record for."""
        effects: list[Effect] = []
        self._undecided.clear()
        held, conflicts = self.holder.held_groups(), set()
        for group in self.holder.retained_groups():
            peer = self._peer_state(group)
            if not peer & (GroupState.RECORD | GroupState.RUNNING):
                continue
            if group not in held or held[group].permitted_version is None:
                if GroupState.RUNNING in peer:
                    self.drop(group)
                else:
                    self._undecided.add(group)
                if GroupState.STANDALONE in peer and group not in self.records.desired:
                    self.records.superseded.add(group)
                continue
            # After a switchover, a delayed heartbeat can still show the group on the peer.
            answered = self.lease.answered
            if answered is None or GroupState.RUNNING not in answered.state_of(group) & peer:
                continue
            is_stopped = group in self.holder.stopped
            loses = is_stopped or self._loses_conflict(group, held[group], peer)
            conflicts.add(group)
            if group not in self._conflicts and not is_stopped:
                loser = self.holder.node if loses else self.peer_name
                effects.append(SplitBrainDetected(group, held[group].epoch, loser))
            if loses:
                self.drop(group)
                reason = msg("gateway.peer_is_owner", "{node} also claims the group, and keeps it", node=self.peer_name)
                effects += self.holder.revoke_group(group, reason)
        self._conflicts = conflicts
        return effects

    def _loses_conflict(self, group: str, held: HeldGroup, peer: GroupState) -> bool:
        """Return whether this node, which runs the group as the peer does, must stop it."""
        own_rank = (group in self.records.desired, held.override is None, self.holder.node)
        return own_rank < (GroupState.RECORD in peer, GroupState.TAKEN_OVER not in peer, self.peer_name)

    # ------------------------------------------------------------------ Records and offers
    def update(self, now: float) -> list[Effect]:
        """Bring the records and offers up to date, and extend the rights. Write ``records.next_write()`` afterwards."""
        holder = self.holder
        effects = holder.expire(now)
        self.lease.ttl = holder.granted_ttl
        if now - self._renewed_at >= self.lease.interval / 2:  # Each renewal costs a change of the kernel's filter.
            self._renewed_at = now
        if holder.lease_status(now)[0] and holder.answered_at - self.lease.applied_at > holder.ttl:
            self._granted_since_heartbeat |= holder.granted_groups  # For example after 'hasys fence-confirm'.
            self.lease.is_peer_excluded |= holder.is_peer_off  # After a boot, the echoes alone never exclude it.
        self._update_records(now)
        effects += self._restart_expired_groups(now)
        self._is_urgent |= self._group_states() != self._sent_states
        extensions = {
            group: until
            for group, held in holder.held_groups().items()
            if holder.is_extended_by(held.right, RenewalSource.LOCK)
            and (until := self.valid_until(group)) > held.until > now + holder.fence_budget
        }
        effects += holder.extend(extensions)
        self._last_held = holder.held_groups()
        return effects

    def _restart_expired_groups(self, now: float) -> list[Effect]:
        """Start groups anew if the peer is back without a leader, which alone could thaw them or grant a new epoch."""
        holder, effects = self.holder, list[Effect]()
        idle = holder.tokens().keys() - holder.held_groups().keys() - self.yields.begun()
        for group in idle & self._last_held.keys():
            held = self._last_held[group]
            has_stopped = group in holder.frozen or held.epoch <= holder.epochs.highest_stale_epoch(group)
            if has_stopped and held.until - holder.fence_budget <= now and not is_instance(group):
                self._expired[group] = now
        self._expired = {g: at if self.is_sole_owner(g) else now for g, at in self._expired.items() if g in idle}
        for group, since in list(self._expired.items()):
            can_thaw = group in holder.frozen and holder.frozen[group].lock_mark is not None
            if not can_thaw and now - max(since, holder.answered_at) >= holder.isolation_timeout:
                del self._expired[group]
                self.interrupted.add(group)
                effects += holder.stop_frozen_group(group, CANNOT_THAW)
        return effects

    def _update_records(self, now: float) -> None:
        holder, desired = self.holder, self.records.desired
        held, tokens = holder.held_groups(), holder.tokens()
        # Withdrawing an offer helps only if the answer arrives. A node that cannot receive would merely prevent the
        # takeover that it needs.
        is_deaf = now - self.lease.applied_at > _DEAF_INTERVALS * self.lease.interval
        self._offered = self._offered & tokens.keys() if is_deaf and not self.lease.is_peer_excluded else set()
        for group in tokens.keys() - self._offered:
            if self._can_offer(group, held.get(group), now):
                desired.pop(group, None)
                if group not in self.records.reported:
                    self._offered.add(group)
            elif not is_deaf and self._prepares_yield(group, now):
                desired.pop(group, None)
            elif group not in desired and self._may_become_sole_owner(group) and not self._expects_yield(group, now):
                desired[group] = False
        for group, hold in held.items():
            if hold.right is HoldBasis.OVERRIDE and not self.is_running_on_peer(group, now):
                desired.setdefault(group, False)
            if hold.permitted_version is not None:
                self._waits_since.pop(group, None)
                self._fresh_takeovers.discard(group)
        self.records.superseded &= tokens.keys()
        self.interrupted &= tokens.keys() - held.keys()
        for group in filter(self._is_record_hopeless, tokens):
            desired.pop(group, None)
            self._standalone.discard(group)
        for group in list(desired):
            desired[group] = group in self._standalone
            is_unused = group not in tokens and not holder.is_group_held_or_releasing(group)
            if is_unused and now - holder.answered_at < self.lease.ttl:
                # Any answer cancels a takeover, because the leader may have renewed the lease from which the peer
                # counts its fencing. The leader then waits for as long as the record is reported.
                self.drop(group)
        answered_seq = self.lease.answered.seq if self.lease.answered else 0
        self._last_offer_seqs = {group: seq for group, seq in self._last_offer_seqs.items() if seq >= answered_seq}
        self._last_yield_seqs = {group: seq for group, seq in self._last_yield_seqs.items() if seq >= answered_seq}

    def _can_offer(self, group: str, held: HeldGroup | None, now: float) -> bool:
        """Return whether the peer may be armed for a group whose token this node has."""
        lease = self.lease
        is_ready = lease.peer is not None and lease.peer.has_echoes and lease.has_echoes(now) and lease.until > now
        return (
            is_ready
            and not self._would_block_writes(group)
            and not lease.is_peer_excluded
            and (group not in self.records.desired or lease.is_peer_heard(now))
            and self._peer_state(group) in (GroupState.WANTED, ACCEPTED)
            and group not in self._standalone
            and group not in self.records.superseded
            and held is not None  # The programs of a sole owner whose right has expired are not fenced.
            and held.override is None
        )

    def _would_block_writes(self, group: str) -> bool:
        """Return whether a lossy router would block the group's writes indefinitely if the peer failed.

        Loss on this node alone suggests that its link is about to fail, which is what the peer is armed for.
        """
        lease = self.lease
        return lease.is_lossy and lease.peer is not None and lease.peer.is_lossy and group not in self.unreplicated

    def _may_become_sole_owner(self, group: str) -> bool:
        """Return whether the peer has nothing of the group, and can no longer take it over."""
        return not self._may_belong_to_peer(group) and (self.lease.is_peer_excluded or self._is_peer_disarmed(group))

    def _is_peer_disarmed(self, group: str) -> bool:
        answered = self.lease.answered
        return answered is not None and answered.seq > self._last_offer_seqs.get(group, 0)

    def set_standalone(self, group: str, standalone: bool, now: float) -> bool:
        """Set whether this node continues without the peer's replica of the group, and call :meth:`update` afterwards.

        Return True once the peer cannot take the group over. Clearing the flag always returns True.
        """
        if standalone and (group in self.yields.begun() or self._is_record_hopeless(group)):
            return False
        if self.holder.lease_status(now)[0]:  # With a leader, the agent has compared the replicas before it gets here.
            self.records.superseded.discard(group)
        if standalone:
            self._standalone.add(group)
        else:
            self._standalone.discard(group)
        return not standalone or self.records.is_durable(group, standalone=True)

    def awaits_exclusion(self, group: str, now: float) -> bool:
        """Return whether the group runs here, and would get a record if this node could exclude its silent peer."""
        is_alone = not self.lease.is_peer_heard(now) and self._have_grants_expired(now)
        is_own = group in self.holder.held_groups() and group in self.holder.tokens()
        return is_alone and is_own and group not in self.records.desired and not self._may_belong_to_peer(group)

    def confirm_peer_off(self, group: str) -> None:
        """Write the record for which the group awaits an exclusion, because an operator says that the peer is off."""
        self._offered.discard(group)
        self.records.desired[group] = False

    # ------------------------------------------------------------------ Yields
    def peer_fault(self, now: float) -> NodeFault:
        """Return the fault that the peer announces, if it is reachable."""
        return self.lease.peer.fault if self.lease.peer and self.lease.is_peer_heard(now) else NodeFault.NONE

    def has_peer_yielded(self, group: str) -> bool:
        return self._peer_state(group) == YIELDED

    def can_yield(self, group: str, now: float) -> bool:
        """Return whether the peer accepts the group and has all its data. A record would outlast the yield."""
        is_alone = group in self._standalone or group in self.records.reported
        return self.lease.is_peer_heard(now) and self._peer_state(group) == ACCEPTED and not is_alone

    def _prepares_yield(self, group: str, now: float) -> bool:
        """Return whether to delete the record of a broken group, which then runs on the pair lease until its yield."""
        can_delete = self.yields.fault is not NodeFault.DISK and group not in self._standalone
        is_accepted = group in self.yields.broken and self._peer_state(group) == ACCEPTED
        return can_delete and is_accepted and group in self.holder.held_groups() and now < self.lease.until

    def _expects_yield(self, group: str, now: float) -> bool:
        """Return whether to postpone the group's record, which a failing disk might be unable to delete again."""
        is_wanted = self.lease.is_peer_heard(now) and GroupState.WANTED in self._peer_state(group)
        return group in self.yields.broken - self.interrupted and is_wanted and group not in self.holder.held_groups()

    def _is_record_hopeless(self, group: str) -> bool:
        """Return whether the disk has failed before the group got a record, on which no write can then have relied."""
        return self.yields.fault is NodeFault.DISK and not self.records.may_be_on_disk(group)

    def is_yield_ignored(self, group: str, now: float) -> bool:
        """Return whether the peer is reachable and has not claimed the group."""
        return self.lease.is_peer_heard(now) and GroupState.RETAINED not in self._peer_state(group)

    def _is_yield_open(self, group: str) -> bool:
        """Return whether the peer may take the group, or may have taken it, because of a yield."""
        return group in self.yields.begun() or group in self._last_yield_seqs

    # ------------------------------------------------------------------ Takeovers
    def armed_groups(self) -> list[str]:
        """Return the groups that this node takes over if it excludes the peer."""
        if self._is_disarmed:
            return []
        return sorted(group for group in self._wanted_groups() if GroupState.OFFERED in self._peer_state(group))

    def ready_groups(self, now: float) -> list[str]:
        """Return the armed groups, or no group while this node lacks the lease or the echoes for a takeover."""
        return self.armed_groups() if self.lease.until > now and not self.lease.is_lossy else []

    def won_groups(self, now: float) -> list[str]:
        """Return the groups that no node runs and that this node may start. Pass them to ``LeaseHolder.take_over``."""
        return [
            group
            for group, wait in {**dict.fromkeys(sorted(self.interrupted), 0.0), **self.standbys}.items()
            if self._may_start(group, wait, now)
            and not self.holder.is_group_held_or_releasing(group)
            and group not in self.holder.contested
        ]

    def owns_whole_farm(self, farm: str, now: float) -> bool:
        """Return whether this node has taken the peer's farm instance over, and so serves every client of the farm."""
        return self._may_start(instance_name(farm, self.peer_name), 0.0, now)

    def _may_start(self, group: str, fencing_wait: float, now: float) -> bool:
        is_alone = self._have_grants_expired(now) if group in self._fresh_takeovers else self.holder.is_isolated(now)
        waited = now >= self._waits_since.get(group, _DISTANT_PAST) + add_clock_drift_margin(fencing_wait)
        return is_alone and waited and self.is_sole_owner(group)

    # ------------------------------------------------------------------ Queries
    @property
    def offered_groups(self) -> Set[str]:
        """The groups of this node that the peer may take over."""
        return self._offered

    @property
    def peer_standalone_groups(self) -> Set[str]:
        """The groups with which the peer is known to have continued without this node's replica."""
        reported = {group for group in self.standbys if GroupState.STANDALONE in self._peer_state(group)}
        return reported | self.records.superseded

    def is_running_on_peer(self, group: str, now: float) -> bool:
        """Return whether the peer's guard is reachable and reports that it runs the group."""
        return self.lease.is_peer_heard(now) and GroupState.RUNNING in self._peer_state(group)

    def _peer_state(self, group: str) -> GroupState:
        return _NOTHING if self.lease.peer is None else self.lease.peer.state_of(group)

    def _may_belong_to_peer(self, group: str) -> bool:
        is_retained = GroupState.RETAINED in self._peer_state(group) and group not in self._granted_since_heartbeat
        return is_retained or group in self.records.superseded or self._is_yield_open(group)
