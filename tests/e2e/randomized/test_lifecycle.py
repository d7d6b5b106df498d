"""Run a short, fixed part of the lifecycle test. ``make lifecycle`` runs random steps on every topology."""

from pathlib import Path
from random import Random

import pytest

from hasys.lab.cluster import runs
from tests.e2e.randomized.lifecycle import advice, steps
from tests.e2e.randomized.lifecycle.administrator import Administrator
from tests.e2e.randomized.lifecycle.checks import Violation
from tests.e2e.randomized.lifecycle.runner import run
from tests.e2e.randomized.lifecycle.topologies import DR_NODE, DR_SITE, EPISODE_TOPOLOGIES, TOPOLOGIES
from tests.e2e.randomized.lifecycle.world import running_world
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


def test_offline_work_and_blackout_lose_no_data_of_any_workload() -> None:
    script = ("offline-edit", "offline-promotion", "blackout")
    records = Path("out/lifecycle-witness")
    with running_world(TOPOLOGIES["witness"], ["postgresql", "directory", "disk"], print) as world:
        assert run(world, seed=1, script=script, records=records) == len(script) + 1


@pytest.mark.deep
@pytest.mark.parametrize("topology", EPISODE_TOPOLOGIES)
def test_dead_disk_fails_over_and_one_command_starts_a_lone_server(topology: str) -> None:
    loss = "away:active+standby+tiebreaker" if TOPOLOGIES[topology].has_dr_site else "lone-boot:standby"
    script, records = ("failing-disks:active", loss), Path(f"out/lifecycle-lasting-{topology}")
    with running_world(TOPOLOGIES[topology], ["postgresql", "directory"], print, with_controls=True) as world:
        assert run(world, seed=1, script=script, records=records) == len(script)


@pytest.mark.deep
@pytest.mark.parametrize("target", ["active", "standby"])
@pytest.mark.parametrize("topology", ["two-nodes", "alone-allowed", "gateway", "arbiter", "witness"])
def test_server_that_is_reverted_to_a_snapshot_takes_no_write_out_of_service(topology: str, target: str) -> None:
    script = [f"{fault}:{target}" for fault in ("revert", "revert-in-blackout", "revert-past-switchover")]
    with running_world(TOPOLOGIES[topology], ["postgresql", "directory"], print, with_controls=True) as world:
        assert run(world, seed=1, script=script, records=Path(f"out/lifecycle-revert-{topology}")) == len(script)


@pytest.mark.deep
def test_administrator_notices_a_loss_that_was_announced_without_a_date(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(advice, "find_loss_dates", lambda output, group: [])
    with running_world(TOPOLOGIES["gateway"], ["directory"], print) as world:
        administrator = Administrator(world, Random(1))
        for step in ("repair", "outdate:n2"):
            administrator.run(step)
        with pytest.raises(Violation, match="writes of directory left the service, and no prompt had said so"):
            administrator.run("recover:n2")


@pytest.mark.deep
def test_directory_in_write_back_mode_loses_no_synced_data() -> None:
    script = ("switchover", "power-loss", "stop-and-start", "partition", "compare", "delete-and-apply", "blackout")
    with running_world(TOPOLOGIES["witness"], ["write-back"], print) as world:
        assert run(world, seed=1, script=script, records=Path("out/lifecycle-write-back")) == len(script) + 1


@pytest.mark.deep
def test_dr_site_can_yield_although_it_has_the_only_complete_replicas() -> None:
    rng = Random(1)
    with running_world(TOPOLOGIES["dr-site"], ["directory", "postgresql"], print) as world:
        steps.restore(world, rng)
        for workload in world.workloads:
            assert world.command("n1", "switchover", workload.name, "--to", DR_NODE, "--timeout", "90s").status == 0
        steps.restore(world, rng)
        steps.split_and_yield(world, rng, DR_SITE)
        steps.observe(world)


@pytest.mark.deep
def test_directory_restarts_after_planned_shutdown_of_primary_site() -> None:
    with running_world(TOPOLOGIES["dr-site"], ["directory"], print) as world:
        steps.restore(world, Random(1))
        for node in ("n2", "n1"):
            world.lab.shutdown(node, "node", timeout=180)
        world.lab.power_on("n1")
        world.cluster.wait(lambda status: runs(status, "directory"), 120, "the group to start without a command")
        steps.restore(world, Random(1))
        steps.observe(world)
        assert world.active("directory") == "n1"


@pytest.mark.deep
def test_promotable_resource_survives_a_disaster_and_the_move_back() -> None:
    script = ("switchover", "disaster", "power-loss")
    with running_world(TOPOLOGIES["dr-site"], ["promotable"], print) as world:
        assert run(world, seed=1, script=script, records=Path("out/lifecycle-promotable")) == len(script) + 1


@pytest.mark.deep
def test_site_move_does_not_promote_an_instance_that_lags() -> None:
    with running_world(TOPOLOGIES["dr-site"], ["promotable"], print) as world:
        steps.restore(world, Random(1))
        remote, move = world.cluster.machine(DR_NODE), ("cluster", "site", "move", DR_SITE, "--yes")
        # The link stays down with a wrong password, which the resource agent's monitor action does not notice.
        remote.run("redis-cli", feed="config set masterauth wrong\nclient kill type master\n")
        steps.observe(world)
        assert has_message(world.command("n1", *move).err, "promotable.lagging", node="n1")
        remote.run("redis-cli", "config", "set", "masterauth", "")
        steps.restore(world, Random(1))
        assert world.command("n1", *move).status == 0
        steps.observe(world)
        assert world.active("promotable") == DR_NODE
