"""Failure detection expressed as a heartbeat interval and a number of misses, and the timing that follows from it.

The product of the two values is the detection time: the time without heartbeats after which the other nodes act. See
docs/development/architecture/leases.md.
"""

from collections.abc import Mapping
from dataclasses import replace

from hasys.model.coded_messages import msg
from hasys.model.timing import PROFILES, InvalidTiming, Timing, format_seconds
from hasys.model.value_class import value_class

MIN_INTERVAL_SECONDS = 0.05
MIN_MISSES = 2
MAX_DETECTION_SECONDS = 120.0
DERIVED_FIELDS = ("ttl", "heartbeat", "keepalive", "leader_fallback", "election_min", "election_max")
"""The fields of :class:`Timing` that a detection setting determines. The profile supplies the others."""

_TAKEOVER_TTLS = {"arbiter": 5, "gateway": 5, "alone-allowed": 10}
"""The number of TTLs without heartbeats after which a Standby begins to take over, for each automatic policy."""
_TOLERANCE_SECONDS = 0.005
"""The largest difference between two detection times that is due to the rounding of the TTL."""


@value_class
class Detection:
    """A heartbeat interval in seconds, and the number of consecutive heartbeats that may be missed."""

    interval: float
    misses: int

    def __str__(self) -> str:
        return f"{format_seconds(self.interval)} x {self.misses}"

    @property
    def seconds(self) -> float:
        """The detection time."""
        return self.interval * self.misses

    def matches(self, seconds: float) -> bool:
        """Return whether ``seconds`` is this detection time, apart from rounding."""
        return abs(self.seconds - seconds) < _TOLERANCE_SECONDS

    def derive_timing(self, profile: Timing, policy: str = "", overrides: Mapping[str, float] | None = None) -> Timing:
        """Return ``profile`` with the TTL and the intervals that give this detection time under a two-node ``policy``.

        A leader election must fit into one TTL, so heartbeats are often more frequent than ``interval``.
        ``overrides`` replaces values that are not derived. Raise :class:`InvalidTiming` if the values cannot work.
        """
        self._check(profile, policy)
        base = replace(profile, **(overrides or {}))
        commit_time = 2 * (base.rtt + base.fsync)
        ttl = self.seconds / _TAKEOVER_TTLS[policy] if policy in _TAKEOVER_TTLS else None
        # The ratios below are those of the profile ``default``. With them, Timing.check needs 6.45 keep-alive intervals
        # in the usable part of a lease, of which the last heartbeat interval lies outside the detection time.
        if ttl is None:
            step = (self.seconds - base.fence_budget) / 5.5
        else:
            step = (ttl - base.fence_budget - commit_time) / 6.5
        step = min(step, PROFILES["wan"].keepalive)  # Clients and alerts expect no slower election than that of wan.
        if base.ttl < PROFILES["fast"].ttl and 3.1 * step < base.election_min:
            # The profile ``fastest`` has later election timeouts than these ratios give, and needs them.
            return replace(base, ttl=round(ttl or self.seconds + commit_time + base.heartbeat, 4)).check_new_values()
        keepalive = min(step, self.interval)
        heartbeat = round(0.965 * keepalive, 4)
        return replace(
            base,
            ttl=round(self.seconds + commit_time + heartbeat if ttl is None else ttl, 4),
            heartbeat=heartbeat,
            keepalive=round(keepalive, 4),
            leader_fallback=round(2.965 * step, 4),
            election_min=round(3.1 * step, 4),
            election_max=round(3.93 * step, 4),
        ).check_new_values()

    def _check(self, base: Timing, policy: str) -> None:
        if self.interval < MIN_INTERVAL_SECONDS:
            message = msg(
                "detection.interval_too_short",
                "a heartbeat interval of {interval} is too short; use at least {minimum}",
                interval=format_seconds(self.interval),
                minimum=format_seconds(MIN_INTERVAL_SECONDS),
            )
        elif self.misses < MIN_MISSES:
            message = msg(
                "detection.too_few_misses",
                "the number of misses is {misses}, so one late heartbeat would count as a failure; use at least "
                "{minimum}",
                misses=self.misses,
                minimum=MIN_MISSES,
            )
        elif self.seconds > MAX_DETECTION_SECONDS:
            message = msg(
                "detection.too_long",
                "the detection time {detection} is longer than the maximum of {maximum}; lower the interval or the "
                "number of misses",
                detection=str(self),
                maximum=format_seconds(MAX_DETECTION_SECONDS),
            )
        elif self.seconds < detection_seconds(base, policy) - _TOLERANCE_SECONDS:
            message = self._too_short_message(base, policy)
        else:
            return
        raise InvalidTiming(message, "detection")

    def _too_short_message(self, base: Timing, policy: str) -> str:
        minimum, fast, fastest = (detection_seconds(t, policy) for t in (base, PROFILES["fast"], PROFILES["fastest"]))
        message = msg(
            "detection.too_short",
            "the detection time {detection} is shorter than the {minimum} that the timing profile needs; raise the "
            "interval or the number of misses",
            detection=str(self),
            minimum=format_seconds(minimum),
        )
        if minimum > fast + _TOLERANCE_SECONDS:
            message += msg(
                "detection.fast_profile_hint",
                ", or use the profile fast, which needs {minimum}",
                minimum=format_seconds(fast),
            )
        elif minimum > fastest + _TOLERANCE_SECONDS and not policy:
            message += msg(
                "detection.fastest_profile_hint",
                ", or use the profile fastest, which needs {minimum}",
                minimum=format_seconds(fastest),
            )
        return message


def needs_agreed_ttl(policy: str) -> bool:
    """Return whether the detection time under a two-node ``policy`` follows the TTL of the mode, and not of the leases.

    Two nodes that take over from each other must agree on that time even if they have lost contact during a change.
    Under ``gateway``, their heartbeats carry the TTL, so they need no agreement in advance.
    """
    return policy in ("arbiter", "alone-allowed")


def detection_seconds(timing: Timing, policy: str = "") -> float:
    """Return the time without heartbeats after which a node is lost, or after which its peer begins to take over."""
    return _TAKEOVER_TTLS[policy] * timing.ttl if policy in _TAKEOVER_TTLS else timing.suspicion_timeout
