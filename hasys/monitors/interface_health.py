"""Assess the health of a network interface from its link state, its neighbors and its recent failures.

One lost reply never marks a neighbor as unreachable. An interface that recovers must stay healthy for a hold-down time
before it is trusted again, and that time grows with each new failure (as in route flap damping, RFC 2439). A flapping
link therefore does not move groups back and forth. The module does no I/O.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hasys.model.coded_messages import join_texts, msg
from hasys.model.network_faults import FaultLevel, InterfaceFault

MAX_MISSED_PROBES = 4
"""The number of consecutive unanswered probes after which a neighbor counts as unreachable."""
MIN_HOLD_DOWN_SECONDS, MAX_HOLD_DOWN_SECONDS = 1.0, 60.0
"""The bounds of the time for which a recovered interface must stay healthy. The time doubles with each failure."""
FLAP_RESET_SECONDS = 30.0
"""How long an interface must be healthy before its earlier failures are forgotten."""


@dataclass(frozen=True, slots=True, order=True)
class Neighbor:
    """A gateway or cluster member that is expected to answer probes on an interface."""

    address: str
    member: str = ""
    """The name of the cluster member, or "" for a gateway."""


@dataclass(slots=True)
class FlapDamper:
    """Tracks how long an interface has been healthy and how often it has failed."""

    healthy: bool = False
    healthy_since: float = 0.0
    failures: int = 0

    def observe(self, healthy: bool, now: float) -> bool:
        """Record the current health, and return whether the interface is healthy and past its hold-down time.

        No hold-down time applies before the first failure.
        """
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
    """Tracks the probes and the flap history of one network interface."""

    def __init__(self, interface: str) -> None:
        self.interface = interface
        self._damper = FlapDamper()
        self._unanswered: dict[Neighbor, int] = {}
        """The number of unanswered probes per neighbor, including the one just sent."""
        self._replied: set[Neighbor] = set()
        """The neighbors that have replied since their probes began."""

    def record_probe(self, neighbor: Neighbor) -> None:
        """Record that a probe was sent to ``neighbor``."""
        self._unanswered[neighbor] = self._unanswered.get(neighbor, 0) + 1

    def record_packet_from(self, address: str) -> None:
        """Record a packet from ``address``, whether it was a reply or unsolicited."""
        senders = [n for n in self._unanswered if n.address == address]
        self._unanswered |= dict.fromkeys(senders, 0)
        self._replied.update(senders)

    def is_responding(self, neighbor: Neighbor) -> bool | None:
        """Return whether ``neighbor`` responds to probes, or None if the probes have no result."""
        if self._is_unreachable(neighbor):
            return False
        return True if neighbor in self._replied else None

    @property
    def has_suspect_neighbor(self) -> bool:
        """Whether a neighbor has missed a reply but is not yet unreachable, so that faster probing is worthwhile."""
        return any(1 < count <= MAX_MISSED_PROBES for count in self._unanswered.values())

    def evaluate_fault(self, link_error: str, neighbors: Sequence[Neighbor], now: float) -> InterfaceFault | None:
        """Return the interface's fault, or None if it is healthy. ``link_error`` is "" if the link is working."""
        if link_error:
            self._unanswered.clear()  # give all neighbors time to reply after recovery
        self._unanswered = {n: count for n, count in self._unanswered.items() if n in neighbors}
        self._replied.intersection_update(self._unanswered)
        fault = (
            InterfaceFault(self.interface, FaultLevel.LINK, link_error)
            if link_error
            else self._neighbor_fault(neighbors)
        )
        if self._damper.observe(fault is None, now) or fault is not None:
            return fault
        return InterfaceFault(
            self.interface,
            FaultLevel.UNSTEADY,
            msg("network_check.just_recovered", t"{self.interface} has just recovered"),
        )

    def _neighbor_fault(self, neighbors: Sequence[Neighbor]) -> InterfaceFault | None:
        """Return the fault that follows from unreachable gateways and members, if any."""
        gateways = [n for n in neighbors if not n.member]
        members = [n for n in neighbors if n.member]
        if not neighbors or (gateways and not self._are_all_unreachable(gateways)):
            return None
        if not self._are_all_unreachable(members):
            addresses = ", ".join(n.address for n in gateways)
            message = msg(
                "network_check.gateway_unreachable", t"gateway {addresses} does not respond on {self.interface}"
            )
            return InterfaceFault(self.interface, FaultLevel.GATEWAY, message) if gateways else None
        probed = join_texts(
            ", ",
            [
                *(msg("network_check.gateway", t"gateway {n.address}") for n in gateways),
                *(n.member for n in members),
            ],
        )
        message = msg(
            "network_check.no_response",
            "no response on {interface} from {targets}",
            interface=self.interface,
            targets=probed,
        )
        names = tuple(sorted({n.member for n in members}))
        return InterfaceFault(self.interface, FaultLevel.SILENT, message, names, bool(gateways))

    def _are_all_unreachable(self, neighbors: Iterable[Neighbor]) -> bool:
        return all(self._is_unreachable(n) for n in neighbors)

    def _is_unreachable(self, neighbor: Neighbor) -> bool:
        return self._unanswered.get(neighbor, 0) > MAX_MISSED_PROBES
