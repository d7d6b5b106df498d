"""The leader's side of grants: which groups a node may act for, and until when. Pure; the caller passes the time.

Why it is safe: docs/architecture, "Why two nodes never hold a group", and docs/decisions/0002. tests/sim/grants drives
this very code.

The times in the rules: ``t_q`` is when the heartbeat round was sent that proves a grant; after ``silent_since`` the
voters of this leader answered no earlier one (both: :class:`~hasys.lease.facts.LeadershipProof`); ``over(ttl)`` is how long
this clock must count until a TTL is over on every other.

The rules for naming (group, epoch) E in a grant to a node. :meth:`Grantor._verdict` looks first at what only news can
change, then at what time changes:

1.  The applied state assigns the group to the node at E; or the node is the previous holder at E, not revoked, and
    the keep-alive being answered says that it holds E (it may stop in order).
2.  Nobody else can hold the group by a grant of THIS leader: each other grant that named it has ended, counted
    ``over(ttl)`` from its ``t_q``, or the guard that got it confirmed the release. While the previous holder is not
    revoked only its release counts, not the end of its grant.
3.  Nobody else can hold it by a grant of an EARLIER leader: they are over at ``silent_since + over(ttl_max)``; or the
    node itself reports (group, E) held. Releases prove nothing about what earlier leaders granted to others. What may
    outlive its grant (a program, a mount) is counted on each node that had the group by the record, until it is out.
4.  No other node holds the group by an operator's oath (docs/decisions/0005) that renews itself. What this store heard
    of oaths before it led counts too: an oath is renewed only after it was told to every store.
5.  No other node that is heard says that something of the group still runs or is mounted there: a living guard is
    believed, and time does not count. One that fell silent after it said so is waited for as long as what it named may
    outlive its last word, whatever the boot of its guard and whichever leader it spoke to.

A report of (group, E) held, from the node that E belongs to, also settles rule 2: the leader that first named E made
sure that every lower epoch was over. A keep-alive counts for any of this only when it confirms a grant of this leader's
own term, which proves that it was sent after the election; any other may be old, and is answered by a probe.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.facts import LeadershipProof, NodeFacts, has_relevant_change
from hasys.lease.farms import FarmGrantor
from hasys.lease.holders import GrantRecord, GuardRecord, PossibleHolders
from hasys.lease.rhythm import aligned_period
from hasys.lease.rights import MAJORITY, FreedBy, policy_wire_name
from hasys.lease.wire import DatagramRefused, Grant, GroupEpoch, KeepAlive
from hasys.model.timing import Timing, with_drift

MAX_HANDOVERS = 4_096
"""Hand-overs kept for the history until somebody reads them."""
_NEVER = float("inf")


@dataclass(frozen=True, slots=True)
class GrantVerdict:
    """Whether a group may be named now; if not, when that may change without any news (inf: only by news)."""

    grantable: bool
    retry_at: float = 0.0


GRANTABLE = GrantVerdict(True)
WAIT_FOR_EVENT = GrantVerdict(False, _NEVER)


class Grantor(PossibleHolders):
    """Makes the grants of one store. ``members`` are the nodes that run guards; ``seed_ttl``: by which guards
    that never heard a leader renew an oath."""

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
        self.cluster, self.leader, self.policy = cluster, leader, policy
        super().__init__(members, timing, ttl_max, policy, seed_ttl)
        self._highest_epochs: dict[str, int] = {}
        """Group -> highest epoch that this leader named, or saw held."""
        self._latest_expiry = self._old_ttl_expiry = -_NEVER
        self._groups_by_node: dict[str, list[tuple[str, GroupAssignment]]] = {}
        self._facts_changed = False
        self._farms = FarmGrantor(
            lambda: self._earlier_expiry(0.0), self._fenced_boots, frees_on_expiry=self.freed_by is FreedBy.EXPIRY
        )
        self.handovers: deque[tuple[str, str, int, float]] = deque(maxlen=MAX_HANDOVERS)
        """Group, node, epoch and when (leader's clock) this leader first let the node have the group, for the history;
        whoever reads them takes them out."""

    # ------------------------------------------------------------------ leadership and timings
    def start_term(self, proof: LeadershipProof) -> None:
        """Begin to grant in a new term, knowing nothing of earlier grants but ``silent_since``."""
        self._proof = proof
        self._grant_records.clear()
        self._highest_epochs.clear()
        self._farms.reset()
        self._latest_expiry = self._old_ttl_expiry = -_NEVER
        for guard in self._guards.values():
            guard.reset_term()
        self._facts_changed = True

    def step_down(self) -> None:
        """Stop granting. What was granted runs out by itself; the next leader waits for it."""
        self._proof = None
        for guard in self._guards.values():
            guard.reset_term()

    def set_timing(self, timing: Timing, ttl_max: float) -> None:
        """Use other timings; ``ttl_max`` is the larger TTL for as long as grants of either may run."""
        if timing.ttl != self.timing.ttl:
            self._old_ttl_expiry = max(self._old_ttl_expiry, self._latest_expiry)
        self.timing, self.ttl_max = timing, max(ttl_max, timing.ttl)
        self.liveness_timing = timing.relaxed_for(self.ttl_max)

    def is_timing_settled(self, now: float) -> bool:
        """No grant made with another TTL than the present one can still run, of this leader or an earlier one: the
        second write after a change of timings may lower ``ttl_max``."""
        return self._proof is not None and now >= max(self._earlier_expiry(0.0), self._old_ttl_expiry)

    # ------------------------------------------------------------------ keep-alives in, grants out
    def on_keepalive(
        self, keepalive: KeepAlive, now: float, proof: LeadershipProof | None, assignments: Assignments
    ) -> Grant | None:
        """Note a verified keep-alive and answer it; None without authority.

        Raises :class:`DatagramRefused` for an unknown node (``unknown-node``) and for one that is not newer than all
        before it of its boot (``replayed``): copies and late ones change nothing.
        """
        guard = self._guards.get(keepalive.node)
        if guard is None:
            raise DatagramRefused("unknown-node")
        if (keepalive.retained is not None, keepalive.policy) != (
            self.policy != MAJORITY,
            policy_wire_name(self.policy),
        ):
            raise DatagramRefused("other-policy", keepalive.node)  # both must follow the same rules
        is_leader = self._update_leadership(proof)
        guard.accept(keepalive, now)
        self._update_claimants(keepalive.node, guard)
        if not is_leader:
            return None
        self._index_assignments(assignments)
        assert proof is not None
        self._track_overrides(guard, keepalive, now)
        if keepalive.confirmed is None or keepalive.confirmed[0] != proof.term:
            return self._issue_grant(keepalive, [], self._assigned_to(keepalive.node), now)
        self._facts_changed |= guard.last_seen is None or now - guard.last_seen > self.liveness_timing.suspicion_timeout
        self._facts_changed |= has_relevant_change(guard.last, keepalive)
        guard.record_confirmed(keepalive, now)
        if self._farms or keepalive.instances:
            self._facts_changed |= self._farms.on_keepalive(keepalive, self._guards)
        for group, epoch in keepalive.held:
            self._highest_epochs[group] = max(epoch, self._highest_epochs.get(group, -1))
        return self._answer(guard, keepalive, now)

    def due_grants(
        self, now: float, proof: LeadershipProof | None, assignments: Assignments, nodes: Collection[str] | None = None
    ) -> list[Grant]:
        """Grants to push: for guards whose last grant would now name other groups, or revoke some. ``nodes``: only
        those of these."""
        if not self._update_leadership(proof):
            return []
        self._index_assignments(assignments)
        pushes = []
        for guard in [g for name, g in self._guards.items() if nodes is None or name in nodes]:
            if guard.last is None or guard.grant is None or not self._is_reachable(guard, now):
                continue
            named, withheld = self._classify_groups(guard, guard.last, now)
            own = {group for group, *_ in named} | {group for group, _ in withheld}
            continued = {group for group, _ in self._adopted_overrides(guard.last, own, now)}
            lost = any(group not in own for group, *_ in guard.grant.groups)
            lost = lost or any(group not in own | continued for group, _ in guard.grant.continued)
            gained = not set(named) <= set(guard.grant.groups) or self._farms.is_due(guard.last, now)
            if lost or (gained and self._is_confirming(guard, now)):
                grant = self._answer(guard, guard.last, now)
                if grant is not None:
                    pushes.append(grant)
        return pushes

    def next_due(self, now: float, assignments: Assignments, node: str = "") -> float | None:
        """When something withheld (from this node; empty: from any) may be named without any news, on the leader's
        clock; None: not before news."""
        if self._proof is None:
            return None
        self._index_assignments(assignments)
        earliest = _NEVER
        for guard in [self._guards[node]] if node else self._guards.values():
            if guard.last is None or not self._is_reachable(guard, now):
                continue
            for group, assignment in self._groups_by_node.get(guard.last.node, ()):
                verdict = self._verdict(guard, guard.last, group, assignment, now)
                if not verdict.grantable:
                    earliest = min(earliest, verdict.retry_at)
            if self._farms:
                earliest = min(earliest, self._farms.next_due(guard.last, now))
        return None if earliest == _NEVER else earliest

    # ------------------------------------------------------------------ what others may know
    def facts(self, now: float) -> Mapping[str, NodeFacts]:
        """Per node; meaningful on a leader."""
        since = self._proof.silent_since if self._proof else now
        opened = self._farms.open_buckets(now) if self._farms and self._proof is not None else {}
        return {
            name: g.facts(now, since, opened.get(name, {}), confirming=self._is_confirming(g, now))
            for name, g in self._guards.items()
        }

    def watchdog_timeouts(self) -> dict[str, float]:
        """Seconds of each node's armed one, as its guard said last."""
        return {name: g.last.health.watchdog_timeout if g.last else 0.0 for name, g in self._guards.items()}

    def take_facts_changed(self) -> bool:
        """Did facts change materially since the last call: a new or returned guard, its holdings, its health?"""
        changed, self._facts_changed = self._facts_changed, False
        return changed

    def take_freed(self) -> set[str]:
        """Nodes that may get more clients of a farm, for others gave them up since the last call."""
        return self._farms.take_freed()

    # ------------------------------------------------------------------ inside: what guards say
    def _update_leadership(self, proof: LeadershipProof | None) -> bool:
        if proof is None:
            if self._proof is not None:
                self.step_down()
            return False
        if self._proof is None or self._proof.term != proof.term:
            self.start_term(proof)
        self._proof = proof
        return True

    def _is_confirming(self, guard: GuardRecord, now: float) -> bool:
        return guard.confirmed_at is not None and now - guard.confirmed_at <= self.liveness_timing.leader_fallback

    def _is_reachable(self, guard: GuardRecord, now: float) -> bool:
        return guard.last_seen is not None and now - guard.last_seen < self.liveness_timing.ttl

    # ------------------------------------------------------------------ inside: grants
    def _answer(self, guard: GuardRecord, keepalive: KeepAlive, now: float) -> Grant | None:
        """A grant with all that may be named, or a probe for a guard that hears nothing; noted before it leaves."""
        if not self._is_confirming(guard, now):
            return self._issue_grant(keepalive, [], self._assigned_to(keepalive.node), now)
        named, withheld = self._classify_groups(guard, keepalive, now)
        grant = self._issue_grant(keepalive, named, withheld, now, probe=False)
        if grant is None and self.freed_by is FreedBy.FRESH_REPORT:  # the other guard is silent, but a leader is there
            return self._issue_grant(keepalive, [], self._assigned_to(keepalive.node), now)
        return grant

    def _issue_grant(
        self,
        keepalive: KeepAlive,
        named: list[tuple[str, int, int]],
        withheld: list[GroupEpoch],
        now: float,
        probe: bool = True,
    ) -> Grant | None:
        proof = self._proof
        assert proof is not None
        age = max(0.0, now - self._proof_time(keepalive, probe=probe))
        if age >= self.timing.ttl:
            return None
        continued = self._adopted_overrides(keepalive, {group for group, *_ in named}, now) + self._carried_epochs(
            keepalive, named
        )
        new_epochs = [(group, epoch) for group, epoch, _ in named if epoch > self._highest_epochs.get(group, -1)]
        self.handovers.extend((group, keepalive.node, epoch, now) for group, epoch in new_epochs)
        for group, epoch in [*((group, epoch) for group, epoch, _ in named), *continued]:
            self._record_grant(group, keepalive.node, keepalive.boot, epoch, proof.t_q)
        self._latest_expiry = max(self._latest_expiry, proof.t_q + with_drift(self.timing.ttl))
        expires_at = proof.t_q + with_drift(self.timing.ttl)
        share_seq, shares = (
            self._farms.grant(keepalive, now, expires_at) if keepalive.instances and not probe else (0, ())
        )
        guard = self._guards[keepalive.node]
        grant = Grant(
            self.cluster, self.leader, proof.term, keepalive.node, keepalive.seq, keepalive.nonce, proof.applied, age,
            self.timing.ttl, tuple(named), tuple(withheld), probe,
            aligned_period(self.timing, now - proof.t_q, guard.slot), self.timing.fence_budget, tuple(continued),
            share_seq, shares,
        )  # fmt: skip
        guard.record_grant(grant, keepalive.boot, proof.t_q, now)
        return grant

    def _proof_time(self, keepalive: KeepAlive, *, probe: bool) -> float:
        """When what a grant to this guard rests on was true (leader's clock): the majority's answer, and where they
        count the fresh words of the other guards."""
        assert self._proof is not None
        if probe or self.freed_by is not FreedBy.FRESH_REPORT:
            return self._proof.t_q
        excess = max(0.0, self.timing.ttl - self.report_lifetime)
        report_times = [
            guard.report_sent_after - excess
            for node, guard in self._guards.items()
            if node != keepalive.node and not (guard.last is not None and self._is_fenced(node, guard.last.boot))
        ]
        return min([self._proof.t_q, *report_times])

    def _record_grant(self, group: str, node: str, boot: str, epoch: int, t_q: float) -> None:
        expires_at = t_q + with_drift(max(self.timing.ttl, self._overrun(group, node)))
        self._merge_record(group, node, boot, GrantRecord(epoch, expires_at))
        self._highest_epochs[group] = max(epoch, self._highest_epochs.get(group, -1))

    def _index_assignments(self, assignments: Assignments) -> None:
        """Index a new version of the assignments by node."""
        if assignments is self._assignments:
            return
        self._assignments, self._fenced = assignments, assignments.fenced
        self._farms.set_assignments(assignments)
        self._groups_by_node = {}
        for group, assignment in assignments.groups.items():
            for node in {assignment.node, assignment.previous_node} - {""}:
                self._groups_by_node.setdefault(node, []).append((group, assignment))

    def _assigned_to(self, node: str) -> list[GroupEpoch]:
        """All that a probe leaves alone: whatever this node may still hold by an earlier grant."""
        return [
            (group, a.epoch if a.node == node else a.previous_epoch)
            for group, a in self._groups_by_node.get(node, ())
            if a.node == node or not a.revoked
        ]

    def _classify_groups(
        self, guard: GuardRecord, keepalive: KeepAlive, now: float
    ) -> tuple[list[tuple[str, int, int]], list[GroupEpoch]]:
        """The groups to name for this node, and those that are its own but withheld."""
        named: list[tuple[str, int, int]] = []
        withheld: list[GroupEpoch] = []
        for group, assignment in self._groups_by_node.get(keepalive.node, ()):
            epoch = assignment.epoch if assignment.node == keepalive.node else assignment.previous_epoch
            if self._verdict(guard, keepalive, group, assignment, now).grantable:
                named.append((group, epoch, assignment.version))
            elif assignment.node == keepalive.node:
                withheld.append((group, epoch))
        return named, withheld

    def _adopted_overrides(self, keepalive: KeepAlive, named: Set[str], now: float) -> list[GroupEpoch]:
        """Oaths of the sender that this leader takes over: nobody else runs the group, or is about to."""
        return [
            (group, epoch)
            for group, epoch, _ in keepalive.overrides
            if group not in named
            and (a := self._assignments.groups.get(group)) is not None
            and keepalive.node in a.candidates
            and self._guards[keepalive.node].min_epoch(keepalive.boot, group) < epoch
            and self._others_expiry(keepalive.node, group, now, granted_only=True) <= now
            and not any(
                group in guard.held
                or (group in guard.overrides and (other == a.node or other < keepalive.node != a.node))
                for other, guard in self._guards.items()
                if other != keepalive.node and self._is_reachable(guard, now)
            )
        ]

    def _carried_epochs(self, keepalive: KeepAlive, named: list[tuple[str, int, int]]) -> list[GroupEpoch]:
        """What the sender still holds at the earlier epoch that its new one goes on from."""
        held = dict(keepalive.held)
        carried = {group: self._assignments.groups[group].carried for group, *_ in named}
        return [(group, epoch) for group, epoch in carried.items() if epoch and held.get(group) == epoch]

    def _verdict(
        self, guard: GuardRecord, keepalive: KeepAlive, group: str, assignment: GroupAssignment, now: float
    ) -> GrantVerdict:
        """The rules of the module's text, for a group that names this node as holder or previous holder."""
        node = keepalive.node
        epoch = assignment.epoch if assignment.node == node else assignment.previous_epoch
        if max(guard.min_epoch(keepalive.boot, group), guard.overrides.get(group, (-1, False))[0]) >= epoch:
            return WAIT_FOR_EVENT
        reports_held = guard.held.get(group, -1) == epoch
        if assignment.node != node:
            superseded = assignment.revoked or not reports_held or self._highest_epochs.get(group, -1) > epoch
            free = not superseded and self._others_expiry(node, group, now) <= now
            return GRANTABLE if free and self._may_continue(node, group) else WAIT_FOR_EVENT
        if reports_held:
            return GRANTABLE if self._may_continue(node, group) else WAIT_FOR_EVENT
        if self.freed_by is not FreedBy.EXPIRY:
            return GRANTABLE if self._is_absent_elsewhere(node, group) else WAIT_FOR_EVENT
        if any(self._has_unbounded_override(other, g, group) for other, g in self._claimants.items() if other != node):
            return WAIT_FOR_EVENT
        if (
            assignment.previous_node not in ("", node)
            and not assignment.revoked
            and not self._is_released(assignment.previous_node, group, assignment)
        ):
            return WAIT_FOR_EVENT
        overrun = max(
            (seconds for other, seconds in self._former_holders(group) if other != node), default=assignment.overrun
        )
        lingering_until = max(
            (self._lingering_until(other, group) for other in self._claimants if other != node), default=-_NEVER
        )
        grantable_at = max(self._others_expiry(node, group, now), self._earlier_expiry(overrun), lingering_until)
        return GRANTABLE if now >= grantable_at else GrantVerdict(False, grantable_at)

    def _may_continue(self, node: str, group: str) -> bool:
        """Whether what is held there is named again."""
        return self.freed_by is not FreedBy.FRESH_REPORT or self._is_absent_elsewhere(node, group)
