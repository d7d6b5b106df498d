"""Test a cluster that stores its state in etcd, on real kernels. The etcd servers run on the cluster's machines."""

import time
from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, VIP, FailoverEnv, Scenario, create_failover_env, pause
from tests.support.lab.etcd_timing import LEASE_EXPIRY_SECONDS, MAX_OUTAGE_SECONDS

pytestmark = [pytest.mark.lab, pytest.mark.long, proves("S1a")]


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    yield from create_failover_env(use_etcd=True)


def assert_failed_over(act: Scenario, fault_time: float) -> None:
    act.env.wait_holder(act.standby, 3 * MAX_OUTAGE_SECONDS)
    act.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    act.env.web.wait_answer(10)


@pytest.mark.parametrize("is_leader", [True, False], ids=["leader", "follower"])
def test_power_loss_of_active_causes_failover(scenario: Scenario, is_leader: bool) -> None:
    scenario.env.make_leader(scenario.active if is_leader else scenario.standby)
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.active)
    assert_failed_over(scenario, fault_time)


def test_isolated_active_fails_over_and_stops_answering(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).drop()
    assert_failed_over(scenario, fault_time)
    pause(LEASE_EXPIRY_SECONDS)
    assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None


def test_switchover_does_not_wait_for_lease_expiry(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.cluster.hasys("switchover", GROUP, "--to", scenario.standby)
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, 1.5)


@pytest.mark.parametrize("name", ["n1", "n2", "w"])
def test_loss_of_one_etcd_server_causes_no_outage(scenario: Scenario, name: str) -> None:
    """One of the three servers is the etcd leader."""
    fault_time = time.monotonic()
    machine = scenario.env.machine(name)
    machine.kill("etcd")
    pause(LEASE_EXPIRY_SECONDS)
    scenario.assert_unmoved(fault_time)
    machine.spawn(*scenario.env.lab.servers[name])  # type: ignore[attr-defined]


def test_briefly_frozen_etcd_causes_no_outage(scenario: Scenario) -> None:
    """All servers freeze for longer than hasys waits for a leader, but for less than a lease."""
    fault_time = time.monotonic()
    machines = [scenario.env.machine(name) for name in scenario.env.cluster.members]
    frozen = [machine.freeze("etcd") for machine in machines]
    pause(2.5)
    for machine, pids in zip(machines, frozen, strict=True):
        machine.thaw(pids)
    pause(LEASE_EXPIRY_SECONDS)
    scenario.assert_unmoved(fault_time)


def test_group_stops_without_etcd_and_restarts_when_it_returns(scenario: Scenario) -> None:
    machines = [scenario.env.machine(name) for name in scenario.env.cluster.members]
    frozen = [machine.freeze("etcd") for machine in machines]
    scenario.env.wait_holder(None, 3 * LEASE_EXPIRY_SECONDS)
    result = scenario.env.cluster.on_node(scenario.active, "status")
    assert "etcd" in result.stdout + result.stderr
    for machine, pids in zip(machines, frozen, strict=True):
        machine.thaw(pids)
    until(lambda: scenario.env.watch.holders(VIP), 30, "a node to serve again")


def test_killed_leader_store_causes_no_outage(scenario: Scenario) -> None:
    scenario.env.make_leader(scenario.active)
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).kill("store")
    pause(LEASE_EXPIRY_SECONDS)
    scenario.assert_unmoved(fault_time)
