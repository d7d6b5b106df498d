"""What the leading store knows about the guards, in the form that placement and status need."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.lease.wire import UNKNOWN_HEALTH, Grant, GuardHealth, KeepAlive


@dataclass(frozen=True, slots=True)
class LeadershipProof:
    """Proof that this member may answer keep-alives now (architecture guide, "Why two nodes never hold a group").

    Only a leader that has committed and applied an entry of its own term has such a proof.
    """

    term: int
    applied: int
    """The index of the last applied entry, which is the version of the assignments that a grant refers to."""
    t_q: float
    """The send time of the latest heartbeat round that a majority, including this member, has acknowledged.

    The time is on the local monotonic clock.
    """
    silent_since: float
    """The time after which the voters that elected this leader acknowledged no round of an earlier leader.

    It is the maximum of (receipt of the vote - the vote's ``silence``) over all votes, including this member's own, on
    the local monotonic clock. Grants of earlier leaders have expired at ``silent_since + over(ttl_max)``.
    """
    is_only_voter: bool = False
    """Whether this leader needs no other store, as after a survivor has continued alone."""


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """One node's guard, as this leader sees it. Times are in seconds on the leader's monotonic clock."""

    since_contact: float
    """The time since the last keep-alive.

    If none has arrived, it counts from the last moment at which an earlier leader may have received one.
    """
    last_seen: float | None = None
    """The time of the last keep-alive, or None if this process has never received one."""
    boot: str = ""
    """The boot ID of the guard that reports, or last reported, to this leader."""
    last_seen_boot: str = ""
    """The boot ID in the last keep-alive that this store received under any leader, or "" if none since its start."""
    confirmed_at: float | None = None
    """When the guard last proved that it receives grants: the arrival time that it reported for its newest grant."""
    confirming: bool = False
    """Whether the guard confirmed a grant within ``leader_fallback``. If not, it receives only probes."""
    lease_valid: bool = False
    """Whether the node's last grant is still valid."""
    lease_epoch: int = 0
    """The term of the leader that issued the grant, or 0 if this leader has issued none."""
    remaining: float = 0.0
    """The seconds until the grant expires."""
    held: Mapping[str, int] = field(default_factory=dict)
    """The epoch of each group that the last keep-alive reported as held."""
    released: Mapping[str, int] = field(default_factory=dict)
    """The epoch up to which this boot never acts for each group again. A new assignment needs a higher epoch."""
    adopted_overrides: Mapping[str, int] = field(default_factory=dict)
    """The epoch of each quorum override that this leader has adopted.

    The leader either keeps the override alive or has replaced it with an assignment that the guard has not confirmed
    yet.
    """
    unbounded_overrides: Mapping[str, int] = field(default_factory=dict)
    """The epoch of each quorum override that is reported as self-renewing and that no leader limits yet."""
    lingering: frozenset[str] = frozenset()
    """The groups that, according to the last report, still have something running or mounted on the node."""
    cannot_self_fence: bool = False
    """Whether nothing resets the machine when it can neither reach a leader nor release a disk."""
    serving: frozenset[str] = frozenset()
    """The farm instances whose application serves clients on the node, according to the last report."""
    draining: frozenset[str] = frozenset()
    """The farm instances that still have connections in buckets they gave away, according to the last report."""
    open_buckets: Mapping[str, int] = field(default_factory=dict)
    """The buckets that each farm instance may have open on the node.

    A redistribution is complete when no instance has a bucket open outside its share.
    """
    health: GuardHealth = UNKNOWN_HEALTH
    networks_changed_at: float | None = None
    """When the guard's report about its networks last changed, or None if it has never reported."""


def find_adopted_overrides(grant: Grant, overrides: Mapping[str, tuple[int, bool]]) -> dict[str, int]:
    """Return the epochs of the quorum overrides that the grant continues or replaces with a higher epoch.

    A replaced override is included until the guard stops reporting it. Such a report was sent before the grant arrived,
    so the leader may have to continue the override once more.
    """
    replaced = {g: overrides[g][0] for g, epoch, _ in grant.groups if g in overrides and overrides[g][0] < epoch}
    named = {group for group, *_ in grant.groups}
    return {**replaced, **{group: epoch for group, epoch in grant.continued if group not in named}}


def ready_instances(keepalive: KeepAlive | None) -> frozenset[str]:
    """Return the farm instances whose application is ready."""
    return (
        frozenset(instance for instance, _, _, ready in keepalive.instances if ready)
        if keepalive is not None
        else frozenset()
    )


def draining_instances(keepalive: KeepAlive | None) -> frozenset[str]:
    """Return the farm instances that gave buckets away while clients were connected."""
    return (
        frozenset(instance for instance, _, draining, _ in keepalive.instances if draining)
        if keepalive is not None
        else frozenset()
    )


def has_relevant_change(previous: KeepAlive | None, current: KeepAlive) -> bool:
    """Return whether the keep-alives differ in anything that placement or status must learn immediately."""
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
    return previous.health != current.health and replace(previous.health, lag=current.health.lag) != current.health
