"""Simulate two sites, and check the state of the remote replica when the primary site is destroyed."""

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial

from hasys.directories.protocol.environment_interfaces import Checkpoint
from hasys.directories.protocol.primary import Primary
from hasys.model.in_sync_set import SITE_GENERATION_STEP
from tests.sim.directories.connections import skip_serialization
from tests.sim.directories.filesystem import cells
from tests.sim.directories.history import Branch, History, State, Violation
from tests.sim.directories.takeover import FORK_INDEX_STEP, data_blocks
from tests.sim.directories.world import Node, World

REMOTE_NODE = "dr1"


class TwoSiteWorld(World):
    """A world with an asynchronous replica at a remote site. The primary site never waits for that replica."""

    def __init__(self, seed: int, count: int = 0) -> None:
        self.snapshots: dict[bytes, tuple[State, Branch, int]] = {}
        """For each checkpoint, the state of the primary's replica when it was taken and its position in the history."""
        self.idle_states: dict[tuple[str, int], tuple[str, State]] = {}
        """For each replica and each time that ``Unchanged`` announced to it, the primary and that primary's state."""
        self.idle_check_count = 0
        self.was_consistent = False
        self.primary_site_node = "n1"
        super().__init__(seed, count, remote_names=(REMOTE_NODE,))

    def on_disk_rollback(self, node: Node) -> None:
        self.was_consistent &= node is not self.remote_node

    def on_primary_created(self, node: Node, primary: Primary) -> None:
        replicas = primary._replicas
        replicas.start_batch_checkpoint = partial(self._record_checkpoint, node, replicas.start_batch_checkpoint)  # type: ignore[method-assign]
        primary.tick = partial(self._tick_and_check_reported_times, node, primary)  # type: ignore[method-assign]

    def _record_checkpoint(self, node: Node, take_checkpoint: object) -> Checkpoint:
        checkpoint: Checkpoint = take_checkpoint()  # type: ignore[operator]
        self.snapshots[checkpoint.name] = cells(node.disk.tree), self.branches[node.process], self.history.index
        return checkpoint

    def _tick_and_check_reported_times(self, node: Node, primary: Primary, now: float) -> None:
        """Record the primary's state whenever it sends ``Unchanged``, and check what the replicas have stored."""
        Primary.tick(primary, now)
        for name in self.other_site_nodes(node.name):
            self._check_reported_time(self.nodes[name])
            sender = primary.async_sender(name)
            if sender is not None and sender._unchanged_sent_at == now:
                self.idle_states[name, self.time_ns()] = node.name, cells(node.disk.tree)

    def _check_reported_time(self, node: Node) -> None:
        """Check that a replica has all that the primary had at the time that ``cluster site recover`` would report."""
        metadata = node.metadata_dir.current.metadata
        async_receiver = node.receiver and node.receiver.async_receiver
        if not node.up or not async_receiver or async_receiver.is_applying or metadata.joining:
            return
        if (idle_state := self.idle_states.pop((node.name, metadata.until), None)) is not None:
            self.idle_check_count += 1
            if (metadata.clock, cells(node.disk.tree)) != idle_state:
                raise Violation(f"{node.name} reports a time at which {metadata.clock!r} had another state")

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
        """Check that the replica on ``node`` equals a state that the primary's replica has had."""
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
        if branch is self.history.branch:  # The state is on every disk of the in-sync set, so the next primary has it.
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
        """Check that the replicas at the other site are up to date, after all writes have stopped."""
        primary_state = cells(self.nodes[self.store.node].disk.tree)
        for name in self.other_site_nodes(self.store.node):
            state = cells(self.nodes[name].disk.tree)
            if state != primary_state:
                cell = next(c for c in state.keys() | primary_state.keys() if state.get(c) != primary_state.get(c))
                raise Violation(f"{name} is not current: {cell} is {state.get(cell)}, not {primary_state.get(cell)}")

    def destroy_primary_site(self) -> None:
        """Destroy the primary site, and check that the remote replica recovers a consistent state on its own."""
        self.faults_enabled = False
        for node in self.nodes.values():
            if node is not self.remote_node:
                node.process.alive = node.up = False
        self.remote_node.disk.full = self.remote_node.disk.failing = False
        if self.remote_node.up and self.rng.random() < 0.5:
            self.remote_node.crash()
        self.remote_node.boot()
        super().run(5 + max(0.0, self.remote_node.process.suspended_until - self.clock.now))
        metadata = self.remote_node.metadata_dir.current.metadata
        if self.was_consistent and (metadata.joining or not metadata.until):
            raise Violation("the copy had a whole state, and has none")
        if self.was_consistent:
            self.check_consistent(self.remote_node)

    def move_group(self) -> None:
        """Move the group gracefully to the remote site. No data may be lost or quarantined."""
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
        saved_at_stop: list[set[str]] = []
        holder.primary.stop(
            lambda: saved_at_stop.append(set(holder.metadata_dir.durable.metadata.copies.members)), REMOTE_NODE
        )
        self.run(10)
        # The worker exits when it has stopped. Its node restarts the group only if it has recorded the final batch.
        if not saved_at_stop or REMOTE_NODE not in saved_at_stop[0]:
            raise Violation(f"the primary stopped before it had saved the in-sync set: {saved_at_stop}")
        self.primary_site_node = REMOTE_NODE
        if self.store.copy_set.members.get(REMOTE_NODE) != self.remote_node.incarnation:
            raise Violation(f"the replica at the other site is not in sync: {dict(self.store.copy_set.members)}")
        self._assign(self.remote_node)
        self.run(10)
        self.placement_enabled = True
        self.settle()

    def take_over(self) -> None:
        """Fail over to the remote site, and then bring the former primary site back.

        Data that only the former primary site had must be preserved.
        """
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
    seed: int,
    finish: Callable[[TwoSiteWorld], None] = TwoSiteWorld.settle,
    seconds: float = 40,
    write_back: bool = False,
) -> TwoSiteWorld:
    """Run one random history of the primary site, and end it with ``finish``."""
    with skip_serialization() if seed % 4 else nullcontext():
        world = TwoSiteWorld(seed)
        world.write_back = write_back
        try:
            world.run(seconds * (0.5 + world.rng.random()))
            finish(world)
        except AssertionError as e:
            raise Violation("\n".join([f"{e} (seed {seed})", *world.log[-40:]])) from e
        return world
