"""Model the kernel's side of an address lease, as hasys/guard/address_filter.py uses it.

Set elements have relative timeouts. A transaction fails as a whole if it deletes an element that has expired (the fuse,
see docs/development/architecture/fencing.md).

Each filter method is a generator that yields wherever the guard can be frozen: around every clock read and every
transaction.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from tests.sim.grants.world import Clock, World

FUSE_SECONDS = 0.02
"""A transaction either completes within this time after the clock was read, or fails."""
MARGIN_SECONDS = FUSE_SECONDS
"""An element's timeout is shorter than the grant by this amount."""
MAX_ATTEMPTS = 5


class LeaseExpired(Exception):
    """The element had expired, or too little of the lease was left."""


@dataclass(slots=True)
class _Element:
    expires: float
    """The expiry in true time."""
    epoch: int


class Kernel:
    """The kernel state of one node. It survives a restart of the guard but not a reboot."""

    def __init__(self, world: World, node: str, clock: Clock) -> None:
        self.world, self.node, self.clock = world, node, clock
        self.elements: dict[str, _Element] = {}
        self.open_buckets: dict[str, int] = {}
        """The open buckets of each farm instance. Buckets have no timeout of their own."""
        self.fuse_expires = 0.0
        """The true time at which the fuse expires."""

    def is_active(self, group: str) -> bool:
        element = self.elements.get(group)
        return element is not None and element.expires > self.world.now

    def remaining(self) -> dict[str, float]:
        """Return the expiry of each active group on the machine's clock, as a new guard reads it."""
        return {g: self.clock.to_local(e.expires) for g, e in self.elements.items() if e.expires > self.world.now}

    def arm_fuse(self, seconds: float) -> None:
        self.fuse_expires = self.world.now + self.clock.true_duration(seconds)

    def put(self, group: str, epoch: int, timeout: float) -> None:
        """Add an element. Its relative timeout starts when the transaction runs, not when the guard computed it."""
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
    """The operations that the guard performs on its kernel. Mutations override them."""

    def __init__(self, kernel: Kernel) -> None:
        self.kernel = kernel

    def now(self) -> float:
        return self.kernel.clock.to_local(self.kernel.world.now)

    def hold(self, group: str, epoch: int, until: float) -> Iterator[None]:
        """Unblock the address for the first time."""
        yield from self.put(group, epoch, until, create=True)

    def extend(self, group: str, epoch: int, until: float) -> Iterator[None]:
        """Refresh the element by deleting and adding it in one transaction. This never creates an element."""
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
