"""The node's side of farms: which buckets of its seats are open. Pure.

A bucket is open when the newest grant names it and the application works. Closing needs no permission; what was closed
opens again by a newer grant alone, so a keep-alive tells all that the grants which it confirms can still open.
"""

from __future__ import annotations

from hasys.lease.effects import SetBuckets
from hasys.lease.wire import Grant, InstanceReport
from hasys.model.buckets import ALL_BUCKETS
from hasys.model.errors import Refused
from hasys.model.farms import MAX_INSTANCES_PER_NODE

_NO_BUCKETS = (0, 0)
_ALL_BUCKETS = (ALL_BUCKETS, ALL_BUCKETS)


class FarmInstances:
    """Of one keeper. A seat is known from the agent's first word about it until it is given up."""

    def __init__(self) -> None:
        self.share_seq = 0
        """Number of the newest grant of buckets in the newest term."""
        self._term = 0
        self._ready: dict[str, bool] = {}
        self._granted: dict[str, tuple[int, int]] = {}
        """Seat -> what may be open, and what of that is whole."""
        self._open: dict[str, int] = {}
        """As the kernel has it."""
        self._draining: dict[str, int] = {}

    def __bool__(self) -> bool:
        """Whether there is anything to tell."""
        return bool(self._ready or self._open or self.share_seq)

    def on_grant(self, grant: Grant) -> tuple[list[SetBuckets], list[SetBuckets]]:
        """What to close, before anything is extended, and what to open after it."""
        if grant.term > self._term:
            self._term, self.share_seq = grant.term, 0
        if grant.share_seq <= self.share_seq:
            return [], []
        self.share_seq = grant.share_seq
        before, closing, opening = self._granted, list[SetBuckets](), list[SetBuckets]()
        self._granted = {
            instance: (owned, exclusive) for instance, owned, exclusive in grant.shares if self._ready.get(instance)
        }
        for instance in [*before, *(instance for instance in self._granted if instance not in before)]:
            (was_owned, was_exclusive), (owned, exclusive) = (
                before.get(instance, _NO_BUCKETS),
                self._granted.get(instance, _NO_BUCKETS),
            )
            if was_owned & ~owned:
                closing.append(SetBuckets(instance, was_owned & owned, was_owned & exclusive))
            if owned & ~was_owned or (was_owned == owned and was_exclusive != exclusive):
                opening.append(SetBuckets(instance, owned, exclusive))
        return closing, opening

    def set_ready(self, instance: str, *, ready: bool) -> list[SetBuckets]:
        """The application works, or no longer. Raises ``Refused``."""
        if instance not in self._ready and len(self._ready) >= MAX_INSTANCES_PER_NODE:
            raise Refused(f"group {instance}: a node serves at most {MAX_INSTANCES_PER_NODE} farms")
        self._ready[instance] = ready
        if ready:
            return []
        self._granted.pop(instance, None)
        return [SetBuckets(instance, 0, 0)] if self._open.get(instance) else []

    def take_all(self, instance: str) -> list[SetBuckets]:
        """No other node serves the farm, and no leader is there to say so."""
        if not self.is_ready(instance) or self._granted.get(instance) == _ALL_BUCKETS:
            return []
        self._granted[instance] = _ALL_BUCKETS
        return [SetBuckets(instance, *_ALL_BUCKETS)]

    def adopt(self, instance: str, owned: int) -> None:
        """An earlier guard left it open, and it may stay so: the lease runs, and its agent was well."""
        self._ready[instance], self._granted[instance], self._open[instance] = True, (owned, 0), owned

    def is_ready(self, instance: str) -> bool:
        return self._ready.get(instance, False)

    def give_up(self, instance: str) -> None:
        """It is given up here: nothing of it may open again."""
        self._ready.pop(instance, None)
        self._granted.pop(instance, None)

    def allowed_buckets(self, instance: str) -> tuple[int, int]:
        """What may be open now, and what of it is whole."""
        return self._granted.get(instance, _NO_BUCKETS)

    def record_open(self, instance: str, owned: int, draining: int) -> None:
        """The kernel has it so; ``draining``: given away while clients had connections here."""
        self._open[instance], self._draining[instance] = owned, draining
        if not owned and instance not in self._ready:
            del self._open[instance], self._draining[instance]

    def open_buckets(self) -> dict[str, int]:
        """Seat -> its buckets, as the kernel has them."""
        return {instance: self._open.get(instance, 0) for instance in {**self._ready, **self._open}}

    def report(self) -> tuple[InstanceReport, ...]:
        """For a keep-alive."""
        return tuple(
            (
                instance,
                opened | self.allowed_buckets(instance)[0],
                self._draining.get(instance, 0),
                self.is_ready(instance),
            )
            for instance, opened in self.open_buckets().items()
        )
