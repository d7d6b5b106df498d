"""The network of two nodes behind one router, with an optional direct link between them."""

from collections.abc import Callable
from dataclasses import dataclass, field

from tests.sim.grants.world import World

NODES = ("n1", "n2")
ROUTER_MAC = bytes.fromhex("020000000001")


def peer_of(node: str) -> str:
    return NODES[1 - NODES.index(node)]


@dataclass
class RouterNetwork:
    """Decides which datagrams arrive. Only ``is_split`` and ``without_heartbeats`` can violate assumption G."""

    world: World
    has_direct_link: bool = False
    is_router_up: bool = True
    send_loss: dict[str, float] = field(default_factory=lambda: dict.fromkeys(NODES, 0.0))
    """The probability that the switch loses a frame from each node. 1 means that the cable is broken."""
    receive_loss: dict[str, float] = field(default_factory=lambda: dict.fromkeys(NODES, 0.0))
    without_echoes: set[str] = field(default_factory=set)
    """The nodes whose echoes a filter drops, although their heartbeats pass."""
    router_macs: dict[str, bytes] = field(default_factory=lambda: dict.fromkeys(NODES, ROUTER_MAC))
    is_split: bool = False
    """Whether each node reaches a router, but nothing passes between the nodes."""
    without_heartbeats: set[str] = field(default_factory=set)
    """The nodes whose heartbeats a filter drops. This can violate G, but leaves the stores connected."""
    heartbeat_delays: dict[str, float] = field(default_factory=dict)
    """An additional delay for the heartbeats of each node."""
    _store_cuts: set[tuple[str, str]] = field(default_factory=set)

    def is_connected(self, source: str, target: str) -> bool:
        through_switch = self.send_loss[source] < 1 and self.receive_loss[target] < 1
        return not self.is_split and (self.has_direct_link or through_switch)

    def apply_to_stores(self) -> None:
        """Cut the stores and the grants off wherever no path is left. Call this after each change."""
        self.world.cuts -= self._store_cuts
        self._store_cuts = {(node, peer_of(node)) for node in NODES if not self.is_connected(node, peer_of(node))}
        self.world.cuts |= self._store_cuts

    def send_heartbeat(self, source: str, deliver: Callable[[], None]) -> None:
        if self.is_split or source in self.without_heartbeats:
            return
        target, delay = peer_of(source), self.heartbeat_delays.get(source, 0.0)
        through_router = self.is_router_up and self._passes_switch(source, target)
        for arrives in (through_router, self._passes_switch(source, target), self.has_direct_link):
            if arrives:
                self._deliver(deliver, delay)

    def send_echo(self, node: str, deliver: Callable[[], None]) -> None:
        if self.is_router_up and node not in self.without_echoes and self._passes_switch(node, node):
            self._deliver(deliver, 0.0)

    def _passes_switch(self, source: str, target: str) -> bool:
        rng = self.world.rng
        return rng.random() >= self.send_loss[source] and rng.random() >= self.receive_loss[target]

    def _deliver(self, deliver: Callable[[], None], delay: float) -> None:
        rng, conditions = self.world.rng, self.world.network
        if rng.random() >= conditions.loss:
            is_late = rng.random() < conditions.delay
            latency = rng.uniform(0.0, conditions.max_delay) if is_late else rng.uniform(0.0002, 0.002)
            self.world.at(self.world.now + latency + delay, deliver)

    def repair(self) -> None:
        self.is_router_up, self.is_split = True, False
        self.send_loss, self.receive_loss = dict.fromkeys(NODES, 0.0), dict.fromkeys(NODES, 0.0)
        self.router_macs = dict.fromkeys(NODES, ROUTER_MAC)
        self.without_echoes.clear()
        self.without_heartbeats.clear()
        self.heartbeat_delays.clear()
        self.apply_to_stores()
