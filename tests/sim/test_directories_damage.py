"""Test the histories in which a worker finds its write-intent log or a spool damaged."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import pytest

from hasys.directories.protocol.messages import ToReceiver
from hasys.directories.protocol.storage_interfaces import SpoolDamagedError
from tests.proofs import proves
from tests.sim.directories.scripted_sites import ScriptedTwoSiteWorld
from tests.sim.directories.sites import REMOTE_NODE
from tests.sim.directories.spool import FakeSpoolFile
from tests.sim.directories.world import Node, World, run_simulation

pytestmark = proves("D2")


def restart_without_log(node: Node) -> None:
    """Start a worker that reacts to a damaged log as ``OpenReplica`` does."""
    files = node.metadata_dir
    files.apply("notes", replace(files.current.metadata, line="", former_line=""))
    files.write_back(files.apply("clear"))
    node.start_worker()


def damage_logs(world: World) -> None:
    if world.faults_enabled:
        world.clock.at(world.clock.now + world.rng.uniform(3, 12), partial(damage_logs, world))
        node = world.rng.choice(list(world.nodes.values()))
        if node.is_reachable():
            world.trace(f"the log of {node.name} is damaged")
            restart_without_log(node)


@pytest.mark.parametrize("policy", ["", "gateway"])
@pytest.mark.parametrize("seed", range(4))
def test_damaged_logs_among_other_faults_lose_no_write(seed: int, policy: str) -> None:
    run_simulation(seed, 30, 2 if policy else 0, damage_logs, policy)


@pytest.mark.parametrize("is_remote", [False, True], ids=["outgoing", "incoming"])
def test_changes_in_a_damaged_spool_are_sent_again(monkeypatch: pytest.MonkeyPatch, is_remote: bool) -> None:
    world = ScriptedTwoSiteWorld()
    damaged = [world.nodes[REMOTE_NODE].spools[""] if is_remote else world.primary_node().spools[REMOTE_NODE]]
    read = FakeSpoolFile.read

    def read_damaged(spool: FakeSpoolFile, start: int = 0) -> Iterator[ToReceiver]:
        for message in read(spool, start):
            yield message
            if damaged and spool._storage is damaged[0]:
                damaged.clear()
                raise SpoolDamagedError

    monkeypatch.setattr(FakeSpoolFile, "read", read_damaged)
    world.write("f", "second")
    world.wait_for_remote("second")
    assert not damaged


def test_earlier_batch_that_returns_to_the_spool_is_not_applied() -> None:
    world = ScriptedTwoSiteWorld()
    remote = world.nodes[REMOTE_NODE]
    spool, deadline = remote.spools[""], world.clock.now + 30
    world.write("f", "second")
    while spool.durable is None:
        assert world.clock.step() < deadline
    earlier = list(spool.durable)
    world.write("f", "thirdly")
    world.wait_for_remote("thirdly")
    world.run(2)
    world.cut_off("n1", "n2")
    spool.durable = earlier
    spool.lose_power()
    remote.start_worker()
    world.run(2)
    assert world.read_text("f", REMOTE_NODE) == "thirdly"
