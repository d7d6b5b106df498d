"""Test members that reach etcd over a separate network, so that an isolated member can still reach etcd."""

import time
from collections.abc import Iterator

import pytest

from tests.support.lab.environment import FailoverEnv, Scenario, lab_or_skip, pause, start_failover_env
from tests.support.lab.etcd_cluster import ETCD_NETWORK, MEMBER_NETWORKS, EtcdCluster, EtcdLab

pytestmark = [pytest.mark.lab, pytest.mark.long]

TTL_SECONDS = 5.0
MAX_OUTAGE_SECONDS = 9.0
"""The time for another member to become leader, for the lease to expire and for the group to start."""


@pytest.fixture(scope="module", params=["w", None], ids=["with a witness", "two members"])
def env(request: pytest.FixtureRequest) -> Iterator[FailoverEnv]:
    with lab_or_skip(EtcdLab) as lab:
        yield start_failover_env(EtcdCluster(lab, networks=[ETCD_NETWORK], witness=request.param))


def isolate_as_leader(act: Scenario, name: str, method: str) -> float:
    """Make ``name`` the leader, cut it off from the other members, and return the time of the fault."""
    if method == "silently" and act.env.cluster.witness is None:
        pytest.skip("two nodes that cannot reach each other cannot determine which one is isolated")
    act.env.make_leader(name)
    fault_time, machine = time.monotonic(), act.env.machine(name)
    if method == "silently":
        machine.drop(networks=MEMBER_NETWORKS)
    else:
        machine.cable(plugged=False, networks=MEMBER_NETWORKS)
    return fault_time


@pytest.mark.parametrize("method", ["silently", "by its cables"])
def test_isolated_leader_on_active_loses_leadership_and_group(scenario: Scenario, method: str) -> None:
    fault_time = isolate_as_leader(scenario, scenario.active, method)
    scenario.env.wait_holder(scenario.standby, 3 * MAX_OUTAGE_SECONDS)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)


@pytest.mark.parametrize("method", ["silently", "by its cables"])
def test_isolated_leader_on_standby_is_replaced_before_active_lease_expires(scenario: Scenario, method: str) -> None:
    term = scenario.env.cluster.status()["cluster"]["term"]
    fault_time = isolate_as_leader(scenario, scenario.standby, method)
    after_election = scenario.env.cluster.wait(
        lambda s: s["cluster"]["leader"] not in ("", scenario.standby), MAX_OUTAGE_SECONDS, "another leader"
    )
    pause(2 * TTL_SECONDS)
    scenario.assert_unmoved(fault_time)
    assert scenario.env.cluster.status()["cluster"]["term"] == after_election["cluster"]["term"] > term, (
        "the lead stays there"
    )


def test_leader_on_active_loses_group_when_also_cut_off_from_etcd(scenario: Scenario) -> None:
    scenario.env.make_leader(scenario.active)
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).drop()
    scenario.env.wait_holder(scenario.standby, 3 * MAX_OUTAGE_SECONDS)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)


def test_isolated_member_does_not_become_leader(scenario: Scenario) -> None:
    scenario.env.make_leader(scenario.active)
    fault_time, term = time.monotonic(), scenario.env.cluster.status()["cluster"]["term"]
    scenario.env.machine(scenario.standby).drop(networks=MEMBER_NETWORKS)
    pause(2 * TTL_SECONDS)
    scenario.assert_unmoved(fault_time)
    assert scenario.env.cluster.status()["cluster"]["term"] == term
