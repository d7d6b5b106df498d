"""What a leading store knows of the guards, as placement and status need it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.wire import UNKNOWN_HEALTH, Grant, GuardHealth, KeepAlive


@dataclass(frozen=True, slots=True)
class LeadershipProof:
    """Evidence that this member may answer keep-alives now (docs/architecture, "Why two nodes never hold a group").

    It exists only on a leader that has committed and applied an entry of its own term.
    """

    term: int
    applied: int
    """Index of the last applied entry: the version of the assignments that a grant speaks of."""
    t_q: float
    """Own monotonic clock: send time of the latest heartbeat round that a majority (self included) has acknowledged."""
    silent_since: float
    """Own monotonic clock: no round of an earlier leader was acknowledged after this by the voters that elected us:
    the latest of (receipt of vote - its ``silence``), our own vote included. Earlier grants are over at
    ``silent_since + over(ttl_max)``."""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """One node's guard, seen by this leader. Times are seconds of the leader's monotonic clock."""

    since_contact: float
    """Since its last keep-alive; for a node never heard: since the last moment when an earlier leader may have."""
    last_seen: float | None = None
    """None: this process never heard it."""
    boot: str = ""
    """Of the guard that this leader hears, or heard last."""
    last_seen_boot: str = ""
    """Of the guard that this store heard last, whoever led; empty: of none since it was started."""
    confirmed_at: float | None = None
    """When it last proved that it hears us: the arrival, as it told, of the newest grant it received."""
    confirming: bool = False
    """It did so within ``leader_fallback``; otherwise it gets probes only."""
    lease_valid: bool = False
    """The grant last given to it has not ended."""
    lease_epoch: int = 0
    """Term of the leader that gave it; 0: never by this leader."""
    remaining: float = 0.0
    """Seconds until it ends."""
    held: Mapping[str, int] = field(default_factory=dict)
    """Group -> epoch that its last keep-alive said it holds."""
    released: Mapping[str, int] = field(default_factory=dict)
    """Group -> epoch up to which this boot never acts again; a group assigned to it so needs a new epoch."""
    adopted_overrides: Mapping[str, int] = field(default_factory=dict)
    """Group -> epoch of an operator's oath by which it holds the group, kept alive by this leader, or replaced by an
    assignment that the guard has not confirmed yet."""
    unbounded_overrides: Mapping[str, int] = field(default_factory=dict)
    """Group -> epoch of an operator's oath that it said renews itself, and which no leader limits yet."""
    lingering: frozenset[str] = frozenset()
    """Groups of which it said last that something runs or is mounted there."""
    cannot_self_fence: bool = False
    """Nothing ends it when it can neither hear a leader nor let go of a disk."""
    serving: frozenset[str] = frozenset()
    """Seats of farms whose application serves clients there, as its guard said last."""
    draining: frozenset[str] = frozenset()
    """Seats of farms of which some clients are connected there though they would go elsewhere now, by its last word."""
    open_buckets: Mapping[str, int] = field(default_factory=dict)
    """Seat of a farm -> buckets that may be open there. A change of shares is complete when none is outside of them."""
    health: GuardHealth = UNKNOWN_HEALTH
    networks_changed_at: float | None = None
    """When what it says of its networks last changed; None: it never spoke."""


def find_adopted_overrides(grant: Grant, overrides: Mapping[str, tuple[int, bool]]) -> dict[str, int]:
    """Oaths that the grant keeps, and those that it replaces by an epoch above them, until the guard names them no
    more: what it says meanwhile was sent before that grant came, and its oath may have to be kept once more."""
    replaced = {g: overrides[g][0] for g, epoch, _ in grant.groups if g in overrides and overrides[g][0] < epoch}
    named = {group for group, *_ in grant.groups}
    return {**replaced, **{group: epoch for group, epoch in grant.continued if group not in named}}


def ready_instances(keepalive: KeepAlive | None) -> frozenset[str]:
    """Seats of farms whose application works."""
    return (
        frozenset(instance for instance, _, _, ready in keepalive.instances if ready)
        if keepalive is not None
        else frozenset()
    )


def draining_instances(keepalive: KeepAlive | None) -> frozenset[str]:
    """Seats of farms that gave buckets away while clients were connected."""
    return (
        frozenset(instance for instance, _, draining, _ in keepalive.instances if draining)
        if keepalive is not None
        else frozenset()
    )


def has_relevant_change(previous: KeepAlive | None, current: KeepAlive) -> bool:
    """Something changed that placement or status would want to know at once."""
    if (
        previous is None
        or previous.boot != current.boot
        or previous.held != current.held
        or previous.released != current.released
    ):
        return True
    if previous.instances != current.instances and ready_instances(previous) != ready_instances(current):
        return True
    if previous.overrides != current.overrides or previous.retained != current.retained:
        return True
    return replace(previous.health, lag=0.0) != replace(current.health, lag=0.0)
