"""Test changes of the detection time on two nodes while a client writes, and changes while the peer is down."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.arbiter_disk import shared_disk
from tests.support.lab.environment import pause
from tests.support.lab.instrumented import Lab
from tests.support.lab.policy_changes import ChangingCluster
from tests.support.lab.router import ROUTER, Router
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600), proves("A17")]

LENGTHEN = ("config", "set", "cluster", "detection.interval=2s", "detection.misses=10")


@pytest.fixture
def env(lab: Lab, tmp_path: Path, policy: str) -> Iterator[ChangingCluster]:
    if policy == "gateway":
        Router(lab)
        yield ChangingCluster(lab, "--policy", policy, "--router", ROUTER, "--yes")
        return
    with shared_disk(tmp_path / "disk") as disk:
        yield ChangingCluster(
            lab, "--policy", policy, "--arbiter", disk.device["n1"], before_start=disk.configure_nodes
        )


def time_failover(env: ChangingCluster, active: str, to: str) -> float:
    began = time.monotonic()
    env.fail_over(active, to)
    outage = env.probe.outage(began).felt
    print(f"outage {outage:.1f} s")
    return outage


@pytest.mark.parametrize("policy", ["gateway", "arbiter"])
def test_takeover_follows_a_longer_and_then_a_shorter_time(env: ChangingCluster) -> None:
    with env.uninterrupted("lengthen"):
        print(env.cluster.hasys(*LENGTHEN, timeout=120))
    n1 = env.cluster.machine("n1")
    stalled = n1.freeze()  # A supervisor that kept running would kill the guard.
    pause(14)  # With the previous time, n2 would have taken over.
    n1.thaw(stalled)
    env.cluster.wait_ready()
    assert env.wait_in_sync() == "n1", env.cluster.hasys("events", "--limit", "40")
    assert time_failover(env, "n1", "n2") > 19
    with env.uninterrupted("shorten"):
        print(env.cluster.hasys("config", "unset", "cluster", "detection", timeout=120))
    pause(20)  # A silence that began under the previous time must end.
    assert time_failover(env, "n2", "n1") < 19


@pytest.mark.parametrize("policy", ["arbiter"])
@pytest.mark.parametrize("remedy", ["reboot", "recover"])
def test_change_survives_the_death_of_the_command_and_of_the_active(env: ChangingCluster, remedy: str) -> None:
    env.cluster.machine("n1").spawn(*env.cluster.command(*LENGTHEN))
    until(lambda: env.saved_stage("n2"), 60, "the first step", every=0.01)
    env.lab.power_off("n1")
    pause(15)
    if remedy == "recover":
        env.cluster.machine("n2").run(*env.cluster.command("recover", "--yes"), timeout=120)
        env.assert_nothing_lost("n2")
    env.lab.power_on("n1")
    env.wait_policy("arbiter")
    assert env.cluster.status()["cluster"]["detection"]["time"] == "20s"
    env.assert_nothing_lost(env.wait_in_sync())


@pytest.mark.parametrize("policy", ["gateway"])
def test_survivor_switches_off_a_bad_check(env: ChangingCluster) -> None:
    cluster, fault = env.cluster, env.lab.record.data / "fault"
    spec = f"{{script: {{command: [test, '!', -e, {fault}]}}, action: Failover, interval: 1s}}"
    cluster.apply(f"{{apiVersion: hasys/v1, kind: Monitor, metadata: {{name: bad, group: shop}}, spec: {spec}}}")
    cluster.wait_redundant("shop")
    env.lab.power_off("n2")
    step = english("recover.step_continue_alone", node="n1")
    until(lambda: step in cluster.on_node("n1", "recover", "--dry-run").stdout, 90, "a plan")
    fault.touch()

    def run(*arguments: str) -> None:
        print(cluster.machine("n1").run(*cluster.command(*arguments), timeout=120))

    run("config", "set", "n1", "lastResort=none")  # The node's own settings need no majority.
    for target, expected in (((), "lastResort"), (("shop",), "Monitor/bad"), (("monitor/bad",), "Failover")):
        assert expected in cluster.machine("n1").run(*cluster.command("config", "show", *target), timeout=120)
    switch_off = ("config", "set", "monitor/bad", "action=Alert")
    for command in (switch_off, ("maintenance", "on", "shop"), LENGTHEN):
        refusal = cluster.on_node("n1", *command).stderr
        print(refusal)
        assert "hasys recover" in refusal
    run("recover", "--yes")
    for command in (switch_off, ("maintenance", "on", "shop"), ("maintenance", "off", "shop"), LENGTHEN):
        run(*command)
    env.assert_nothing_lost("n1")
    env.lab.power_on("n2")
    cluster.wait_ready()
    assert env.wait_in_sync() == "n1"
    assert "Alert" in cluster.on_node("n2", "config", "show", "monitor/bad", "action").stdout
