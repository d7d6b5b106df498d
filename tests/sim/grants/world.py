"""True time, drifting clocks, an unreliable network, and the safety invariant that must hold at every step."""

import heapq
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from hasys.model.farm_names import farm_of
from hasys.model.timing import RHO


class Violation(AssertionError):
    """An invariant was violated. The message names the invariant, the time and the nodes."""


@dataclass(frozen=True, slots=True)
class Clock:
    """A machine's monotonic clock. Only the world knows the true time."""

    rate: float
    offset: float

    def to_local(self, true_time: float) -> float:
        return self.offset + true_time * self.rate

    def to_true(self, local_time: float) -> float:
        return (local_time - self.offset) / self.rate

    def true_duration(self, seconds: float) -> float:
        """Return the true duration of ``seconds`` on this clock."""
        return seconds / self.rate


@dataclass(slots=True)
class NetworkConditions:
    """The probabilities with which the network loses, duplicates or delays a datagram."""

    loss: float = 0.0
    duplicate: float = 0.0
    delay: float = 0.0
    """The probability of a delay of up to ``max_delay`` true seconds instead of about a millisecond."""
    max_delay: float = 0.0


@dataclass
class World:
    """An event queue in true time. All randomness comes from ``rng``, so a seed replays exactly."""

    seed: int
    now: float = 0.0
    network: NetworkConditions = field(default_factory=NetworkConditions)
    cuts: set[tuple[str, str]] = field(default_factory=set)
    """The pairs of source and target machine between which no datagram arrives."""
    freezes_groups: bool = False
    """Whether guards freeze a group at the expiry of its right, instead of fencing it."""
    stops_frozen_groups: float = 0.0
    """The probability that an agent has a frozen group thawed to stop it, each time that it looks at the group."""
    thaw_count: int = 0
    stopped_in_order: list[str] = field(default_factory=list)
    """The node of each frozen group that its holder has had stopped instead of fenced."""
    last_holders: dict[str, str] = field(default_factory=dict)
    """The node on which each group was active last."""

    def __post_init__(self) -> None:
        self.rng = random.Random(self.seed)
        self.trace: list[str] = []
        self.tracing = False
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self.active: dict[str, dict[str, tuple[float, int]]] = {}
        """For each group and node, the true time until which the node's kernel keeps the address active, and the
        epoch.
        """
        self.open_buckets: dict[str, int] = {}
        """For each farm instance, the buckets that its node's kernel lets pass while the address is active."""

    # ------------------------------------------------------------------ Time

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

    # ------------------------------------------------------------------ Network

    def send(self, source: str, target: str, deliver: Callable[[], None]) -> None:
        """Send one datagram, which may be lost, duplicated, delayed or reordered.

        Local delivery is reliable and fast.
        """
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
        """Record that the kernel of ``node`` keeps the address of ``group`` active from now until the true time
        ``until``.

        Raise :class:`Violation` if the address is active on another node.
        """
        holders = self.active.setdefault(group, {})
        for other, (end, other_epoch) in holders.items():
            if other != node and end > self.now and until > self.now:
                raise Violation(
                    f"S1a: {group} speaks on {node} (epoch {epoch}) at {self.now:.6f} and on {other} "
                    f"(epoch {other_epoch}) until {end:.6f}"
                )
        holders[node] = (until, epoch)
        self.last_holders[group] = node
        if group in self.open_buckets:
            self._check_buckets_disjoint(farm_of(group))

    def thaw(self, group: str, node: str, last_holder: str) -> None:
        """Record that frozen programs continue. Raise :class:`Violation` if the group ran elsewhere in between."""
        if last_holder != node:
            raise Violation(f"S3: {group} was thawed on {node} at {self.now:.6f} after it had run on {last_holder}")
        self.thaw_count += 1

    def deactivate(self, group: str, node: str) -> None:
        self.active.setdefault(group, {}).pop(node, None)

    def active_node(self, group: str) -> str | None:
        """Return the node on which the address of ``group`` is active now."""
        return next((node for node, (end, _) in self.active.get(group, {}).items() if end > self.now), None)

    # ------------------------------------------------------------------ Farms

    def set_open_buckets(self, instance: str, buckets: int) -> None:
        """Record that the kernel of the instance's node lets ``buckets`` pass from now on."""
        self.open_buckets[instance] = buckets
        self._check_buckets_disjoint(farm_of(instance))

    def served_buckets(self, farm: str) -> dict[str, int]:
        """Return, for each instance of ``farm``, the buckets whose clients it answers now."""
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
