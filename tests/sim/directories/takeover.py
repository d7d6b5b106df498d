"""Model takeover and reconciliation in a two-node cluster in which either node may continue without quorum.

Under the ``arbiter`` policy a shared disk decides, and no acknowledged change may be missing on the node where the
group starts. Under ``alone-allowed`` both nodes may write. Each then has its own history, and the data that only the
losing node wrote must be preserved.
"""

from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING

from hasys.config import ALONE_ALLOWED, ARBITER, TAKEOVER_POLICIES
from hasys.model.in_sync_set import Add, Change, CopySet, GiveBack, Report, resolve_divergence
from tests.sim.directories.filesystem import HOLE, Tree, cells
from tests.sim.directories.history import Branch, History, Violation

if TYPE_CHECKING:
    from tests.sim.directories.world import Node, World

TAKEOVER_DELAY_SECONDS = 3.0
"""How long a node waits without contact before it takes over."""
FORK_INDEX_STEP = 1 << 20
"""The gap between the change indexes of two histories. It ensures that they never write the same bytes."""


class TakeoverModel:
    """The state of both nodes from the loss of quorum until the store has recorded whose replica is authoritative."""

    def __init__(self, world: World, policy: str) -> None:
        self.world = world
        self.policy = policy
        self.allows_takeover = policy in TAKEOVER_POLICIES
        self.histories: dict[str, History] = {}
        """The history of each node, while the histories differ."""
        self.awaiting_metadata = False
        """Whether there is no primary and the store has yet to receive the replica metadata of both nodes."""
        self.unreported_taker = ""
        """The node that took over in an earlier period without quorum, until the store records a change."""
        self._quorum_lost_at = 0.0
        self._common_history = world.history
        """The history at the last contact between the nodes."""
        self.reconnected_at = 0.0
        self._taker_copy_set = CopySet()
        """The store's record as the node that takes over knows it."""
        self._common_blocks: set[bytes] = set()
        self._fork_count = 0
        self._forked_at = 0
        """The index of the last change before the latest fork."""
        self._discarded_histories: dict[str, History] = {}
        """The history of a node whose replica is not authoritative, until that replica has been resynced."""
        self._reported = False
        """Whether a primary has reported to the store and the other node may not know yet.

        The nodes are then treated as if they had not reconnected.
        """

    def history_of(self, node: Node) -> History:
        """Return the history that records the writes of ``node``."""
        return self.histories.get(node.name, self.world.history)

    # ---- Without quorum

    def lose_quorum(self, seconds: float, partitioned: bool) -> None:
        """Start a period without quorum, caused by a partition or by one node being powered off."""
        world, store = self.world, self.world.store
        self.unreported_taker = store.taken_over_by or self.unreported_taker
        store.alone, store.token_holder, store.taken_over_by = True, store.node, ""
        self._quorum_lost_at = world.clock.now
        if not self.histories and not self._reported:
            self._common_history = deepcopy(world.history)
        if partitioned:
            world.partitions.add(frozenset(world.nodes))
            for end in world.endpoints:
                end.stalled_until = world.clock.now + seconds
        world.clock.at(world.clock.now + seconds, self.regain_quorum)

    def check_takeover(self) -> None:
        """Let the other node take over, or restart it after a power loss. This runs twice a second."""
        store, world = self.world.store, self.world
        other = next(node for name, node in world.nodes.items() if name != store.token_holder)
        if not other.is_reachable() or other.primary is not None:
            return None
        if store.taken_over_by:
            return self._start_primary(other)
        copy_set = store.known_to_all if world.rng.random() < 0.5 else store.copy_set
        may_take_over = self.policy == ALONE_ALLOWED or not world.nodes[store.token_holder].is_reachable()
        is_due = world.clock.now - self._quorum_lost_at >= TAKEOVER_DELAY_SECONDS and may_take_over
        if is_due and other.is_in_sync(copy_set) and store.token_holder not in store.arbiter_marks:
            store.taken_over_by, store.override_epoch, self._taker_copy_set = other.name, store.epoch + 1, copy_set
            world.trace(f"{other.name} takes over")
            return self._start_primary(other)
        return None

    def _start_primary(self, node: Node) -> None:
        world = self.world
        if self.policy == ARBITER:
            return node.start_worker(world.store.override_epoch, self._taker_copy_set, won_arbitration=True)
        self.check_preserved()
        node.diverged_blocks -= data_blocks(node.disk.tree)  # They are in service again, so they may be overwritten.
        if not self.histories:
            fork = self._discarded_histories.get(node.name) or self._fork_history(node)
            self.histories = {name: fork if name == node.name else world.history for name in world.nodes}
        return node.start_worker(world.store.override_epoch, self._taker_copy_set, on_override=True)

    def _fork_history(self, node: Node) -> History:
        state = cells(node.disk.tree)
        common, current = self._common_history, self.world.history
        # The last primary may have made and replicated further changes after the quorum was lost.
        is_same_primary = len(current.branches) == len(common.branches)
        (current if is_same_primary else common).check(state, common.acked, f"{node.name} takes over without")
        self._fork_count, self._forked_at = self._fork_count + 1, current.index
        self._common_blocks = data_blocks(node.disk.tree)
        fork = History()
        fork.index, fork.branches, fork.acked = (
            self._fork_count * FORK_INDEX_STEP,
            [Branch(0, state)],
            dict(self._common_history.acked),
        )
        return fork

    # ---- After the nodes reconnect

    def regain_quorum(self) -> None:
        """End the period without quorum once both nodes are reachable, because a leader needs both.

        The group stays where it runs. If it runs on both nodes, it stays on the node that the cluster had assigned.
        """
        world, store = self.world, self.world.store
        if not store.alone:
            return None
        if not all(node.is_reachable() for node in world.nodes.values()):
            return world.clock.at(world.clock.now + 0.5, self.regain_quorum)
        store.alone, self.reconnected_at = False, world.clock.now
        world.partitions.clear()
        holder, taker = world.nodes[store.token_holder], world.nodes.get(store.taken_over_by)
        lost_arbitration = self.policy == ARBITER and taker is not None
        if _is_serving(holder) and not lost_arbitration:
            return self._keep_group_on(holder)
        if taker is not None and _is_serving(taker):
            return self._keep_group_on(taker)
        self.awaiting_metadata = True
        for node in world.nodes.values():
            self._stop_primary(node, node.process)
        return None

    def _keep_group_on(self, node: Node) -> None:
        world, store = self.world, self.world.store
        store.node, store.epoch = node.name, max(node.epoch, store.epoch)
        store.taken_over_by = store.taken_over_by if store.taken_over_by == node.name else ""
        node.epoch = store.epoch
        world.trace(f"{node.name} keeps the group")
        other = next(candidate for candidate in world.nodes.values() if candidate is not node)
        delay = world.rng.uniform(0.05, 2) if other.primary is not None else 0.0
        world.clock.at(world.clock.now + delay, partial(self._stop_primary, other, other.process))

    def _stop_primary(self, node: Node, process: object) -> None:
        """Stop the primary on ``node`` and record the blocks that it wrote without quorum.

        Those blocks must be preserved unless the replica turns out to be the authoritative one.
        """
        if node.process is process and node.up and not (self.world.store.alone and not self.awaiting_metadata):
            if self.histories and node.wrote_without_quorum():
                node.diverged_blocks |= data_blocks(node.disk.tree) - self._common_blocks
            if node.primary is not None:
                node.start_worker()

    def on_store_change(self, change: Change | None = None) -> None:
        """Collapse the histories into one, because the store has now recorded a primary."""
        if isinstance(change, GiveBack):
            return
        store, self._reported = self.world.store, isinstance(change, Report)
        store.arbiter_marks &= {store.copy_set.writer}
        self.unreported_taker = ""
        if isinstance(change, Add):
            self._discarded_histories.clear()
        if self.histories:
            self.world.history = self.histories.pop(store.copy_set.writer)
            self._discarded_histories = self.histories
            for name in self.histories.keys() & store.copy_set.members.keys():
                # The winner acknowledged nothing alone, so the other replica is as good, with its own writes.
                self.world.history.release(self.histories[name], self._forked_at)
            self.histories = {}
            self.world.nodes[store.copy_set.writer].diverged_blocks.clear()

    def resolve_from_metadata(self) -> None:
        """Decide from the metadata of both replicas which one is authoritative, while there is no primary."""
        world, store = self.world, self.world.store
        if all(node.is_reachable() and node.receiver is not None for node in world.nodes.values()):
            self.awaiting_metadata = False
            metadata = [node.metadata_dir.current.metadata for node in world.nodes.values()]
            store.copy_set, store.taken_over_by = resolve_divergence(store.copy_set, metadata), ""
            world.trace(f"the notes say: {store.copy_set.writer} wrote, {dict(store.copy_set.members)}")
            self.on_store_change()

    def check_preserved(self) -> None:
        """Check that every block that a node wrote without quorum is still somewhere on its disk."""
        for node in self.world.nodes.values():
            if missing := node.diverged_blocks - data_blocks(node.disk.tree, 0, 1, 2):
                raise Violation(
                    f"R5: {node.name} has not kept {len(missing)} blocks that it wrote alone: {min(missing)!r}"
                )


def _is_serving(node: Node) -> bool:
    return node.primary is not None and not node.primary.stop_reason and node.application is not None


def data_blocks(tree: Tree, *roots: int) -> set[bytes]:
    """Return the contents of all blocks of the files below the given directories."""
    inode_numbers = {number for root in roots or (0,) for number in tree.reachable(root)}
    return {data for number in inode_numbers for data in tree.inodes[number].blocks.values()} - {HOLE}


__all__ = ["TakeoverModel"]
