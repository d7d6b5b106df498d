"""Simulate nodes with replicas of a directory, the placement of the primary, and faults.

The simulation checks these invariants as it runs:

- R1: An in-sync replica has every confirmed change.
- R2: Data that an fsync confirmed is on the disk of every replica of the in-sync set.
- R3: A replica of the in-sync set is in a state that the primary's replica has had. In the end, all replicas are
  identical.
- R4: The progress counters take no member of the in-sync set for reverted.
"""

import random
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from importlib import import_module
from pkgutil import iter_modules

from hasys.config import ARBITER
from hasys.directories import protocol
from hasys.directories.protocol.connected_replica_state import ReplicationLimits
from hasys.directories.protocol.environment_interfaces import LocalReplica
from hasys.directories.protocol.primary import Primary
from hasys.directories.protocol.receiver import Receiver
from hasys.model.errors import Refused
from hasys.model.in_sync_set import Begin, Change, CopySet, ReplicaMetadata
from hasys.model.progress_counters import find_reverted
from tests.sim.directories.application import Application
from tests.sim.directories.clock import Clock, Process
from tests.sim.directories.connections import Endpoint, connect, skip_serialization
from tests.sim.directories.faults import FaultInjector
from tests.sim.directories.filesystem import BLOCK_BYTES, Disk, FakeObjectStore, Tree, cells
from tests.sim.directories.history import Branch, History, Violation
from tests.sim.directories.metadata import FakeMetadataFiles, MetadataContents, MetadataDirectory
from tests.sim.directories.spool import FakeSpoolFile, SpoolStorage
from tests.sim.directories.store import FakeAgent, FakeStore
from tests.sim.directories.takeover import TakeoverModel, data_blocks

LIMITS = ReplicationLimits(
    loss_timeout=1.5, slow_timeout=8.0, initial_backoff=0.5, checkpoint_interval=6.0, idle_delay=0.5, batch_interval=4.0
)
SIZES = {
    "EXTENT_BYTES": 4 * BLOCK_BYTES,
    "BLOCK_BYTES": 2 * BLOCK_BYTES,
    "SMALL_FILE_BYTES": 3 * BLOCK_BYTES,
    "SEQUENTIAL_EXTENTS": 2,
    "ITEMS_PER_STEP": 3,
    "RECORDS_PER_FRAME": 3,
    "LISTING_SIZE": 2,
    "LISTING_SIZE_UNDER_LOAD": 1,
    "FILES_PER_STEP": 1,
    "BLOCKS_PER_REPORT": 2,
    "RESYNC_PAGE_BYTES": BLOCK_BYTES,
    "BLOCKS_PER_LAYOUT_READ": 3,
    "MAX_MAP_ENTRIES": 24,
    "MIN_FILTERED_NAMES": 2,
    "NAMES_PER_FILTER_STEP": 2,
    "MAX_FILTER_STEPS": 2,
    "DIRTY_PAGE_BYTES": BLOCK_BYTES,
    "MIN_HOLE_BYTES": BLOCK_BYTES,
    "ENTRY_BYTES": 1,
    "PAGES_PER_COMPARE": 2,
    "FINAL_PASS_BYTES": 4 * BLOCK_BYTES,
    "MAX_PENDING_COMPARES": 4,
    "MESSAGES_PER_STEP": 3,
    "REQUEST_BYTES": BLOCK_BYTES,
    "MAX_BACKLOG_BYTES": 20 * BLOCK_BYTES,
}
"""Small values for the protocol's constants, so that even files of a few bytes have several extents and blocks."""


def override_constants(values: Mapping[str, int]) -> None:
    """Set each constant in every module of the protocol package that defines or imports it.

    Raise :class:`AttributeError` for a name that no module has. Otherwise a renamed constant would keep its production
    value, and the simulation would pass without reaching the code that depends on it.
    """
    modules = [import_module(info.name) for info in iter_modules(protocol.__path__, f"{protocol.__name__}.")]
    for name, value in values.items():
        owners = [module for module in modules if hasattr(module, name)]
        if not owners:
            raise AttributeError(f"no module of {protocol.__name__} has a constant named {name}")
        for module in owners:
            setattr(module, name, value)


override_constants(SIZES)


class Node:
    """A simulated server. Its disk survives a crash, and its processes do not."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.disk = Disk(world.rng)
        self.metadata_dir = MetadataDirectory(world.rng)
        self.metadata_dir.apply("notes", ReplicaMetadata("directories"))
        self.metadata_dir.write_back(1)
        self.spools: dict[str, SpoolStorage] = defaultdict(SpoolStorage)
        """The spool for the batches that this node receives (key ``""``), and one for each replica at the other
        site.
        """
        self.boot_count = 1
        self.up = True
        self.process = Process(world.clock)
        self.receiver: Receiver | None = None
        self.primary: Primary | None = None
        self.application: Application | None = None
        self.epoch = 0
        self.disk_image: tuple[Tree, MetadataContents, dict[str, SpoolStorage]] | None = None
        self.diverged_blocks: set[bytes] = set()
        """The blocks that this node wrote without quorum while another node had the group. They must not be lost."""

    @property
    def incarnation(self) -> str:
        return f"{self.name}.{self.boot_count}"

    def is_reachable(self) -> bool:
        return self.up and self.world.clock.now >= self.process.suspended_until

    def wrote_without_quorum(self) -> bool:
        """Return whether this node continued without the other replica and the store has not recorded that."""
        metadata = self.metadata_dir.current.metadata
        return metadata.since > 0 and metadata.copies.members.keys() == {self.name}

    def is_in_sync(self, copy_set: CopySet) -> bool:
        """Return whether this replica was in sync according to both the store's record and its own metadata."""
        return self.metadata_dir.current.metadata.is_in_sync(self.name, self.incarnation, copy_set)

    # ---- Worker processes

    def start_worker(
        self,
        epoch: int = 0,
        copy_set: CopySet | None = None,
        *,
        on_override: bool = False,
        won_arbitration: bool = False,
    ) -> None:
        """Replace the worker process. The new worker is a primary if ``epoch`` is given, and a receiver otherwise."""
        self.end_process()
        process = self.process = Process(self.world.clock)
        self.primary = self.receiver = self.application = None
        metadata_files = FakeMetadataFiles(self.metadata_dir, process.later)
        objects = FakeObjectStore(self.disk, process.later)
        replica = LocalReplica(self.name, self.incarnation, objects, metadata_files, metadata_files)
        if not epoch:
            spool = FakeSpoolFile(self.spools[""], process.later) if self.world.remote_names else None
            self.receiver = Receiver(replica, self.on_failure, spool)
            if spool is not None:
                self._apply_batches(process, self.receiver)
            return
        world, self.epoch = self.world, epoch
        agent = FakeAgent(world.store, process, self.name, epoch)
        random_bytes = world.rng.randbytes
        primary = self.primary = Primary(
            replica,
            agent,
            world.nodes,
            random_bytes,
            self.on_failure,
            lambda event: world.trace(event.text),
            LIMITS,
            world.time_ns,
        )
        primary.set_step_scheduler(partial(process.later, 0, partial(self.drive_resync, process, primary)))
        if world.remote_names:
            world.on_primary_created(self, primary)
            primary.configure_async_replicas(
                {name: FakeSpoolFile(self.spools[name], process.later) for name in world.other_site_nodes(self.name)}
            )
        on_started = partial(self._serve, process, primary, objects)
        agent.get_copy_set = lambda: primary.in_sync_set.record
        primary.begin(
            copy_set or world.store.copy_set,
            epoch,
            on_started,
            on_override,
            keeps=len(world.nodes) == 2,
            won=won_arbitration,
        )

    def _apply_batches(self, process: Process, receiver: Receiver) -> None:
        """Drive a remote replica as it applies the next batch."""

        def step() -> None:
            if receiver.run_batch_step():
                process.later(self.world.rng.choice((0.0, 0.001, 0.05)), step)

        if receiver.async_receiver is not None:
            receiver.async_receiver.schedule_step = partial(process.later, 0, step)
        busy = receiver.run_batch_step()
        if not busy and receiver.async_receiver is not None:
            receiver.async_receiver.retry_failed_batch()
        pause = self.world.rng.choice((0.0, 0.001, 0.05)) if busy else 0.1
        process.later(pause, partial(self._apply_batches, process, receiver))

    def end_process(self) -> None:
        """Terminate the worker. The lock on the metadata keeps a new worker out until the old one has ended."""
        self.process.alive = False

    def _serve(self, process: Process, primary: Primary, objects: FakeObjectStore) -> None:
        branch, history = self.world.branches.get(process), self.world.takeover.history_of(self)
        if branch is None:  # The primary started without the store.
            in_sync = self.world.store.copy_set.members.get(self.name) == self.incarnation
            branch = history.start_branch(cells(self.disk.tree), in_sync, self.name)
        self.application = Application(self.world.rng, primary, objects, history, branch, self.world.write_back)
        self._tick(process, primary)
        self._run_application(process)

    def _tick(self, process: Process, primary: Primary) -> None:
        world = self.world
        primary.tick(world.clock.now)
        for node in world.nodes.values():
            is_wanted = node.name not in primary.peers and not primary.is_departing(node.name)
            if node is not self and is_wanted and world.can_reach(self, node):
                world.connect(self, node, process, primary)
        self.drive_resync(process, primary)
        process.later(0.2, partial(self._tick, process, primary))

    def drive_resync(self, process: Process, primary: Primary) -> None:
        """Continue the resync for as long as it has work to do."""
        if primary.run_background_step():
            process.later(self.world.resync_interval, partial(self.drive_resync, process, primary))

    def _run_application(self, process: Process) -> None:
        application, primary = self.application, self.primary
        if (
            self.world.workload_enabled
            and application is not None
            and application.pending < 4
            and primary
            and not primary.stop_reason
        ):
            application.act()
        process.later(self.world.rng.choice((0.01, 0.1, 0.5, 1.5)), partial(self._run_application, process))

    def on_failure(self, reason: str) -> None:
        """Terminate the worker and schedule a new one. After a writeback error, the replica gets a new incarnation."""
        self.world.trace(f"{self.name} ends: {reason}")
        process = self.process
        if self.disk.failing:
            self.disk.failing = False
            self.crash(power=False)
        process.alive = False
        self.world.clock.at(
            self.world.clock.now + 0.5, lambda: self.start_worker() if self.process is process and self.up else None
        )

    # ---- Faults

    def crash(self, power: bool = True) -> None:
        """Discard everything that was not written back. If ``power`` is true, also power the node off."""
        self.disk.lose_power()
        self.diverged_blocks &= data_blocks(self.disk.tree, 0, 1, 2)
        self.boot_count += 1
        if power:
            self.metadata_dir.lose_power()
            for crate in self.spools.values():
                crate.lose_power()
            self.process.alive = self.up = False

    def forget_history(self, is_blank: bool) -> None:
        """Make a replica that is powered off need a full resync."""
        if is_blank:
            self.disk = Disk(self.world.rng)
        self.spools.clear()
        self.metadata_dir.apply("clear")
        self.metadata_dir.write_back(self.metadata_dir.apply("notes", ReplicaMetadata("directories")))

    def boot(self) -> None:
        if not self.up:
            self.up = True
            self.start_worker()


class World:
    """One simulated cluster and its history."""

    def __init__(self, seed: int, node_count: int = 0, policy: str = "", remote_names: Sequence[str] = ()) -> None:
        """Create the cluster. ``remote_names`` lists the nodes at the remote site."""
        self.rng = random.Random(seed)
        self.remote_names = remote_names
        self.clock = Clock()
        self.history = History()
        self.branches: dict[Process, Branch] = {}
        names = [*(f"n{i + 1}" for i in range(node_count or 2 + seed % 2)), *remote_names]
        self.store = FakeStore(self.clock, self.rng, names[0], self._on_store_change, policy)
        self.takeover = TakeoverModel(self, policy)
        self.store.has_quorum = lambda: (
            not self.store.alone and all(node.is_reachable() for node in self.nodes.values())
        )
        self.nodes = {name: Node(self, name) for name in names}
        self.partitions: set[frozenset[str]] = set()
        self.endpoints: list[Endpoint] = []
        self.log: list[str] = []
        self.last_checked: dict[tuple[str, int], object] = {}
        self.placement_enabled = True
        """Whether the simulation restarts the group when no node serves it."""
        self.stops_old_primaries = True
        self.workload_enabled = True
        self.write_back = False
        """Whether applications that start from now on use write-back mode. A change counts as confirmed only when a
        later fsync has returned.
        """
        self.fault_rate = self.rng.choice((0.05, 0.15, 0.5))
        self.resync_interval = self.rng.choice((0.001, 0.001, 0.1))
        """The time between two pieces of a resync, in seconds."""
        self.faults_enabled = True
        self.unserved_seconds = 0.0
        for node in self.nodes.values():
            node.start_worker()
        self._place()
        FaultInjector(self)

    def trace(self, text: str) -> None:
        self.log.append(f"{self.clock.now:8.3f} {text}")

    def time_ns(self) -> int:
        return round(self.clock.now * 1e9)

    def other_site_nodes(self, name: str) -> list[str]:
        """Return the nodes at the site that ``name`` does not belong to."""
        return [other for other in self.nodes if (other in self.remote_names) != (name in self.remote_names)]

    def on_disk_rollback(self, node: Node) -> None:
        """Handle the replacement of the node's disk by an older image. Subclasses override this hook."""

    def on_primary_created(self, node: Node, primary: Primary) -> None:
        """Handle a primary that is about to begin. Subclasses override this hook."""

    # ---- Placement

    def _place(self) -> None:
        """Start the group if no node serves it. This runs twice a second.

        An in-sync replica is preferred. If none has been reachable for a while, another member is permitted to start.
        """
        self.clock.at(self.clock.now + 0.5, self._place)
        store, nodes = self.store, self.nodes
        if not self.placement_enabled:
            return None
        if store.alone:
            if store.allows_takeover:
                self.takeover.check_takeover()
            return self._resume_without_quorum()
        if self.takeover.awaiting_metadata:
            return self.takeover.resolve_from_metadata()
        if store.allows_takeover and not store.has_quorum():
            return None
        self._give_back()
        holder = nodes.get(store.node)
        serves = (
            holder is not None and holder.is_reachable() and holder.primary is not None and holder.epoch == store.epoch
        )
        if serves and not holder.primary.stop_reason and self.rng.random() < (0.997 if self.faults_enabled else 1):
            self.unserved_seconds = 0.0
            return None
        incarnations = {node.name: node.incarnation for node in nodes.values() if node.is_reachable()}
        in_sync = sorted(store.copy_set.in_sync_nodes(incarnations))
        self.unserved_seconds += 0.5
        if not in_sync:
            candidates = sorted(set(store.copy_set.members) & set(incarnations))
            if store.copy_set.kept:
                candidates = [name for name in candidates if name == store.copy_set.writer]
            if self.unserved_seconds < 3 or not candidates:
                return None
            candidates = [self.rng.choice(candidates)]
            try:
                store.copy_set = store.copy_set.permit_out_of_sync_primary(candidates[0], incarnations)
            except Refused:
                return None
            in_sync = candidates
        chosen = nodes[self.rng.choice(in_sync)]
        if serves and holder.primary is not None and chosen is not holder and self.rng.random() < 0.7:
            return self._switch_over(holder, chosen)
        return self._assign(chosen)

    def _resume_without_quorum(self) -> None:
        """Restart the primary on the node that last had the group, in a two-node cluster without quorum."""
        holder = self.nodes[self.store.token_holder or self.store.node]
        if self.store.taken_over_by and self.store.policy == ARBITER:
            return
        if holder.is_reachable() and holder.primary is None and self.rng.random() < 0.5:
            self.trace(f"{holder.name} begins alone")
            holder.start_worker(self.store.epoch)

    def _give_back(self) -> None:
        """Give the in-sync set back on behalf of a former primary, after the group has left it in a two-node
        cluster.
        """
        copy_set, store = self.store.copy_set, self.store
        if store.allows_takeover and self.clock.now < self.takeover.reconnected_at + 4:
            return  # A node that took the group over must report first.
        last_primary = self.nodes.get(copy_set.writer)
        if (
            copy_set.kept
            and last_primary
            and last_primary.name != store.node
            and last_primary.is_reachable()
            and last_primary.receiver is not None
        ):
            change = copy_set.build_give_back_request(last_primary.metadata_dir.current.metadata)
            store.gave_back[last_primary.name] = change.copies.begun
            delay = 0 if store.reliable else self.rng.choice((0, 0, 0.3, 3))
            commit = partial(store.commit, last_primary.process, last_primary.name, 0, change, 0)
            self.clock.at(self.clock.now + delay, lambda: None if store.alone else commit())

    def _switch_over(self, holder: Node, chosen: Node) -> None:
        """Move the group gracefully. The application stops, and all replicas are equal before the other node begins."""
        self.trace(f"planned move from {holder.name} to {chosen.name}")
        primary, holder.application = holder.primary, None
        assert primary is not None
        primary.stop(lambda: self._assign(chosen) if self.store.node == holder.name else None)

    def _assign(self, node: Node) -> None:
        self.store.epoch += 1
        self.store.node = node.name
        self.unserved_seconds = 0.0
        self.trace(f"{node.name} is to write, epoch {self.store.epoch}")
        for other in self.nodes.values():  # A former primary stops only after a delay.
            if other is not node and other.primary is not None and self.stops_old_primaries:
                self.clock.at(
                    self.clock.now + self.rng.uniform(0.1, 12), partial(self._stop_old_primary, other, other.process)
                )
        node.start_worker(self.store.epoch)

    def _stop_old_primary(self, node: Node, process: Process) -> None:
        if node.process is process and node.up:
            if self.clock.now < process.suspended_until:
                self.clock.at(process.suspended_until, partial(self._stop_old_primary, node, process))
            else:
                node.start_worker()

    def _on_store_change(self, process: Process, change: Change, before: CopySet) -> None:
        copy_set = self.store.copy_set
        self.trace(f"generation {copy_set.generation}: {type(change).__name__}, {dict(copy_set.members)}")
        self.takeover.on_store_change(change)
        node = self.nodes.get(copy_set.writer)
        if isinstance(change, Begin) and process.alive and node is not None and node.application is None:
            incarnation = f"{node.name}.{node.boot_count}"
            in_sync = before.members.get(node.name) == incarnation or before.permitted != node.name
            self.branches[process] = self.history.start_branch(cells(node.disk.tree), in_sync, node.name)

    # ---- Connections

    def can_reach(self, source: Node, target: Node) -> bool:
        return (
            source.is_reachable()
            and target.is_reachable()
            and frozenset((source.name, target.name)) not in self.partitions
        )

    def connect(self, source: Node, target: Node, process: Process, primary: Primary) -> None:
        receiver = target.receiver
        if receiver is None or not target.process.alive or self.rng.random() < 0.3:
            return
        local_end, remote_end = connect(self.clock, self.rng, process, target.process)
        local_end.pair = remote_end.pair = frozenset((source.name, target.name))
        local_end.on_disconnected = partial(primary.on_disconnected, target.name)
        remote_end.on_disconnected = receiver.on_disconnected
        remote_end.on_message, remote_end.on_idle = receiver.on_message, receiver.on_idle  # type: ignore[assignment]

        def on_message(end: Endpoint, number: int, message: object) -> None:
            primary.on_message(target.name, end, number, message)  # type: ignore[arg-type]

        local_end.on_message, local_end.on_idle = on_message, lambda end: source.drive_resync(process, primary)
        self.endpoints = [end for end in self.endpoints if end.open] + [local_end, remote_end]
        receiver.on_connected(remote_end)
        primary.on_connected(target.name, local_end)

    # ---- Invariants

    def check(self) -> None:
        copy_set, taker = self.store.copy_set, self.store.taken_over_by or self.takeover.unreported_taker
        if self.takeover.awaiting_metadata:
            return
        if self.takeover.histories:
            for node in self.nodes.values():
                recorded, is_resyncing = (
                    node.metadata_dir.durable.metadata.copies,
                    node.metadata_dir.current.metadata.joining,
                )
                if recorded.writer == node.name and node.name in recorded.members and not is_resyncing:
                    self._check_members([node.name], recorded, self.takeover.history_of(node))
            return
        # Such a node may decide without the store, so its metadata takes precedence.
        for name in {copy_set.writer, taker} if copy_set.kept or taker else ():
            metadata = self.nodes[name].metadata_dir.durable.metadata if name else ReplicaMetadata()
            copy_set = metadata.newest_in_sync_set(copy_set) if metadata.copies.writer == name else copy_set
        self._check_members(copy_set.members.keys(), copy_set, self.history)

    def _check_members(self, names: Collection[str], copy_set: CopySet, history: History) -> None:
        if reverted := find_reverted({name: self.nodes[name].metadata_dir.durable.counts() for name in names}):
            raise Violation(f"R4: these replicas seem to be older than others: {reverted}")
        for name in names:
            node, incarnation = self.nodes[name], copy_set.members[name]
            progress = history.confirmations, len(history.branches)
            if node.incarnation == incarnation and self.last_checked.get((name, 1)) != (node.disk.sequence, progress):
                self.last_checked[name, 1] = node.disk.sequence, progress
                history.check(cells(node.disk.tree), history.acked, f"R1: {name} is whole and lacks")
            if incarnation and self.last_checked.get((name, 2)) != (node.disk.writeback_count, progress):
                self.last_checked[name, 2] = node.disk.writeback_count, progress
                history.check(cells(node.disk.durable), history.synced, f"R2: the disk of {name} lacks")

    def run(self, seconds: float, check_interval: int = 7) -> None:
        """Advance the simulation, and check the invariants after each step that may have violated one."""
        until, steps = self.clock.now + seconds, 0
        last_progress: tuple[int, int] = (0, 0)
        self.last_checked.clear()
        while self.clock.step() < until:
            steps += 1
            progress = self.history.confirmations, self.store.copy_set.generation
            if progress != last_progress or steps % check_interval == 0:
                last_progress = progress
                self.check()

    def settle(self) -> None:
        """Stop all faults, and check that every replica returns to the in-sync set and that all replicas are
        identical.
        """
        self.faults_enabled, self.store.reliable = False, True
        self.partitions.clear()
        for node in self.nodes.values():
            node.disk.full = node.disk.failing = False
            node.process.suspended_until = 0.0
            for endpoint in self.endpoints:
                endpoint.stalled_until = 0.0
            node.boot()
        if self.store.allows_takeover:
            self.takeover.regain_quorum()
        self.store.alone = False
        self.run(25)
        self.workload_enabled = False
        self.run(8)
        members, primary_state = self.store.copy_set.members, cells(self.nodes[self.store.node].disk.tree)
        for node in self.nodes.values():
            if (node.name in self.remote_names) != (self.store.node in self.remote_names):
                continue  # A remote replica is never in the in-sync set.
            if members.get(node.name) != node.incarnation:
                raise Violation(f"{node.name} does not come back into the set: {dict(members)}")
            state = cells(node.disk.tree)
            if state != primary_state:
                cell = next(c for c in state.keys() | primary_state.keys() if state.get(c) != primary_state.get(c))
                raise Violation(f"R3: {node.name} differs at {cell}: {state.get(cell)}, not {primary_state.get(cell)}")
        self.takeover.check_preserved()


def run_simulation(
    seed: int,
    seconds: float = 60,
    node_count: int = 0,
    prepare: Callable[[World], None] = lambda world: None,
    policy: str = "",
) -> World:
    """Run one complete history. Raise :class:`Violation`, with the preceding log lines, if an invariant is violated."""
    with skip_serialization() if seed % 4 else nullcontext():
        world = World(seed, node_count, policy)
        prepare(world)
        try:
            world.run(seconds)
            world.settle()
        except AssertionError as e:
            raise Violation("\n".join([f"{e} (seed {seed})", *world.log[-40:]])) from e
        return world


__all__ = ["World", "run_simulation"]
