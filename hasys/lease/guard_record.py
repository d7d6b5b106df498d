"""What a store knows about one node's guard, from its keep-alives and the grants that answered them."""

from collections import OrderedDict
from collections.abc import Mapping
from dataclasses import dataclass, field

from hasys.lease.leader_view_of_guards import NodeFacts, draining_instances, find_adopted_overrides, ready_instances
from hasys.lease.wire import UNKNOWN_HEALTH, DatagramRefused, Grant, KeepAlive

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
    released_epochs: dict[str, dict[str, int]] = field(default_factory=dict)
    """The released epochs that were reported in this term, by boot and then by group."""
    released_at: dict[str, float] = field(default_factory=dict)
    """When the guard last reported a new release of each group, after its first report in this term."""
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
    overrides_since: Mapping[str, float] = field(default_factory=dict)
    """When each group among the overrides of :attr:`last` was first reported in this term."""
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
        self.released_at.clear()
        self.retired.clear()
        self.last, self.held, self.grant = None, {}, None
        self.bounded_overrides.clear()
        self.overrides_since = {}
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
                if last is not None and epoch > released_epochs.get(group, -1):
                    self.released_at[group] = now
                released_epochs[group] = max(epoch, released_epochs.get(group, -1))
        if last is None or last.held != keepalive.held:
            self.held = dict(keepalive.held)
        if last is None or last.health.networks != keepalive.health.networks:
            self.networks_changed_at = now
        self.overrides_since = {group: self.overrides_since.get(group, now) for group, *_ in keepalive.overrides}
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
