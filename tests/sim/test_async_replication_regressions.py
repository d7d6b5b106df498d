"""Test two-site histories in which an earlier design lost data or stalled.

The number in a test's name is the number under which the design flaw was recorded.
"""

from dataclasses import replace
from unittest.mock import patch

import pytest

from hasys.directories.protocol.async_sender import BatchPhase
from hasys.directories.protocol.changes import ROOT
from hasys.directories.protocol.connected_replica_state import PeerState
from hasys.directories.protocol.messages import PutObject
from tests.proofs import proves
from tests.sim.directories.scripted_sites import ScriptedTwoSiteWorld
from tests.sim.directories.sites import REMOTE_NODE, TwoSiteWorld
from tests.sim.directories.takeover import data_blocks

pytestmark = proves("A25")


def test_9_remote_replica_stays_consistent_through_long_partition_and_failover() -> None:
    world = ScriptedTwoSiteWorld()
    world.cut_off("n1", "n2")
    for number in range(5):
        world.write("f", f"text {number}")
        world.run(10)
    assert world.read_text("f", REMOTE_NODE) == "first"
    world.move_group("n2")
    world.wait_until_in_sync()
    world.partitions.clear()
    world.wait_for_remote("text 4")
    assert world.was_consistent


def test_10_next_primary_continues_async_replication_after_power_loss() -> None:
    world = ScriptedTwoSiteWorld()
    world.write("f", "second")
    world.flush("f")
    world.nodes["n1"].crash()
    world.move_group("n2")
    world.write("f", "third", 32)
    world.wait_for_remote("second  third")


def test_11_unconfirmed_write_does_not_reach_the_remote_site() -> None:
    world = ScriptedTwoSiteWorld()
    world.partitions.add(frozenset(("n1", "n2")))
    world.nodes["n2"].process.suspended_until = world.clock.now + 60
    world.store.alone = True  # n1 reaches no node that could let it continue.
    world.store.token_holder = "n2"
    world.write("f", "never")
    world.run(20)
    assert world.read_text("f", "n1") == "never"
    assert world.read_text("f", REMOTE_NODE) == "first"


def test_12_full_spool_on_either_side_blocks_no_write_and_corrupts_nothing() -> None:
    world = ScriptedTwoSiteWorld()
    world.nodes[REMOTE_NODE].spools[""].capacity = 1
    assert world.write("f", "second")
    world.run(15)
    assert world.read_text("f", REMOTE_NODE) == "first"
    world.nodes["n1"].spools[REMOTE_NODE].capacity = 1  # The batch is then sent without being spooled.
    world.nodes[REMOTE_NODE].spools[""].capacity = 1 << 30
    assert world.write("f", "third")
    world.nodes["n1"].spools[REMOTE_NODE].capacity = 1 << 30
    world.wait_for_remote("third")


def test_13_remote_replica_lag_does_not_grow_while_idle() -> None:
    world = ScriptedTwoSiteWorld()
    world.run(60)
    primary = world.primary_node().primary
    assert primary is not None
    sender = primary.async_sender(REMOTE_NODE)
    assert sender is not None
    assert sender.is_remote_up_to_date()
    assert sender.replicated_until
    assert world.time_ns() - world.nodes[REMOTE_NODE].metadata_dir.current.metadata.until < 10e9


def test_16_writes_at_remote_site_do_not_wait_for_former_primary_site() -> None:
    world = ScriptedTwoSiteWorld()
    world.placement_enabled = False
    primary = world.primary_node().primary
    assert primary is not None
    primary.stop(lambda: None, REMOTE_NODE)
    world.run(10)
    world.primary_site_node = REMOTE_NODE
    world.move_group(REMOTE_NODE)
    world.run(5)
    for name in ("n1", "n2"):
        world.nodes[name].process.suspended_until = world.clock.now + 60
    assert world.write("f", "far away")
    assert set(world.members()) == {REMOTE_NODE}


def move_to_remote_site(world: ScriptedTwoSiteWorld) -> None:
    """Move the group gracefully to the remote site, without writing anything there."""
    world.placement_enabled = False
    primary = world.primary_node().primary
    assert primary is not None
    primary.stop(lambda: None, REMOTE_NODE)
    world.run(10)
    world.primary_site_node = REMOTE_NODE
    world.move_group(REMOTE_NODE)


def test_idle_replicas_know_their_lag_after_site_switchover() -> None:
    world = ScriptedTwoSiteWorld()
    move_to_remote_site(world)
    checked_before = world.idle_check_count
    world.run(30)
    for name in ("n1", "n2"):
        metadata = world.nodes[name].metadata_dir.current.metadata
        assert world.time_ns() - metadata.until < 10e9
        assert metadata.clock == REMOTE_NODE
    assert world.idle_check_count > checked_before


def test_reported_time_precedes_a_write_that_is_lost_after_site_switchover() -> None:
    world = ScriptedTwoSiteWorld()
    move_to_remote_site(world)
    world.run(30)
    world.cut_off("n1", "n2")
    written_at = world.time_ns()
    assert world.write("f", "lost")
    world.run(30)
    assert world.read_text("f", "n1") == "first"
    assert 0 < world.nodes["n1"].metadata_dir.current.metadata.until <= written_at


def test_idle_replica_names_the_clock_of_the_new_primary_after_failover() -> None:
    world = ScriptedTwoSiteWorld()
    world.run(30)
    world.move_group("n2")
    world.run(30)
    assert world.remote_node.metadata_dir.current.metadata.clock == "n2"


def test_batch_that_a_power_loss_interrupts_is_applied_again_without_the_primary() -> None:
    world = ScriptedTwoSiteWorld()
    remote, deadline = world.nodes[REMOTE_NODE], world.clock.now + 30
    world.write("f", "second")
    while not remote.metadata_dir.durable.metadata.joining:
        assert world.clock.step() < deadline
    world.cut_off("n1", "n2")
    remote.crash()
    remote.boot()
    world.run(5)
    assert (world.read_text("f", REMOTE_NODE), remote.metadata_dir.durable.metadata.joining) == ("second", False)


def test_batch_that_is_rejected_during_its_comparison_loses_no_write() -> None:
    """A new primary knows only the logged extents, which leave its dirty set while they are being compared."""
    world = ScriptedTwoSiteWorld()
    world.write("f", "x" * 400, 8)
    world.wait_for_remote("first   " + "x" * 400)
    world.cut_off("n1", "n2")
    world.write("f", "y" * 400, 8)
    world.move_group("n2")
    world.wait_until_in_sync()
    world.remote_node.spools[""].capacity = 1
    world.partitions.clear()
    world.run(10)
    world.remote_node.spools[""].capacity = 1 << 30
    world.wait_for_remote("first   " + "y" * 400)


def test_batch_waits_for_a_standby_that_is_about_to_join_the_in_sync_set() -> None:
    """Otherwise that Standby could become the primary after a power loss, with less than the remote replica has."""
    world = ScriptedTwoSiteWorld()
    standby, peers = world.nodes["n2"], world.app().primary.peers
    standby.crash()
    world.write("f", "second")
    world.run(10)
    standby.disk.sync_seconds = 3.0
    standby.boot()
    deadline = world.clock.now + 30
    while "n2" not in peers or peers["n2"].state != PeerState.FINALIZING:
        assert world.clock.step() < deadline
    world.write("f", "third")
    world.wait_for_remote("third")
    assert b"thir" in data_blocks(standby.disk.durable)


def test_emptied_directory_is_still_listed_after_an_aborted_batch() -> None:
    world = ScriptedTwoSiteWorld()
    world.create("d", directory=True)
    world.create("d/old")
    world.run(10)
    world.cut_off("n1", "n2")
    world.remove("d/old")
    world.move_group("n2")
    world.wait_until_in_sync()
    world.remote_node.spools[""].capacity = 1
    world.partitions.clear()
    world.run(10)
    world.remote_node.spools[""].capacity = 1 << 30
    world.run(10)
    TwoSiteWorld.compare_replicas(world)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_write_arrives_although_its_hard_link_is_removed_during_the_batch(is_replaced: bool) -> None:
    world = ScriptedTwoSiteWorld()
    world.link("f", "g")
    world.create("other")
    world.run(10)
    primary = world.app().primary
    sender, run_step = primary.async_sender(REMOTE_NODE), primary.run_background_step
    assert sender is not None
    world.app().objects.locate(world.object_id("g"), ROOT, b"g")  # The batch then refers to the file by this name.
    with patch.object(primary, "run_background_step", return_value=False):
        world.write("g", "second")
        deadline = world.clock.now + 30
        while not any(isinstance(message, PutObject) for message in world.nodes["n1"].spools[REMOTE_NODE].messages):
            assert run_step() or world.clock.step() < deadline
        assert sender.phase == BatchPhase.SPOOLING
        assert world.rename("other", "g") if is_replaced else world.remove("g")
    world.wait_for_remote("second")


def test_batch_from_before_a_change_of_the_in_sync_set_is_applied_again_after_a_power_loss() -> None:
    world = ScriptedTwoSiteWorld()
    remote, sender = world.remote_node, world.app().primary.async_sender(REMOTE_NODE)
    assert sender is not None
    world.write("f", "start")
    world.wait_for_remote("start")  # The next batch is then not due before the write has returned.
    world.write("f", "second")
    deadline = world.clock.now + 60
    while sender.phase != BatchPhase.SENDING:
        assert world.clock.step() < deadline
    remote.crash()
    world.nodes["n2"].crash()
    assert world.create("g")
    assert set(world.members()) == {"n1"}
    remote.boot()
    while not remote.metadata_dir.durable.metadata.joining:
        assert world.clock.step() < deadline
    world.cut_off("n1", "n2")
    remote.crash()
    remote.boot()
    world.run(5)
    assert (world.read_text("f", REMOTE_NODE), remote.metadata_dir.durable.metadata.joining) == ("second", False)


def test_batch_of_an_idle_group_does_not_wait_for_a_dead_standby() -> None:
    world = ScriptedTwoSiteWorld()
    world.write("f", "start")
    world.wait_for_remote("start")  # The next batch is then not due before the Standby has died.
    world.write("f", "second")
    world.nodes["n2"].crash()
    world.wait_for_remote("second")
    assert set(world.members()) == {"n1"}


def test_batch_for_an_unreachable_site_does_not_drop_the_standby_of_an_idle_group() -> None:
    world = ScriptedTwoSiteWorld()
    sender = world.app().primary.async_sender(REMOTE_NODE)
    assert sender is not None
    world.write("f", "start")
    world.wait_for_remote("start")
    world.write("f", "second")
    deadline = world.clock.now + 60
    while sender.phase != BatchPhase.AWAITING_CHECKPOINT:
        assert world.clock.step() < deadline
    world.remote_node.crash()
    sender._context = replace(sender._context, is_durable=lambda name: False)  # The link breaks before the commit.
    world.run(10)
    assert sender.phase == BatchPhase.AWAITING_CHECKPOINT
    world.nodes["n2"].crash()
    world.run(10)
    assert set(world.members()) == {"n1", "n2"}
