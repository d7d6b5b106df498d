"""The schedule of a round. It is a pure function of the seed, so that a seed replays it.

Targets are roles (``active``, ``standby``, ``witness``, ``leader``) that are resolved when the fault is injected. A
schedule therefore has the same meaning regardless of which node is Active at the start.
"""

import random
from dataclasses import dataclass

TARGETS = ("active", "standby", "witness", "leader")
ROLES = ("agent", "store", "guard", "node")
SETTLE_SECONDS = 9.0
"""The time from the last fault of a round until the availability guarantees are checked."""


@dataclass(frozen=True, slots=True)
class ScheduledFault:
    """One fault, with its target and its delay."""

    delay: float
    """Seconds since the previous fault."""
    kind: str
    target: str
    detail: str = ""
    """A process role, a network name, a direction, or the other side of a partition."""

    def __str__(self) -> str:
        return f"+{self.delay:.2f}s {self.kind} {self.target} {self.detail}".rstrip()


_KINDS: tuple[tuple[str, int, tuple[str, ...], tuple[str, ...]], ...] = (
    # Each entry has the kind of fault, its weight, and its possible targets and details.
    ("power off", 3, TARGETS, ()),
    ("pull cables", 2, TARGETS, ("all", "public", "heartbeat")),
    ("lose frames", 4, TARGETS, ("all both", "all in", "all out", "heartbeat both", "heartbeat in", "heartbeat out")),
    ("partition", 3, ("active",), ("standby", "witness", "leader")),
    ("partition", 1, ("standby",), ("witness", "leader")),
    ("freeze", 3, TARGETS, ("hasys", "agent", "store", "guard")),
    ("kill", 4, TARGETS, ROLES),
    ("kill all", 2, TARGETS, ()),
    ("kill application", 2, ("active",), ()),
    ("flush ruleset", 2, ("active", "standby"), ()),
    ("delete address", 1, ("active",), ()),
    ("add address", 1, ("standby",), ()),
    ("burn processor", 1, ("active", "leader"), ()),
    ("switchover", 3, ("standby",), ()),
    ("write", 3, ("active",), ()),
)


def generate_schedule(seed: int) -> list[ScheduledFault]:
    """Return the faults of the round with this seed: two or three, rarely one, close together or seconds apart."""
    rng = random.Random(seed)
    kinds = rng.choices(_KINDS, weights=[k[1] for k in _KINDS], k=rng.choice((1, 2, 2, 2, 3, 3, 3)))
    faults = []
    for number, (kind, _, targets, details) in enumerate(kinds):
        delay = 0.0 if number == 0 else rng.choice((0.0, rng.uniform(0, 0.3), rng.uniform(0, 2), 4.0))
        faults.append(ScheduledFault(delay, kind, rng.choice(targets), rng.choice(details) if details else ""))
    return faults
