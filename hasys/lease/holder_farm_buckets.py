"""The node's side of farms: which buckets of its farm instances are open. This module does no I/O.

A bucket is open when the newest grant names it and the application is ready. Closing a bucket needs no permission, but
only a newer grant can reopen it. A keep-alive therefore reports every bucket that the grants it confirms can still
open.
"""

from hasys.lease.holder_actions import SetBuckets
from hasys.lease.wire import Grant, InstanceReport
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.farm_names import MAX_INSTANCES_PER_NODE

_NO_BUCKETS = (0, 0)
_ALL_BUCKETS = (ALL_BUCKETS, ALL_BUCKETS)


class FarmInstances:
    """The farm instances of one lease holder.

    An instance is tracked from the agent's first report about it until it is given up.
    """

    def __init__(self) -> None:
        self.share_seq = 0
        """The share sequence number of the newest grant of buckets in the newest term."""
        self._term = 0
        self._ready: dict[str, bool] = {}
        self._granted: dict[str, tuple[int, int]] = {}
        """The buckets that each instance may have open, and the exclusive ones among them."""
        self._open: dict[str, int] = {}
        """The buckets that are open in the kernel."""
        self._draining: dict[str, int] = {}

    def __bool__(self) -> bool:
        """Return whether there is anything to report in a keep-alive."""
        return bool(self._ready or self._open or self.share_seq)

    def on_grant(self, grant: Grant) -> tuple[list[SetBuckets], list[SetBuckets]]:
        """Return the effects that close buckets before the lease is extended, and those that open buckets after it."""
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
        """Record whether the application is ready, and return the effects that close its buckets if it is not.

        Raise ``Refused`` if the node already serves the maximum number of farms.
        """
        if instance not in self._ready and len(self._ready) >= MAX_INSTANCES_PER_NODE:
            raise Refused(
                msg(
                    "lease.too_many_farms",
                    "group {group}: a node can serve at most {count} farms",
                    group=instance,
                    count=MAX_INSTANCES_PER_NODE,
                )
            )
        self._ready[instance] = ready
        if ready:
            return []
        self._granted.pop(instance, None)
        return [SetBuckets(instance, 0, 0)] if self._open.get(instance) else []

    def open_all_buckets(self, instance: str) -> list[SetBuckets]:
        """Open every bucket, because no other node serves the farm and there is no leader to grant them."""
        if not self.is_ready(instance) or self._granted.get(instance) == _ALL_BUCKETS:
            return []
        self._granted[instance] = _ALL_BUCKETS
        return [SetBuckets(instance, *_ALL_BUCKETS)]

    def adopt_open_buckets(self, instance: str, owned: int) -> None:
        """Adopt the buckets that the previous guard left open.

        They may stay open because the lease is still valid and the agent was healthy.
        """
        self._ready[instance], self._granted[instance], self._open[instance] = True, (owned, 0), owned

    def is_ready(self, instance: str) -> bool:
        return self._ready.get(instance, False)

    def revoke_instance(self, instance: str) -> None:
        """Give the instance up, so that none of its buckets can open again."""
        self._ready.pop(instance, None)
        self._granted.pop(instance, None)

    def allowed_buckets(self, instance: str) -> tuple[int, int]:
        """Return the buckets that may be open now, and those of them in which no other live node has connections."""
        return self._granted.get(instance, _NO_BUCKETS)

    def record_open_buckets(self, instance: str, owned: int, draining: int) -> None:
        """Record the buckets that are open in the kernel.

        ``draining`` holds the buckets that were given away while clients still had connections on this node.
        """
        self._open[instance], self._draining[instance] = owned, draining
        if not owned and instance not in self._ready:
            del self._open[instance], self._draining[instance]

    def open_buckets(self) -> dict[str, int]:
        """Return the buckets of each instance that are open in the kernel."""
        return {instance: self._open.get(instance, 0) for instance in {**self._ready, **self._open}}

    def states_for_keepalive(self) -> tuple[InstanceReport, ...]:
        """Return the state of each instance for a keep-alive."""
        return tuple(
            (
                instance,
                opened | self.allowed_buckets(instance)[0],
                self._draining.get(instance, 0),
                self.is_ready(instance),
            )
            for instance, opened in self.open_buckets().items()
        )
