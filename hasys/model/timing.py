"""The timing model: every duration that safety or liveness depends on, and the inequalities between them.

All durations are in seconds on a monotonic clock. Nodes do not share a clock, and each clock's rate is assumed to be
within ``RHO`` of true time.

Sources: "One timing model" in the design; Gray and Cheriton, "Leases" (SOSP 1989), for counting a lease from before its
request was sent.
"""

from collections.abc import Mapping
from dataclasses import fields, replace

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class

RHO = 0.01
"""The largest assumed rate error of a monotonic clock (1%)."""
SYNC_TIMEOUT_SECONDS = 30.0
"""The time for which a planned move waits for the replicas at its destination before it is refused."""


class InvalidTiming(ValueError):
    """The timing values contradict each other. The message gives both values and says which to change."""

    def __init__(self, message: str, field: str = "timing") -> None:
        super().__init__(message)
        self.field = field
        """The setting that is wrong: ``timing``, ``profile`` or ``detection``."""


@value_class
class Timing:
    """The timing values of a cluster, in seconds. :meth:`check` must pass before they are used.

    The field names determine the keys in manifests and node.yaml, and match the protobuf fields.
    """

    ttl: float
    """The lifetime of a grant, counted from the send time of the heartbeat round that proves the leader's majority."""
    heartbeat: float
    """The interval between the leader's heartbeat rounds."""
    keepalive: float
    """The interval between a guard's keep-alives.

    While a response is missing, the guard uses half of it (:attr:`retry`).
    """
    leader_fallback: float
    """The time after which a leader without responses from a majority steps down.

    A node that confirms no grant for this long receives no more grants. The value must be below ``election_min``. It
    must also exceed two keep-alive intervals, because a keep-alive confirms a grant that is one interval old, and that
    grant is two intervals old when the next keep-alive arrives.
    """
    election_min: float
    """The time without contact to a leader after which a follower may request votes (the first timeout slot)."""
    election_max: float
    """The last timeout slot. Every voter has requested votes by then."""
    rtt: float
    """The longest round trip between members that the failover bound allows for."""
    fsync: float
    """The longest fsync that the failover bound allows for."""
    fence_budget: float
    """The remaining lease time at which the guard must start to fence, so that fencing finishes before the lease
    expires.
    """
    agent_grace: float = 10.0
    """How long the guard keeps a lease without an agent before it fences."""

    def check(self) -> Timing:
        """Return ``self``, or raise :class:`InvalidTiming` for the first inequality that does not hold."""
        for f in fields(self):
            if not getattr(self, f.name) > 0:
                raise InvalidTiming(
                    msg(
                        "timing.not_positive",
                        "timing.{field} is {value}, but must be greater than 0",
                        field=f.name,
                        value=format_seconds(getattr(self, f.name)),
                    )
                )
        _require_less_than("3 x heartbeat", 3 * self.heartbeat, "leader_fallback", self.leader_fallback)
        _require_less_than("leader_fallback", self.leader_fallback, "election_min", self.election_min)
        _require_less_than("election_min", self.election_min, "election_max", self.election_max)
        _require_less_than(
            "heartbeat + keepalive + election_max + 2 x (rtt + fsync) + one retry (keepalive / 2)",
            self.max_leader_change_gap,
            "ttl - fence_budget",
            self.ttl - self.fence_budget,
        )
        return self

    def check_new_values(self) -> Timing:
        """Run :meth:`check`, and require of newly chosen values that ``2 x keepalive < leader_fallback``.

        Values that a less strict version stored remain valid. They occasionally cost one keep-alive interval.
        """
        self.check()
        _require_less_than("2 x keepalive", 2 * self.keepalive, "leader_fallback", self.leader_fallback)
        return self

    def relaxed_for_max_ttl(self, ttl_max: float) -> Timing:
        """Return a timing with longer timeouts, for guards that may still use the intervals of an earlier lease TTL.

        That TTL is at most ``ttl_max``.

        A guard learns new intervals from the response to its next keep-alive, and must not be considered lost before
        then. A new leader does not know the old intervals, but the inequalities of :meth:`check` bound them: 1.5 x
        keepalive < ttl.
        """
        if ttl_max <= self.ttl:
            return self
        max_keepalive = ttl_max / 1.5
        return replace(
            self,
            ttl=ttl_max,
            keepalive=max(self.keepalive, max_keepalive),
            leader_fallback=max(self.leader_fallback, 2 * max_keepalive),
        )

    @property
    def max_leader_change_gap(self) -> float:
        """The longest time from the last grant of a failed leader to the first grant of its successor."""
        return self.heartbeat + self.keepalive + self.election_max + 2 * (self.rtt + self.fsync) + self.retry

    @property
    def retry(self) -> float:
        """The interval at which a guard repeats a keep-alive while a response is missing or a group waits for a
        grant.
        """
        return self.keepalive / 2

    @property
    def grant_expiry(self) -> float:
        """The time on another node's clock after which a grant of ``ttl`` has expired on the holder's clock."""
        return add_clock_drift_margin(self.ttl)

    @property
    def suspicion_timeout(self) -> float:
        """The time without contact to a guard after which its groups are reassigned.

        It is long enough to tolerate a brief interruption, and short enough that the new assignment is committed by the
        time the grant expires.
        """
        return self.ttl - 2 * (self.rtt + self.fsync) - self.heartbeat

    @property
    def failover_bound(self) -> float:
        """The longest time from the loss of an Active node until another node serves its address (bound L1).

        The bound covers addresses only. It consists of the expiry of the grant, counted on the new node's side, or an
        election that started late, followed by one push and one retry.
        """
        return max(self.grant_expiry, self.max_leader_change_gap) + self.retry + 2 * (self.rtt + self.fsync)


def add_clock_drift_margin(ttl: float) -> float:
    """Return the time that must pass on one clock to be sure that ``ttl`` has passed on any other clock.

    The result is ttl (1 + rho) / (1 - rho). The approximation ttl (1 + 2 rho) is 0.02% too short when both clocks are
    at their limits; see docs/development/architecture/leases.md.
    """
    return ttl * (1 + RHO) / (1 - RHO)


def format_seconds(seconds: float) -> str:
    """Format a duration as in a manifest, such as ``500ms``, ``1.5s``, ``10m`` or ``1h``."""
    for size, unit in ((3600, "h"), (60, "m")):
        if seconds >= size and seconds % size == 0:
            return f"{seconds / size:.0f}{unit}"
    if seconds < 1:
        return f"{seconds * 1000:.6g}ms"
    return f"{seconds:.6g}s"


def _require_less_than(low_name: str, low: float, high_name: str, high: float) -> None:
    if not low < high:
        raise InvalidTiming(
            msg(
                "timing.inequality_violated",
                "timing: {low_name} = {low} must be less than {high_name} = {high}",
                low_name=low_name,
                low=format_seconds(low),
                high_name=high_name,
                high=format_seconds(high),
            )
        )


PROFILES: dict[str, Timing] = {
    # ttl, heartbeat, keepalive, leader_fallback, election_min, election_max, rtt, fsync, fence_budget
    "default": Timing(1.1, 0.14, 0.145, 0.43, 0.45, 0.57, 0.01, 0.02, 0.1),
    "fast": Timing(0.5, 0.04, 0.06, 0.13, 0.15, 0.24, 0.005, 0.01, 0.05),
    "fastest": Timing(0.25, 0.024, 0.025, 0.105, 0.11, 0.134, 0.002, 0.01, 0.03),
    "wan": Timing(5.0, 0.4, 0.6, 1.4, 1.6, 2.6, 0.3, 0.1, 0.25),
}
"""The named timing profiles. A cluster uses ``default`` unless another one is chosen at init.

Each profile passes :meth:`Timing.check_new_values`. Choosing a profile stores its values, because a later version may
define the name differently.
"""

LEGACY_PROFILES: dict[str, Timing] = {
    **PROFILES,
    "default": Timing(1.0, 0.115, 0.15, 0.35, 0.37, 0.49, 0.01, 0.02, 0.1),
}
"""The meaning of a profile name in an object or node.yaml from a version that did not store the values.

Members of different versions must interpret such a name identically, so these values never change, even if ``PROFILES``
does.
"""


def timing_settings(timing: Timing) -> dict[str, tuple[str, float]]:
    """Map each timing key of manifests and node.yaml to the corresponding field name and value."""
    names = [field.name for field in fields(timing)]
    keys = [first + "".join(word.capitalize() for word in rest) for first, *rest in (n.split("_") for n in names)]
    return {key: (name, getattr(timing, name)) for key, name in zip(keys, names, strict=True)}


def resolve_profile(name: str, overrides: Mapping[str, float], profiles: Mapping[str, Timing] = PROFILES) -> Timing:
    """Return the named profile with ``overrides`` applied. Raise :class:`InvalidTiming` if the result is invalid."""
    try:
        base = profiles[name]
    except KeyError:
        raise InvalidTiming(
            msg(
                "timing.unknown_profile",
                "unknown profile {name!r}; use one of {names}",
                name=name,
                names=", ".join(profiles),
            ),
            "profile",
        ) from None
    return replace(base, **overrides).check()
