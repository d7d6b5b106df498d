"""The leader's side of the lease protocol: which groups a node may act for, and until when.

This module does no I/O; the caller passes the time. The safety argument is in docs/development/architecture ("Why two
nodes never hold a group") and in docs/development/decisions/0002. The simulation in tests/sim/grants runs this same
code.

The rules use three times. ``t_q`` is the send time of the heartbeat round that proves a grant. After ``silent_since``,
the voters of this leader answered no earlier leader (both are in
:class:`~hasys.lease.leader_view_of_guards.LeadershipProof`). ``over(ttl)`` is how long the local clock must run until a
TTL has elapsed on every other clock.

A grant to a node names a group at epoch E only if all of the following rules hold.
:meth:`Grantor._evaluate_grant_rules` first checks the conditions that only an event can change, and then those that
change with time.

1.  The applied state assigns the group to the node at E. Alternatively, the node is the previous holder at E, is not
   revoked, and reports E as held in the keep-alive being answered, which lets it stop gracefully.
2.  No other node can hold the group by a grant of *this* leader. Every other grant that named the group has either
   expired, counted ``over(ttl)`` from its ``t_q``, or been released by the guard that received it. While the previous
   holder is not revoked, only its release counts and the expiry of its grant does not.
3.  No other node can hold the group by a grant of an *earlier* leader. Either those grants have expired, at
   ``silent_since + over(ttl_max)``, or the node itself reports the group as held at E. A release proves nothing about
   what earlier leaders granted to other nodes. Resources that can outlive a grant, such as programs and mounts, are
   waited for on every recorded former holder until that node is known to be clear of them.
4.  No other node holds the group by a self-renewing quorum override (docs/development/decisions/0005). Overrides that
this store learned of before it became the leader count too, because a guard renews an override only after it has
reported the override to every store.
5.  No other reachable node reports that something of the group is still running or mounted there. The leader believes a
   live guard regardless of the time. If a guard becomes unreachable after such a report, the leader waits for as long
   as the resources may outlive that report, whichever boot of the guard sent it and whichever leader received it.

If the node to which E belongs reports the group as held at E, rule 2 is satisfied as well, because the leader that
first named E ensured that every lower epoch had ended. A keep-alive counts for these rules only if it confirms a grant
of this leader's own term, which proves that it was sent after the election. Any other keep-alive may be old and is
answered with a probe.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field

from hasys.config import GATEWAY, SAFE, TAKEOVER_POLICIES
from hasys.config.policy_mode import Mode
from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.farm_grants import FarmGrantor
from hasys.lease.frozen_groups import OBJECTION_TTLS
from hasys.lease.group_hold_rules import (
    LOCK_LIFETIME_TTLS,
    MAJORITY,
    RULES_BY_POLICY,
    HoldBasis,
    ReassignmentCondition,
    mode_on_wire,
)
from hasys.lease.heartbeat_alignment import aligned_period
from hasys.lease.leader_view_of_guards import (
    LeadershipProof,
    NodeFacts,
    draining_instances,
    find_adopted_overrides,
    has_relevant_change,
    ready_instances,
)
from hasys.lease.policy_change import PolicyRecord
from hasys.lease.wire import UNKNOWN_HEALTH, DatagramRefused, Grant, GroupEpoch, KeepAlive
from hasys.model.timing import Timing, add_clock_drift_margin

MAX_HANDOVERS = 4_096
"""The maximum number of unread handovers that are retained for the history."""
_NEVER = float("inf")
_MAX_UNDISPUTED_SECONDS = 1e6
"""The value of ``Grant.undisputed`` if there is no other guard."""
_MAX_BOOTS = 8
"""The number of boots per node whose sequence numbers are remembered."""
_MAX_SENT_GRANTS = 64
"""The number of grants per guard whose send time is remembered."""


@dataclass(frozen=True, slots=True)
class GrantVerdict:
    """Whether the leader may now give a node the lease for a group.

    If not, ``retry_at`` is the time at which that may change without an event, or infinity if only an event can change
    it.
    """

    grantable: bool
    retry_at: float = 0.0


GRANTABLE = GrantVerdict(True)
WAIT_FOR_EVENT = GrantVerdict(False, _NEVER)


@dataclass(slots=True)
class GuardRecord:
    """What one node's guard has reported to this store, whether or not the store is the leader."""

    slot: int
    """The index of the guard among all guards, for :mod:`hasys.lease.heartbeat_alignment`."""
    seqs: OrderedDict[str, int] = field(default_factory=OrderedDict)
    """The newest sequence number of each boot in any term, used to reject duplicated and delayed keep-alives."""
    released_epochs: dict[str, dict[str, int]] = field(default_factory=dict)
    """The released epochs that were reported in this term, by boot and then by group."""
    retired: set[str] = field(default_factory=set)
    """The boots that a newer boot replaced in this term."""
    last: KeepAlive | None = None
    """The newest keep-alive that confirms a grant of this term."""
    last_seen: float | None = None
    held: Mapping[str, int] = field(default_factory=dict)
    confirmed_at: float | None = None
    networks_changed_at: float | None = None
    """When the guard's report about its networks last changed."""
    overrides: Mapping[str, tuple[int, bool]] = field(default_factory=dict)
    """The epoch of each group's quorum override and whether it renews itself, as last reported in any term."""
    lingering: Mapping[str, bool] = field(default_factory=dict)
    """The groups last reported as possibly still running or mounted, each with whether it is being given up."""
    cannot_self_fence: bool = False
    reported_at: float = -_NEVER
    """When any keep-alive from the guard last arrived."""
    reported_boot: str = ""
    bounded_overrides: dict[str, tuple[str, int]] = field(default_factory=dict)
    """The boot and epoch of each quorum override that was reported in this term as no longer self-renewing."""
    grant: Grant | None = None
    """The last grant issued to the guard in this term."""
    granted_t_q: float = 0.0
    sent: OrderedDict[tuple[str, int], tuple[float, float]] = field(default_factory=OrderedDict)
    """Maps a keep-alive's boot and sequence number to the time (leader's clock) of the first grant that echoed it, and
    to the shortest TTL among those grants.
    """
    report_sent_after: float = -_NEVER
    """A time on the leader's clock after which the guard's newest report in this term is known to have been sent."""
    confirmed_ttl: float = 0.0
    """The TTL of the grant that this report confirms."""

    def released_epoch(self, boot: str, group: str) -> int:
        return self.released_epochs.get(boot, {}).get(group, -1)

    def discard_previous_term_reports(self) -> None:
        """Discard the reports of the previous term, because they may be out of date."""
        self.released_epochs.clear()
        self.retired.clear()
        self.last, self.held, self.grant = None, {}, None
        self.bounded_overrides.clear()
        self.sent.clear()
        self.report_sent_after = -_NEVER

    def record_keepalive(self, keepalive: KeepAlive, now: float) -> None:
        """Record the parts of a keep-alive that apply regardless of which store is the leader.

        Raise :class:`DatagramRefused` if the keep-alive is not newer than all earlier ones.
        """
        boot = keepalive.boot
        if keepalive.seq <= self.seqs.get(boot, -1) or boot in self.retired:
            raise DatagramRefused("replayed")
        self.seqs[boot] = keepalive.seq
        self.seqs.move_to_end(boot)
        self.overrides = {group: (epoch, self_renewing) for group, epoch, self_renewing in keepalive.overrides}
        self.lingering = {group: ending for group, _, ending in keepalive.lingering}
        self.cannot_self_fence = keepalive.cannot_self_fence
        self.reported_at, self.reported_boot = now, boot
        while len(self.seqs) > _MAX_BOOTS:
            self.seqs.popitem(last=False)

    def record_confirming_keepalive(self, keepalive: KeepAlive, now: float) -> None:
        """Record the parts of a keep-alive that apply only to the leader whose grant it confirms."""
        boot, last = keepalive.boot, self.last
        if last is not None and last.boot != boot:
            self.retired.add(last.boot)
        if last is None or last.boot != boot or last.released != keepalive.released:
            released_epochs = self.released_epochs.setdefault(boot, {})
            for group, epoch in keepalive.released:
                released_epochs[group] = max(epoch, released_epochs.get(group, -1))
        if last is None or last.held != keepalive.held:
            self.held = dict(keepalive.held)
        if last is None or last.health.networks != keepalive.health.networks:
            self.networks_changed_at = now
        self.last, self.last_seen = keepalive, now
        if keepalive.confirmed_age is not None:
            self.confirmed_at = now - keepalive.confirmed_age
        if keepalive.confirmed is not None:
            self.report_sent_after, self.confirmed_ttl = self.sent.get((boot, keepalive.confirmed[1]), (-_NEVER, 0.0))

    def record_grant(self, grant: Grant, boot: str, t_q: float, now: float) -> None:
        """Record a grant to this guard. Several grants may answer the same keep-alive."""
        self.grant, self.granted_t_q = grant, t_q
        first_sent_at, ttl = self.sent.get((boot, grant.seq), (now, grant.ttl))
        self.sent[boot, grant.seq] = first_sent_at, min(ttl, grant.ttl)
        while len(self.sent) > _MAX_SENT_GRANTS:
            self.sent.popitem(last=False)

    def facts(self, now: float, since: float, opened: Mapping[str, int], *, confirming: bool) -> NodeFacts:
        """Return the facts about this guard for placement and status.

        ``since`` is the last time at which an earlier leader may have received a keep-alive from it. ``opened`` holds
        the buckets that each farm instance may have open on the node.
        """
        grant, last = self.grant, self.last
        remaining = self.granted_t_q + grant.ttl - now if grant and not grant.probe else 0.0
        return NodeFacts(
            since_contact=max(0.0, now - max(since, self.last_seen if self.last_seen is not None else since)),
            last_seen=self.last_seen,
            boot=last.boot if last else self.reported_boot if self.overrides else "",
            last_seen_boot=self.reported_boot,
            confirmed_at=self.confirmed_at,
            confirming=last is not None and confirming,
            lease_valid=remaining > 0,
            lease_epoch=grant.epoch if grant else 0,
            remaining=max(0.0, remaining),
            held=self.held,
            released=dict(self.released_epochs.get(last.boot, {})) if last else {},
            adopted_overrides=find_adopted_overrides(grant, self.overrides) if grant else {},
            unbounded_overrides={
                group: epoch for group, (epoch, self_renewing) in self.overrides.items() if self_renewing
            },
            lingering=frozenset(self.lingering),
            cannot_self_fence=self.cannot_self_fence,
            serving=ready_instances(last),
            draining=draining_instances(last),
            open_buckets=opened,
            health=last.health if last else UNKNOWN_HEALTH,
            networks_changed_at=self.networks_changed_at,
        )


@dataclass(frozen=True, slots=True)
class GrantRecord:
    """A record that a grant of this leader named a group for one boot of one node."""

    epoch: int
    expires_at: float
    """The time on the leader's clock by which the grant has also expired on the guard's clock."""
    granted: bool = True
    """False if this leader did not grant the group and only tracks a quorum override that it did not adopt."""


def _mode_of(keepalive: KeepAlive) -> tuple[bool, str]:
    return keepalive.retained is not None, keepalive.policy


class PossibleHolders:
    """Tracks the nodes that may hold each group, from this leader's grants, earlier grants and guard reports.

    This class implements rules 2 to 5. The table in :mod:`hasys.lease.group_hold_rules` says whether the expiry of a
    grant frees a group or only a report from the other guard does.
    """

    def __init__(self, members: Sequence[str], timing: Timing, ttl_max: float, policy: str, seed_ttl: float) -> None:
        self.freed_by = RULES_BY_POLICY[policy][HoldBasis.GRANT].freed_by
        """The condition under which a group may be given to another node."""
        self._third_members: frozenset[str] = frozenset()
        """The guards besides the two nodes of a two-node cluster. They are joining or have left, and get no group."""
        self._has_third_voter = False
        """Whether the nodes may have ownership tokens although a leader can be elected without one of them."""
        self._is_last_node_mode = False
        """Whether that is so because a voter is absent (docs/development/decisions/0076)."""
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
        if self.freed_by is ReassignmentCondition.EXPIRY:
            return self._possible_lease_holders(group, now)
        holders = frozenset(node for node in self._guards if not self._is_group_absent_on(node, group))
        if self._is_last_node_mode:  # The programs and mounts of the absent node may have outlived its lease.
            return holders | (self._third_members & self._possible_lease_holders(group, now))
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
        return node if self._is_released_or_fenced(node, group, assignment) else ""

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

    def _is_group_absent_elsewhere(self, node: str, group: str) -> bool:
        return all(self._is_group_absent_on(other, group) for other in self._guards if other != node)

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
        if node in self._third_members:
            return True  # It has no token, and the rules for leases cover it for as long as it is a member.
        if self._is_last_node_mode and self._is_cleared_by_log(node, group):
            return True
        if node in self._fenced and (guard.last is None or self._is_fenced(node, guard.last.boot)):
            return not self._has_unbounded_override(node, guard, group)
        if guard.last is None or group in guard.overrides or group in guard.held:
            return False
        if guard.last.retained is None or any(group == retained for retained, _ in guard.last.retained):
            return False
        if self._has_third_voter and guard.report_sent_after < self._earlier_expiry(0.0):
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
            yield node, 0.0 if is_clear else self._post_lease_seconds(group, node)

    def _grant_expiry_on_other_nodes(self, node: str, group: str, now: float, *, granted_only: bool = False) -> float:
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
        frees_on_expiry = self.freed_by is ReassignmentCondition.EXPIRY or not record.granted
        frees_on_expiry |= node in self._third_members
        ended = now >= record.expires_at if frees_on_expiry else boot in guard.retired
        return ended or guard.released_epoch(boot, group) >= record.epoch or self._is_fenced(node, boot)

    def _withheld_by_report_until(self, node: str, group: str) -> float:
        """Return until when no other node may get the group because this guard reported it as still active.

        This is rule 5 of the module docstring.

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

    def _is_released_or_fenced(self, node: str, group: str, assignment: GroupAssignment) -> bool:
        """Return whether the previous holder confirmed the release or an operator confirmed that it is powered off."""
        guard = self._guards.get(node)
        if guard is None or guard.last is None:
            return False
        boot = guard.last.boot
        return guard.released_epoch(boot, group) >= assignment.previous_epoch or self._is_fenced(node, boot)


class Grantor(PossibleHolders):
    """Issues the grants of one store.

    ``members`` are the nodes that run a guard. ``seed_ttl`` is the TTL with which a guard that has never reached a
    leader renews a quorum override.
    """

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
        self._accepted_modes = {mode_on_wire(Mode(policy))}
        self._answers_outdated_guards = False
        self.is_store_ready: Callable[[str], bool] = lambda node: True
        """Returns whether the node's store has caught up, so that it can vote."""
        super().__init__(members, timing, ttl_max, policy, seed_ttl)
        self._highest_epochs: dict[str, int] = {}
        """The highest epoch of each group that this leader has granted or seen reported as held."""
        self._latest_expiry = self._old_ttl_expiry = -_NEVER
        self._term_started_at = -_NEVER
        self._groups_by_node: dict[str, list[tuple[str, GroupAssignment]]] = {}
        self._facts_changed = False
        self._farms = FarmGrantor(
            lambda: self._earlier_expiry(0.0),
            self._fenced_boots,
            frees_on_expiry=self.freed_by is ReassignmentCondition.EXPIRY,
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
        self._highest_epochs.clear()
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

    def set_modes(self, modes: Sequence[Mode], pair: Collection[str]) -> None:
        """Follow the first mode from now on, and serve guards in any of the modes (docs/development/decisions/0049).

        ``pair`` names the two nodes. It matters only if the first mode may have ownership tokens.
        """
        mode, self.policy = modes[0], modes[0].policy
        self.report_lifetime = LOCK_LIFETIME_TTLS * (mode.ttl or self.seed_ttl) or self.report_lifetime
        if self.freed_by is ReassignmentCondition.EXPIRY and self._proof is not None:
            for group in self._grant_records:  # Discard expired grants, because no guard will report their release.
                self._grant_expiry_on_other_nodes("", group, self._proof.t_q)
        rules = RULES_BY_POLICY[mode.policy or (SAFE if mode.may_have_tokens else MAJORITY)]
        self.freed_by = rules[HoldBasis.GRANT].freed_by
        self._accepted_modes = {mode_on_wire(accepted) for accepted in modes}
        self._has_third_voter = mode.may_have_tokens and mode.allows_third_voter
        self._third_members = self._all_nodes - set(pair) if mode.may_have_tokens else frozenset()
        self._farms.set_rules(frees_on_expiry=not mode.may_have_tokens, excluded=self._third_members)

    def follow(self, record: PolicyRecord, pair: Collection[str]) -> None:
        """Follow the modes of the record as in :meth:`set_modes`, and the rules of the last-node mode."""
        self.set_modes(record.modes, pair)
        self._is_last_node_mode = bool(record.absent) and self._has_third_voter
        self._answers_outdated_guards = bool(record.step)

    def _is_mode_outdated(self, keepalive: KeepAlive) -> bool:
        """Return whether the guard still follows a step that the cluster has left without its confirmation."""
        if not self._answers_outdated_guards or keepalive.retained is None:
            return False
        if keepalive.node in self._third_members:
            return self._has_third_voter
        has_majority = self._has_third_voter or self.freed_by is ReassignmentCondition.EXPIRY
        return has_majority and _mode_of(keepalive) not in self._accepted_modes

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
        is_third, is_outdated = keepalive.node in self._third_members, self._is_mode_outdated(keepalive)
        follows_mode = self._has_third_voter if is_third else _mode_of(keepalive) in self._accepted_modes
        is_off = keepalive.node in assignments.fenced
        if proof is not None and is_off and self._must_dismiss(keepalive, proof, follows_mode=follows_mode):
            return Grant(
                self.cluster, self.leader, proof.term, keepalive.node, keepalive.seq, keepalive.nonce, proof.applied,
                0.0, self.timing.ttl, probe=True, is_peer_off=True,
            )  # fmt: skip
        if not is_outdated and not follows_mode:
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
            nodes = [name for name in self._guards if name not in self._third_members]
            self._facts_changed |= self._farms.on_keepalive(keepalive, nodes)
        for group, epoch in keepalive.held:
            self._highest_epochs[group] = max(epoch, self._highest_epochs.get(group, -1))
        return self._build_grant_or_probe(guard, keepalive, now)

    def _must_dismiss(self, keepalive: KeepAlive, proof: LeadershipProof, *, follows_mode: bool) -> bool:
        """Return whether a returning node stays confirmed to be off for now (docs/development/decisions/0077).

        If it failed again before its store could vote, the only voter would need another confirmation.
        """
        if self._is_mode_outdated(keepalive):
            return keepalive.policy in TAKEOVER_POLICIES  # An empty grant would arm the policy that the cluster left.
        if not proof.is_only_voter or self._has_third_voter or self.freed_by is ReassignmentCondition.EXPIRY:
            return False
        may_be_active = keepalive.confirmed or keepalive.held or keepalive.overrides or keepalive.lingering
        return not follows_mode or not (may_be_active or self.is_store_ready(keepalive.node))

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
                verdict = self._evaluate_grant_rules(guard, guard.last, group, assignment, now)
                if not verdict.grantable:
                    earliest = min(earliest, verdict.retry_at)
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
        grant = self._issue_grant(keepalive, named, withheld, now, probe=False)
        if (
            grant is None and self.freed_by is ReassignmentCondition.FRESH_REPORT
        ):  # peer unreachable: still show that a leader exists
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
        new_epochs = [(group, epoch) for group, epoch, _ in named if epoch > self._highest_epochs.get(group, -1)]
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
            self._undisputed_seconds(keepalive.node, now) if keepalive.frozen else None,
            () if keepalive.override_age is None else self.replaceable.get(keepalive.node, ()),
            () if keepalive.override_age is None else self.replaceable_after_crash.get(keepalive.node, ()),
        )  # fmt: skip
        guard.record_grant(grant, keepalive.boot, proof.t_q, now)
        return grant

    def _undisputed_seconds(self, node: str, now: float) -> float | None:
        """Return :attr:`Grant.undisputed` for this node, or None while the report of another guard is awaited.

        With a majority, a guard that stays silent is ignored, as it is for a start: whoever starts a quorum override
        confirms that no majority forms out of that node's reach.
        """
        seconds = _MAX_UNDISPUTED_SECONDS
        for other, guard in self._guards.items():
            if other == node or other in self._third_members:
                continue
            if guard.last is not None and guard.last_seen is not None:
                reported = (guard.last.override_age or 0.0) / add_clock_drift_margin(1.0)
                seconds = min(seconds, reported + now - guard.last_seen)
            elif self._is_excused(other):  # The confirmation says nothing about the time before it.
                seconds = min(seconds, now - self._term_started_at)
            elif self.freed_by is not ReassignmentCondition.EXPIRY:
                return 0.0
            elif now < self._term_started_at + OBJECTION_TTLS * self.timing.ttl:
                return None
        return seconds

    def _proof_time(self, keepalive: KeepAlive, *, probe: bool) -> float:
        """Return the time on the leader's clock at which it last knew that it may grant a lease to this guard.

        The basis is the acknowledgement of the majority and, if the policy requires them, fresh reports from the other
        guards.
        """
        assert self._proof is not None
        if probe or self.freed_by is not ReassignmentCondition.FRESH_REPORT:
            return self._proof.t_q
        report_times = [
            guard.report_sent_after - max(0.0, self.timing.ttl - self._report_lifetime_of(guard))
            for node, guard in self._guards.items()
            if node != keepalive.node
            and node not in self._third_members
            and not (guard.last is not None and self._is_fenced(node, guard.last.boot))
            and not self._is_excused(node)
        ]
        return min([self._proof.t_q, *report_times])

    def _is_excused(self, node: str) -> bool:
        """Return whether a confirmation that the node is off replaces its reports (docs/development/decisions/0077)."""
        is_alone = self._proof is not None and self._proof.is_only_voter
        return is_alone and self.freed_by is ReassignmentCondition.FRESH_REPORT and node in self._fenced

    def _is_peer_excused(self, node: str) -> bool:
        return any(
            self._is_excused(other) for other in self._fenced if other != node and other not in self._third_members
        )

    def _report_lifetime_of(self, guard: GuardRecord) -> float:
        """Return the seconds after its last report for which this guard is certain not to take a group over."""
        return guard.confirmed_ttl if self.policy == GATEWAY else self.report_lifetime

    def _record_grant(self, group: str, node: str, boot: str, epoch: int, t_q: float) -> None:
        expires_at = t_q + add_clock_drift_margin(max(self.timing.ttl, self._post_lease_seconds(group, node)))
        self._merge_grant_record(group, node, boot, GrantRecord(epoch, expires_at))
        self._highest_epochs[group] = max(epoch, self._highest_epochs.get(group, -1))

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
            if self._evaluate_grant_rules(guard, keepalive, group, assignment, now).grantable:
                named.append((group, epoch, assignment.version))
            elif assignment.node == keepalive.node:
                withheld.append((group, epoch))
        return named, withheld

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
            and self._grant_expiry_on_other_nodes(keepalive.node, group, now, granted_only=True) <= now
            and not any(
                group in guard.held
                or (group in guard.overrides and (other == a.node or other < keepalive.node != a.node))
                for other, guard in self._guards.items()
                if other != keepalive.node and self._is_reachable(guard, now)
            )
        ]

    def _carried_over_epochs(self, keepalive: KeepAlive, named: list[tuple[str, int, int]]) -> list[GroupEpoch]:
        """Return the groups that the sender still holds at the earlier epoch from which their new epoch continues."""
        held = dict(keepalive.held)
        carried = {group: self._assignments.groups[group].carried for group, *_ in named}
        return [(group, epoch) for group, epoch in carried.items() if epoch and held.get(group) == epoch]

    def _evaluate_grant_rules(
        self, guard: GuardRecord, keepalive: KeepAlive, group: str, assignment: GroupAssignment, now: float
    ) -> GrantVerdict:
        """Decide whether the group can safely be granted now to this node, its holder or previous holder.

        The rules are in the module docstring.
        """
        node = keepalive.node
        epoch = assignment.epoch if assignment.node == node else assignment.previous_epoch
        if max(guard.released_epoch(keepalive.boot, group), guard.overrides.get(group, (-1, False))[0]) >= epoch:
            return WAIT_FOR_EVENT
        if node in self._third_members:
            return WAIT_FOR_EVENT
        if self._is_last_node_mode and node in self._fenced:
            return WAIT_FOR_EVENT  # The leader may be about to stop waiting for this node.
        if group in keepalive.frozen and self._undisputed_seconds(node, now) is None:
            return WAIT_FOR_EVENT  # A grant would keep this leader from adopting another node's quorum override.
        reports_held = guard.held.get(group, -1) == epoch
        if assignment.node != node:
            superseded = assignment.revoked or not reports_held or self._highest_epochs.get(group, -1) > epoch
            free = not superseded and self._grant_expiry_on_other_nodes(node, group, now) <= now
            return GRANTABLE if free and self._can_renew_grant(node, group) else WAIT_FOR_EVENT
        if reports_held:
            return GRANTABLE if self._can_renew_grant(node, group) else WAIT_FOR_EVENT
        if self.freed_by is not ReassignmentCondition.EXPIRY:
            if not self._is_group_absent_elsewhere(node, group):
                return WAIT_FOR_EVENT
            assert self._proof is not None
            # Otherwise the rules for leases apply as well. They give a guard that was declared off time to be heard.
            if not (self._has_third_voter or self._proof.is_only_voter):
                return GRANTABLE
        if any(self._has_unbounded_override(other, g, group) for other, g in self._claimants.items() if other != node):
            return WAIT_FOR_EVENT
        if (
            assignment.previous_node not in ("", node)
            and not assignment.revoked
            and not self._is_released_or_fenced(assignment.previous_node, group, assignment)
        ):
            return WAIT_FOR_EVENT
        overrun = max(
            (seconds for other, seconds in self._former_holders(group) if other != node), default=assignment.overrun
        )
        lingering_until = max(
            (self._withheld_by_report_until(other, group) for other in self._claimants if other != node),
            default=-_NEVER,
        )
        grantable_at = max(
            self._grant_expiry_on_other_nodes(node, group, now), self._earlier_expiry(overrun), lingering_until
        )
        return GRANTABLE if now >= grantable_at else GrantVerdict(False, grantable_at)

    def _can_renew_grant(self, node: str, group: str) -> bool:
        """Return whether a group that the node already holds may be granted to it again."""
        return self.freed_by is not ReassignmentCondition.FRESH_REPORT or self._is_group_absent_elsewhere(node, group)
