"""Two nodes without a witness of which each may go on without the other: who takes over, and whose files count later.

With the policy arbiter a disk decides, and no confirmed change may be missing where the group starts. With
alone-allowed both may write: then each has a history of its own, and what the loser wrote alone has to be kept.
"""

from __future__ import annotations

from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING

from hasys.config import ALONE_ALLOWED, ARBITER, TAKEOVER_POLICIES
from hasys.model.copyset import Add, Change, CopySet, GiveBack, Report, resolve_divergence
from tests.sim.directories.files import HOLE, Tree, cells
from tests.sim.directories.history import Branch, History, Violation

if TYPE_CHECKING:
    from tests.sim.directories.world import Node, World

TAKEOVER_DELAY_SECONDS = 3.0
"""Seconds of silence after which the other one takes over."""
FORK_INDEX_STEP = 1 << 20
"""Between the numbers of two histories: no two ever write the same bytes."""


class TakeoverModel:
    """The pair, from the loss of the majority until the store has heard of one of them whose files count."""

    def __init__(self, world: World, policy: str) -> None:
        self.world = world
        self.policy = policy
        self.allows_takeover = policy in TAKEOVER_POLICIES
        self.histories: dict[str, History] = {}
        """By node, while they have different ones."""
        self.awaiting_metadata = False
        """Nobody writes, and the notes of both were not heard yet."""
        self._quorum_lost_at = 0.0
        self._common_history = world.history
        """As it was when they saw each other last."""
        self.reconnected_at = 0.0
        self._taker_copy_set = CopySet()
        """What who takes over knows of the store."""
        self._common_blocks: set[bytes] = set()
        self._fork_count = 0
        self._discarded_histories: dict[str, History] = {}
        """Of a node whose files do not count, until it has joined the other one."""
        self._reported = False
        """The store has heard of a writer, and the other node may not know yet: as if they had not met."""

    def history_of(self, node: Node) -> History:
        """Of what is written there."""
        return self.histories.get(node.name, self.world.history)

    # ---- while there is no majority ----

    def lose_quorum(self, seconds: float, partitioned: bool) -> None:
        """They do not see each other, or one of them is off."""
        world, store = self.world, self.world.store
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
        """Twice a second: does the other one take over, or begin again after it lost power?"""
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
        if not self.histories:
            fork = self._discarded_histories.get(node.name) or self._fork_history(node)
            self.histories = {name: fork if name == node.name else world.history for name in world.nodes}
        return node.start_worker(world.store.override_epoch, self._taker_copy_set, on_override=True)

    def _fork_history(self, node: Node) -> History:
        state = cells(node.disk.tree)
        self._common_history.check(state, self._common_history.acked, f"{node.name} takes over without")
        self._fork_count += 1
        self._common_blocks = data_blocks(node.disk.tree)
        fork = History()
        fork.index, fork.branches, fork.acked = (
            self._fork_count * FORK_INDEX_STEP,
            [Branch(0, state)],
            dict(self._common_history.acked),
        )
        return fork

    # ---- when both see each other again ----

    def regain_quorum(self) -> None:
        """A leader needs both. The group stays where it is; if both have it, where the cluster had it."""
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
        """What it wrote alone has to be kept, unless it is the one that counts."""
        if node.process is process and node.up and not (self.world.store.alone and not self.awaiting_metadata):
            if self.histories and node.wrote_without_quorum():
                node.diverged_blocks |= data_blocks(node.disk.tree) - self._common_blocks
            if node.primary is not None:
                node.start_worker()

    def on_store_change(self, change: Change | None = None) -> None:
        """The store has heard of a writer: from now on there is one history."""
        if isinstance(change, GiveBack):
            return
        store, self._reported = self.world.store, isinstance(change, Report)
        store.arbiter_marks &= {store.copy_set.writer}
        if isinstance(change, Add):
            self._discarded_histories.clear()
        if self.histories:
            self.world.history = self.histories.pop(store.copy_set.writer)
            self._discarded_histories = self.histories
            self.histories = {}
            self.world.nodes[store.copy_set.writer].diverged_blocks.clear()

    def resolve_from_metadata(self) -> None:
        """Nobody writes: the notes of both tell whose copy counts."""
        world, store = self.world, self.world.store
        if all(node.is_reachable() and node.receiver is not None for node in world.nodes.values()):
            self.awaiting_metadata = False
            metadata = [node.metadata_dir.current.metadata for node in world.nodes.values()]
            store.copy_set, store.taken_over_by = resolve_divergence(store.copy_set, metadata), ""
            world.trace(f"the notes say: {store.copy_set.writer} wrote, {dict(store.copy_set.members)}")
            self.on_store_change()

    def check_preserved(self) -> None:
        """What one of them had written alone is somewhere on its disk."""
        for node in self.world.nodes.values():
            if missing := node.diverged_blocks - data_blocks(node.disk.tree, 0, 1, 2):
                raise Violation(
                    f"R5: {node.name} has not kept {len(missing)} blocks that it wrote alone: {min(missing)!r}"
                )


def _is_serving(node: Node) -> bool:
    return node.primary is not None and not node.primary.stop_reason and node.application is not None


def data_blocks(tree: Tree, *roots: int) -> set[bytes]:
    """All that stands in files below these directories."""
    inode_numbers = {number for root in roots or (0,) for number in tree.reachable(root)}
    return {data for number in inode_numbers for data in tree.inodes[number].blocks.values()} - {HOLE}


__all__ = ["TakeoverModel"]
