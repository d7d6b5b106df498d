"""A member of the in-sync set whose disks are reverted to a snapshot is told from one that has only lost power."""

from copy import deepcopy
from dataclasses import replace

import pytest

from hasys.directories.protocol.environment_interfaces import Callback
from hasys.model.progress_counters import find_reverted
from tests.sim.directories.scripted import ScriptedWorld
from tests.sim.directories.world import Node

NODES = ("n1", "n2")


class Blackout:
    """A pair whose primary, n1, writes without a pause, so that no checkpoint follows the snapshots."""

    def __init__(self, reverted: str) -> None:
        self.world = world = ScriptedWorld()
        assert world.create("file")
        self._write("old", seconds=1)
        images = {name: deepcopy((n.disk.durable, n.metadata_dir.durable)) for name, n in world.nodes.items()}
        self.snapshot_time = world.clock.now
        self._write("new", seconds=3)
        for name, (_, metadata) in images.items():
            assert world.nodes[name].metadata_dir.durable.segments == metadata.segments, "the logs tell nothing"
        world.placement_enabled = False
        if reverted:  # A revert violates the invariants.
            world.check = world.history.check = lambda *_: None
        for node in world.nodes.values():
            node.crash()
        if node := world.nodes.get(reverted):
            node.disk.durable, node.metadata_dir.durable = images[reverted]
            node.disk.tree, node.metadata_dir.current = node.disk.durable.copy(), deepcopy(node.metadata_dir.durable)
        self.asked_since: list[int] = []
        self.keeps_whole = False

    def _write(self, text: str, seconds: float) -> None:
        end = self.world.clock.now + seconds
        while self.world.clock.now < end:
            assert self.world.write("file", text)
            assert self.world.flush("file")

    def start(self, name: str, *, is_peer_reachable: bool) -> Node:
        """Start the group on the node, and boot the other one. Return that."""
        world, (other,) = self.world, (node for node in self.world.nodes.values() if node.name != name)
        reachable = {node: "" for node in NODES if node == name or is_peer_reachable}
        world.nodes[name].boot()
        world.store.copy_set = replace(world.store.copy_set, kept=False).permit_out_of_sync_primary(name, reachable)
        world.move_group(name)
        world.run(3)
        other.boot()
        other.receiver.on_acknowledged_alone, other.receiver.keep_whole = self.asked_since.append, self._keep_whole
        return other

    def _keep_whole(self, is_ahead: bool, on_done: Callback) -> None:
        self.keeps_whole |= is_ahead
        on_done()


@pytest.mark.parametrize("reverted", ["", *NODES])
def test_counters_expose_a_snapshot_from_after_the_last_checkpoint(reverted: str) -> None:
    nodes = Blackout(reverted).world.nodes
    counts = {name: node.metadata_dir.durable.counts() for name, node in nodes.items()}
    assert find_reverted(counts).keys() == {reverted} - {""}


@pytest.mark.parametrize("is_peer_reachable", [False, True], ids=["new-timeline", "same-timeline"])
@pytest.mark.parametrize("reverted", NODES)
def test_user_is_asked_about_writes_that_a_reverted_primary_lacks(reverted: str, is_peer_reachable: bool) -> None:
    blackout = Blackout(reverted)
    world, other = blackout.world, blackout.start(reverted, is_peer_reachable=is_peer_reachable)
    world.wait_until_in_sync()
    assert world.compare_replicas()
    assert "new" in world.backup_text(other.name).split()
    assert blackout.keeps_whole
    (since,) = set(blackout.asked_since)
    assert blackout.snapshot_time - 3 <= since <= blackout.snapshot_time

    other.crash()
    other.boot()
    other.receiver.on_acknowledged_alone = lambda _: pytest.fail("the user was asked again")
    world.wait_until_in_sync()


@pytest.mark.parametrize("reverted", ["", "other"])
@pytest.mark.parametrize("primary", NODES)
def test_nobody_is_asked_if_the_primary_has_only_lost_power(primary: str, reverted: str) -> None:
    blackout = Blackout(reverted and next(name for name in NODES if name != primary))
    other = blackout.start(primary, is_peer_reachable=False)
    blackout.world.wait_until_in_sync()
    assert blackout.world.read_text("file", other.name) == "new"
    assert (blackout.asked_since, blackout.keeps_whole) == ([], False)


def test_idle_replicas_write_no_counters() -> None:
    world = ScriptedWorld()
    assert world.create("file")
    world.run(5)
    writes = [node.metadata_dir.sequence for node in world.nodes.values()]
    world.run(10)
    assert [node.metadata_dir.sequence for node in world.nodes.values()] == writes
