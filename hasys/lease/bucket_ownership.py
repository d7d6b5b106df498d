"""The leader's record of which buckets of a farm each node may open.

A farm's address is on all of its nodes, and each bucket of clients is open on only one node at a time. Each node holds
the farm by a grant of its own, just as the single node of a Mirror holds its group, and its kernel blocks the whole
address when that grant expires. The grant also names buckets, which replace those that the node had open. The guard
first closes buckets, then extends the lease, and then opens buckets.

A grant names the node's share minus every bucket that another node may have open. Another node may have open:

1.  The buckets that its newest keep-alive of this term reports, plus those of every grant sent after the grant which
   that keep-alive confirms. This holds until the last of these grants has expired.
2.  Any bucket, if the node has not reported in this term and a grant of an earlier leader may still be valid. A grant
   then names only the buckets that the requesting node already has open, because no other node can have those.

A keep-alive never outweighs a grant to another node, because the keep-alive may be old. Where only a guard's report
frees a group (two nodes, see :mod:`hasys.lease.group_hold_rules`), neither condition ends with time.

This module does no I/O. The caller passes the time.
"""

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from hasys.model.farm_bucket_sets import ALL_BUCKETS, BucketCounter, iter_buckets

_NEVER = float("inf")


@dataclass(slots=True)
class _NodeBuckets:
    """The buckets that one node may have open."""

    boot: str = ""
    """The boot ID of the node's guard. A guard closes every bucket when it starts."""
    reported: int = 0
    """The open buckets, according to the node's newest report in this term."""
    draining: int = 0
    """The buckets that the node has given away but that may still have client connections there."""
    has_reported: bool = False
    unconfirmed: deque[tuple[int, int]] = field(default_factory=deque)
    """The sequence number and buckets of each grant that the node has not confirmed yet."""
    last_granted: int = -1
    """The buckets in the last grant, or -1 if the node has had no grant in this term."""
    expires_at: float = -_NEVER
    """The time on the leader's clock at which the last grant expires."""
    alive: bool = True
    """Whether the node's address may still pass traffic. False once the last grant is known to have expired."""
    counted: tuple[int, int, bool] = (0, 0, False)
    """The node's current contribution to the totals.

    It consists of the buckets that may be open, the draining buckets, and whether these are unknown because the node
    has not reported.
    """

    @property
    def possibly_open(self) -> int:
        buckets = self.reported
        for _, granted in self.unconfirmed:
            buckets |= granted
        return buckets


class BucketTracker:
    """The bucket state of one farm, as one leader knows it in one term.

    Totals over all nodes are maintained incrementally, so that a burst of keep-alives from a hundred nodes does not
    take quadratic time.
    """

    def __init__(self, earlier_expiry: float, *, frees_on_expiry: bool = True) -> None:
        """``earlier_expiry`` is the time at which all grants of all earlier leaders have expired."""
        self._earlier_expiry, self.frees_on_expiry = earlier_expiry, frees_on_expiry
        self._nodes: dict[str, _NodeBuckets] = {}
        self._open, self._draining = BucketCounter(), BucketCounter()
        self._unreported = self._unreported_alive = 0
        """The number of nodes that have not reported in this term, and how many of those may still pass traffic."""
        self._next_expiry = -_NEVER
        """No grant expires before this time."""
        self._shares: Mapping[str, int] = {}
        self._owners: dict[int, str] = {}
        """Maps each bucket to the node that should serve it."""
        self.misplaced: set[str] = set()
        """The nodes that may have a bucket open that belongs to another node."""

    @property
    def earlier_expiry(self) -> float:
        return self._earlier_expiry

    @earlier_expiry.setter
    def earlier_expiry(self, time: float) -> None:
        if time != self._earlier_expiry:
            self._earlier_expiry, self._next_expiry = time, -_NEVER

    def set_shares(self, shares: Mapping[str, int]) -> None:
        """Set the buckets that each node should serve from now on."""
        if shares == self._shares:
            return
        self._shares = dict(shares)
        self._owners = {bucket: node for node, share in shares.items() for bucket in iter_buckets(share)}
        self.misplaced = {name for name, node in self._nodes.items() if self._has_buckets_outside_share(name, node)}

    def set_rules(self, *, frees_on_expiry: bool, excluded: Collection[str]) -> None:
        """Set whether the expiry of a grant frees buckets, and stop waiting for reports of the ``excluded`` nodes."""
        self.frees_on_expiry, self._next_expiry = frees_on_expiry, -_NEVER
        for name in self._nodes.keys() & excluded:
            self.on_fenced(name, [self._nodes[name].boot])

    def owners(self, buckets: int) -> set[str]:
        """Return the nodes that should serve at least one of these buckets."""
        if buckets == ALL_BUCKETS:
            return set(self._shares)
        return {self._owners[bucket] for bucket in iter_buckets(buckets) if bucket in self._owners}

    # ------------------------------------------------------------------ Reports from guards
    def add_nodes(self, nodes: Iterable[str]) -> None:
        """Register the nodes to which an earlier leader may have granted buckets."""
        for name in nodes:
            if name not in self._nodes:
                self._nodes[name] = _NodeBuckets()
                self._unreported += 1
                self._update_totals(name)
                self._next_expiry = -_NEVER

    def on_keepalive(self, node: str, boot: str, confirmed: int, opened: int, draining: int = 0) -> int:
        """Record a keep-alive that confirms the grant with sequence number ``confirmed`` in this term.

        Keep-alives must be passed in order. Return the buckets that have become available to other nodes.
        """
        self.add_nodes([node])
        record = self._nodes[node]
        before, is_first = record.possibly_open, not record.has_reported
        if boot != record.boot:
            record.boot = boot
            record.unconfirmed.clear()
        while record.unconfirmed and record.unconfirmed[0][0] <= confirmed:
            record.unconfirmed.popleft()
        record.reported, record.draining = opened, draining
        self._mark_reported(node, record)
        return ALL_BUCKETS if is_first and not self._unreported else before & ~record.possibly_open

    def on_fenced(self, node: str, boots: Collection[str]) -> None:
        """Record an operator's confirmation that the machine on which these guard boots ran is powered off."""
        record = self._nodes.get(node)
        if record is not None and record.boot in ("", *boots):
            record.reported, record.draining = 0, 0
            record.unconfirmed.clear()
            self._mark_reported(node, record)

    def _mark_reported(self, name: str, node: _NodeBuckets) -> None:
        self._unreported -= not node.has_reported
        node.has_reported = True
        self._update_totals(name)

    # ------------------------------------------------------------------ Grants
    def grantable(self, node: str, share: int, now: float) -> int:
        """Return the client hash buckets in ``share`` that this node may get now, as no other may still serve them."""
        self._release_expired_buckets(now)
        record = self._nodes.get(node)
        buckets = share & ~self._open.buckets_in_other_sets(record.counted[0] if record is not None else 0)
        others_unreported = self._unreported > (record is not None and not record.has_reported)
        if others_unreported and not (self.frees_on_expiry and now >= self.earlier_expiry):
            buckets &= record.reported if record is not None else 0
        return buckets

    def grant(self, node: str, seq: int, share: int, now: float, expires_at: float) -> int:
        """Grant a farm node the client hash buckets of its share that no other node may still serve.

        The grant lasts until ``expires_at``. Return the buckets as a bit mask.
        """
        self.add_nodes([node])
        record = self._nodes[node]
        record.last_granted = self.grantable(node, share, now)
        if record.unconfirmed and record.unconfirmed[-1][1] == record.last_granted:
            record.unconfirmed.pop()
        record.unconfirmed.append((seq, record.last_granted))
        record.expires_at = max(record.expires_at, expires_at)
        record.alive = not self._is_expired(record, now)
        self._next_expiry = min(self._next_expiry, self._grant_expiry_time(record))
        self._update_totals(node)
        return record.last_granted

    def exclusive_buckets(self, node: str, buckets: int, now: float) -> int:
        """Return those of ``buckets`` in which no other live node has connections."""
        self._release_expired_buckets(now)
        _, draining, unknown = self._nodes[node].counted if node in self._nodes else (0, 0, False)
        return 0 if self._unreported_alive > unknown else buckets & ~self._draining.buckets_in_other_sets(draining)

    def has_bucket_change_for(self, node: str, share: int, now: float) -> bool:
        """Return whether a new grant would give the farm node other client hash buckets than the last one did."""
        record = self._nodes.get(node)
        return record is None or record.last_granted != self.grantable(node, share, now)

    def next_grantable_at(self, node: str, share: int, now: float) -> float:
        """Return the earliest time at which an expiring lease may free more of the buckets assigned to this node.

        ``share`` holds those buckets. Reports from guards, which can free them sooner, are not considered.

        Return infinity if that never happens, or if all of ``share`` is grantable already.
        """
        missing = share & ~self.grantable(node, share, now)
        return self._next_expiry if missing and self.frees_on_expiry else _NEVER

    # ------------------------------------------------------------------ Queries
    def possibly_open_buckets(self, node: str, now: float) -> int:
        """Return the buckets that the node may have open, for status and placement.

        A redistribution is complete when the result equals the node's share.
        """
        self._release_expired_buckets(now)
        return self._nodes[node].counted[0] if node in self._nodes else 0

    @property
    def is_idle(self) -> bool:
        """Whether no node can have any bucket open, regardless of the time."""
        return all(record.has_reported and not record.possibly_open for record in self._nodes.values())

    # ------------------------------------------------------------------ Totals over all nodes
    def _release_expired_buckets(self, now: float) -> None:
        """Stop counting buckets as in use on the farm nodes whose grants have expired.

        Grants are extended continuously, so the cached earliest expiry comes before any real one, and the scan runs
        about once per lease period.
        """
        if now < self._next_expiry:
            return
        for name, node in self._nodes.items():
            node.alive = not self._is_expired(node, now)
            self._update_totals(name)
        self._next_expiry = min(
            (self._grant_expiry_time(node) for node in self._nodes.values() if node.alive), default=_NEVER
        )

    def _update_totals(self, name: str) -> None:
        node = self._nodes[name]
        before, unknown = node.counted, node.alive and not node.has_reported
        after = (self._effective_buckets(node), node.draining if node.alive else 0, unknown)
        if after == before:
            return
        node.counted = after
        for counter, old, new in ((self._open, before[0], after[0]), (self._draining, before[1], after[1])):
            counter.remove(old)
            counter.add(new)
        self._unreported_alive += after[2] - before[2]
        if self._has_buckets_outside_share(name, node):
            self.misplaced.add(name)
        else:
            self.misplaced.discard(name)

    def _has_buckets_outside_share(self, name: str, node: _NodeBuckets) -> bool:
        return bool(node.counted[0] & ~self._shares.get(name, 0))

    def _grant_expiry_time(self, node: _NodeBuckets) -> float:
        """Return the time at which the node's address is blocked if the node receives no further grant."""
        return max(node.expires_at, self.earlier_expiry) if self.frees_on_expiry else _NEVER

    def _is_expired(self, node: _NodeBuckets, now: float) -> bool:
        return now >= self._grant_expiry_time(node)

    def _effective_buckets(self, node: _NodeBuckets) -> int:
        return node.possibly_open if node.alive else 0
