"""Is one interface well? From its link, from who answers on it, and from how long ago it was lost. Pure.

Nobody is suspected for one lost answer, and what comes back is not trusted before it has been well for a while, longer
each time it was lost again (in the manner of route flap damping, RFC 2439): a bouncing link moves nothing to and fro.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.model.networks import FaultLevel, InterfaceFault

MAX_MISSED_PROBES = 4
"""Questions in a row without an answer after which a neighbour counts as silent."""
MIN_HOLD_DOWN_SECONDS, MAX_HOLD_DOWN_SECONDS = 1.0, 60.0
"""Seconds that an interface must be well before it counts as well again: doubled with each loss, bounded."""
FLAP_RESET_SECONDS = 30.0
"""Seconds of being well after which earlier losses are forgotten."""


@dataclass(frozen=True, slots=True, order=True)
class Neighbor:
    """Somebody who should answer on an interface."""

    address: str
    member: str = ""
    """Name of the member of the cluster; empty: it is a gateway."""


@dataclass(slots=True)
class FlapDamper:
    """How long it has been well, and how often it was lost."""

    healthy: bool = False
    healthy_since: float = 0.0
    failures: int = 0

    def observe(self, healthy: bool, now: float) -> bool:
        """Note how it is; returns whether it is well and has been for long enough. The first sight is trusted."""
        if self.healthy and not healthy:
            self.failures = 1 if now - self.healthy_since >= FLAP_RESET_SECONDS else self.failures + 1
        if healthy and not self.healthy:
            self.healthy_since = now
        self.healthy = healthy
        return healthy and now >= self.healthy_since + self._hold_down_seconds

    @property
    def _hold_down_seconds(self) -> float:
        return (
            float(min(MAX_HOLD_DOWN_SECONDS, MIN_HOLD_DOWN_SECONDS * 2 ** (min(self.failures, 16) - 1)))
            if self.failures
            else 0.0
        )


class InterfaceHealth:
    """One interface."""

    def __init__(self, interface: str) -> None:
        self.interface = interface
        self._damper = FlapDamper()
        self._unanswered: dict[Neighbor, int] = {}
        """Questions without an answer, the one just asked included."""

    def record_probe(self, neighbor: Neighbor) -> None:
        """A question to it left."""
        self._unanswered[neighbor] = self._unanswered.get(neighbor, 0) + 1

    def record_reply(self, address: str) -> None:
        """It answered, or spoke by itself."""
        self._unanswered |= {n: 0 for n in self._unanswered if n.address == address}

    @property
    def has_suspect_neighbor(self) -> bool:
        """Somebody owed an answer when it was asked again, and is not silent yet: worth asking sooner."""
        return any(1 < count <= MAX_MISSED_PROBES for count in self._unanswered.values())

    def evaluate(self, link_error: str, neighbors: Sequence[Neighbor], now: float) -> InterfaceFault | None:
        """What is wrong; ``link_error`` says what is wrong with the link ("": nothing)."""
        if link_error:
            self._unanswered.clear()  # when it is back everybody gets the time to answer
        self._unanswered = {n: count for n, count in self._unanswered.items() if n in neighbors}
        fault = (
            InterfaceFault(self.interface, FaultLevel.LINK, link_error)
            if link_error
            else self._neighbor_fault(neighbors)
        )
        if self._damper.observe(fault is None, now) or fault is not None:
            return fault
        return InterfaceFault(self.interface, FaultLevel.UNSTEADY, f"{self.interface} came back a moment ago")

    def _neighbor_fault(self, neighbors: Sequence[Neighbor]) -> InterfaceFault | None:
        gateways = [n for n in neighbors if not n.member]
        members = [n for n in neighbors if n.member]
        if not neighbors or (gateways and not self._are_all_unreachable(gateways)):
            return None
        if not self._are_all_unreachable(members):
            addresses = ", ".join(n.address for n in gateways)
            message = f"gateway {addresses} does not answer on {self.interface}"
            return InterfaceFault(self.interface, FaultLevel.GATEWAY, message) if gateways else None
        probed = ", ".join([*(f"gateway {n.address}" for n in gateways), *(n.member for n in members)])
        message = f"nobody answers on {self.interface}, asked were {probed}"
        names = tuple(sorted({n.member for n in members}))
        return InterfaceFault(self.interface, FaultLevel.SILENT, message, names, bool(gateways))

    def _are_all_unreachable(self, neighbors: Iterable[Neighbor]) -> bool:
        return all(self._is_unreachable(n) for n in neighbors)

    def _is_unreachable(self, neighbor: Neighbor) -> bool:
        return self._unanswered.get(neighbor, 0) > MAX_MISSED_PROBES
