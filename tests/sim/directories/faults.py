"""Inject faults at random times: power losses, disk errors, broken connections, suspended processes, loss of quorum."""

from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING

from hasys.directories.protocol.primary import Primary
from hasys.model.errors import Refused
from hasys.model.in_sync_set import initial_set

if TYPE_CHECKING:
    from tests.sim.directories.world import Node, World


class FaultInjector:
    """Injects random faults into one world while that world has faults enabled."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rng = world.rng
        self._schedule_next()

    def _schedule_next(self) -> None:
        self.world.clock.at(self.world.clock.now + self.rng.expovariate(self.world.fault_rate), self._inject)

    def _inject(self) -> None:
        self._schedule_next()
        if self.world.faults_enabled:
            node = self.rng.choice(list(self.world.nodes.values()))
            kinds = (
                (10, self._cut_power),
                (5, self._restart_worker),
                (10, self._suspend),
                (10, self._break_connection),
                (10, self._partition),
                (6, self._toggle_disk_full),
                (3, self._break_disk),
                (3, self._snapshot_disk),
                (5, self._roll_back_disk),
                (3, self._lose_store_record),
                (40 if self.world.store.allows_takeover else 5, self._lose_quorum),
            )
            self.rng.choices([kind for _, kind in kinds], [weight for weight, _ in kinds])[0](node)

    def _cut_power(self, node: Node) -> None:
        if node.up:
            self.world.trace(f"{node.name} loses power")
            node.crash()
            downtime = self.rng.choice((0.3, 6, 12) if self.world.store.allows_takeover else (0.3, 2, 9))
            self.world.clock.at(self.world.clock.now + downtime, node.boot)
            if self.world.store.allows_takeover and self.world.store.node and not self.world.store.alone:
                self.world.takeover.lose_quorum(downtime, partitioned=False)

    def _restart_worker(self, node: Node) -> None:
        if node.up and node.primary is None:
            self.world.trace(f"the worker on {node.name} restarts")
            node.start_worker()

    def _suspend(self, node: Node) -> None:
        node.process.suspended_until = self.world.clock.now + self.rng.choice((0.3, 2, 7))
        self.world.trace(f"{node.name} is suspended until {node.process.suspended_until:.3f}")

    def _break_connection(self, node: Node) -> None:
        endpoints = [
            endpoint for endpoint in self.world.endpoints if endpoint.open and endpoint.process is node.process
        ]
        if endpoints:
            self.world.trace(f"a link of {node.name} breaks")
            endpoint = self.rng.choice(endpoints)
            endpoint.fail_after(self.rng.choice((0, 0.5)))
            endpoint.peer.fail_after(self.rng.choice((0, 0.5)))

    def _partition(self, node: Node) -> None:
        world = self.world
        other = self.rng.choice([n for n in world.nodes.values() if n is not node])
        pair, seconds = frozenset((node.name, other.name)), self.rng.choice((0.5, 2, 8))
        world.trace(f"{node.name} and {other.name} are cut off for {seconds} s")
        world.partitions.add(pair)
        world.clock.at(world.clock.now + seconds, lambda: world.partitions.discard(pair))
        for endpoint in world.endpoints:
            if endpoint.pair == pair:
                endpoint.stalled_until = world.clock.now + seconds
                if self.rng.random() < 0.5:
                    endpoint.fail_after(self.rng.uniform(0.1, seconds))

    def _toggle_disk_full(self, node: Node) -> None:
        node.disk.full = not node.disk.full

    def _break_disk(self, node: Node) -> None:
        self.world.trace(f"the disk of {node.name} fails")
        node.disk.failing = True

    def _snapshot_disk(self, node: Node) -> None:
        node.disk_image = deepcopy((node.disk.durable, node.metadata_dir.durable, node.spools))

    def _roll_back_disk(self, node: Node) -> None:
        """Restore an old disk image, or install a new disk, provided that no node depends on this replica."""
        primaries = [n.primary for n in self.world.nodes.values() if n.primary is not None]
        needed = node.name in self.world.store.copy_set.members or node.primary is not None
        if node.disk_image is None or needed or not node.up or any(depends_on(w, node.name) for w in primaries):
            return
        self.world.trace(f"the disk of {node.name} is set back to an old image")
        node.crash()
        node.diverged_blocks.clear()
        self.world.on_disk_rollback(node)
        node.disk.durable, node.metadata_dir.durable, node.spools = deepcopy(node.disk_image)
        for spool in node.spools.values():
            spool.lose_power()
        node.disk.tree, node.metadata_dir.current = node.disk.durable.copy(), deepcopy(node.metadata_dir.durable)
        node.boot()

    def _lose_store_record(self, _: Node) -> None:
        """Simulate the loss of the store's record: stop all primaries and rebuild it from the metadata of all
        replicas.
        """
        nodes, store = self.world.nodes, self.world.store
        if store.alone or not all(node.is_reachable() for node in nodes.values()):
            return None
        for node in nodes.values():
            node.start_worker()
        try:
            store.copy_set = initial_set({name: node.metadata_dir.current.metadata for name, node in nodes.items()})
        except Refused as e:
            return self.world.trace(f"the set cannot be formed from the notes: {e}")
        store.node = ""
        return self.world.trace(f"the set is formed from the notes: {dict(store.copy_set.members)}")

    def _lose_quorum(self, _: Node) -> None:
        """Remove the quorum of a two-node cluster without a witness. The current primary may continue without it."""
        store, seconds = self.world.store, self.rng.choice((2, 6))
        if len(self.world.nodes) == 2 and store.node and not store.alone:
            store.token_holder, store.alone = store.node, True
            self.world.trace(f"no majority for {seconds} s: {store.token_holder} may continue without quorum")
            if store.allows_takeover:
                return self.world.takeover.lose_quorum(2 * seconds, partitioned=True)
            self.world.clock.at(self.world.clock.now + seconds, partial(setattr, store, "alone", False))
        return None


def depends_on(primary: Primary, node: str) -> bool:
    """Return whether the primary needs the replica on ``node`` now or is about to need it."""
    peer = primary.peers.get(node)
    return node in primary.in_sync_set.needed() or (peer is not None and peer.needed)
