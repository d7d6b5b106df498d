"""Determine which nodes may still hold a group, from this leader's grants, earlier grants and guard reports.

This module implements rules 2 to 5 of :mod:`hasys.lease.grantor` and does no I/O. The table in
:mod:`hasys.lease.rights` says whether the expiry of a grant frees a group or only a report from the other guard does.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.node_facts import (
    LeadershipProof,
    NodeFacts,
    draining_instances,
    find_adopted_overrides,
    ready_instances,
)
from hasys.lease.rights import LOCK_LIFETIME_TTLS, RULES_BY_POLICY, FreedBy, Right
from hasys.lease.wire import UNKNOWN_HEALTH, DatagramRefused, Grant, KeepAlive
from hasys.model.timing import Timing, with_drift

_NEVER = float("inf")
_MAX_BOOTS = 8
"""The number of boots per node whose sequence numbers are remembered."""
_MAX_SENT_GRANTS = 64
"""The number of grants per guard whose send time is remembered."""


@dataclass(slots=True)
class GuardRecord:
    """What one node's guard has reported to this store, whether or not the store is the leader."""

    slot: int
    """The index of the guard among all guards, for :mod:`hasys.lease.heartbeat_alignment`."""
    seqs: OrderedDict[str, int] = field(default_factory=OrderedDict)
    """The newest sequence number of each boot in any term, used to reject duplicated and delayed keep-alives."""
    min_epochs: dict[str, dict[str, int]] = field(default_factory=dict)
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
    sent: OrderedDict[tuple[str, int], float] = field(default_factory=OrderedDict)
    """Maps a keep-alive's boot and sequence number to the time (leader's clock) of the first grant that echoed it."""
    report_sent_after: float = -_NEVER
    """A time on the leader's clock after which the guard's newest report in this term is known to have been sent."""

    def min_epoch(self, boot: str, group: str) -> int:
        return self.min_epochs.get(boot, {}).get(group, -1)

    def reset_term(self) -> None:
        """Discard the reports of the previous term, because they may be out of date."""
        self.min_epochs.clear()
        self.retired.clear()
        self.last, self.held, self.grant = None, {}, None
        self.bounded_overrides.clear()
        self.sent.clear()
        self.report_sent_after = -_NEVER

    def accept(self, keepalive: KeepAlive, now: float) -> None:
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

    def record_confirmed(self, keepalive: KeepAlive, now: float) -> None:
        """Record the parts of a keep-alive that apply only to the leader whose grant it confirms."""
        boot, last = keepalive.boot, self.last
        if last is not None and last.boot != boot:
            self.retired.add(last.boot)
        if last is None or last.boot != boot or last.released != keepalive.released:
            min_epochs = self.min_epochs.setdefault(boot, {})
            for group, epoch in keepalive.released:
                min_epochs[group] = max(epoch, min_epochs.get(group, -1))
        if last is None or last.held != keepalive.held:
            self.held = dict(keepalive.held)
        if last is None or last.health.networks != keepalive.health.networks:
            self.networks_changed_at = now
        self.last, self.last_seen = keepalive, now
        if keepalive.confirmed_age is not None:
            self.confirmed_at = now - keepalive.confirmed_age
        if keepalive.confirmed is not None:
            self.report_sent_after = self.sent.get((boot, keepalive.confirmed[1]), -_NEVER)

    def record_grant(self, grant: Grant, boot: str, t_q: float, now: float) -> None:
        """Record a grant to this guard. Several grants may answer the same keep-alive."""
        self.grant, self.granted_t_q = grant, t_q
        self.sent.setdefault((boot, grant.seq), now)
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
            released=dict(self.min_epochs.get(last.boot, {})) if last else {},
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


class PossibleHolders:
    """Tracks the nodes that may hold each group, as one leader knows them."""

    def __init__(self, members: Sequence[str], timing: Timing, ttl_max: float, policy: str, seed_ttl: float) -> None:
        self.freed_by = RULES_BY_POLICY[policy][Right.GRANT].freed_by
        """The condition under which a group may be given to another node."""
        self.timing, self.ttl_max, self.seed_ttl = timing, max(ttl_max, timing.ttl), seed_ttl
        self.report_lifetime = LOCK_LIFETIME_TTLS * seed_ttl or timing.ttl
        """The seconds for which a fresh report lets a node act. The peer waits this long, even if the TTL changes."""
        self.liveness_timing = timing.relaxed_for(self.ttl_max)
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

        Until the grants of earlier leaders have expired, that is every node. After that, it still includes the recorded
        former holders on which resources may linger.
        """
        if self._proof is None:
            return self._all_nodes
        if self.freed_by is not FreedBy.EXPIRY:
            return frozenset(node for node in self._guards if not self._is_absent(node, group))
        if now < self._earlier_expiry(0.0):
            return self._all_nodes
        records = self._grant_records.get(group, {})
        overriding = {
            node for node, guard in self._claimants.items() if self._has_unbounded_override(node, guard, group)
        }
        overrunning = {node for node, seconds in self._former_holders(group) if now < self._earlier_expiry(seconds)}
        granted = {
            node for (node, boot), record in records.items() if not self._has_ended(node, boot, group, record, now)
        }
        lingering = {node for node in self._claimants if now < self._lingering_until(node, group)}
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
                duration = max(self.ttl_max, self.seed_ttl, self._overrun(group, keepalive.node))
                self._merge_record(
                    group, keepalive.node, keepalive.boot, GrantRecord(epoch, now + with_drift(duration), granted=False)
                )

    def _merge_record(self, group: str, node: str, boot: str, new: GrantRecord) -> None:
        records = self._grant_records.setdefault(group, {})
        old = records.get((node, boot), new)
        epoch, expires_at = max(new.epoch, old.epoch), max(new.expires_at, old.expires_at)
        records[node, boot] = GrantRecord(epoch, expires_at, granted=new.granted or old.granted)

    def _overrun(self, group: str, node: str) -> float:
        """Return the seconds from ``t_q`` during which the group's resources may outlive a grant on this node."""
        return self._assignments.groups[group].overrun_on(node) if group in self._assignments.groups else 0.0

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

    def _is_absent_elsewhere(self, node: str, group: str) -> bool:
        return all(self._is_absent(other, group) for other in self._guards if other != node)

    def _is_absent(self, node: str, group: str) -> bool:
        """Return whether the node is known to have nothing of the group.

        Either its guard reported that, and nothing that this leader has sent since can change it, or an operator
        confirmed that the machine is powered off.
        """
        guard = self._guards[node]
        if node in self._fenced and (guard.last is None or self._is_fenced(node, guard.last.boot)):
            return not self._has_unbounded_override(node, guard, group)
        if guard.last is None or group in guard.overrides or group in guard.held:
            return False
        if any(group == retained for retained, _ in guard.last.retained or ()):
            return False
        records = self._grant_records.get(group, {})
        return all(
            self._has_ended(other, boot, group, record, 0.0)
            for (other, boot), record in records.items()
            if other == node
        )

    # ------------------------------------------------------------------ Grant expiry
    def _earlier_expiry(self, overrun: float) -> float:
        """Return the time at which all grants of all earlier leaders have expired."""
        assert self._proof is not None
        return self._proof.silent_since + with_drift(max(self.ttl_max, overrun))

    def _former_holders(self, group: str) -> Iterator[tuple[str, float]]:
        """Yield each former holder of the group with the seconds that its resources may outlive an earlier grant.

        The value is 0 after a release in this term, and for a machine that is powered off. The boot of such a machine
        need not be known, because a restart gets a new boot ID.
        """
        assignment = self._assignments.groups.get(group)
        for node, epoch in assignment.previous_holders if assignment is not None else ():
            per_boot = self._guards[node].min_epochs.values() if node in self._guards else ()
            is_clear = node in self._fenced or any(min_epochs.get(group, -1) >= epoch for min_epochs in per_boot)
            yield node, 0.0 if is_clear else self._overrun(group, node)

    def _others_expiry(self, node: str, group: str, now: float, *, granted_only: bool = False) -> float:
        """Return when this leader's last grant of the group to another node expires, or -inf if none is left.

        Quorum overrides that this leader only tracks count as well, unless ``granted_only`` is set.
        """
        expiry = -_NEVER
        records = self._grant_records.get(group, {})
        for (other, boot), record in list(records.items()):
            if self._has_ended(other, boot, group, record, now):
                del records[other, boot]
            elif other != node and (record.granted or not granted_only):
                expiry = max(expiry, record.expires_at)
        return expiry

    def _has_ended(self, node: str, boot: str, group: str, record: GrantRecord, now: float) -> bool:
        """Return whether the guard can no longer act on this grant. Only a release by the same boot counts."""
        guard = self._guards[node]
        frees_on_expiry = self.freed_by is FreedBy.EXPIRY or not record.granted
        ended = now >= record.expires_at if frees_on_expiry else boot in guard.retired
        return ended or guard.min_epoch(boot, group) >= record.epoch or self._is_fenced(node, boot)

    def _lingering_until(self, node: str, group: str) -> float:
        """Return until when this guard's last report withholds the group from other nodes (rule 5).

        Return -inf if the report did not mention the group.
        """
        guard = self._guards[node]
        if group not in guard.lingering or self._is_fenced(node, guard.reported_boot):
            return -_NEVER
        overrun = self._overrun(group, node)
        reachable_until = guard.reported_at + self.liveness_timing.suspicion_timeout
        if not overrun and not guard.lingering[group]:
            return reachable_until
        return max(reachable_until, guard.reported_at + with_drift(max(self.ttl_max, overrun)))

    def _is_released(self, node: str, group: str, assignment: GroupAssignment) -> bool:
        """Return whether the previous holder confirmed the release or an operator confirmed that it is powered off."""
        guard = self._guards.get(node)
        if guard is None or guard.last is None:
            return False
        boot = guard.last.boot
        return guard.min_epoch(boot, group) >= assignment.previous_epoch or self._is_fenced(node, boot)
