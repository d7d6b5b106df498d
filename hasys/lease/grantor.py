"""The leader's side of the lease protocol: which groups a node may act for, and until when.

This module does no I/O; the caller passes the time. The safety argument is in docs/development/architecture/holding.md,
and the simulation in tests/sim/grants runs this same code.

A grant names a group only if the applied state assigns it to the node, or has the node as its previous holder, and all
conditions of :mod:`hasys.lease.grant_conditions` hold. :mod:`hasys.lease.grant_rules` has what depends on the policy.

A keep-alive counts for the conditions only if it confirms a grant of this leader's own term, which proves that it was
sent after the election. Any other keep-alive may be old and is answered with a probe.
"""

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence, Set

from hasys.config import GATEWAY, TAKEOVER_POLICIES
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.farm_grants import FarmGrantor
from hasys.lease.grant_conditions import CONDITIONS, Condition, Request, find_earliest_time
from hasys.lease.grant_rules import GrantRules
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS, MAJORITY
from hasys.lease.guard_record import GuardRecord
from hasys.lease.heartbeat_alignment import aligned_period
from hasys.lease.leader_view_of_guards import LeadershipProof, NodeFacts, has_relevant_change
from hasys.lease.policy_change import PolicyRecord
from hasys.lease.possible_holders import GrantRecord, PossibleHolders
from hasys.lease.wire import DatagramRefused, Grant, GroupEpoch, KeepAlive
from hasys.model.timing import Timing, add_clock_drift_margin

MAX_HANDOVERS = 4_096
"""The maximum number of unread handovers that are retained for the history."""
_NEVER = float("inf")


class Grantor(PossibleHolders):
    """Issues the grants of one store.

    ``members`` are the nodes that run a guard. ``seed_ttl`` is the TTL with which a guard that has never reached a
    leader renews a quorum override.
    """

    conditions: Sequence[Condition] = CONDITIONS

    def __init__(
        self,
        cluster: str,
        leader: str,
        members: Sequence[str],
        timing: Timing,
        ttl_max: float = 0.0,
        *,
        policy: str = MAJORITY,
        seed_ttl: float = 0.0,
    ) -> None:
        self.cluster, self.leader = cluster, leader
        self.is_store_ready: Callable[[str], bool] = lambda node: True
        """Returns whether the node's store has caught up, so that it can vote."""
        super().__init__(members, timing, ttl_max, policy, seed_ttl)
        self._latest_expiry = self._old_ttl_expiry = -_NEVER
        self._groups_by_node: dict[str, list[tuple[str, GroupAssignment]]] = {}
        self._facts_changed = False
        self._farms = FarmGrantor(
            lambda: self._earlier_expiry(0.0),
            self._fenced_boots,
            frees_on_expiry=self.rules.frees_on_expiry,
        )
        self.replaceable: Mapping[str, tuple[str, ...]] = {}
        """The :attr:`Grant.replaceable` of each node. Placement keeps it up to date."""
        self.replaceable_after_crash: Mapping[str, tuple[str, ...]] = {}
        self.handovers: deque[tuple[str, str, int, float]] = deque(maxlen=MAX_HANDOVERS)
        """The group, node, epoch and time (leader's clock) of each first grant of an epoch by this leader.

        The entries feed the history. The reader removes them.
        """

    # ------------------------------------------------------------------ Leadership and timing
    def start_term(self, proof: LeadershipProof) -> None:
        """Start to grant leases in a new Raft term.

        All that is known about earlier grants is ``silent_since``, the time after which this leader's voters answered
        no earlier leader.
        """
        self._proof = proof
        self._term_started_at = proof.t_q
        self._grant_records.clear()
        self.highest_epochs.clear()
        self._farms.reset()
        self.replaceable = self.replaceable_after_crash = {}
        self._latest_expiry = self._old_ttl_expiry = -_NEVER
        for guard in self._guards.values():
            guard.discard_previous_term_reports()
        self._facts_changed = True

    def step_down(self) -> None:
        """Stop granting. Existing grants expire by themselves, and the next leader waits for that."""
        self._proof = None
        for guard in self._guards.values():
            guard.discard_previous_term_reports()

    def set_timing(self, timing: Timing, ttl_max: float) -> None:
        """Switch to another timing. ``ttl_max`` is the larger TTL for as long as grants of either timing may be
        valid.
        """
        if timing.ttl != self.timing.ttl:
            self._old_ttl_expiry = max(self._old_ttl_expiry, self._latest_expiry)
        self.timing, self.ttl_max = timing, max(ttl_max, timing.ttl)
        self.liveness_timing = timing.relaxed_for_max_ttl(self.ttl_max)

    def follow(self, record: PolicyRecord, pair: Collection[str]) -> None:
        """Follow the record's mode from now on, and serve guards in any of its modes.

        ``pair`` names the two nodes. It matters only if the mode may have ownership tokens.

        See docs/development/architecture/pairs.md.
        """
        self.report_lifetime = LOCK_LIFETIME_TTLS * (record.mode.ttl or self.seed_ttl) or self.report_lifetime
        if self.rules.frees_on_expiry and self._proof is not None:
            for group in self._grant_records:  # Discard expired grants, because no guard will report their release.
                self.grant_expiry_on_other_nodes("", group, self._proof.t_q)
        self.rules = GrantRules.derive(record, self._all_nodes - set(pair))
        self._farms.set_rules(frees_on_expiry=self.rules.frees_on_expiry, excluded=self.rules.third_members)

    def have_earlier_grants_expired(self, now: float) -> bool:
        """Return whether this store leads, and no grant of an earlier leader can be valid."""
        return self._proof is not None and now >= self._earlier_expiry(0.0)

    def is_timing_settled(self, now: float) -> bool:
        """Return whether every grant with a different TTL, from this leader or an earlier one, has expired.

        The second write of a timing change may then lower ``ttl_max``.
        """
        return self._proof is not None and now >= max(self._earlier_expiry(0.0), self._old_ttl_expiry)

    # ------------------------------------------------------------------ Keep-alives and grants
    def on_keepalive(
        self, keepalive: KeepAlive, now: float, proof: LeadershipProof | None, assignments: Assignments
    ) -> Grant | None:
        """Record a verified keep-alive and return the answer, or None without a leadership proof.

        Raise :class:`DatagramRefused` for an unknown node (``unknown-node``) and for a keep-alive that is not newer
        than all earlier ones of its boot (``replayed``). Duplicated and delayed keep-alives therefore change nothing.
        """
        guard = self._guards.get(keepalive.node)
        if guard is None:
            raise DatagramRefused("unknown-node")
        if proof is not None and keepalive.node in assignments.fenced and self._must_dismiss(keepalive, proof):
            return Grant(
                self.cluster, self.leader, proof.term, keepalive.node, keepalive.seq, keepalive.nonce, proof.applied,
                0.0, self.timing.ttl, probe=True, is_peer_off=True,
            )  # fmt: skip
        is_outdated = self.rules.is_outdated(keepalive)
        if not is_outdated and not self.rules.is_followed_by(keepalive):
            raise DatagramRefused("other-policy", keepalive.node)  # both sides need the same policy
        is_leader = self._update_leadership(proof)
        guard.record_keepalive(keepalive, now)
        self._update_claimants(keepalive.node, guard)
        if not is_leader:
            return None
        self._index_assignments(assignments)
        assert proof is not None
        if self._is_excused(keepalive.node) and not self._is_fenced(keepalive.node, keepalive.boot):
            self._facts_changed = True
            return None  # An answer arms its takeovers, so the confirmation must be withdrawn first.
        self._track_overrides(guard, keepalive, now)
        if is_outdated:  # Without an answer it would start the groups of its tokens. An empty grant revokes them.
            return self._issue_grant(keepalive, [], [], now, probe=False)
        if keepalive.confirmed is None or keepalive.confirmed[0] != proof.term:
            return self._issue_grant(keepalive, [], self._groups_possibly_held_by(keepalive.node), now)
        self._facts_changed |= guard.last_seen is None or now - guard.last_seen > self.liveness_timing.suspicion_timeout
        self._facts_changed |= has_relevant_change(guard.last, keepalive)
        guard.record_confirming_keepalive(keepalive, now)
        if self._farms or keepalive.instances:
            nodes = [name for name in self._guards if name not in self.rules.third_members]
            self._facts_changed |= self._farms.on_keepalive(keepalive, nodes)
        for group, epoch in keepalive.held:
            self.highest_epochs[group] = max(epoch, self.highest_epochs.get(group, -1))
        return self._build_grant_or_probe(guard, keepalive, now)

    def _must_dismiss(self, keepalive: KeepAlive, proof: LeadershipProof) -> bool:
        """Return whether a returning node stays confirmed to be off for now.

        If it failed again before its store could vote, the only voter would need another confirmation.

        See docs/development/architecture/recovery.md.
        """
        if self.rules.is_outdated(keepalive):
            return keepalive.policy in TAKEOVER_POLICIES  # An empty grant would arm the policy that the cluster left.
        if not proof.is_only_voter or self.rules.has_third_voter:
            return False
        may_be_active = keepalive.confirmed or keepalive.held or keepalive.overrides or keepalive.lingering
        return not self.rules.is_followed_by(keepalive) or not (may_be_active or self.is_store_ready(keepalive.node))

    def due_grants(
        self, now: float, proof: LeadershipProof | None, assignments: Assignments, nodes: Collection[str] | None = None
    ) -> list[Grant]:
        """Return the grants to push to guards whose last grant would now name additional groups or revoke some.

        If ``nodes`` is given, only those nodes are considered.
        """
        if not self._update_leadership(proof):
            return []
        self._index_assignments(assignments)
        pushes = []
        for guard in [g for name, g in self._guards.items() if nodes is None or name in nodes]:
            if guard.last is None or guard.grant is None or not self._is_reachable(guard, now):
                continue
            named, withheld = self._granted_and_withheld_groups(guard, guard.last, now)
            own = {group for group, *_ in named} | {group for group, _ in withheld}
            continued = {group for group, _ in self._adopted_overrides(guard.last, own, now)}
            lost = any(group not in own for group, *_ in guard.grant.groups)
            lost = lost or any(group not in own | continued for group, _ in guard.grant.continued)
            gained = not set(named) <= set(guard.grant.groups) or self._farms.has_bucket_change_for(guard.last, now)
            if lost or (gained and self._has_recent_confirmation(guard, now)):
                grant = self._build_grant_or_probe(guard, guard.last, now)
                if grant is not None:
                    pushes.append(grant)
        return pushes

    def next_grantable_at(self, now: float, assignments: Assignments, node: str = "") -> float | None:
        """Return when, on the leader's clock, a withheld group or bucket may become grantable by time alone.

        Consider only ``node``, or all nodes if it is empty. Return None if only an event can make anything grantable.
        """
        if self._proof is None:
            return None
        self._index_assignments(assignments)
        earliest = _NEVER
        for guard in [self._guards[node]] if node else self._guards.values():
            if guard.last is None or not self._is_reachable(guard, now):
                continue
            for group, assignment in self._groups_by_node.get(guard.last.node, ()):
                if (grantable_at := self._grantable_at(guard, guard.last, group, assignment, now)) > now:
                    earliest = min(earliest, grantable_at)
            if self._farms:
                earliest = min(earliest, self._farms.next_grantable_at(guard.last, now))
        return None if earliest == _NEVER else earliest

    # ------------------------------------------------------------------ Queries
    def facts(self, now: float) -> Mapping[str, NodeFacts]:
        """Return each node's last contact, lease and reported state. They are meaningful only on the leader."""
        since = self._proof.silent_since if self._proof else now
        opened = self._farms.open_buckets(now) if self._farms and self._proof is not None else {}
        return {
            name: g.facts(now, since, opened.get(name, {}), confirming=self._has_recent_confirmation(g, now))
            for name, g in self._guards.items()
        }

    def watchdog_timeouts(self) -> dict[str, float]:
        """Return the timeout in seconds of each node's armed watchdog, as its guard last reported it."""
        return {name: g.last.health.watchdog_timeout if g.last else 0.0 for name, g in self._guards.items()}

    def pop_guard_state_changed(self) -> bool:
        """Return whether the leader's view of the nodes' guards has changed materially since the last call.

        A new or returning guard counts as a change, and so does a change in a guard's groups or health.
        """
        changed, self._facts_changed = self._facts_changed, False
        return changed

    def pop_nodes_with_freed_buckets(self) -> set[str]:
        """Return the nodes that may get more buckets of a farm because other nodes closed them since the last call."""
        return self._farms.pop_nodes_with_freed_buckets()

    # ------------------------------------------------------------------ Leadership and guard liveness
    def _update_leadership(self, proof: LeadershipProof | None) -> bool:
        """Start or end a term according to ``proof``, and return whether this store is the leader."""
        if proof is None:
            if self._proof is not None:
                self.step_down()
            return False
        if self._proof is None or self._proof.term != proof.term:
            self.start_term(proof)
        self._proof = proof
        return True

    def _has_recent_confirmation(self, guard: GuardRecord, now: float) -> bool:
        return guard.confirmed_at is not None and now - guard.confirmed_at <= self.liveness_timing.leader_fallback

    def _is_reachable(self, guard: GuardRecord, now: float) -> bool:
        return guard.last_seen is not None and now - guard.last_seen < self.liveness_timing.ttl

    # ------------------------------------------------------------------ Building grants
    def _build_grant_or_probe(self, guard: GuardRecord, keepalive: KeepAlive, now: float) -> Grant | None:
        """Return a lease grant for every group that the node may run now, or a probe, which renews no lease.

        A guard that is not confirming grants gets a probe.

        The grant is recorded before it is sent.
        """
        if not self._has_recent_confirmation(guard, now):
            return self._issue_grant(keepalive, [], self._groups_possibly_held_by(keepalive.node), now)
        named, withheld = self._granted_and_withheld_groups(guard, keepalive, now)
        if disputed := self._takeovers_left_to_tiebreaker(guard, keepalive, now):  # The grant must fit a datagram.
            settled = {*withheld, *self._adopted_overrides(keepalive, {group for group, *_ in named}, now)}
            withheld += [takeover for takeover in disputed if takeover not in settled]
        grant = self._issue_grant(keepalive, named, withheld, now, probe=False)
        if grant is None and self.rules.needs_fresh_reports:  # The peer is silent. Show that a leader exists.
            return self._issue_grant(keepalive, [], self._groups_possibly_held_by(keepalive.node), now)
        return grant

    def _issue_grant(
        self,
        keepalive: KeepAlive,
        named: list[tuple[str, int, int]],
        withheld: list[GroupEpoch],
        now: float,
        probe: bool = True,
    ) -> Grant | None:
        """Build and record a lease grant, or a probe, which is an answer that renews no lease.

        Return None if the proof of leadership behind it is already a full TTL old.
        """
        proof = self._proof
        assert proof is not None
        age = max(0.0, now - self._proof_time(keepalive, probe=probe))
        if age >= self.timing.ttl:
            return None
        continued = self._adopted_overrides(keepalive, {group for group, *_ in named}, now) + self._carried_over_epochs(
            keepalive, named
        )
        new_epochs = [(group, epoch) for group, epoch, _ in named if epoch > self.highest_epochs.get(group, -1)]
        self.handovers.extend((group, keepalive.node, epoch, now) for group, epoch in new_epochs)
        for group, epoch in [*((group, epoch) for group, epoch, _ in named), *continued]:
            self._record_grant(group, keepalive.node, keepalive.boot, epoch, proof.t_q)
        self._latest_expiry = max(self._latest_expiry, proof.t_q + add_clock_drift_margin(self.timing.ttl))
        expires_at = proof.t_q + add_clock_drift_margin(self.timing.ttl)
        share_seq, shares = (
            self._farms.grant(keepalive, now, expires_at) if keepalive.instances and not probe else (0, ())
        )
        guard = self._guards[keepalive.node]
        grant = Grant(
            self.cluster, self.leader, proof.term, keepalive.node, keepalive.seq, keepalive.nonce, proof.applied, age,
            self.timing.ttl, tuple(named), tuple(withheld), probe,
            aligned_period(self.timing, now - proof.t_q, guard.slot), self.timing.fence_budget, tuple(continued),
            share_seq, shares, not probe and self._is_peer_excused(keepalive.node),
            self.undisputed_seconds(keepalive.node, now) if keepalive.frozen else None,
            () if keepalive.override_age is None else self.replaceable.get(keepalive.node, ()),
            () if keepalive.override_age is None else self.replaceable_after_crash.get(keepalive.node, ()),
        )  # fmt: skip
        guard.record_grant(grant, keepalive.boot, proof.t_q, now)
        return grant

    def _proof_time(self, keepalive: KeepAlive, *, probe: bool) -> float:
        """Return the time on the leader's clock at which it last knew that it may grant a lease to this guard.

        The basis is the acknowledgement of the majority and, if the policy requires them, fresh reports from the other
        guards.
        """
        assert self._proof is not None
        if probe or not self.rules.needs_fresh_reports:
            return self._proof.t_q
        report_times = [
            guard.report_sent_after - max(0.0, self.timing.ttl - self._report_lifetime_of(guard))
            for node, guard in self._guards.items()
            if node != keepalive.node
            and node not in self.rules.third_members
            and not (guard.last is not None and self._is_fenced(node, guard.last.boot))
            and not self._is_excused(node)
        ]
        return min([self._proof.t_q, *report_times])

    def _is_peer_excused(self, node: str) -> bool:
        return any(
            self._is_excused(other) for other in self._fenced if other != node and other not in self.rules.third_members
        )

    def _report_lifetime_of(self, guard: GuardRecord) -> float:
        """Return the seconds after its last report for which this guard is certain not to take a group over."""
        return guard.confirmed_ttl if self.rules.policy == GATEWAY else self.report_lifetime

    def _record_grant(self, group: str, node: str, boot: str, epoch: int, t_q: float) -> None:
        expires_at = t_q + add_clock_drift_margin(max(self.timing.ttl, self._post_lease_seconds(group, node)))
        self._merge_grant_record(group, node, boot, GrantRecord(epoch, expires_at))
        self.highest_epochs[group] = max(epoch, self.highest_epochs.get(group, -1))

    def _index_assignments(self, assignments: Assignments) -> None:
        """Index a new version of the assignments by node."""
        if assignments is self._assignments:
            return
        is_fence_new = assignments.fenced != self._fenced
        self._assignments, self._fenced = assignments, assignments.fenced
        if is_fence_new:  # The confirmation is withdrawn when the node returns, but the fenced boot stays ended.
            for records in self._grant_records.values():
                for node, boot in [key for key in records if self._is_fenced(*key)]:
                    del records[node, boot]
        self._farms.set_assignments(assignments)
        self._groups_by_node = {}
        for group, assignment in assignments.groups.items():
            for node in {assignment.node, assignment.previous_node} - {""}:
                self._groups_by_node.setdefault(node, []).append((group, assignment))

    def _groups_possibly_held_by(self, node: str) -> list[GroupEpoch]:
        """Return the groups that the node may still hold by an earlier grant. A probe does not revoke these."""
        return [
            (group, a.epoch if a.node == node else a.previous_epoch)
            for group, a in self._groups_by_node.get(node, ())
            if a.node == node or not a.revoked
        ]

    def _granted_and_withheld_groups(
        self, guard: GuardRecord, keepalive: KeepAlive, now: float
    ) -> tuple[list[tuple[str, int, int]], list[GroupEpoch]]:
        """Return the groups to grant to this node now, and those that are assigned to it but cannot be granted yet."""
        named: list[tuple[str, int, int]] = []
        withheld: list[GroupEpoch] = []
        for group, assignment in self._groups_by_node.get(keepalive.node, ()):
            epoch = assignment.epoch if assignment.node == keepalive.node else assignment.previous_epoch
            if self._grantable_at(guard, keepalive, group, assignment, now) <= now:
                named.append((group, epoch, assignment.version))
            elif assignment.node == keepalive.node:
                withheld.append((group, epoch))
        return named, withheld

    def _grantable_at(
        self, guard: GuardRecord, keepalive: KeepAlive, group: str, assignment: GroupAssignment, now: float
    ) -> float:
        """Return from when the node may get the group, or infinity if only an event can allow that."""
        return find_earliest_time(self.conditions, Request(self, guard, keepalive, group, assignment, now))

    def _adopted_overrides(self, keepalive: KeepAlive, named: Set[str], now: float) -> list[GroupEpoch]:
        """Return the sender's quorum overrides that this leader adopts, as no other node runs or is starting the
        group.
        """
        return [
            (group, epoch)
            for group, epoch, _ in keepalive.overrides
            if group not in named
            and (a := self._assignments.groups.get(group)) is not None
            and keepalive.node in a.candidates
            and self._guards[keepalive.node].released_epoch(keepalive.boot, group) < epoch
            and self.grant_expiry_on_other_nodes(keepalive.node, group, now, granted_only=True) <= now
            and not any(
                group in guard.held
                or (group in guard.overrides and (other == a.node or other < keepalive.node != a.node))
                for other, guard in self._guards.items()
                if other != keepalive.node and self._is_reachable(guard, now)
            )
        ]

    def _takeovers_left_to_tiebreaker(self, guard: GuardRecord, keepalive: KeepAlive, now: float) -> list[GroupEpoch]:
        """Return the sender's takeovers that a grant must not end, although its peer still has an older epoch.

        The peer may have been paused, and then learns of the takeover from the tiebreaker, or its right expires. If it
        still holds the group after that time, it has a right of its own. Withholding a takeover extends nothing.
        """
        if not self.rules.needs_fresh_reports:
            return []
        wait = add_clock_drift_margin(self._report_lifetime_of(guard) + self.ttl_max)
        return [
            (group, epoch)
            for group, epoch, self_renewing in keepalive.overrides
            if self_renewing  # An operator's override stops renewing itself at the first answer.
            and (a := self._assignments.groups.get(group)) is not None
            and keepalive.node in a.candidates
            and any(
                dict(peer.last.retained or ()).get(group, epoch) < epoch
                and group not in peer.overrides
                and (group not in peer.held or now < guard.overrides_since[group] + wait)
                for peer in self._guards.values()
                if peer is not guard and peer.last is not None
            )
        ]

    def _carried_over_epochs(self, keepalive: KeepAlive, named: list[tuple[str, int, int]]) -> list[GroupEpoch]:
        """Return the groups that the sender still holds at the earlier epoch from which their new epoch continues."""
        held = dict(keepalive.held)
        carried = {group: self._assignments.groups[group].carried for group, *_ in named}
        return [(group, epoch) for group, epoch in carried.items() if epoch and held.get(group) == epoch]
