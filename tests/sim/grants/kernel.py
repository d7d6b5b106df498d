"""The kernel's side of an address lease, as hasys/guard/gate.py uses it: elements with relative timeouts, and
transactions that fail as a whole when an element that they delete has expired (docs/decisions/0004: the fuse).

Each method is a generator that yields where the guard may be frozen: around every reading of the clock and every
transaction.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from tests.sim.grants.world import Clock, World

FUSE_SECONDS = 0.02
"""Seconds: a transaction is done this long after the clock was read, or not at all."""
MARGIN_SECONDS = FUSE_SECONDS
"""Seconds: a timeout is this much shorter than the grant."""
MAX_ATTEMPTS = 5


class LeaseExpired(Exception):
    """The element had expired, or there was not enough time left."""


@dataclass(slots=True)
class _Element:
    expires: float
    """True time."""
    epoch: int


class Kernel:
    """Survives the guard, not the machine."""

    def __init__(self, world: World, node: str, clock: Clock) -> None:
        self.world, self.node, self.clock = world, node, clock
        self.elements: dict[str, _Element] = {}
        self.open_buckets: dict[str, int] = {}
        """Seat of a farm -> its buckets, which have no time of their own."""
        self.fuse_expires = 0.0
        """True time when it has burnt down."""

    def is_active(self, group: str) -> bool:
        element = self.elements.get(group)
        return element is not None and element.expires > self.world.now

    def remaining(self) -> dict[str, float]:
        """What a new guard reads: group -> until when, on the machine's clock."""
        return {g: self.clock.to_local(e.expires) for g, e in self.elements.items() if e.expires > self.world.now}

    def arm_fuse(self, seconds: float) -> None:
        self.fuse_expires = self.world.now + self.clock.true_duration(seconds)

    def put(self, group: str, epoch: int, timeout: float) -> None:
        """Timeouts are relative: they begin when the transaction runs, not when it was computed."""
        expires = self.world.now + self.clock.true_duration(timeout)
        self.elements[group] = _Element(expires, epoch)
        self.world.activate(group, self.node, expires, epoch)

    def delete(self, group: str) -> None:
        self.elements.pop(group, None)
        self.world.deactivate(group, self.node)

    def set_buckets(self, instance: str, buckets: int) -> None:
        self.open_buckets[instance] = buckets
        self.world.set_open_buckets(instance, buckets)

    def power_off(self) -> None:
        for group in [*self.elements]:
            self.delete(group)
        for instance in self.open_buckets:
            self.set_buckets(instance, 0)


class FilterModel:
    """What the guard does to its kernel. Overridden by the seeded faults."""

    def __init__(self, kernel: Kernel) -> None:
        self.kernel = kernel

    def now(self) -> float:
        return self.kernel.clock.to_local(self.kernel.world.now)

    def hold(self, group: str, epoch: int, until: float) -> Iterator[None]:
        """First un-mute."""
        yield from self.put(group, epoch, until, create=True)

    def extend(self, group: str, epoch: int, until: float) -> Iterator[None]:
        """Refresh: delete and add in one transaction. Never creates."""
        yield from self.put(group, epoch, until, create=False)

    def put(self, group: str, epoch: int, until: float, *, create: bool) -> Iterator[None]:
        kernel = self.kernel
        for _ in range(MAX_ATTEMPTS):
            kernel.arm_fuse(FUSE_SECONDS)
            yield
            remaining = until - self.now() - MARGIN_SECONDS
            if remaining <= 0:
                break
            yield
            if kernel.fuse_expires > kernel.world.now:
                if not create and not kernel.is_active(group):
                    break
                kernel.put(group, epoch, remaining)
                return
        kernel.delete(group)
        raise LeaseExpired
