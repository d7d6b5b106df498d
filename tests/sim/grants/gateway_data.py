"""A synchronously replicated counter per group, which detects a lost acknowledged write under ``gateway``.

The model follows docs/development/architecture/replicas.md. A node writes while the group is active there and it owns
the in-sync set. A takeover seizes the set without asking anyone, so only the guard's protocol keeps a stale replica
from serving.
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.sim.grants.gateway_network import NODES, peer_of
from tests.sim.grants.world import Violation

if TYPE_CHECKING:
    from tests.sim.grants.gateway import GatewaySimulation


@dataclass
class ReplicatedCounter:
    """The data of one group. Everything in it survives a power loss."""

    simulation: GatewaySimulation
    group: str
    acknowledged: int = 0
    values: dict[str, int] = field(default_factory=lambda: dict.fromkeys(NODES, 0))
    owners: set[str] = field(default_factory=set)
    """The nodes that believe that they own the in-sync set."""
    known_stale: set[str] = field(default_factory=set)
    """The nodes that have learned from the store that their replica is stale."""
    replicated_at: float = 0.0
    is_replicating: bool = True
    """False while the replication connection alone is broken."""
    agents_compare: bool = True
    """Whether the agents compare their replica metadata as soon as a leader exists."""

    def step(self) -> None:
        """Let the Active write once."""
        simulation = self.simulation
        node = simulation.world.active_node(self.group)
        process = simulation.processes.get(node or "")
        held = process.holder.held_groups().get(self.group) if process and process.guard.alive else None
        if node is None or process is None or held is None:
            return
        peer = peer_of(node)
        if held.override is not None:
            self.owners.add(node)
        elif process.holder.lease_status(process.guard.time())[0] and self.owners != {node}:
            if not (self.agents_compare and self._can_replicate()):
                return
            self.values[node], self.owners = max(self.values.values()), {node}
        if node not in self.owners:
            return
        if self.values[node] < self.acknowledged:
            raise Violation(f"lost write: {node} serves {self.group} at {self.values[node]} of {self.acknowledged}")
        if self._can_replicate():
            self.values[node] = self.values[peer] = self.acknowledged = self.values[node] + 1
            self.known_stale.clear()
            self.owners = {node}
            process.set_standalone(self.group, standalone=False)
            self.replicated_at = simulation.world.now
        elif self._has_replication_failed() and process.set_standalone(self.group, standalone=True):
            self.values[node] = self.acknowledged = self.values[node] + 1

    def on_token_removed(self, node: str) -> None:
        """Publish the node's replica metadata, which an agent does when a leader takes a group from it."""
        peer = peer_of(node)
        if self.agents_compare and self.values[peer] < self.values[node]:
            self.known_stale.add(peer)
            self.owners.discard(peer)

    def _has_replication_failed(self) -> bool:
        """Return whether the connection was reset or has timed out. The real timeout is longer than a TTL."""
        return not self.is_replicating or self.simulation.world.now - self.replicated_at > self.simulation.ttl / 2

    def _can_replicate(self) -> bool:
        simulation = self.simulation
        is_connected = all(simulation.network.is_connected(node, peer_of(node)) for node in NODES)
        return self.is_replicating and is_connected and not simulation.powered_off
