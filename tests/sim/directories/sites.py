"""Two sites: what the copy at the other one is when the first one burns."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

from hasys.model.copyset import SITE_GENERATION_STEP
from hasys.replication.outside import Checkpoint
from hasys.replication.writer import Primary
from tests.sim.directories.apart import FORK_INDEX_STEP, data_blocks
from tests.sim.directories.files import cells
from tests.sim.directories.history import Branch, History, State, Violation
from tests.sim.directories.links import skip_serialization
from tests.sim.directories.world import Node, World

REMOTE_NODE = "dr1"


class TwoSiteWorld(World):
    """Nobody at the first site ever waits for the copy at the other one."""

    def __init__(self, seed: int, count: int = 0) -> None:
        self.snapshots: dict[bytes, tuple[State, Branch, int]] = {}
        """How the writer's copy was when each of these lists was opened, and where in its history that is."""
        self.was_consistent = False
        self.primary_site_node = "n1"
        super().__init__(seed, count, remote_names=(REMOTE_NODE,))

    def on_disk_rollback(self, node: Node) -> None:
        self.was_consistent &= node is not self.remote_node

    def on_primary_created(self, node: Node, primary: Primary) -> None:
        replicas = primary._replicas
        replicas.checkpoint_for_batch = partial(self._record_checkpoint, node, replicas.checkpoint_for_batch)  # type: ignore[method-assign]

    def _record_checkpoint(self, node: Node, take_checkpoint: object) -> Checkpoint:
        checkpoint: Checkpoint = take_checkpoint()  # type: ignore[operator]
        self.snapshots[checkpoint.name] = cells(node.disk.tree), self.branches[node.process], self.history.index
        return checkpoint

    @property
    def remote_node(self) -> Node:
        return self.nodes[REMOTE_NODE]

    def check(self) -> None:
        super().check()
        for name in self.other_site_nodes(self.primary_site_node):
            node = self.nodes[name]
            if self.placement_enabled and name in self.store.copy_set.members:
                raise Violation(f"{name} is at another site, and in the set")
            async_receiver = node.receiver and node.receiver.async_receiver
            if (
                node.up
                and async_receiver
                and not async_receiver.is_applying
                and not node.metadata_dir.current.metadata.joining
            ):
                self.check_consistent(node)

    def check_consistent(self, node: Node) -> None:
        """Is that copy a state that the writer's copy has had?"""
        checkpoints = [segment.checkpoint.name for segment in node.metadata_dir.current.segments if segment.is_durable]
        if not node.metadata_dir.current.metadata.until or not checkpoints or checkpoints[-1] not in self.snapshots:
            return
        if self.last_checked.get((node.name, 3)) == (node.disk.sequence, checkpoints[-1]):
            return
        self.last_checked[node.name, 3] = node.disk.sequence, checkpoints[-1]
        self.was_consistent |= node is self.remote_node
        state, (snapshot, branch, index) = cells(node.disk.tree), self.snapshots[checkpoints[-1]]
        for cell in state.keys() | snapshot.keys():
            if state.get(cell) != snapshot.get(cell):
                raise Violation(f"{node.name} is a mixture at {cell}: {state.get(cell)}, not {snapshot.get(cell)}")
        if branch is self.history.branch:  # it is on all disks of the set, so whoever writes next has it
            for cell, values in branch.values.items():
                changed_at = max((changed_at for changed_at, _ in values if changed_at <= index), default=0)
                self.history.synced[cell] = max(self.history.synced.get(cell, 0), changed_at)
        elif index > branch.end:
            raise Violation(f"{node.name} has changes that never were")

    def settle(self) -> None:
        super().settle()
        self.run(8)
        self.compare_replicas()

    def compare_replicas(self) -> None:
        """With nobody writing, the copies at the other site are current."""
        primary_state = cells(self.nodes[self.store.node].disk.tree)
        for name in self.other_site_nodes(self.store.node):
            state = cells(self.nodes[name].disk.tree)
            if state != primary_state:
                cell = next(c for c in state.keys() | primary_state.keys() if state.get(c) != primary_state.get(c))
                raise Violation(f"{name} is not current: {cell} is {state.get(cell)}, not {primary_state.get(cell)}")

    def destroy_primary_site(self) -> None:
        """Nothing is left of the first site; the copy has to find its state by itself."""
        self.faults_enabled = False
        for node in self.nodes.values():
            if node is not self.remote_node:
                node.process.alive = node.up = False
        self.remote_node.disk.full = self.remote_node.disk.failing = False
        self.remote_node.process.suspended_until = 0.0
        if self.remote_node.up and self.rng.random() < 0.5:
            self.remote_node.crash()
        self.remote_node.boot()
        super().run(5)
        metadata = self.remote_node.metadata_dir.current.metadata
        if self.was_consistent and (metadata.joining or not metadata.until):
            raise Violation("the copy had a whole state, and has none")
        if self.was_consistent:
            self.check_consistent(self.remote_node)

    def move_group(self) -> None:
        """The group goes to the other site in order: nothing is lost, and nothing has to be set aside."""
        self.faults_enabled, self.store.reliable = False, True
        self.partitions.clear()
        for node in self.nodes.values():
            node.disk.full = node.disk.failing = False
            node.process.suspended_until = 0.0
            node.boot()
        self.run(25)
        self.placement_enabled = False
        holder = self.nodes[self.store.node]
        assert holder.primary is not None
        holder.application = None
        holder.primary.stop(lambda: self.trace("stopped"), REMOTE_NODE)
        self.run(10)
        self.primary_site_node = REMOTE_NODE
        if self.store.copy_set.members.get(REMOTE_NODE) != self.remote_node.incarnation:
            raise Violation(f"the copy at the other site is not in step: {dict(self.store.copy_set.members)}")
        self._assign(self.remote_node)
        self.run(10)
        self.placement_enabled = True
        self.settle()

    def take_over(self) -> None:
        """The other site goes on from its copy. The first one returns, and nothing of what it had alone is lost."""
        self.destroy_primary_site()
        if not self.was_consistent:
            return
        remote, common_blocks = self.remote_node, data_blocks(self.remote_node.disk.tree)
        self.history = History()
        self.history.index, self.history.branches = FORK_INDEX_STEP, [Branch(0, cells(remote.disk.tree))]
        self.store.copy_set = self.store.copy_set.force_primary(REMOTE_NODE, generation_step=SITE_GENERATION_STEP)
        for node in self.nodes.values():
            if node is not remote:
                node.diverged_blocks = data_blocks(node.disk.tree) - common_blocks
                node.crash()
        self.primary_site_node = REMOTE_NODE
        self._assign(remote)
        self.run(5)
        for node in self.nodes.values():
            node.boot()
        self.faults_enabled = True
        self.run(20)
        self.settle()


def run_simulation(
    seed: int, finish: Callable[[TwoSiteWorld], None] = TwoSiteWorld.settle, seconds: float = 40
) -> TwoSiteWorld:
    """A history of the first site until its end."""
    with skip_serialization() if seed % 4 else nullcontext():
        world = TwoSiteWorld(seed)
        try:
            world.run(seconds * (0.5 + world.rng.random()))
            finish(world)
        except AssertionError as e:
            raise Violation("\n".join([f"{e} (seed {seed})", *world.log[-40:]])) from e
        return world
