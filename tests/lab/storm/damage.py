"""What the strikes of a round have broken so far, and what may be expected of the cluster in that state. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import combinations

NETWORKS = ("public", "heartbeat")


@dataclass
class FaultState:
    """Filled strike by strike; forgotten when everything is repaired."""

    members: tuple[str, ...]
    nodes: tuple[str, ...]
    off: set[str] = field(default_factory=set)
    impaired: set[str] = field(default_factory=set)
    """Machines that are partly frozen, deaf or mute: nothing is expected with their help."""
    unplugged: set[tuple[str, str]] = field(default_factory=set)
    """(machine, network) without any traffic."""
    unguarded: bool = False
    """A guard was killed or frozen: without a watchdog nothing is promised of processes meanwhile (S1b)."""
    frozen_guards: set[str] = field(default_factory=set)
    """Machines whose guard is frozen: what root takes away from the kernel there, nobody puts back (not promised)."""
    partitioned: set[frozenset[str]] = field(default_factory=set)
    """Pairs of machines that do not reach each other."""

    def can_reach(self, first: str, second: str) -> bool:
        """Some network carries traffic between the two, both ways."""
        if frozenset((first, second)) in self.partitioned:
            return False
        return any((first, n) not in self.unplugged and (second, n) not in self.unplugged for n in NETWORKS)

    def must_serve(self) -> bool:
        """Is there a majority of sound machines, each reaching each, with a node in it that clients reach? (L1)

        Deliberately narrow: in every state outside of it nothing is claimed, but that there are never two.
        """
        healthy = [m for m in self.members if m not in self.off | self.impaired]
        majority = len(self.members) // 2 + 1
        for size in range(majority, len(healthy) + 1):
            for subset in combinations(healthy, size):
                if not all(self.can_reach(a, b) for a, b in combinations(subset, 2)):
                    continue
                if any(n in self.nodes and (n, "public") not in self.unplugged for n in subset):
                    return True
        return False
