"""What a leader knows about the nodes that may still hold a group.

This module does no I/O; the caller passes the time. :mod:`hasys.lease.grant_conditions` decides from this knowledge.

``t_q`` is the send time of the heartbeat round that proves a grant. After ``silent_since``, the voters of this leader
answered no earlier leader. Both are in :class:`~hasys.lease.leader_view_of_guards.LeadershipProof`.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from hasys.config.policy_mode import Mode
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.frozen_groups import OBJECTION_TTLS
from hasys.lease.grant_rules import GrantRules
from hasys.lease.group_hold_rules import LOCK_LIFETIME_TTLS
from hasys.lease.guard_record import GuardRecord
from hasys.lease.leader_view_of_guards import LeadershipProof
from hasys.lease.policy_change import PolicyRecord
from hasys.lease.wire import KeepAlive
from hasys.model.timing import Timing, add_clock_drift_margin

_NEVER = float("inf")
_MAX_UNDISPUTED_SECONDS = 1e6
"""The value of ``Grant.undisputed`` if there is no other guard."""


@dataclass(frozen=True, slots=True)
class GrantRecord:
    """A record that a grant of this leader named a group for one boot of one node."""

    epoch: int
    expires_at: float
    """The time on the leader's clock by which the grant has also expired on the guard's clock."""
    granted: bool = True
    """False if this leader did not grant the group and only tracks a quorum override that it did not adopt."""


class PossibleHolders:
    """Tracks the nodes that may hold each group, from this leader's grants, earlier grants and guard reports."""

    def __init__(self, members: Sequence[str], timing: Timing, ttl_max: float, policy: str, seed_ttl: float) -> None:
        self.rules = GrantRules.derive(PolicyRecord(Mode(policy)), frozenset())
        self.timing, self.ttl_max, self.seed_ttl = timing, max(ttl_max, timing.ttl), seed_ttl
        self.report_lifetime = LOCK_LIFETIME_TTLS * seed_ttl or timing.ttl
        """The seconds for which a fresh report lets a node act. The peer waits this long, even if the TTL changes."""
        self.liveness_timing = timing.relaxed_for_max_ttl(self.ttl_max)
        """The timing by which a guard is judged to be unreachable."""
        self._guards = {name: GuardRecord(place) for place, name in enumerate(members)}
        self._all_nodes = frozenset(self._guards)
        """All node names. The set is shared because a new leader returns it for every group."""
        self._claimants: dict[str, GuardRecord] = {}
        """The guards whose last report had a quorum override or a lingering group.

        It is usually empty, so checking a group does not have to visit any guard.
        """
        self._proof: LeadershipProof | None = None
        self._grant_records: dict[str, dict[tuple[str, str], GrantRecord]] = {}
        self._assignments = Assignments({})
        self._fenced: Mapping[str, str] = {}
        self.highest_epochs: dict[str, int] = {}
        """The highest epoch of each group that this leader has granted or seen reported as held."""
        self._term_started_at = -_NEVER

    @property
    def is_only_voter(self) -> bool:
        return self._proof is not None and self._proof.is_only_voter

    def add_member(self, name: str) -> None:
        """Add a node that may request grants from now on.

        A node that leaves the cluster is never removed, because its last grant must still expire.
        """
        self._guards.setdefault(name, GuardRecord(len(self._guards)))
        self._all_nodes |= {name}

    def possible_holders(self, group: str, now: float) -> frozenset[str]:
        """Return the nodes that may still hold the group by a grant of this leader or of an earlier one.

        Until the grants of earlier leaders have expired, that is every node except one that has completed the group's
        stop. After that, it still includes the recorded former holders on which resources may linger.
        """
        if self._proof is None:
            return self._all_nodes
        if self.rules.frees_on_expiry:
            return self._possible_lease_holders(group, now)
        holders = frozenset(node for node in self._guards if not self._is_group_absent_on(node, group))
        if self.rules.is_last_node_mode:  # The programs and mounts of the absent node may have outlived its lease.
            return holders | (self.rules.third_members & self._possible_lease_holders(group, now))
        return holders

    def _possible_lease_holders(self, group: str, now: float) -> frozenset[str]:
        if now >= self._earlier_expiry(0.0):
            return self._known_holders(group, now)
        stopped_on = self._node_that_completed_stop(group)
        if stopped_on and stopped_on not in self._known_holders(group, now):
            return self._all_nodes - {stopped_on}
        return self._all_nodes

    def _node_that_completed_stop(self, group: str) -> str:
        """Return the only recorded holder of an unassigned group if it has released the group, or else "".

        No leader has assigned a later epoch to that node, so no earlier grant lets it run the group again.
        """
        assignment = self._assignments.groups.get(group)
        if assignment is None or assignment.node or assignment.earlier:
            return ""
        node = assignment.previous_node
        return node if self.is_released_or_fenced(node, group, assignment) else ""

    def _known_holders(self, group: str, now: float) -> frozenset[str]:
        """Return the nodes that may hold the group according to this leader's grants, the reports and the records."""
        records = self._grant_records.get(group, {})
        overriding = {
            node for node, guard in self._claimants.items() if self._has_unbounded_override(node, guard, group)
        }
        overrunning = {
            node for node, seconds in self._former_holders(group) if seconds and now < self._earlier_expiry(seconds)
        }
        granted = {
            node
            for (node, boot), record in records.items()
            if not self._has_grant_ended(node, boot, group, record, now)
        }
        lingering = {node for node in self._claimants if now < self._withheld_by_report_until(node, group)}
        return frozenset(overriding | overrunning | granted | lingering)

    def _update_claimants(self, node: str, guard: GuardRecord) -> None:
        if guard.overrides or guard.lingering:
            self._claimants[node] = guard
        else:
            self._claimants.pop(node, None)

    def _track_overrides(self, guard: GuardRecord, keepalive: KeepAlive, now: float) -> None:
        """Record the expiry of each quorum override that has stopped renewing itself.

        An override renews itself until the first answer from a leader arrives. That moment is unknown, but it precedes
        the keep-alive that reports it. The last renewal has therefore expired one TTL after that keep-alive was
        received.
        """
        for group, epoch, self_renewing in keepalive.overrides:
            if not self_renewing and guard.bounded_overrides.get(group) != (keepalive.boot, epoch):
                guard.bounded_overrides[group] = keepalive.boot, epoch
                duration = max(self.ttl_max, self.seed_ttl, self._post_lease_seconds(group, keepalive.node))
                self._merge_grant_record(
                    group,
                    keepalive.node,
                    keepalive.boot,
                    GrantRecord(epoch, now + add_clock_drift_margin(duration), granted=False),
                )

    def _merge_grant_record(self, group: str, node: str, boot: str, new: GrantRecord) -> None:
        records = self._grant_records.setdefault(group, {})
        old = records.get((node, boot), new)
        epoch, expires_at = max(new.epoch, old.epoch), max(new.expires_at, old.expires_at)
        records[node, boot] = GrantRecord(epoch, expires_at, granted=new.granted or old.granted)

    def is_overridden_elsewhere(self, node: str, group: str) -> bool:
        """Return whether another node may hold the group by a quorum override that renews itself."""
        return any(
            self._has_unbounded_override(other, g, group) for other, g in self._claimants.items() if other != node
        )

    def is_confirmed_off(self, node: str) -> bool:
        return node in self._fenced

    def _post_lease_seconds(self, group: str, node: str) -> float:
        """Return the seconds for which the group's resources may stay active on this node after its last grant.

        They count from ``t_q``, when the leader sent the heartbeats that proved its leadership for that grant.
        """
        return self._assignments.groups[group].post_lease_seconds_on(node) if group in self._assignments.groups else 0.0

    def _has_unbounded_override(self, node: str, guard: GuardRecord, group: str) -> bool:
        """Return whether the node may hold the group by a quorum override that no leader's grant limits."""
        return guard.overrides.get(group, (0, False))[1] and not self._is_fenced(node, guard.reported_boot)

    def _fenced_boots(self, node: str) -> list[str]:
        """Return the boots of the node's guard that an operator or a fence agent confirmed to have ended.

        These are the recorded boot and all boots before it, because a restarted guard may become unreachable before
        this leader has accepted a report from it.
        """
        if node not in self._fenced:
            return []
        last, boots = self._fenced[node], list(self._guards[node].seqs) if node in self._guards else []
        return boots[: boots.index(last) + 1] if last in boots else [last]

    def _is_fenced(self, node: str, boot: str) -> bool:
        return boot in self._fenced_boots(node)

    def is_group_absent_elsewhere(self, node: str, group: str) -> bool:
        return all(self._is_group_absent_on(other, group) for other in self._guards if other != node)

    def have_others_reported_since(self, node: str, since: float) -> bool:
        """Return whether the other guard of the pair has sent a report after that time, or is confirmed to be off."""
        return all(
            guard.report_sent_after >= since or other in self._fenced or other in self.rules.third_members
            for other, guard in self._guards.items()
            if other != node
        )

    def _is_cleared_by_log(self, node: str, group: str) -> bool:
        """Return whether the node cannot have a token, because the log names it as no present or former holder."""
        assignment, guard = self._assignments.groups.get(group), self._guards[node]
        retained = dict(guard.last.retained or ()) if guard.last is not None else {}
        if assignment is None or group in guard.overrides or group in guard.held or group in retained:
            return False
        return node != assignment.node and node not in dict(assignment.previous_holders)

    def _is_group_absent_on(self, node: str, group: str) -> bool:
        """Return whether the node is known to have nothing of the group.

        Either its guard reported that, and nothing that this leader has sent since can change it, or an operator
        confirmed that the machine is powered off.
        """
        guard = self._guards[node]
        if node in self.rules.third_members:
            return True  # It has no token, and the rules for leases cover it for as long as it is a member.
        if self.rules.is_last_node_mode and self._is_cleared_by_log(node, group):
            return True
        if node in self._fenced and (guard.last is None or self._is_fenced(node, guard.last.boot)):
            return not self._has_unbounded_override(node, guard, group)
        if guard.last is None or group in guard.overrides or group in guard.held:
            return False
        if guard.last.retained is None or any(group == retained for retained, _ in guard.last.retained):
            return False
        if self.rules.has_third_voter and guard.report_sent_after < self._earlier_expiry(0.0):
            return False  # A deposed leader may have given the node a token since that report.
        records = self._grant_records.get(group, {})
        return all(
            self._has_grant_ended(other, boot, group, record, 0.0)
            for (other, boot), record in records.items()
            if other == node
        )

    # ------------------------------------------------------------------ Grant expiry
    def _earlier_expiry(self, overrun: float) -> float:
        """Return the time at which all grants of all earlier leaders have expired."""
        assert self._proof is not None
        return self._proof.silent_since + add_clock_drift_margin(max(self.ttl_max, overrun))

    def earlier_expiry_on_other_nodes(self, node: str, group: str, assignment: GroupAssignment) -> float:
        """Return when all grants of earlier leaders have expired, and whatever of the group outlives them has ended."""
        overruns = (seconds for other, seconds in self._former_holders(group) if other != node)
        return self._earlier_expiry(max(overruns, default=assignment.overrun))

    def _former_holders(self, group: str) -> Iterator[tuple[str, float]]:
        """Yield each former holder of the group with the seconds that its resources may outlive an earlier grant.

        The value is 0 after a release in this term, and for a machine that is powered off. The boot of such a machine
        need not be known, because a restart gets a new boot ID.
        """
        assignment = self._assignments.groups.get(group)
        for node, epoch in assignment.previous_holders if assignment is not None else ():
            per_boot = self._guards[node].released_epochs.values() if node in self._guards else ()
            is_clear = node in self._fenced or any(
                released_epochs.get(group, -1) >= epoch for released_epochs in per_boot
            )
            if is_clear:
                yield node, 0.0
            elif node in self._assignments.groups[group].unbounded and self._may_be_active_on(node, group):
                yield node, _NEVER
            else:
                yield node, self._post_lease_seconds(group, node)

    def _may_be_active_on(self, node: str, group: str) -> bool:
        """Return False only if the node's last report in this term and the answer to it both lack the group."""
        guard = self._guards.get(node)
        if guard is None or guard.last is None or guard.grant is None:
            return True
        is_granted = any(group == named for named, *_ in guard.grant.groups)
        return is_granted or group in guard.held or group in guard.overrides or group in guard.lingering

    def grant_expiry_on_other_nodes(self, node: str, group: str, now: float, *, granted_only: bool = False) -> float:
        """Return when this leader's last grant of the group to another node expires, or -inf if none is left.

        Quorum overrides that this leader only tracks count as well, unless ``granted_only`` is set.
        """
        expiry = -_NEVER
        records = self._grant_records.get(group, {})
        for (other, boot), record in list(records.items()):
            if self._has_grant_ended(other, boot, group, record, now):
                del records[other, boot]
            elif other != node and (record.granted or not granted_only):
                expiry = max(expiry, record.expires_at)
        return expiry

    def _has_grant_ended(self, node: str, boot: str, group: str, record: GrantRecord, now: float) -> bool:
        """Return whether the guard can no longer act on this grant. Only a release by the same boot counts."""
        guard = self._guards[node]
        frees_on_expiry = self.rules.frees_on_expiry or not record.granted
        frees_on_expiry |= node in self.rules.third_members
        ended = now >= record.expires_at if frees_on_expiry else boot in guard.retired
        return ended or guard.released_epoch(boot, group) >= record.epoch or self._is_fenced(node, boot)

    def lingering_end_on_other_nodes(self, node: str, group: str) -> float:
        """Return until when the reports of other guards withhold the group from this node, or -inf if none does."""
        ends = (self._withheld_by_report_until(other, group) for other in self._claimants if other != node)
        return max(ends, default=-_NEVER)

    def _withheld_by_report_until(self, node: str, group: str) -> float:
        """Return until when no other node may get the group because this guard reported it as still active.

        Return -inf if the report did not mention the group.
        """
        guard = self._guards[node]
        if group not in guard.lingering or self._is_fenced(node, guard.reported_boot):
            return -_NEVER
        overrun = self._post_lease_seconds(group, node)
        reachable_until = guard.reported_at + self.liveness_timing.suspicion_timeout
        if not overrun and not guard.lingering[group]:
            return reachable_until
        return max(reachable_until, guard.reported_at + add_clock_drift_margin(max(self.ttl_max, overrun)))

    def is_released_or_fenced(self, node: str, group: str, assignment: GroupAssignment) -> bool:
        """Return whether the previous holder confirmed the release or an operator confirmed that it is powered off."""
        guard = self._guards.get(node)
        if guard is None or guard.last is None:
            return False
        boot = guard.last.boot
        return guard.released_epoch(boot, group) >= assignment.previous_epoch or self._is_fenced(node, boot)

    def undisputed_seconds(self, node: str, now: float) -> float | None:
        """Return :attr:`Grant.undisputed` for this node, or None while the report of another guard is awaited.

        With a majority, a guard that stays silent is ignored, as it is for a start: whoever starts a quorum override
        confirms that no majority forms out of that node's reach.
        """
        seconds = _MAX_UNDISPUTED_SECONDS
        for other, guard in self._guards.items():
            if other == node or other in self.rules.third_members:
                continue
            if guard.last is not None and guard.last_seen is not None:
                reported = (guard.last.override_age or 0.0) / add_clock_drift_margin(1.0)
                seconds = min(seconds, reported + now - guard.last_seen)
            elif self._is_excused(other):  # The confirmation says nothing about the time before it.
                seconds = min(seconds, now - self._term_started_at)
            elif not self.rules.frees_on_expiry:
                return 0.0
            elif now < self._term_started_at + OBJECTION_TTLS * self.timing.ttl:
                return None
        return seconds

    def _is_excused(self, node: str) -> bool:
        """Return whether a confirmation that the node is off replaces its reports.

        See docs/development/architecture/recovery.md.
        """
        return self.is_only_voter and self.rules.needs_fresh_reports and node in self._fenced
