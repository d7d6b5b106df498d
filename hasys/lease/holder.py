"""The guard's side of the lease protocol: what this node may act for now, and what it must give up.

This module does no I/O; the caller passes the time. The guard calls :meth:`LeaseHolder.expire` at each wake-up (see
:meth:`LeaseHolder.next_wakeup`), :meth:`LeaseHolder.make_keepalive` when a keep-alive is due, and
:meth:`LeaseHolder.on_grant` for each verified grant. It carries out the returned effects in order.

Every method that can extend a right first gives up whatever has expired, so a process that was suspended never acts on
what it believed before the pause. The way that lease time is counted comes from Gray and Cheriton, "Leases" (SOSP
1989).

A group is held by exactly one :class:`~hasys.lease.group_hold_rules.HoldBasis`. The table in that module says what
extends and what ends each right.
"""

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from hasys.config import ALONE_ALLOWED, ARBITER, TAKEOVER_POLICIES
from hasys.config.policy_mode import DISARMED, Mode
from hasys.lease.disk_lock import ClaimTable
from hasys.lease.frozen_groups import MAX_FROZEN_SECONDS, OBJECTION_TTLS, FreezeScope, FrozenGroup, GuardHistory
from hasys.lease.group_hold_rules import (
    LOCK_LIFETIME_TTLS,
    MAJORITY,
    RULES_BY_POLICY,
    ExpiryAction,
    HoldBasis,
    ProbeEffect,
    RenewalSource,
    mode_on_wire,
)
from hasys.lease.holder_actions import (
    Effect,
    Extend,
    Freeze,
    GrantIgnored,
    OverrideRenewalStopped,
    Permit,
    Revoke,
    StopFrozen,
    Thaw,
)
from hasys.lease.holder_farm_buckets import FarmInstances
from hasys.lease.holder_state import (
    EpochTracker,
    HeldGroup,
    HolderState,
    NodeLease,
    OwnershipTokens,
    PlannedGroup,
    QuorumOverride,
    restore_held_groups,
)
from hasys.lease.keepalive_schedule import KeepAliveSchedule
from hasys.lease.wire import UNKNOWN_HEALTH, Grant, GuardHealth, KeepAlive
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.timing import Timing, add_clock_drift_margin, format_seconds

ISOLATION_TTLS = 10
"""The number of TTLs without a leader after which a node restarts the groups whose ownership token it has.

This applies after a cold start or a suspension. The wait is long enough for a reachable peer to answer first, because
an operator may have moved the group in the meantime.
"""
_NEVER = float("inf")
_CARRIED_OVER = -1
"""The permitted version of a group that keeps running from an earlier epoch or override until its new plan arrives."""
_LATE_WAKEUP_SECONDS = 0.005
"""The wake-up delay above which the reason for a revocation mentions the delay."""
REVOKED_BY = "revoked by"
"""The beginning of the cause with which a group is given up because a grant no longer names it."""
_DISPUTED = msg("lease.disputed", "another node may have run the group while it was frozen")


def _describe_revocation(grant: Grant) -> str:
    return msg(
        "lease.revoked", "{en_phrase} {node} in term {term}", en_phrase=REVOKED_BY, node=grant.leader, term=grant.term
    )


class GroupLocks(Protocol):
    """The source of a node's rights without a leader: the arbiter's locks, or the pair lease and its records."""

    @property
    def claims(self) -> Collection[str]:
        """The groups that this node has or tries to get."""

    def valid_until(self, group: str) -> float:
        """Return the time on the local clock until which this node may act for the group."""

    def drop(self, group: str) -> None:
        """Give up the claim on the group."""

    def is_sole_owner(self, group: str) -> bool:
        """Return whether the peer cannot take the group over, however long this node is silent."""


class LeaseHolder:
    """Holds the lease of one node.

    ``boot`` is different for each start of the guard, and ``nonce`` returns 64 unpredictable bits. ``restored`` is the
    state that was saved under /run. ``remaining`` gives the time on the local clock until which the kernel still
    carries each group's lease. A restored plan without remaining time is given up by the first call of :meth:`expire`.

    In a two-node cluster, ``tokens`` holds the epoch of each ownership token that an earlier guard saved, and
    ``taken_over`` lists the groups that it had taken over. ``policy_ttl`` is :attr:`Mode.ttl`.
    """

    def __init__(
        self,
        cluster: str,
        node: str,
        stores: Sequence[str],
        timing: Timing,
        boot: str,
        nonce: Callable[[], int],
        restored: HolderState | None = None,
        remaining: Mapping[str, float] | None = None,
        *,
        policy: str = MAJORITY,
        stage: str = "",
        policy_ttl: float = 0.0,
        tokens: Mapping[str, int] | None = None,
        taken_over: Collection[str] = (),
    ) -> None:
        self.cluster, self.node, self.boot = cluster, node, boot
        self._policy_ttl = policy_ttl
        self._set_rules(policy, stage, policy_ttl or timing.ttl)
        self.schedule = KeepAliveSchedule(stores, timing.keepalive, nonce)
        self.fence_budget = timing.fence_budget
        # An override renews itself for ``_renewal_ttl``. Leaders rely on that limit when they wait for it to expire.
        self.ttl = self._seed_ttl = self._renewal_ttl = timing.ttl
        self.granted_ttl = timing.ttl
        """The TTL of the newest grant. ``ttl`` is the longest one that a right of another node may still have."""
        self._ttl_changed_at = _NEVER
        self.claim_table = ClaimTable(node, LOCK_LIFETIME_TTLS * (policy_ttl or timing.ttl))
        """This node's claims on the arbiter disk (``arbiter`` policy only)."""
        self.locks: GroupLocks = self.claim_table
        self._awake_since: float | None = None  # local clock: the start, or the last missed deadline
        self._newest_grant = (-1, -1)
        self._confirmed: tuple[int, int] | None = None
        self.answered_at = -_NEVER
        """The time on the local clock at which a leader last answered."""
        self.granted_groups: frozenset[str] = frozenset()  # named by the newest grant
        self.replaceable: tuple[str, ...] = ()
        """The :attr:`Grant.replaceable` of the newest grant."""
        self.replaceable_after_crash: tuple[str, ...] = ()
        self.is_peer_off = False
        """Whether the newest grant rests on a confirmation that the other of two nodes is off."""
        self._is_dismissed = False
        self.stopped: Collection[str] = ()
        """The groups that an operator has stopped without a leader. This node keeps its right to them."""
        self._lease = NodeLease()
        self.previous_lease_end = -_NEVER
        """The time on the local clock until which the previous guard had a lease."""
        self._right_ends: dict[str, float] = {}
        """The latest possible expiry of the right to each group that has been given up."""
        self._tokens = OwnershipTokens(tokens or {})
        restored = restored or HolderState({}, {})
        self.epochs = EpochTracker(node, restored.released_epochs, restored.plans)
        usable_tokens = self._tokens.owned if HoldBasis.TOKEN in self.rules else {}
        taken_over = taken_over if HoldBasis.TAKEOVER in self.rules else ()
        self._held = restore_held_groups(restored, remaining or {}, usable_tokens, taken_over)
        self._earlier_rights_end = self._last_right_end()
        """The time on the local clock until which a right from another mode, or of the previous guard, may last."""
        self.frozen: dict[str, FrozenGroup] = {}
        self.get_freeze_scope: Callable[[str], FreezeScope] = lambda group: FreezeScope.NEVER
        self.history = GuardHistory()
        self.instances = FarmInstances()
        self.unprobed: frozenset[str] = frozenset()  # another machine may have their addresses
        self.is_start_withheld: Callable[[str], bool] = lambda group: False
        """Returns whether a granted group must not start yet, because a machine without hasys may be running it."""
        self.contested: frozenset[str] = frozenset()  # may run on a clone, so only an operator starts them

    # ------------------------------------------------------------------ Changes of the policy
    def _set_rules(self, policy: str, stage: str, seed_ttl: float) -> None:
        self.policy, self.stage, self.rules = policy, stage, RULES_BY_POLICY[policy]
        self.isolation_timeout = (LOCK_LIFETIME_TTLS if policy == ARBITER else ISOLATION_TTLS) * seed_ttl
        """The seconds without a leader after which the groups that this node ran last may start again."""

    @property
    def mode(self) -> Mode:
        """The mode that this node follows, without the settings of its tiebreaker."""
        return Mode(self.policy, self.stage, ttl=self._policy_ttl)

    @property
    def _token_ttl(self) -> float:
        """The time by which a token renews its right. The peer may not know of a longer TTL from the past."""
        if self.policy != ALONE_ALLOWED:
            return self.ttl
        return min(self.ttl, ISOLATION_TTLS / 2 * (self._policy_ttl or self._seed_ttl))

    @property
    def is_disarmed(self) -> bool:
        """Whether this node must not take a group over, although its policy has takeovers."""
        return self.stage == DISARMED or self._is_dismissed

    def set_mode(self, mode: Mode, now: float) -> list[Effect]:
        """Follow the rules of ``mode`` from now on, without interrupting a group.

        The mode must already be durable. A repeated call completes what a restart of the guard has interrupted. Raise
        ``Refused``, without any effect, while a takeover depends on the present policy.

        See docs/development/architecture/pairs.md.
        """
        effects: list[Effect] = []
        if (mode.policy, mode.ttl) != (self.policy, self._policy_ttl):
            if any(held.right is HoldBasis.TAKEOVER for held in self._held.values()):
                raise Refused(msg("policy_change.override_active", "a group is running without quorum"))
            self._earlier_rights_end = self._last_right_end()
            self.locks = self.claim_table = self.claim_table.without_claims()
            reason = msg("lease.policy_changed", "the policy changed")
            effects += [self._revoke_frozen_group(group, reason) for group in list(self.frozen)]
        ttl = mode.ttl or self._seed_ttl
        if mode.ttl != self._policy_ttl:
            self._policy_ttl, self.claim_table.lifetime = mode.ttl, LOCK_LIFETIME_TTLS * ttl
        self._set_rules(mode.policy, mode.stage, ttl)
        effects += self._acquire_tokens(now) if HoldBasis.TOKEN in self.rules else self._surrender_tokens()
        return effects + self.expire(now)

    def _acquire_tokens(self, now: float) -> list[Effect]:
        """Acquire the token of every group that runs under a valid grant."""
        effects: list[Effect] = []
        for group, held in self._held.items():
            is_running = held.permitted_version is not None and now < held.until - self.fence_budget
            if held.right is HoldBasis.GRANT and is_running and group not in self._tokens.dropping:
                self._held[group] = replace(held, right=HoldBasis.TOKEN)
                effects += self._tokens.acquire(group, held.epoch)
        return effects

    def _surrender_tokens(self) -> list[Effect]:
        """Make every group depend on grants, and drop its token."""
        effects: list[Effect] = []
        for group, held in self._held.items():
            if held.right is HoldBasis.TOKEN:
                self._held[group] = replace(held, right=HoldBasis.GRANT)
        for group, epoch in self._tokens.owned.items():
            if self._tokens.dropping.get(group) == epoch:
                continue
            plan = self.epochs.plans.get(group)
            if plan is not None and group not in self._held and group not in self.epochs.fencing:
                # When a token's right expires, the programs keep running, and no later expiry would stop them.
                self.epochs.mark_epoch_revoked(group, plan.epoch)
                effects.append(Revoke(group, plan.epoch, msg("lease.expired", "lease expired")))
            effects.append(self._tokens.drop(group))
        return effects

    def _last_right_end(self) -> float:
        return max((held.until for held in self._held.values()), default=-_NEVER)

    def find_mode_obstacle(self, now: float) -> str:
        """Return why this node cannot confirm its mode yet, or "" if all its rights rest on the rules of that mode."""
        if self._lease.until <= now:
            return msg("policy_change.no_lease", "no leader has granted a lease")
        if self.overrides():
            return msg("policy_change.override_active", "a group is running without quorum")
        if self.epochs.fencing:
            return msg("policy_change.fencing", "group {group} is being fenced", group=min(self.epochs.fencing))
        if self._tokens.dropping or not self._tokens.owned.keys() >= set(self.locks.claims):
            return msg("policy_change.dropping_token", "an ownership token is being given up")
        if now < self._earlier_rights_end:
            return msg("policy_change.earlier_rights", "rights from the previous policy have not expired yet")
        return ""

    # ------------------------------------------------------------------ Time
    def next_wakeup(self, now: float) -> float:
        """Return the time at which to call :meth:`expire` and then, if one is due, :meth:`make_keepalive`."""
        ends = (held.until - self.fence_budget for held in self._held.values())
        return max(now, min(self.schedule.next_at, self._lease.expiry_report_due_at, min(ends, default=_NEVER)))

    def expire(self, now: float) -> list[Effect]:
        """Give up every group whose right to run here expires within the time reserved for fencing it.

        The lease of an address expires in the kernel without any action.
        """
        if self._awake_since is None:
            self._awake_since = now
        self.history.on_wakeup(now, self.granted_ttl, has_override=bool(self.overrides()))
        effects = self._revoke_overdue_frozen_groups(now)
        to_freeze: dict[str, str] = {}
        for group, held in list(self._held.items()):
            late = now - (held.until - self.fence_budget)
            if late < 0:
                continue
            # A node that was already alone would have kept serving without the stall, and no operator acts that fast.
            if late >= self.isolation_timeout or not self.is_isolated(now - late):
                self._awake_since = now
            on_expiry = self.rules[held.right].on_expiry
            if on_expiry is ExpiryAction.BLOCK or (
                on_expiry is ExpiryAction.FENCE_UNLESS_SOLE_OWNER and self.locks.is_sole_owner(group)
            ):
                del self._held[group]
            else:
                self._awake_since = now
                delay_note = (
                    msg("lease.late_wakeup", ", detected {duration} late", duration=format_seconds(late))
                    if _LATE_WAKEUP_SECONDS < late < _NEVER
                    else ""
                )
                reason = msg("lease.expired", "lease expired") + delay_note
                if self._try_to_freeze(group, reason, now):
                    to_freeze[group] = reason
                else:
                    effects.append(self._revoke_held_group(group, reason))
        if to_freeze:
            effects.append(Freeze(tuple(to_freeze), next(iter(to_freeze.values()))))
        return effects + self._lease.poll_validity_change(now)

    def on_grant_ignored(self, now: float) -> None:
        """Restart the wait of :meth:`is_isolated`, because a leader answered although its grant was not accepted."""
        self._awake_since = now

    def is_isolated(self, now: float) -> bool:
        """Return whether no leader has answered for so long that the groups this node ran last may start again.

        Only the time since the guard started or last missed a deadline counts, except for a short stall of a node that
        was isolated before.
        """
        return self.measure_isolation(now) >= self.isolation_timeout

    def measure_isolation(self, now: float) -> float:
        """Return the seconds that count toward :meth:`is_isolated`."""
        return now - max(now if self._awake_since is None else self._awake_since, self.answered_at)

    # ------------------------------------------------------------------ Frozen groups
    def _try_to_freeze(self, group: str, reason: str, now: float) -> bool:
        """Freeze a group whose right has expired, unless nothing could prove later that it may continue."""
        held, plan = self._held[group], self.epochs.plans.get(group)
        if plan is None or plan.epoch != held.epoch or held.permitted_version in (None, _CARRIED_OVER):
            return False
        mark = self._lock_mark(group) if self.is_extended_by(held.right, RenewalSource.LOCK) else None
        if held.until == -_NEVER or (held.override is not None and mark is None):
            return False
        ttl = self.granted_ttl
        limit = self.get_freeze_scope(group).limit(ttl, has_stalled=self.history.has_stalled(now, ttl))
        if limit:
            self.frozen[group] = FrozenGroup(self._held.pop(group), reason, now + limit, mark, now)
        return bool(limit)

    def _lock_mark(self, group: str) -> Hashable | None:
        """Return the present :attr:`FrozenGroup.lock_mark`. A claim on the arbiter leaves its ballot there forever."""
        table = self.claim_table
        if table.is_lock_held(group):
            return table.claims[group].ballot, table.peer.max_ballot if table.peer else 0
        return self.locks.is_sole_owner(group) or None

    def _revoke_overdue_frozen_groups(self, now: float) -> list[Effect]:
        """Give up the groups that have been frozen for too long, or whose lock the peer may have had."""
        effects: list[Effect] = []
        for group, frozen in list(self.frozen.items()):
            if now >= frozen.fence_at:
                reason = msg("lease.frozen_too_long", "no new lease arrived while the group was frozen")
                effects.append(self._revoke_frozen_group(group, reason))
            elif frozen.lock_mark not in (None, self._lock_mark(group)):
                effects.append(self._revoke_frozen_group(group, _DISPUTED))
        return effects

    def _thaw_by_lock(self, now: float) -> list[Effect]:
        """Thaw the groups whose lock is valid again and has never changed hands, if no leader is there to decide."""
        effects = self._revoke_overdue_frozen_groups(now)
        for group, frozen in list(self.frozen.items()):
            until = self.locks.valid_until(group)
            if frozen.lock_mark is None or until - self.fence_budget <= now or group in self.contested:
                frozen.lock_invalid_at = now
            elif now - max(frozen.lock_invalid_at, self.answered_at) >= OBJECTION_TTLS * self.granted_ttl:
                effects += self._thaw(group, until)
        return effects

    def _thaw_or_revoke_by_grant(self, grant: Grant, until: float, now: float) -> list[Effect]:
        """Thaw the frozen groups that no other node has run, and give up those that belong to another node.

        The rest must start anew, but may well have the latest data, so they are stopped in order.
        """
        effects: list[Effect] = []
        for group, frozen in list(self.frozen.items()):
            key = group, frozen.held.epoch
            is_named = any(named[:2] == key for named in grant.groups)
            if frozen.held.override is not None:  # Its epoch belongs to no assignment, even if the numbers are equal.
                effects += self.stop_frozen_group(group, _describe_revocation(grant))
            elif not (is_named or key in grant.withheld):
                effects.append(self._revoke_frozen_group(group, _describe_revocation(grant)))
            elif is_named and grant.undisputed is not None and until - self.fence_budget > now:
                if not frozen.is_covered_by(grant.undisputed, now):
                    effects += self.stop_frozen_group(group, _DISPUTED)
                elif group not in self.contested:
                    effects += self._thaw(group, until)
        return effects

    def stop_frozen_group(self, group: str, reason: str) -> list[Effect]:
        """Rule out that a frozen group continues, and have it stopped in order, so that it can save its state."""
        frozen = self.frozen.get(group)
        if frozen is None or frozen.is_stopping:
            return []
        frozen.is_stopping, frozen.reason = True, concat(frozen.reason, "; ", reason)
        return [StopFrozen(group)]

    def begin_frozen_stop(self, group: str, now: float) -> None:
        """Record that a frozen group is thawed only to stop, or that its stop makes progress.

        For all other rules it stays frozen (docs/development/architecture/fencing.md).
        """
        self.frozen[group].is_stopping, self.frozen[group].fence_at = True, now + MAX_FROZEN_SECONDS

    def _thaw(self, group: str, until: float) -> list[Effect]:
        if self.frozen[group].is_stopping:
            return []
        held = self._held[group] = replace(self.frozen.pop(group).held, until=until)
        assert held.permitted_version is not None
        return [Thaw(Permit(group, held.epoch, held.permitted_version, until))]

    def _revoke_frozen_group(self, group: str, reason: str) -> Revoke:
        frozen = self.frozen.pop(group)
        self.epochs.mark_epoch_revoked(group, frozen.held.epoch)
        return Revoke(group, frozen.held.epoch, concat(frozen.reason, "; ", reason))

    def add_freeze_report(self, message: KeepAlive, now: float) -> KeepAlive:
        """Return the keep-alive with what a leader needs to thaw groups."""
        return replace(message, frozen=tuple(self.frozen), override_age=self.history.override_age(now))

    # ------------------------------------------------------------------ Keep-alives
    def make_keepalive(self, now: float, health: GuardHealth = UNKNOWN_HEALTH) -> tuple[KeepAlive, tuple[str, ...]]:
        """Return the next keep-alive and the stores to send it to.

        Call :meth:`expire` first, and read ``now`` before the keep-alive is sent.
        """
        seq, nonce, stores = self.schedule.advance(now)
        # A stopped group is only retained until it is granted again, so that the peer's quorum override prevails.
        idle = {g for g in self.stopped if g not in self.granted_groups or self._lease.until <= now}
        held = ((g, h) for g, h in self._held.items() if not (g in idle and h.right is HoldBasis.TOKEN))
        message = KeepAlive(
            self.cluster, self.node, self.boot, seq, nonce, self._confirmed,
            None if self._confirmed is None else max(0.0, now - self.answered_at),
            tuple((g, h.epoch) for g, h in held if h.until > now and h.override is None),
            self.epochs.released_epochs_to_report(), health,
            tuple((g, h.epoch, h.override.self_renewing) for g, h in self._held.items() if h.override is not None),
        )  # fmt: skip
        lists_retained, policy = mode_on_wire(self.mode)
        if lists_retained:
            message = replace(message, retained=tuple(self.retained_groups().items()), policy=policy)
        return message, stores

    def self_renew(self, now: float) -> list[Effect]:
        """Extend by another TTL each right to run a group that needs no leader, such as a quorum override.

        Call this right after sending a keep-alive that reports the held groups, with the time that was read before
        sending. A node that missed its deadline renews nothing, because :meth:`expire` has already ended its rights.
        """
        effects: list[Effect] = []
        held = {group: h for group, h in self._held.items() if self.is_extended_by(h.right, RenewalSource.SELF)}
        extended = self.extend(
            {g: now + self._renewal_ttl for g, h in held.items() if h.override is not None and h.override.self_renewing}
        )
        for group in self.overrides():
            effects += self._permit_if_plan_registered(group, now)
        effects += extended
        extended = self.extend(
            {group: now + self._token_ttl for group, h in held.items() if h.right is HoldBasis.TOKEN}
        )
        if self.is_isolated(now) and HoldBasis.TOKEN in self.rules:
            for group in self._tokens.owned:
                effects += self._resume_group_with_token(group, now)
        return effects + extended + self._thaw_by_lock(now)

    def extend(self, until: Mapping[str, float]) -> list[Effect]:
        """Extend this node's right to run each of the given groups, but never shorten it.

        The effect omits groups that are not permitted yet, because they have nothing in the kernel to extend.
        """
        for group, end in until.items():
            if end > self._held[group].until:
                self._held[group] = replace(self._held[group], until=end)
        extended = {
            group: self._held[group].until for group in until if self._held[group].permitted_version is not None
        }
        return [Extend(extended)] if extended else []

    # ------------------------------------------------------------------ Grants
    def on_grant(self, grant: Grant, now: float) -> list[Effect]:
        """Process a verified grant.

        First give up the groups that have expired in the meantime, and then those that the grant no longer names.
        """
        effects = self.expire(now)
        sent = self.schedule.sent.get(grant.nonce)
        if grant.node != self.node or grant.cluster != self.cluster:
            return [*effects, GrantIgnored("not mine")]
        if sent is None or sent[1] != grant.seq:
            return [*effects, GrantIgnored("unknown nonce")]
        if grant.is_dismissal and sent[0] > self.answered_at:
            return effects + self._on_dismissal(grant, now)
        if grant.is_dismissal or (grant.term, grant.version) < self._newest_grant:
            return [*effects, GrantIgnored("older")]
        self._record_received_grant(grant, now)
        closing, opening = self.instances.on_grant(grant)
        if closing:
            effects = [*closing, *effects]
            self.schedule.send_now(now)
        until = sent[0] - grant.age + grant.ttl
        effects += self._carry_over_to_granted_epochs(grant)
        effects += self._revoke_ungranted_groups(grant)
        effects += self._thaw_or_revoke_by_grant(grant, until, now)
        if until - self.fence_budget > now:
            self._lease.until, self._lease.epoch = max(self._lease.until, until), grant.epoch
            effects += self._lease.poll_validity_change(now)
            effects += self._accept_groups(grant, until, now)
        effects += opening
        return effects if grant.probe else effects + self._drop_ungranted_tokens(grant)

    def _on_dismissal(self, grant: Grant, now: float) -> list[Effect]:
        """Give up every right. Unlike any other answer, this gives no lease and arms no takeover."""
        self._is_dismissed = True
        self.on_grant_ignored(now)
        return self.revoke_all_groups(_describe_revocation(grant)) + self._drop_ungranted_tokens(grant)

    def _record_received_grant(self, grant: Grant, now: float) -> None:
        self._is_dismissed = False
        self._newest_grant = (grant.term, grant.version)
        self._confirmed, self.answered_at = (grant.term, grant.seq), now
        self.granted_groups = frozenset(group for group, *_ in grant.groups)
        self.schedule.on_grant(grant, now)
        if grant.fence_budget > 0:
            self.fence_budget = grant.fence_budget
        if grant.ttl != self.granted_ttl:
            self._ttl_changed_at = now
        elif self.policy in TAKEOVER_POLICIES and now > self._ttl_changed_at + add_clock_drift_margin(self.ttl):
            self.ttl = grant.ttl  # Every longer grant has expired, and would only delay a takeover.
        self.ttl, self._renewal_ttl = max(self.ttl, grant.ttl), min(self._seed_ttl, grant.ttl)
        self.granted_ttl, self.is_peer_off = grant.ttl, grant.is_peer_off
        self.replaceable, self.replaceable_after_crash = grant.replaceable, grant.replaceable_after_crash

    def _carry_over_to_granted_epochs(self, grant: Grant) -> list[Effect]:
        """Stop self-renewal now that a leader has answered, and move running groups to their newly granted epochs.

        A group keeps running under the new epoch if it is held by a quorum override or if the grant continues its old
        epoch, because no other node held it in between.
        """
        effects: list[Effect] = []
        named = {group: epoch for group, epoch, _ in grant.groups}
        for group, held in list(self._held.items()):
            if (
                held.override is not None
                and held.override.self_renewing
                and self.is_extended_by(held.right, RenewalSource.SELF)
            ):
                self._held[group] = replace(held, override=replace(held.override, self_renewing=False))
                effects.append(OverrideRenewalStopped(group, held.epoch))
                # A follower that knows of the override would wait for this node forever if it became the leader. Tell
                # every store that the override has ended, but only after the last self-renewal has expired.
                self.schedule.broadcast_at = held.until
            if named.get(group, -1) > held.epoch and (
                held.override is not None or (group, held.epoch) in grant.continued
            ):
                running = _CARRIED_OVER if held.permitted_version is not None else None
                self._held[group] = HeldGroup(named[group], held.version, held.until, running)
        return effects

    def _revoke_ungranted_groups(self, grant: Grant) -> list[Effect]:
        """Give up the groups that the newest grant does not name, withhold or continue.

        A grant that continues a quorum override and withholds the epoch that replaces it may arrive after the grant
        that names that epoch, because both were built from the same version of the assignments.
        """
        own = {(group, epoch) for group, epoch, _ in grant.groups} | {*grant.withheld, *grant.continued}
        return [
            self._revoke_held_group(group, _describe_revocation(grant))
            for group, held in list(self._held.items())
            if (group, held.epoch) not in own
            and not (grant.probe and self.rules[held.right].on_probe is ProbeEffect.IGNORE)
        ]

    def _accept_groups(self, grant: Grant, until: float, now: float) -> list[Effect]:
        """Hold, permit or extend the groups that the grant names or continues."""
        effects: list[Effect] = []
        extended: dict[str, float] = {}
        for group, epoch, version in grant.groups:
            if epoch <= self.epochs.highest_stale_epoch(group) or group in self.frozen:
                continue
            held = self._held.get(group)
            if held is None or held.epoch != epoch:
                self.schedule.expedite(now)  # only a reported holder may stop gracefully
                held = HeldGroup(
                    epoch, version, held.until if held else until, held.permitted_version if held else None
                )
            if held.permitted_version is not None:
                extended[group] = until
            self._held[group] = replace(held, version=version, until=max(until, held.until))
            effects += self._permit_if_plan_registered(group, now)
        for group, epoch in grant.continued:
            held = self._held.get(group)
            if held is not None and held.epoch == epoch and self.is_extended_by(held.right, RenewalSource.GRANTS):
                extended[group] = until
        return effects + self.extend(extended)

    def _drop_ungranted_tokens(self, grant: Grant) -> list[Effect]:
        """Drop the ownership tokens of groups that this leader does not name, withhold or continue.

        A group that may still be running is fenced first.
        """
        own = {group for group, *_ in grant.groups} | {group for group, _ in (*grant.withheld, *grant.continued)}
        effects: list[Effect] = []
        for group, epoch in self._tokens.owned.items():
            in_use = group in self._held or group in self.epochs.fencing or self._tokens.dropping.get(group) == epoch
            if group in own or in_use or group in self.frozen:
                continue
            plan = self.epochs.plans.get(group)
            if plan is not None:
                self.epochs.mark_epoch_revoked(group, plan.epoch)
                effects.append(Revoke(group, plan.epoch, _describe_revocation(grant)))
            else:
                effects.append(self._tokens.drop(group))
        return effects

    def _permit_if_plan_registered(self, group: str, now: float) -> list[Effect]:
        """Let the agent start the group if its plan, which lists what a fence must remove, has arrived.

        A quorum override permits any version that the agent planned, because there is no leader to name one.
        """
        held, plan = self._held[group], self.epochs.plans.get(group)
        if (
            plan is None
            or plan.epoch != held.epoch
            or group in self.epochs.fencing
            or held.permitted_version == plan.version
        ):
            return []
        if group in self.contested and held.permitted_version is None and held.override is None:
            return []
        if held.permitted_version is None and now < self._lease.until and self.is_start_withheld(group):
            return []  # The next grant tries again.
        if not (plan.version == held.version if held.override is None else now >= held.override.not_before):
            return []
        uses_tokens = HoldBasis.TOKEN in self.rules and held.right is not HoldBasis.OVERRIDE
        right = HoldBasis.TOKEN if uses_tokens and held.right is HoldBasis.GRANT else held.right
        self._held[group] = replace(held, version=plan.version, permitted_version=plan.version, right=right)
        acquired = self._tokens.acquire(group, held.epoch) if uses_tokens else []
        return [*acquired, Permit(group, held.epoch, plan.version, held.until)]

    def _revoke_held_group(self, group: str, reason: str) -> Revoke:
        held = self._held.pop(group)
        self._right_ends[group] = held.until
        self.instances.revoke_instance(group)
        self.epochs.mark_epoch_revoked(group, held.epoch)
        return Revoke(group, held.epoch, reason)

    # ------------------------------------------------------------------ Requests from the agent
    def register_plan(self, group: str, epoch: int, version: int, now: float) -> tuple[str, list[Effect]]:
        """Register a group's plan, which lists what a fence must remove. The plan must already be durable.

        Return ``permitted`` or ``pending``, and the effects to carry out.

        Raise :class:`StaleEpoch`, without any effect, if the epoch is stale.
        """
        self.epochs.check(group, epoch)
        effects = self.expire(now)
        self.epochs.plans[group] = PlannedGroup(epoch, version)
        if group in self._held:
            effects += self._permit_if_plan_registered(group, now)
        return self._current_permit_state(group, epoch, now), effects

    def permit_state(self, group: str, epoch: int, now: float) -> str:
        """Return ``permitted`` or ``pending`` for an action that is about to start.

        May raise :class:`StaleEpoch`.
        """
        self.epochs.check(group, epoch)
        return self._current_permit_state(group, epoch, now)

    def _current_permit_state(self, group: str, epoch: int, now: float) -> str:
        held, plan = self._held.get(group), self.epochs.plans.get(group)
        if held is None or plan is None or held.epoch != epoch or now >= held.until - self.fence_budget:
            return "pending"
        return "permitted" if plan.epoch == epoch and held.permitted_version == plan.version else "pending"

    def revoke_group(self, group: str, reason: str) -> list[Effect]:
        """Revoke one group, for example because its address filter failed or its deadline was missed."""
        if group in self.frozen:
            return [self._revoke_frozen_group(group, reason)]
        return [self._revoke_held_group(group, reason)] if group in self._held else []

    def revoke_all_groups(self, reason: str) -> list[Effect]:
        """Revoke every held or frozen group, for example because the agent is gone or the address filter is broken."""
        return [effect for group in [*self.frozen, *self._held] for effect in self.revoke_group(group, reason)]

    def on_released(self, group: str, epoch: int, now: float) -> list[Effect]:
        """Record that the group has stopped on this node and will never run here at this epoch or a lower one.

        The caller must have persisted this. Every store is notified immediately. Return the effects for a newer epoch
        that was waiting for the release.
        """
        self.epochs.on_released(group, epoch)
        if group not in self.epochs.fencing:
            self._right_ends.pop(group, None)
        if group in self.frozen and self.frozen[group].held.epoch <= epoch:
            del self.frozen[group]
        if group in self._held and self._held[group].epoch <= epoch:
            del self._held[group]
        self.schedule.broadcast_now(now)
        return self._permit_if_plan_registered(group, now) if group in self._held else []

    # ------------------------------------------------------------------ Operation without a majority
    def start_override(self, group: str, epoch: int, now: float) -> QuorumOverride:
        """Hold a group by an operator's quorum override, at an epoch that this node chose.

        The caller persists the override. Nothing is permitted until all grants of earlier leaders have expired, so that
        any node that was serving without a majority has given up by then. Raise ``Refused`` while a leader answers, and
        :class:`StaleEpoch` for a stale epoch. If the group is frozen, call :meth:`revoke_group` next, which then
        revokes only the frozen epoch.
        """
        return self._begin_override(
            group,
            QuorumOverride(epoch, now + add_clock_drift_margin(self.ttl)),
            HoldBasis.OVERRIDE,
            now + self.ttl,
            now,
        )

    def take_over(self, group: str, epoch: int, now: float) -> QuorumOverride:
        """Hold a group as :meth:`start_override` does, but by the two-node policy instead of an operator's request.

        Raise the same errors as :meth:`start_override`.
        """
        if self.is_disarmed:
            raise Refused(msg("policy_change.disarmed", "no group is taken over while the policy is being changed"))
        if not self.is_extended_by(HoldBasis.TAKEOVER, RenewalSource.LOCK):
            return self._begin_override(
                group,
                QuorumOverride(epoch, now + add_clock_drift_margin(self.ttl)),
                HoldBasis.TAKEOVER,
                now + self.ttl,
                now,
            )
        until = self.locks.valid_until(group)
        if until - self.fence_budget <= now:
            raise Refused(
                msg("arbiter_disk.lock_not_held", t"group {group}: this node does not own its lock on the arbiter disk")
            )
        # Winning the lock already included the wait for all of the peer's rights to expire.
        return self._begin_override(group, QuorumOverride(epoch, now), HoldBasis.TAKEOVER, until, now)

    def _begin_override(
        self, group: str, override: QuorumOverride, right: HoldBasis, until: float, now: float
    ) -> QuorumOverride:
        if self._lease.until > now or now - self.answered_at < self.ttl:
            reason = msg(
                "lease.recent_grant",
                "{node} granted a lease moments ago; run the command without --force",
                node=self.schedule.leader,
            )
            raise Refused(msg("lease.quorum_exists", t"the cluster has quorum: {reason}"))
        if group in self._held or group in self.epochs.fencing:
            raise Refused(
                msg(
                    "lease.already_held",
                    t"group {group} is already held or being fenced on this node; see 'hasys status'",
                )
            )
        self.epochs.check(group, override.epoch)
        self._held[group] = HeldGroup(override.epoch, _CARRIED_OVER, until, None, right, override)
        self.history.on_wakeup(now, self.granted_ttl, has_override=True)
        self.schedule.broadcast_now(now)
        return override

    def cancel_override(self, group: str) -> None:
        """Undo a quorum override that could not be persisted. Nothing has been reported or started under it yet."""
        del self._held[group]

    def _resume_group_with_token(self, group: str, now: float) -> list[Effect]:
        """Restart a group whose ownership token this node has."""
        plan = self.epochs.plans.get(group)
        until = (
            self.locks.valid_until(group)
            if self.is_extended_by(HoldBasis.TOKEN, RenewalSource.LOCK)
            else now + self._token_ttl
        )
        if (
            self.is_group_held_or_releasing(group)
            or plan is None
            or plan.epoch < self._tokens.owned[group]
            or until - self.fence_budget <= now
        ):
            return []
        if group in self.contested or group in self.unprobed:
            return []
        self._held[group] = HeldGroup(plan.epoch, plan.version, until)
        return self._permit_if_plan_registered(group, now)

    def on_token_removed(self, group: str, epoch: int, now: float) -> None:
        """Record that the token of this epoch has been durably deleted, and notify every store immediately."""
        if self._tokens.on_removed(group, epoch):
            self.schedule.broadcast_now(now)
            held = self._held.get(group)
            if held is not None and held.right is HoldBasis.TOKEN:  # a leader granted the group again meanwhile
                self._held[group] = replace(held, right=HoldBasis.GRANT)
        if group not in self._tokens.owned:
            self.locks.drop(group)

    # ------------------------------------------------------------------ Queries
    def is_extended_by(self, right: HoldBasis, source: RenewalSource) -> bool:
        """Return whether ``source`` extends ``right`` under this node's policy."""
        return right in self.rules and source in self.rules[right].extended_by

    def is_group_held_or_releasing(self, group: str) -> bool:
        """Return whether the group is held, frozen or being fenced here, or its ownership token is being removed."""
        return any(group in groups for groups in (self._held, self.frozen, self.epochs.fencing, self._tokens.dropping))

    def retained_groups(self) -> Mapping[str, int]:
        """Return the epoch of each group that this node may still act for, or 0 if it has only a claim."""
        held = {g: f.held.epoch for g, f in self.frozen.items()} | {g: h.epoch for g, h in self._held.items()}
        return {**dict.fromkeys(self.locks.claims, 0), **self._tokens.owned, **held, **self.epochs.fencing}

    def tokens(self) -> Mapping[str, int]:
        """Return the ownership tokens that must be on disk."""
        return dict(self._tokens.owned)

    def idle_groups_with_token(self) -> list[str]:
        """Return the groups whose ownership token is here and that are neither running nor being given up."""
        running = {group for group, h in self._held.items() if h.permitted_version is not None}
        return sorted(self._tokens.owned.keys() - running - self.epochs.fencing.keys() - self._tokens.dropping.keys())

    def overrides(self) -> Mapping[str, QuorumOverride]:
        """Return the groups that are held at an epoch that this node chose itself."""
        return {group: held.override for group, held in self._held.items() if held.override is not None}

    def held_groups(self) -> Mapping[str, HeldGroup]:
        """Return the groups that this node may act for, either now or as soon as their plan arrives."""
        return dict(self._held)

    def is_carried_over(self, group: str) -> bool:
        """Return whether the group keeps running from an earlier epoch or a quorum override until its new plan
        arrives.
        """
        held = self._held.get(group)
        return held is not None and held.permitted_version == _CARRIED_OVER

    def revoked_rights_expire_at(self, group: str) -> float:
        """Return the time on the local clock by which every right to run a group that was given up has expired.

        Other nodes count their wait from that moment.
        """
        return max(self._lease.until, self.previous_lease_end, self._right_ends.get(group, -_NEVER))

    def lease_status(self, now: float) -> tuple[bool, float, int]:
        """Return whether the node's lease is valid, the seconds that remain, and its epoch."""
        return self._lease.until > now, max(0.0, self._lease.until - now), self._lease.epoch
