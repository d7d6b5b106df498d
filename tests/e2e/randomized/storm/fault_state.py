"""A pure model of the faults that are active in a round, and of whether the cluster must serve despite them."""

from dataclasses import dataclass, field
from itertools import combinations

NETWORKS = ("public", "heartbeat")


@dataclass
class FaultState:
    """The faults that have been injected since the last repair."""

    members: tuple[str, ...]
    nodes: tuple[str, ...]
    off: set[str] = field(default_factory=set)
    impaired: set[str] = field(default_factory=set)
    """The machines that are partly frozen or have lost one direction of traffic. They do not count as healthy."""
    unplugged: set[tuple[str, str]] = field(default_factory=set)
    """The (machine, network) pairs that carry no traffic."""
    unguarded: bool = False
    """Whether a guard was killed or frozen. Without a watchdog, S1b guarantees nothing for processes in that time."""
    frozen_guards: set[str] = field(default_factory=set)
    """The machines whose guard is frozen. If root removes their kernel rules, nothing restores the rules."""
    partitioned: set[frozenset[str]] = field(default_factory=set)
    """The pairs of machines that cannot reach each other."""

    def can_reach(self, first: str, second: str) -> bool:
        """Return whether some network carries traffic between two machines in both directions."""
        if frozenset((first, second)) in self.partitioned:
            return False
        return any((first, n) not in self.unplugged and (second, n) not in self.unplugged for n in NETWORKS)

    def must_serve(self) -> bool:
        """Return whether a fully connected majority of healthy machines includes a node that clients can reach (L1).

        The condition is deliberately narrow. In all other states, the test only requires that there are never two
        holders.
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
