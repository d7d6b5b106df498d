"""A time-limited lock for each group, kept on a disk that two nodes share. This module does no I/O.

Each node writes its own block and reads the peer's block. The disk holds nothing else, and no block has two writers. A
block lists the node's claims. Each claim has a ballot, which is a number above every ballot that the node had seen. Of
two claims for a group, the higher ballot wins, and a tie goes to the node name that sorts last. The rules follow;
docs/development/architecture/holding.md has the safety argument. ``over(t)`` is the time ``t`` plus the allowance for
clock drift (:func:`hasys.model.timing.add_clock_drift_margin`).

1.  A claim is owned once it has been on the disk for ``over(lifetime)`` of every node, and a read that began after that
   shows no winning claim of the peer. It is owned immediately if the read shows no claim of the peer at all and the
   peer could act only by its lock, because the peer is then not acting.
2.  A node may act on an owned claim until ``lifetime`` after the *start* of the last read that showed no winning claim
   of the peer. The node's own claim must have been on the disk before that read started.
3.  A node that sees a winning claim of the peer loses the group immediately.

A node therefore never acts on a losing claim for longer than ``lifetime`` after the winning claim reached the disk, and
the winner waits longer than that. The protocol needs only what a single block device guarantees: a read that starts
after a write has completed returns that write or a later one.

Sources: Lamport, "A New Solution of Dijkstra's Concurrent Programming Problem" (one writer per register); Gafni and
Lamport, "Disk Paxos" (ballots in one block per process); Chockler and Malkhi, "Light-Weight Leases for Storage-Centric
Coordination" (the delay).
"""

from collections.abc import Mapping
from dataclasses import field, replace

from hasys.model.node_fault import NodeFault
from hasys.model.timing import add_clock_drift_margin
from hasys.model.value_class import value_class

_DISTANT_PAST = float("-inf")


@value_class
class LockClaim:
    """A node's claim on the lock of one group."""

    ballot: int
    owned: bool = False
    """Whether rule 1 has been satisfied. It stays true for as long as the claim is on the disk."""
    standalone: bool = False
    """Whether the node continues without the peer's replica, which lacks every write acknowledged from now on."""


@value_class
class ClaimBlock:
    """The block that one node writes to the disk."""

    node: str
    seq: int
    """The sequence number, which increases with each write."""
    max_ballot: int
    """The highest ballot that the node has used or seen."""
    lifetime: float
    """The seconds for which the node acts on what it has read."""
    claims: Mapping[str, LockClaim] = field(default_factory=dict)
    key_generation: int = 0
    """The key generation of the machine that wrote the block. See :mod:`hasys.model.key_generation`."""
    fault: NodeFault = NodeFault.NONE
    accepted: frozenset[str] = frozenset()
    yielded: frozenset[str] = frozenset()
    """See :mod:`hasys.lease.yields`. These three fields affect only when a node claims."""


@value_class
class DiskRound:
    """The result of one round on the disk, in which a node writes its own block and then reads both blocks."""

    written: ClaimBlock | None
    """The block that was written, or None if the round only read."""
    read_started: float
    """The time on the local clock after the write had completed and before the reads started."""
    own: ClaimBlock | None
    peer: ClaimBlock | None


class ClaimTable:
    """The lock claims of one node. ``lifetime`` is in seconds on the local clock."""

    def __init__(self, node: str, lifetime: float) -> None:
        self.node, self.lifetime = node, lifetime
        self._adopts_claims = True
        self.loaded = False
        """Whether the disk has been read. Until then, even this node's own earlier claims are unknown."""
        self.peer: ClaimBlock | None = None
        self.peer_changed_at = _DISTANT_PAST
        """The time on the local clock at which a change in the peer's block was last observed."""
        self.key_generation = self._newest_key_generation = 0
        self._seq = self._max_ballot = 0
        self._claims: dict[str, LockClaim] = {}
        self._standalone: set[str] = set()
        self._standalone_published: set[str] = set()
        """The groups that the disk shows as standalone on this node, and that the peer had not claimed by then."""
        self._on_disk_since: dict[str, float] = {}
        self._extra_waits: dict[str, float | None] = {}
        self._valid_until: dict[str, float] = {}
        self._suspended: set[str] = set()
        """The groups whose claim is owned, but may be used only after another wait."""

    def without_claims(self) -> ClaimTable:
        """Return the table for another policy or arbiter. It also discards the node's earlier claims on that disk."""
        table = ClaimTable(self.node, self.lifetime)
        table.key_generation, table._adopts_claims = self.key_generation, False
        return table

    @property
    def claims(self) -> Mapping[str, LockClaim]:
        """The current claims of this node, including those that have yet to be written."""
        return self._claims

    @property
    def is_superseded(self) -> bool:
        """Whether the disk shows that another machine has replaced this one, which must then never write to it."""
        return self._newest_key_generation > self.key_generation

    def is_peer_active(self, now: float) -> bool:
        """Return whether the peer's block has changed within the lifetime of a lock."""
        return now - self.peer_changed_at < self.lifetime

    def valid_until(self, group: str) -> float:
        """Return the time on the local clock until which the group's lock lets this node act."""
        return self._valid_until.get(group, _DISTANT_PAST)

    def is_lock_held(self, group: str) -> bool:
        """Return whether this node has won the group's lock and has not lost it since."""
        claim = self._claims.get(group)
        return claim is not None and claim.owned

    def is_sole_owner(self, group: str) -> bool:
        """Return False, because a lock on the disk can expire."""
        return False

    def is_claimed_by_peer(self, group: str) -> bool:
        """Return whether the peer's block, as last read, has a claim for the group."""
        return self.peer is not None and group in self.peer.claims

    def set_standalone(self, group: str, standalone: bool) -> bool:
        """Record in the next block whether this node continues without the peer's replica of the group.

        Return True once the standalone flag is on the disk, so that the peer cannot take the group over. Clearing the
        flag always returns True.
        """
        if standalone:
            self._standalone.add(group)
        else:
            self._standalone.discard(group)
            self._standalone_published.discard(group)
        return group in self._standalone_published or not standalone

    def is_standalone(self, group: str) -> bool:
        """Return whether the next block will carry the group's standalone flag."""
        return group in self._standalone

    def is_peer_standalone(self, group: str) -> bool:
        """Return whether the peer has continued without this node's replica of the group."""
        return self.is_claimed_by_peer(group) and self.peer is not None and self.peer.claims[group].standalone

    def claim(self, group: str, extra_wait: float | None = None, *, is_peer_off: bool = False) -> None:
        """Start to claim the group's lock on the arbiter disk, with a ballot number above all seen so far.

        ``extra_wait`` is the number of seconds for which the peer's resources may outlive its lock, or for which the
        peer may act by another right. None means that the peer has no other right. ``is_peer_off`` is an operator's
        confirmation, which voids the peer's earlier claim and its standalone flag.
        """
        self._max_ballot += 1
        self._claims[group] = LockClaim(self._max_ballot, owned=is_peer_off)
        self._extra_waits[group] = extra_wait
        self._on_disk_since.pop(group, None)
        self._suspended.discard(group)

    def suspend(self, group: str, extra_wait: float) -> None:
        """Make an owned claim wait like a new one before this node acts on it. The claim on the disk is unchanged."""
        self._suspended.add(group)
        self._extra_waits[group] = extra_wait

    def drop(self, group: str) -> None:
        """Withdraw the claim. This node does not act for the group, and will not until it has claimed the group
        again.
        """
        for mapping in (self._claims, self._on_disk_since, self._extra_waits, self._valid_until):
            mapping.pop(group, None)
        self._suspended.discard(group)
        self._standalone.discard(group)
        self._standalone_published.discard(group)

    def next_claims_to_write(self) -> ClaimBlock | None:
        """Return this node's lock claims for the next write to the arbiter disk, or None before the first read."""
        if not self.loaded:
            return None
        self._seq += 1
        claims = {g: replace(claim, standalone=g in self._standalone) for g, claim in self._claims.items()}
        return ClaimBlock(self.node, self._seq, self._max_ballot, self.lifetime, claims, self.key_generation)

    def on_round(self, disk_round: DiskRound, now: float) -> list[str]:
        """Process the result of one write and read of the arbiter disk, and return the groups whose lock was lost."""
        self._newest_key_generation = max((b.key_generation for b in (disk_round.own, disk_round.peer) if b), default=0)
        if self.is_superseded:
            self.loaded, lost = False, list(self._claims)
            for group in lost:
                self.drop(group)
            return lost
        if disk_round.peer is not None and (self.peer is None or disk_round.peer.seq != self.peer.seq):
            self.peer, self.peer_changed_at = disk_round.peer, now
        self._max_ballot = max(
            self._max_ballot, *(b.max_ballot for b in (disk_round.own, disk_round.peer) if b is not None), 0
        )
        if disk_round.written is None:
            return self._load_previous_claims(disk_round)
        if disk_round.own != disk_round.written:  # the disk was wiped: let the locks expire, then claim again
            self.loaded, standalone = False, self._standalone.copy()
            for group in list(self._claims):
                self.drop(group)
            self._standalone = standalone
            return []
        lost = [g for g, claim in disk_round.written.claims.items() if not self._evaluate_claim(g, claim, disk_round)]
        for group in lost:
            self.drop(group)
        return lost

    def _load_previous_claims(self, disk_round: DiskRound) -> list[str]:
        """Load the claims of the previous guard. Owned claims stay owned, and the others must be made again."""
        self.loaded = True
        if disk_round.own is not None:
            self._seq = max(self._seq, disk_round.own.seq)
            self._claims = {
                g: claim for g, claim in disk_round.own.claims.items() if claim.owned and self._adopts_claims
            }
            self._standalone |= {g for g, claim in self._claims.items() if claim.standalone}
        self._adopts_claims = True
        return []

    def _evaluate_claim(self, group: str, claim: LockClaim, disk_round: DiskRound) -> bool:
        """Check a lock claim that was just written against the peer's claim, and return False if it is lost.

        This applies rules 1 to 3 of the module docstring.
        """
        current = self._claims.get(group)
        if current is None or current.ballot != claim.ballot:
            return True  # dropped or replaced since the write, so this round does not apply
        peer_claim = disk_round.peer.claims.get(group) if disk_round.peer is not None else None
        if (
            peer_claim is not None
            and disk_round.peer
            and (peer_claim.ballot, disk_round.peer.node) > (claim.ballot, self.node)
        ):
            return False
        if peer_claim is not None and peer_claim.standalone and not claim.owned:
            return False  # the peer may have acknowledged writes that this node lacks
        since = self._on_disk_since.setdefault(group, disk_round.read_started)
        lifetime, extra_wait = (
            max(self.lifetime, disk_round.peer.lifetime if disk_round.peer is not None else 0.0),
            self._extra_waits.get(group),
        )
        uncontested = extra_wait is None and peer_claim is None
        if (
            (claim.owned and group not in self._suspended)
            or uncontested
            or disk_round.read_started >= since + add_clock_drift_margin(lifetime + (extra_wait or 0.0))
        ):
            self._claims[group] = LockClaim(claim.ballot, owned=True)
            self._suspended.discard(group)
            self._valid_until[group] = disk_round.read_started + self.lifetime
            if claim.standalone and group in self._standalone:
                self._standalone_published.add(group)
        return True
