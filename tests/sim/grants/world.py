"""True time, drifting clocks, a hostile network, and the one invariant that must hold at every step."""

from __future__ import annotations

import heapq
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from hasys.model.farms import farm_of
from hasys.model.timing import RHO


class Violation(AssertionError):
    """A promise was broken; the text names promise, time and nodes."""


@dataclass(frozen=True, slots=True)
class Clock:
    """A machine's monotonic clock. Only the world knows true time."""

    rate: float
    offset: float

    def to_local(self, true_time: float) -> float:
        return self.offset + true_time * self.rate

    def to_true(self, local_time: float) -> float:
        return (local_time - self.offset) / self.rate

    def true_duration(self, seconds: float) -> float:
        """True duration of ``seconds`` of this clock."""
        return seconds / self.rate


@dataclass(slots=True)
class NetworkConditions:
    """What the network does to one datagram."""

    loss: float = 0.0
    duplicate: float = 0.0
    delay: float = 0.0
    """Probability of a delay up to ``max_delay`` true seconds instead of a millisecond."""
    max_delay: float = 0.0


@dataclass
class World:
    """Events in true time. Nothing is random but ``rng``: a seed replays exactly."""

    seed: int
    now: float = 0.0
    network: NetworkConditions = field(default_factory=NetworkConditions)
    cuts: set[tuple[str, str]] = field(default_factory=set)
    """(from, to) machines between which nothing arrives."""

    def __post_init__(self) -> None:
        self.rng = random.Random(self.seed)
        self.trace: list[str] = []
        self.tracing = False
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self.active: dict[str, dict[str, tuple[float, int]]] = {}
        """Group -> node -> (true time until which its kernel lets the address speak, epoch)."""
        self.open_buckets: dict[str, int] = {}
        """Seat of a farm -> the buckets that its node's kernel lets pass while the address speaks."""

    # ------------------------------------------------------------------ time

    def at(self, when: float, call: Callable[[], None]) -> None:
        heapq.heappush(self._events, (max(when, self.now), next(self._order), call))

    def run(self, until: float) -> None:
        events = self._events
        while events and events[0][0] <= until:
            self.now, _, call = heapq.heappop(events)
            call()
        self.now = until

    def drifting_clock(self) -> Clock:
        rate = self.rng.choice((1 - RHO, 1 + RHO, 1.0, 1 + self.rng.uniform(-RHO, RHO)))
        return Clock(rate, self.rng.uniform(0.0, 1000.0))

    def log(self, text: str) -> None:
        if self.tracing:
            self.trace.append(f"{self.now:8.4f} {text}")

    # ------------------------------------------------------------------ network

    def send(self, source: str, target: str, deliver: Callable[[], None]) -> None:
        """One datagram: may be lost, doubled, late, out of order. Within a machine it only takes a moment."""
        rng, network = self.rng, self.network
        if source == target:
            self.at(self.now + 0.0001, deliver)
            return
        if (source, target) in self.cuts or rng.random() < network.loss:
            return
        copies = 2 if rng.random() < network.duplicate else 1
        for _ in range(copies):
            delay = rng.uniform(0.0, network.max_delay) if rng.random() < network.delay else rng.uniform(0.0002, 0.002)
            self.at(self.now + delay, deliver)

    # ------------------------------------------------------------------ S1a

    def activate(self, group: str, node: str, until: float, epoch: int) -> None:
        """From now until ``until`` (true) the kernel of ``node`` lets the address of ``group`` speak."""
        holders = self.active.setdefault(group, {})
        for other, (end, other_epoch) in holders.items():
            if other != node and end > self.now and until > self.now:
                raise Violation(
                    f"S1a: {group} speaks on {node} (epoch {epoch}) at {self.now:.6f} and on {other} "
                    f"(epoch {other_epoch}) until {end:.6f}"
                )
        holders[node] = (until, epoch)
        if group in self.open_buckets:
            self._check_buckets_disjoint(farm_of(group))

    def deactivate(self, group: str, node: str) -> None:
        self.active.setdefault(group, {}).pop(node, None)

    def active_node(self, group: str) -> str | None:
        """Who speaks now."""
        return next((node for node, (end, _) in self.active.get(group, {}).items() if end > self.now), None)

    # ------------------------------------------------------------------ farms

    def set_open_buckets(self, instance: str, buckets: int) -> None:
        """From now on the kernel of this seat's node lets these buckets pass."""
        self.open_buckets[instance] = buckets
        self._check_buckets_disjoint(farm_of(instance))

    def served_buckets(self, farm: str) -> dict[str, int]:
        """Seat -> buckets whose clients it answers now."""
        instances = {instance: buckets for instance, buckets in self.open_buckets.items() if farm_of(instance) == farm}
        return {instance: buckets if self.active_node(instance) else 0 for instance, buckets in instances.items()}

    def _check_buckets_disjoint(self, farm: str) -> None:
        taken = 0
        for instance, buckets in self.served_buckets(farm).items():
            if both := taken & buckets:
                raise Violation(
                    f"E1: {both.bit_count()} buckets are open on {instance} and on another node at {self.now:.6f}"
                )
            taken |= buckets
