"""Test adding and removing the third voter and changing the policy, while clients write (two-nodes-changes.md)."""

from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.environment import pause
from tests.support.lab.instrumented import Lab
from tests.support.lab.policy_changes import ChangingCluster
from tests.support.lab.replicated_directory import PATH
from tests.support.lab.router import ROUTER, Router
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]


@pytest.mark.deep
def test_witness_comes_and_goes_without_interruption_and_each_policy_then_holds(lab: Lab) -> None:
    env = ChangingCluster(lab, database=True)
    with env.uninterrupted("add a witness"):
        env.add("w", "Witness")
        assert env.cluster.status()["cluster"]["policy"] == "safe"
        env.start_third("w", "Witness")
        env.wait_policy("")
    env.fail_over("n1", to="n2")

    with env.uninterrupted("remove the witness"):
        env.cluster.hasys("node", "remove", "w")
    assert env.cluster.status()["cluster"]["policy"] == "safe"
    lab.power_off("n1")
    env.wait_for_writes()  # n2 owns the replica records again, although it became the primary under a majority.
    lab.power_off("n2")
    lab.power_on("n2")
    env.assert_nothing_lost("n2")
    lab.power_on("n1")
    env.cluster.wait_ready()
    env.wait_in_sync()
    for group in env.groups:
        env.cluster.hasys("switchover", group, "--to", "n1", timeout=90)
    env.assert_nothing_lost("n1")


@pytest.mark.deep
def test_policy_and_arbiter_change_without_interruption_and_each_then_fails_over(lab: Lab, tmp_path: Path) -> None:
    Router(lab)
    with shared_disk(tmp_path / "first") as first, shared_disk(tmp_path / "second") as second:
        options = ("--policy", "arbiter", "--arbiter", first.device["n1"])
        env = ChangingCluster(lab, *options, database=True, before_start=first.configure_nodes)
        with pytest.raises(CommandFailed, match=pattern("validation.database_with_alone_allowed")):
            env.cluster.hasys("cluster", "policy", "set", "alone-allowed", "--yes")
        first.disconnect("n1", "n2")
        with env.uninterrupted("replace a failed arbiter"):
            env.cluster.hasys("cluster", "policy", "set", "arbiter", "--arbiter", second.device["n1"], timeout=70)
        assert second.device["n1"] in env.cluster.hasys("cluster", "policy", "show")
        env.fail_over("n1", to="n2")

        with env.uninterrupted("change from arbiter to gateway"):
            result = env.cluster.on_node("n2", "cluster", "policy", "set", "gateway", "--router", ROUTER, "--yes")
            assert result.returncode == 0, result.stderr
        env.fail_over("n2", to="n1")

    records = env.cluster.folder / "n1" / "data" / "gateway"
    assert records.exists()
    with env.uninterrupted("add a witness under gateway"):
        env.add("w", "Witness")
        env.start_third("w", "Witness")
        env.wait_policy("")
    assert not records.exists()
    env.fail_over("n1", to="n2")


@pytest.mark.deep
def test_third_server_joins_and_forms_a_pair_with_the_second(lab: Lab) -> None:
    Router(lab)
    env = ChangingCluster(lab)
    cluster = env.cluster
    with env.uninterrupted("add a server"):
        env.add("n3", "Voter")
        env.start_third("n3", "Voter")
        env.wait_policy("")
    n3 = lab.machines["n3"]
    (n3.disk / "srv").mkdir()
    n3.devices[PATH] = str(n3.disk / "srv")
    n3.run("mount", "--bind", n3.devices[PATH], PATH)
    cluster.wait_ready()
    cluster.hasys("node", "include", "n3", "shop", "--yes", timeout=90)
    cluster.hasys("switchover", "shop", "--to", "n3")
    env.wait_for_writes()
    with env.uninterrupted("remove the first server"):
        cluster.hasys("node", "remove", "n1", "--update-groups", timeout=70)
    lab.power_off("n1")
    with env.uninterrupted("change from safe to gateway"):
        cluster.hasys("cluster", "policy", "set", "gateway", "--router", ROUTER, "--yes", timeout=70)
    env.fail_over("n3", to="n2")  # The node.yaml of n2 does not know n3.
    env.fail_over("n2", to="n3")


@pytest.mark.deep
def test_status_explains_a_waiting_change_and_undo_restores_the_policy(lab: Lab, tmp_path: Path) -> None:
    env = ChangingCluster(lab)
    cluster = env.cluster

    def wait_for_status(text: str) -> None:
        cluster.wait(lambda s: text in s["cluster"]["policyChange"], 30, text)

    with env.uninterrupted("undo two changes"), shared_disk(tmp_path / "image") as disk:
        env.add("w", "Witness")
        wait_for_status(english("policy_change.waiting_for_join", node="w"))
        with pytest.raises(CommandFailed, match=pattern("api.policy_change_in_progress")):
            cluster.hasys("cluster", "policy", "set", "safe")
        assert has_message(cluster.hasys("cluster", "policy", "undo"), "policy_workflow.has_policy", policy="safe")
        assert [node["name"] for node in cluster.status()["nodes"]] == ["n1", "n2"]

        disk.disconnect("n1")
        with pytest.raises(CommandFailed, match=pattern("policy_workflow.timed_out")):
            cluster.hasys("cluster", "policy", "set", "arbiter", "--arbiter", disk.device["n1"], "--timeout", "1s")
        wait_for_status(disk.device["n1"] + ": ")
        assert has_message(cluster.hasys("cluster", "policy", "undo"), "policy_workflow.has_policy", policy="safe")
    lab.power_off("n2")
    pause(7)  # Under arbiter, the group would have stopped by now.
    env.assert_nothing_lost("n1")


@pytest.mark.deep
@pytest.mark.parametrize("fault", ["partition", "power", "guard"])
def test_fault_at_each_step_of_adding_and_removing_a_witness_loses_nothing(lab: Lab, fault: str) -> None:
    env = ChangingCluster(lab, database=True)
    cluster = env.cluster

    def strike_at(stage: str) -> None:
        until(lambda: env.saved_stage("n1") == stage, 60, f"n1 to enter the stage {stage}", 0.005)
        if fault == "guard":
            cluster.machine("n1").kill("guard")
            return
        if fault == "power":
            lab.power_off("n1")
        lab.partition(["n1"], ["n2", "w"])
        if fault == "power":
            lab.power_on("n1")
        pause(14 if fault == "power" else 4)  # A node that boots alone may start its groups after ten TTLs.
        lab.heal()

    env.add("w", "Witness")
    env.start_third("w", "Witness")
    for stage in ("tokens", "leases"):
        strike_at(stage)
    env.wait_policy("")
    env.assert_nothing_lost(env.wait_in_sync())
    removal = lab.client.spawn(*cluster.command("node", "remove", "w"))
    for stage in ("leases", "tokens"):
        strike_at(stage)
    env.wait_policy("safe")
    removal.wait(90)
    env.assert_nothing_lost(env.wait_in_sync())
