"""Who may still hold a group: what this leader granted, what earlier ones did, what guards said. Pure.

Rules 2 to 5 of :mod:`hasys.lease.granting`. Whether time frees a group, or the other guard's own word alone, says the
table of :mod:`hasys.lease.rights`.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.facts import LeadershipProof, NodeFacts, draining_instances, find_adopted_overrides, ready_instances
from hasys.lease.rights import LOCK_LIFETIME_TTLS, RULES_BY_POLICY, FreedBy, Right
from hasys.lease.wire import UNKNOWN_HEALTH, DatagramRefused, Grant, KeepAlive
from hasys.model.timing import Timing, with_drift

_NEVER = float("inf")
_MAX_BOOTS = 8
"""Boots of one node whose sequence numbers are remembered."""
_MAX_SENT_GRANTS = 64
"""Grants per guard whose time of sending is remembered."""


@dataclass(slots=True)
class GuardRecord:
    """What a store was told by the guard of one node, whether it leads or not."""

    slot: int
    """Its number among the guards, for :mod:`hasys.lease.rhythm`."""
    seqs: OrderedDict[str, int] = field(default_factory=OrderedDict)
    """Boot -> newest sequence number, whatever the term: refuses copies and late ones."""
    min_epochs: dict[str, dict[str, int]] = field(default_factory=dict)
    """Boot -> group -> released epoch, said in this term."""
    retired: set[str] = field(default_factory=set)
    """Boots that another one replaced in this term."""
    last: KeepAlive | None = None
    """The newest that confirms a grant of this term."""
    last_seen: float | None = None
    held: Mapping[str, int] = field(default_factory=dict)
    confirmed_at: float | None = None
    networks_changed_at: float | None = None
    """When its word about its networks last changed."""
    overrides: Mapping[str, tuple[int, bool]] = field(default_factory=dict)
    """Group -> (epoch, whether it renews itself) of an operator's oath, as last said to this store, leading or not."""
    lingering: Mapping[str, bool] = field(default_factory=dict)
    """Groups of which something may still be there, as last said to this store -> whether they are being given up."""
    cannot_self_fence: bool = False
    reported_at: float = -_NEVER
    """When it last said anything."""
    reported_boot: str = ""
    bounded_overrides: dict[str, tuple[str, int]] = field(default_factory=dict)
    """Group -> (boot, epoch) of an oath that was heard in this term to renew itself no longer."""
    grant: Grant | None = None
    """The last one made for it in this term."""
    granted_t_q: float = 0.0
    sent: OrderedDict[tuple[str, int], float] = field(default_factory=OrderedDict)
    """(Boot, sequence number of a keep-alive) -> leader's clock when a grant that echoes it was made first."""
    report_sent_after: float = -_NEVER
    """Leader's clock: its newest word in this term was said after this."""

    def min_epoch(self, boot: str, group: str) -> int:
        return self.min_epochs.get(boot, {}).get(group, -1)

    def reset_term(self) -> None:
        """What was said to an earlier leader, or before this one, may be old."""
        self.min_epochs.clear()
        self.retired.clear()
        self.last, self.held, self.grant = None, {}, None
        self.bounded_overrides.clear()
        self.sent.clear()
        self.report_sent_after = -_NEVER

    def accept(self, keepalive: KeepAlive, now: float) -> None:
        """Note what counts whoever leads. Raises :class:`DatagramRefused` for one that is not newer than all before."""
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
        """Note what counts for the leader whose grant it confirms."""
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
        """A grant was made for it; it may be made again for the same keep-alive."""
        self.grant, self.granted_t_q = grant, t_q
        self.sent.setdefault((boot, grant.seq), now)
        while len(self.sent) > _MAX_SENT_GRANTS:
            self.sent.popitem(last=False)

    def facts(self, now: float, since: float, opened: Mapping[str, int], *, confirming: bool) -> NodeFacts:
        """For placement and status; ``since``: an earlier leader may have heard it until then; ``opened``: buckets that
        may be open there, by seat."""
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
    """A grant of this leader named a group for one boot of one node."""

    epoch: int
    expires_at: float
    """Leader's clock: after this the guard's own count has ended too."""
    granted: bool = True
    """By this leader; False: only counted, from an oath that it did not keep."""


class PossibleHolders:
    """As one leader knows them."""

    def __init__(self, members: Sequence[str], timing: Timing, ttl_max: float, policy: str, seed_ttl: float) -> None:
        self.freed_by = RULES_BY_POLICY[policy][Right.GRANT].freed_by
        """When a group may be given to another node."""
        self.timing, self.ttl_max, self.seed_ttl = timing, max(ttl_max, timing.ttl), seed_ttl
        self.report_lifetime = LOCK_LIFETIME_TTLS * seed_ttl or timing.ttl
        """Seconds for which a fresh word lets a node act, whatever the TTL becomes: the other waits for so long."""
        self.liveness_timing = timing.relaxed_for(self.ttl_max)
        """By which the silence of guards is judged."""
        self._guards = {name: GuardRecord(place) for place, name in enumerate(members)}
        self._all_nodes = frozenset(self._guards)
        """One set for all groups: a new leader gives it for each of them."""
        self._claimants: dict[str, GuardRecord] = {}
        """Those that named an oath or leftovers last: mostly none, so a look at a group asks nobody."""
        self._proof: LeadershipProof | None = None
        self._grant_records: dict[str, dict[tuple[str, str], GrantRecord]] = {}
        self._assignments = Assignments({})
        self._fenced: Mapping[str, str] = {}

    def add_member(self, name: str) -> None:
        """A node that may ask for grants from now on. One that leaves is never forgotten: its last grant must end."""
        self._guards.setdefault(name, GuardRecord(len(self._guards)))
        self._all_nodes |= {name}

    def possible_holders(self, group: str, now: float) -> frozenset[str]:
        """Nodes that may still hold the group by a grant of this leader or, until those are over, of earlier ones: all,
        then those on which something may linger by the record."""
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
        """An oath renewed itself until the first answer of a leader arrived. When that was nobody knows, but it was
        before the keep-alive that says so: what it renewed is over one TTL after that was heard."""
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
        """Seconds from ``t_q`` during which something of the group may outlive a grant on this node."""
        return self._assignments.groups[group].overrun_on(node) if group in self._assignments.groups else 0.0

    def _has_unbounded_override(self, node: str, guard: GuardRecord, group: str) -> bool:
        """Whether the node may hold the group by an oath that no grant of any leader limits."""
        return guard.overrides.get(group, (0, False))[1] and not self._is_fenced(node, guard.reported_boot)

    def _fenced_boots(self, node: str) -> list[str]:
        """Boots of its guard that ended with the machine, as an operator or a fence agent said: the recorded one, and
        those before it, for a guard that is started again may fall silent before this leader counts its word."""
        if node not in self._fenced:
            return []
        last, boots = self._fenced[node], list(self._guards[node].seqs) if node in self._guards else []
        return boots[: boots.index(last) + 1] if last in boots else [last]

    def _is_fenced(self, node: str, boot: str) -> bool:
        return boot in self._fenced_boots(node)

    def _is_absent_elsewhere(self, node: str, group: str) -> bool:
        return all(self._is_absent(other, group) for other in self._guards if other != node)

    def _is_absent(self, node: str, group: str) -> bool:
        """The guard of this node said that it has nothing of the group, and nothing that this leader sent it since
        can change that; or an operator swore that its machine is off."""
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

    # ------------------------------------------------------------------ inside: when grants are over
    def _earlier_expiry(self, overrun: float) -> float:
        """When every grant of every earlier leader has ended."""
        assert self._proof is not None
        return self._proof.silent_since + with_drift(max(self.ttl_max, overrun))

    def _former_holders(self, group: str) -> Iterator[tuple[str, float]]:
        """Who had the group before, and seconds that what it ran for an earlier leader may outlive its grant. 0 after a
        release in this term, or on a machine that is off: its boot need not be known, another start has another."""
        assignment = self._assignments.groups.get(group)
        for node, epoch in assignment.previous_holders if assignment is not None else ():
            per_boot = self._guards[node].min_epochs.values() if node in self._guards else ()
            is_clear = node in self._fenced or any(min_epochs.get(group, -1) >= epoch for min_epochs in per_boot)
            yield node, 0.0 if is_clear else self._overrun(group, node)

    def _others_expiry(self, node: str, group: str, now: float, *, granted_only: bool = False) -> float:
        """When the last grant of this leader that named the group for another node is over (-inf: none is left), or
        an oath that this leader only counts, unless ``granted_only``."""
        expiry = -_NEVER
        records = self._grant_records.get(group, {})
        for (other, boot), record in list(records.items()):
            if self._has_ended(other, boot, group, record, now):
                del records[other, boot]
            elif other != node and (record.granted or not granted_only):
                expiry = max(expiry, record.expires_at)
        return expiry

    def _has_ended(self, node: str, boot: str, group: str, record: GrantRecord, now: float) -> bool:
        """The guard that was granted this cannot act on it any more. A release counts from that very boot only."""
        guard = self._guards[node]
        frees_on_expiry = self.freed_by is FreedBy.EXPIRY or not record.granted
        ended = now >= record.expires_at if frees_on_expiry else boot in guard.retired
        return ended or guard.min_epoch(boot, group) >= record.epoch or self._is_fenced(node, boot)

    def _lingering_until(self, node: str, group: str) -> float:
        """Until when the last word of this guard keeps the group from others (rule 5); -inf: it said nothing of it."""
        guard = self._guards[node]
        if group not in guard.lingering or self._is_fenced(node, guard.reported_boot):
            return -_NEVER
        overrun = self._overrun(group, node)
        reachable_until = guard.reported_at + self.liveness_timing.suspicion_timeout
        if not overrun and not guard.lingering[group]:
            return reachable_until
        return max(reachable_until, guard.reported_at + with_drift(max(self.ttl_max, overrun)))

    def _is_released(self, node: str, group: str, assignment: GroupAssignment) -> bool:
        """The previous holder's guard confirmed the release, or the operator swore that its machine is off."""
        guard = self._guards.get(node)
        if guard is None or guard.last is None:
            return False
        boot = guard.last.boot
        return guard.min_epoch(boot, group) >= assignment.previous_epoch or self._is_fenced(node, boot)
