"""Test what becomes of the writes with which a frozen group saves its state.

See docs/development/architecture/fencing.md.
"""

import pytest

from hasys.model.in_sync_set import ReplicaMetadata, merge_offline_changes, resolve_divergence
from tests.sim.directories.scripted import ScriptedWorld


@pytest.fixture(params=[(2, False), (2, True), (3, False)], ids=["write-through", "write-back", "three replicas"])
def world(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> ScriptedWorld:
    """Return a world in which n1, cut off from everything, has saved its state and has yet to stop."""
    count, write_back = request.param
    world = ScriptedWorld(count)
    world.write_back = write_back
    world.move_group("n1")
    world.wait_until_in_sync()
    world.create("state")
    world.write("state", "old")
    assert world.flush("state")
    world.run(3)
    world.placement_enabled = False
    monkeypatch.setattr(world.history, "check", lambda *_: None)  # No client sees the final writes.
    world.store.stopping_alone.add("n1")
    for name in world.nodes.keys() - {"n1"}:
        world.nodes[name].process.suspended_until = world.clock.now + 10
    world.run(5)
    world.write("state", "saved")
    assert world.flush("state")
    return world


def stored_metadata(world: ScriptedWorld) -> ReplicaMetadata:
    return world.nodes["n1"].metadata_dir.durable.metadata


def stop_and_reboot(world: ScriptedWorld) -> None:
    node, stopped = world.nodes["n1"], []
    node.primary.stop(lambda: stopped.append(True))
    world.run(3)
    assert stopped
    node.crash()
    world.store.stopping_alone.clear()
    node.boot()
    world.run(5)


def test_final_writes_change_no_set_and_reach_no_returning_replica(world: ScriptedWorld) -> None:
    world.run(20)
    record, metadata = world.store.copy_set, [stored_metadata(world)]
    assert record.members.keys() == world.nodes.keys()
    assert resolve_divergence(record, metadata) is merge_offline_changes(record, metadata) is record
    assert world.read_text("state", "n2") == "old"
    assert world.nodes["n2"].is_in_sync(record)


def test_only_a_finished_stop_is_noted_as_complete(world: ScriptedWorld) -> None:
    assert not stored_metadata(world).has_final_writes(world.store.copy_set)
    stop_and_reboot(world)
    assert stored_metadata(world).has_final_writes(world.store.copy_set)


def test_other_replica_is_out_of_sync_until_it_has_the_final_writes(world: ScriptedWorld) -> None:
    stop_and_reboot(world)
    store, standby = world.store, world.nodes["n2"]
    store.copy_set = store.copy_set.permit_out_of_sync_primary("n1", dict.fromkeys(world.nodes, "reachable"))
    world._assign(world.nodes["n1"])
    deadline = world.clock.now + 10
    while world.clock.step() < deadline:
        assert not (standby.metadata_dir.current.metadata.joining and standby.is_in_sync(store.copy_set))
    world.wait_until_in_sync()
    assert world.read_text("state", "n2") == "saved"
    assert not stored_metadata(world).has_final_writes(store.copy_set)


@pytest.mark.parametrize("is_finished", [True, False])
def test_final_writes_are_preserved_if_another_node_runs_the_group(world: ScriptedWorld, is_finished: bool) -> None:
    if is_finished:
        stop_and_reboot(world)
    else:
        world.store.stopping_alone.clear()
        world.nodes["n1"].start_worker()
        world.run(6)
    assert stored_metadata(world).dropped["n2"] == 0, "no client has seen these writes, so no user is asked"
    world._assign(world.nodes["n2"])
    world._give_back()
    world.run(1)
    world.move_group("n2")
    world.wait_until_in_sync()
    assert world.read_text("state", "n1") == "old"
    assert "saved" in world.backup_text("n1")
