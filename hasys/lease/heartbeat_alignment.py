"""Time keep-alives so that they arrive while the leader is awake for its heartbeats.

On an idle machine, most of the cost of a message is the wake-up, because the CPU caches have gone cold. If the guards
send their keep-alives just before a heartbeat round, the leader wakes once for both. The leader steers each guard
toward that moment with the period that every grant carries. The period never exceeds the configured one, so no
guarantee depends on the alignment.

The target is before the round and not after it. After the round, a grant would rest on either that round or the
previous one, depending on small differences in when the acknowledgements arrive.
"""

from hasys.model.timing import Timing

_MIN_HEARTBEAT_RATIO = 0.9
"""The smallest ratio of heartbeat period to keep-alive period that is aligned. Below it, alignment adds traffic."""
_MIN_PERIOD_RATIO = 0.7
"""The shortest period, as a fraction of the configured one, that a guard is given while it moves to its slot."""
_LEAD_SECONDS, _SPACING_SECONDS = 0.003, 0.001
"""How long before the round the first guard sends, and the gap between two guards."""
_SLOTS = 100
"""The number of time slots. If there are more guards, some of them share a slot."""


def aligned_period(timing: Timing, since_round: float, slot: int) -> float:
    """Return the seconds until the next keep-alive of a guard, which is at most ``timing.keepalive``.

    The guard's current keep-alive arrived ``since_round`` seconds after a heartbeat round. ``slot`` is the index of the
    guard among all guards.
    """
    heartbeat = timing.heartbeat
    if not _MIN_HEARTBEAT_RATIO * timing.keepalive <= heartbeat <= timing.keepalive:
        return timing.keepalive
    target = -_LEAD_SECONDS - _SPACING_SECONDS * (slot % _SLOTS)
    late = (since_round - target + heartbeat / 2) % heartbeat - heartbeat / 2
    return min(max(heartbeat - late, _MIN_PERIOD_RATIO * timing.keepalive), timing.keepalive)
