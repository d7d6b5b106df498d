"""Which buckets of a farm each of its nodes may open: the leader's side. Pure; the caller passes the time.

A farm's address is on all its nodes, and a bucket of its clients is open on one at a time. Each node has the farm by a
grant of its own, as a Mirror's one node has its group, and its kernel silences the whole address when that ends. The
grant also names buckets, and replaces what the node had open: its guard closes first, then extends, then opens.

A node's share is named less all that another node may have open, which is

1.  what that node's newest keep-alive of this term says, and what every grant names that was sent after the one which
    that keep-alive confirms, until the last of them is over;
2.  anything, as long as a grant of an earlier leader may run and the node was not heard in this term: then only what
    the asking node has open itself is named, for nobody else can have that.

A keep-alive never outweighs a grant to another node: it may be old (docs/decisions/0002 has the histories of Mirrors).
Where only words free a group (two nodes, :mod:`hasys.lease.rights`), no time ends either of these.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from hasys.model.buckets import ALL_BUCKETS, BucketCounter, iter_buckets

_NEVER = float("inf")


@dataclass(slots=True)
class _NodeBuckets:
    """What one node may have open."""

    boot: str = ""
    """Of its guard, which closes everything when it starts."""
    reported: int = 0
    """Open by its newest word in this term."""
    draining: int = 0
    """Given away by its newest word, while clients may still have connections there."""
    has_reported: bool = False
    unconfirmed: deque[tuple[int, int]] = field(default_factory=deque)
    """Number and buckets of each grant that it did not confirm yet."""
    last_granted: int = -1
    """By the last grant; -1: there was none in this term."""
    expires_at: float = -_NEVER
    """When the last grant is over, on the leader's clock."""
    alive: bool = True
    """Its address may speak: False once that grant was seen to be over."""
    counted: tuple[int, int, bool] = (0, 0, False)
    """What is in the tallies for it: may be open, was given away, and whether nobody knows for it was not heard."""

    @property
    def possibly_open(self) -> int:
        buckets = self.reported
        for _, granted in self.unconfirmed:
            buckets |= granted
        return buckets


class BucketTracker:
    """Of one farm, as one leader knows them in one term. Sums over all nodes are kept, not made: a hundred nodes that
    speak at once must not cost a hundred times a hundred."""

    def __init__(self, earlier_expiry: float, *, frees_on_expiry: bool = True) -> None:
        """``earlier_expiry``: when every grant of every earlier leader is over."""
        self._earlier_expiry, self.frees_on_expiry = earlier_expiry, frees_on_expiry
        self._nodes: dict[str, _NodeBuckets] = {}
        self._open, self._draining = BucketCounter(), BucketCounter()
        self._unreported = self._unreported_alive = 0
        """Nodes that were not heard in this term, and those of them whose address may not be silent yet."""
        self._next_expiry = -_NEVER
        """No grant ends before."""
        self._shares: Mapping[str, int] = {}
        self._owners: dict[int, str] = {}
        """Bucket -> the node that should have it."""
        self.misplaced: set[str] = set()
        """Nodes that may have open what should be elsewhere."""

    @property
    def earlier_expiry(self) -> float:
        return self._earlier_expiry

    @earlier_expiry.setter
    def earlier_expiry(self, time: float) -> None:
        if time != self._earlier_expiry:
            self._earlier_expiry, self._next_expiry = time, -_NEVER

    def set_shares(self, shares: Mapping[str, int]) -> None:
        """Node -> what it should have, from now on."""
        if shares == self._shares:
            return
        self._shares = dict(shares)
        self._owners = {bucket: node for node, share in shares.items() for bucket in iter_buckets(share)}
        self.misplaced = {name for name, node in self._nodes.items() if self._is_misplaced(name, node)}

    def owners(self, buckets: int) -> set[str]:
        """The nodes that should have one of these."""
        if buckets == ALL_BUCKETS:
            return set(self._shares)
        return {self._owners[bucket] for bucket in iter_buckets(buckets) if bucket in self._owners}

    # ------------------------------------------------------------------ words of guards
    def add_nodes(self, nodes: Iterable[str]) -> None:
        """All nodes that an earlier leader may have given buckets."""
        for name in nodes:
            if name not in self._nodes:
                self._nodes[name] = _NodeBuckets()
                self._unreported += 1
                self._update_totals(name)
                self._next_expiry = -_NEVER

    def on_keepalive(self, node: str, boot: str, confirmed: int, opened: int, draining: int = 0) -> int:
        """A keep-alive that confirms grant number ``confirmed`` of this term; none comes here out of order. Returns the
        buckets that others may get by it."""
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
        """An operator swore that the machine is off on which these boots of the guard ran."""
        record = self._nodes.get(node)
        if record is not None and record.boot in ("", *boots):
            record.reported, record.draining = 0, 0
            record.unconfirmed.clear()
            self._mark_reported(node, record)

    def _mark_reported(self, name: str, node: _NodeBuckets) -> None:
        self._unreported -= not node.has_reported
        node.has_reported = True
        self._update_totals(name)

    # ------------------------------------------------------------------ grants
    def grantable(self, node: str, share: int, now: float) -> int:
        """What a grant to this node may name now, of all that it should have."""
        self._expire(now)
        record = self._nodes.get(node)
        buckets = share & ~self._open.in_other_sets(record.counted[0] if record is not None else 0)
        others_unreported = self._unreported > (record is not None and not record.has_reported)
        if others_unreported and not (self.frees_on_expiry and now >= self.earlier_expiry):
            buckets &= record.reported if record is not None else 0
        return buckets

    def grant(self, node: str, seq: int, share: int, now: float, expires_at: float) -> int:
        """The buckets to name in a grant that is over at ``expires_at``, of all that the node should have."""
        self.add_nodes([node])
        record = self._nodes[node]
        record.last_granted = self.grantable(node, share, now)
        if record.unconfirmed and record.unconfirmed[-1][1] == record.last_granted:
            record.unconfirmed.pop()
        record.unconfirmed.append((seq, record.last_granted))
        record.expires_at = max(record.expires_at, expires_at)
        record.alive = not self._is_expired(record, now)
        self._next_expiry = min(self._next_expiry, self._expiry(record))
        self._update_totals(node)
        return record.last_granted

    def exclusive(self, node: str, buckets: int, now: float) -> int:
        """Those of them of which no other living node has connections."""
        self._expire(now)
        _, draining, unknown = self._nodes[node].counted if node in self._nodes else (0, 0, False)
        return 0 if self._unreported_alive > unknown else buckets & ~self._draining.in_other_sets(draining)

    def has_changed(self, node: str, share: int, now: float) -> bool:
        """Whether a grant would name other buckets than the last one."""
        record = self._nodes.get(node)
        return record is None or record.last_granted != self.grantable(node, share, now)

    def next_free_at(self, node: str, share: int, now: float) -> float:
        """Not later than when more of the share can be named without any word of a guard; inf: never, or it is all
        named."""
        missing = share & ~self.grantable(node, share, now)
        return self._next_expiry if missing and self.frees_on_expiry else _NEVER

    # ------------------------------------------------------------------ what others may know
    def open_on(self, node: str, now: float) -> int:
        """What the node may have open, for status and placement: a change is complete when this is its share."""
        self._expire(now)
        return self._nodes[node].counted[0] if node in self._nodes else 0

    @property
    def is_idle(self) -> bool:
        """Nobody can have anything of it, whatever the time."""
        return all(record.has_reported and not record.possibly_open for record in self._nodes.values())

    # ------------------------------------------------------------------ inside: sums over all nodes
    def _expire(self, now: float) -> None:
        """Take out whose grant is over. Grants are extended all the time, so the first end that was seen comes before
        any that counts, and this is done about once in the time of a lease."""
        if now < self._next_expiry:
            return
        for name, node in self._nodes.items():
            node.alive = not self._is_expired(node, now)
            self._update_totals(name)
        self._next_expiry = min((self._expiry(node) for node in self._nodes.values() if node.alive), default=_NEVER)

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
        if self._is_misplaced(name, node):
            self.misplaced.add(name)
        else:
            self.misplaced.discard(name)

    def _is_misplaced(self, name: str, node: _NodeBuckets) -> bool:
        return bool(node.counted[0] & ~self._shares.get(name, 0))

    def _expiry(self, node: _NodeBuckets) -> float:
        """When its address is silent, if nothing is granted to it any more."""
        return max(node.expires_at, self.earlier_expiry) if self.frees_on_expiry else _NEVER

    def _is_expired(self, node: _NodeBuckets, now: float) -> bool:
        return now >= self._expiry(node)

    def _effective_buckets(self, node: _NodeBuckets) -> int:
        return node.possibly_open if node.alive else 0
