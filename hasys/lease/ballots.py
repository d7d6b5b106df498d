"""A lock per group on a disk that two nodes share: one writer per block, numbered claims, a bounded life. Pure.

Each node writes its own block and reads the other's; nothing else lies on the disk, and nothing is ever written there
by two. A block lists the node's claims, each with a ballot, a number above all that the node had seen; of two claims
for a group the higher ballot counts, of equal ones the later name. The rules (the argument: docs/decisions/0012):

1.  A claim is owned when it has been on the disk for ``over(life)`` of every node, and a read that began then shows no
    claim that counts more. It is owned at once when that read shows no claim of the other at all, and nothing but its
    lock could let the other act: then it does not.
2.  What is owned may be acted on until ``life`` after the *beginning* of the last read that showed no claim that counts
    more, with the own claim on the disk since before it began.
3.  Who sees a claim that counts more has lost the group, at once.

So nobody acts on a claim below another one for longer than ``life`` after that other one reached the disk, and the
other one waits longer than that. It needs what one block device gives: a read that begins after a write has ended
shows that write or a later one. Sources: Lamport, "A New Solution of Dijkstra's Concurrent Programming Problem" (one
writer per register); Gafni and Lamport, "Disk Paxos" (ballots in a block per process); Chockler and Malkhi,
"Light-Weight Leases for Storage-Centric Coordination" (the delay).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hasys.model.timing import with_drift

_DISTANT_PAST = float("-inf")


@dataclass(frozen=True, slots=True)
class LockClaim:
    """One group in a block."""

    ballot: int
    owned: bool = False
    """Rule 1 was fulfilled once; it stays so while the claim lies on the disk."""
    standalone: bool = False
    """Copies of data: the node goes on without the other one's, which lacks what is confirmed from now on."""


@dataclass(frozen=True, slots=True)
class ClaimBlock:
    """What one node says on the disk."""

    node: str
    seq: int
    """Grows with each write."""
    max_ballot: int
    """The highest ballot that this node used or saw."""
    lifetime: float
    """Seconds: how long this node acts on what it read."""
    claims: Mapping[str, LockClaim] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class DiskRound:
    """One round on the disk: own block written, then both read."""

    written: ClaimBlock | None
    """None: only read."""
    read_started: float
    """Own clock, after the write had ended and before the reads began."""
    own: ClaimBlock | None
    peer: ClaimBlock | None


class ClaimTable:
    """The claims of one node. ``lifetime`` in seconds of its own clock."""

    def __init__(self, node: str, lifetime: float) -> None:
        self.node, self.lifetime = node, lifetime
        self.loaded = False
        """The disk was read: before that nothing is known, not even what this node claimed itself."""
        self.peer: ClaimBlock | None = None
        self.peer_changed_at = _DISTANT_PAST
        """Own clock: when the other's block was last seen to differ."""
        self._seq = self._max_ballot = 0
        self._claims: dict[str, LockClaim] = {}
        self._standalone: set[str] = set()
        self._standalone_published: set[str] = set()
        """Of these the disk says that this node goes on alone, and the other one had not claimed them by then."""
        self._on_disk_since: dict[str, float] = {}
        self._extra_waits: dict[str, float | None] = {}
        self._valid_until: dict[str, float] = {}

    @property
    def claims(self) -> Mapping[str, LockClaim]:
        """What this node claims now, on the disk or about to be."""
        return self._claims

    def valid_until(self, group: str) -> float:
        """Own clock: how long this node may act for the group by its lock."""
        return self._valid_until.get(group, _DISTANT_PAST)

    def is_owned(self, group: str) -> bool:
        """The group was won here, and not lost since."""
        claim = self._claims.get(group)
        return claim is not None and claim.owned

    def is_claimed_by_peer(self, group: str) -> bool:
        """The other's block, as last read, names the group."""
        return self.peer is not None and group in self.peer.claims

    def set_standalone(self, group: str, standalone: bool) -> bool:
        """Say with the next block whether this node goes on without the other one's copy; True: it was said, and the
        other one takes nothing over."""
        if standalone:
            self._standalone.add(group)
        else:
            self._standalone.discard(group)
            self._standalone_published.discard(group)
        return group in self._standalone_published or not standalone

    def is_peer_standalone(self, group: str) -> bool:
        """The other node went on without this one's copy."""
        return self.is_claimed_by_peer(group) and self.peer is not None and self.peer.claims[group].standalone

    def claim(self, group: str, extra_wait: float | None = None) -> None:
        """Begin to claim, above everything seen. ``extra_wait``: seconds for which something of the other node may go on
        after its lock is over, or for which it may act by other rights; None: it has none."""
        self._max_ballot += 1
        self._claims[group] = LockClaim(self._max_ballot)
        self._extra_waits[group] = extra_wait
        self._on_disk_since.pop(group, None)

    def drop(self, group: str) -> None:
        """This node does not act for the group, and will not before it claimed it anew."""
        for mapping in (self._claims, self._on_disk_since, self._extra_waits, self._valid_until):
            mapping.pop(group, None)
        self._standalone.discard(group)
        self._standalone_published.discard(group)

    def next_block(self) -> ClaimBlock | None:
        """The block for the next round; None before the first one was read."""
        if not self.loaded:
            return None
        self._seq += 1
        claims = {g: replace(claim, standalone=g in self._standalone) for g, claim in self._claims.items()}
        return ClaimBlock(self.node, self._seq, self._max_ballot, self.lifetime, claims)

    def on_round(self, disk_round: DiskRound, now: float) -> list[str]:
        """Take one round; returns the groups that are lost."""
        if disk_round.peer is not None and (self.peer is None or disk_round.peer.seq != self.peer.seq):
            self.peer, self.peer_changed_at = disk_round.peer, now
        self._max_ballot = max(
            self._max_ballot, *(b.max_ballot for b in (disk_round.own, disk_round.peer) if b is not None), 0
        )
        if disk_round.written is None:
            return self._load(disk_round)
        if (
            disk_round.own != disk_round.written
        ):  # somebody wiped the disk: what it gave ends in its time, and is claimed anew
            self.loaded, standalone = False, self._standalone.copy()
            for group in list(self._claims):
                self.drop(group)
            self._standalone = standalone
            return []
        lost = [g for g, claim in disk_round.written.claims.items() if not self._evaluate_claim(g, claim, disk_round)]
        for group in lost:
            self.drop(group)
        return lost

    def _load(self, disk_round: DiskRound) -> list[str]:
        """An earlier guard's claims: owned ones are owned still, the others begin anew."""
        self.loaded = True
        if disk_round.own is not None:
            self._seq = max(self._seq, disk_round.own.seq)
            self._claims = {g: claim for g, claim in disk_round.own.claims.items() if claim.owned}
            self._standalone |= {g for g, claim in self._claims.items() if claim.standalone}
        return []

    def _evaluate_claim(self, group: str, claim: LockClaim, disk_round: DiskRound) -> bool:
        """Rules 1 to 3 for a claim that was in the block just written. False: it is lost."""
        current = self._claims.get(group)
        if current is None or current.ballot != claim.ballot:
            return True  # dropped or claimed anew meanwhile: this round says nothing about it
        peer_claim = disk_round.peer.claims.get(group) if disk_round.peer is not None else None
        if (
            peer_claim is not None
            and disk_round.peer
            and (peer_claim.ballot, disk_round.peer.node) > (claim.ballot, self.node)
        ):
            return False
        if peer_claim is not None and peer_claim.standalone and not claim.owned:
            return False  # it may have confirmed what this node lacks
        since = self._on_disk_since.setdefault(group, disk_round.read_started)
        lifetime, extra_wait = (
            max(self.lifetime, disk_round.peer.lifetime if disk_round.peer is not None else 0.0),
            self._extra_waits.get(group),
        )
        uncontested = extra_wait is None and peer_claim is None
        if claim.owned or uncontested or disk_round.read_started >= since + with_drift(lifetime + (extra_wait or 0.0)):
            self._claims[group] = LockClaim(claim.ballot, owned=True)
            self._valid_until[group] = disk_round.read_started + self.lifetime
            if claim.standalone and group in self._standalone:
                self._standalone_published.add(group)
        return True
