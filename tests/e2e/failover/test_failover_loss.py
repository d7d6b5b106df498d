"""Test the loss of machines and networks: which node serves afterwards, and how soon.

The fixture ``scenario`` asserts that two nodes never serve at the same time.
"""

import re
import time

import pytest

from hasys.lab.cluster import CommandFailed, group_of
from hasys.lab.shell import until
from hasys.lab.switch import Direction
from tests.proofs import proves
from tests.support.lab.environment import (
    GROUP,
    LEASE_EXPIRY_SECONDS,
    MAX_OUTAGE_SECONDS,
    NEGLIGIBLE_OUTAGE_SECONDS,
    VIP,
    Scenario,
    pause,
)
from tests.support.messages import english, pattern

pytestmark = [pytest.mark.lab, proves("S1a")]

SERVER_PROCESS = "http.server"
DROP_LARGE_PACKETS_RULES = """
add table inet small
add chain inet small in {{ type filter hook input priority -300; }}
add rule inet small in meta length gt 1300 drop
add rule inet small in ip saddr {{ {leader} }} meta l4proto tcp meta length gt 200 drop
"""


def assert_failed_over(act: Scenario, fault_time: float) -> None:
    """Assert that the Standby serves both the address and the web server within the time limit."""
    act.env.wait_holder(act.standby)
    act.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    act.env.web.wait_answer(10)


@proves("L1", "A2", "row-1")
def test_power_loss_of_active_fails_over_to_standby(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.active)
    assert_failed_over(scenario, fault_time)
    scenario.wait_for_event(
        "FailoverStarted",
        english("placement.node_lost", node=scenario.active, reason=english("node_condition.no_keep_alive")),
        previous=scenario.active,
        node=scenario.standby,
    )


@proves("A19", "row-1")
def test_returning_node_becomes_standby_without_failback(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.active)
    assert_failed_over(scenario, fault_time)
    powered_on_at = time.monotonic()
    scenario.env.lab.power_on(scenario.active)
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.standby
    scenario.env.assert_stayed(scenario.standby, powered_on_at)


@proves("row-2")
def test_power_loss_of_standby_causes_no_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.standby)
    pause(2)
    scenario.wait_for_event("NodeLost", scenario.standby)
    scenario.assert_unmoved(fault_time)


@proves("L1", "A2")
def test_isolated_active_fails_over_and_stops_answering(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).drop()
    assert_failed_over(scenario, fault_time)
    pause(LEASE_EXPIRY_SECONDS)
    assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None


@pytest.mark.deep
@proves("S1a")
def test_former_active_does_not_answer_after_network_heals(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).drop()
    assert_failed_over(scenario, fault_time)
    healed_at = time.monotonic()
    scenario.env.lab.heal()
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.standby
    scenario.env.assert_stayed(scenario.standby, healed_at)


@proves("L1", "row-21")
@pytest.mark.parametrize(
    "direction", [pytest.param(Direction.IN, id="deaf"), pytest.param(Direction.OUT, id="mute", marks=pytest.mark.deep)]
)
def test_one_way_packet_loss_ends_with_one_active(scenario: Scenario, direction: Direction) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).drop(direction)
    assert_failed_over(scenario, fault_time)


@pytest.mark.deep
@proves("L2")
@pytest.mark.parametrize("networks", [1, 2])
def test_leader_that_receives_nothing_does_not_disturb_active(scenario: Scenario, networks: int) -> None:
    """A firewall that drops incoming packets has this effect. The leader's heartbeats still reach the others."""
    scenario.env.make_leader(scenario.standby)
    if networks == 1:
        for name in scenario.env.cluster.members:
            scenario.env.machine(name).drop(networks=[1])
        pause(LEASE_EXPIRY_SECONDS)
    fault_time = time.monotonic()
    scenario.env.machine(scenario.standby).drop(Direction.IN)
    pause(LEASE_EXPIRY_SECONDS)
    scenario.env.assert_stayed(scenario.active, fault_time)


@pytest.mark.deep
def test_isolation_never_leaves_two_web_servers_running(scenario: Scenario) -> None:
    """The guard of the isolated node kills its processes before the other node may start them (S1b)."""
    lost, other = scenario.env.machine(scenario.active), scenario.env.machine(scenario.standby)
    lost.drop()

    def are_both_running() -> bool:
        """Return whether the other node's server was seen between two sightings of the isolated node's server."""
        return bool(
            lost.processes(SERVER_PROCESS) and other.processes(SERVER_PROCESS) and lost.processes(SERVER_PROCESS)
        )

    until(
        lambda: are_both_running() or other.processes(SERVER_PROCESS), 10, f"a web server on {other.name}", every=0.002
    )
    assert not are_both_running()


@proves("row-7")
def test_unplugging_all_cables_of_active_causes_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).cable(plugged=False)
    assert_failed_over(scenario, fault_time)


@pytest.mark.deep
def test_unplugging_public_cable_of_active_causes_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).cable(plugged=False, networks=[0])
    assert_failed_over(scenario, fault_time)


def test_unplugging_public_cable_of_standby_causes_no_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.standby).cable(plugged=False, networks=[0])
    pause(2)
    scenario.env.assert_stayed(scenario.active, fault_time)


@proves("row-3")
def test_unplugged_heartbeat_network_causes_no_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    for name in scenario.env.cluster.members:
        scenario.env.machine(name).cable(plugged=False, networks=[1])
    status = scenario.env.cluster.wait(
        lambda s: all(n["cut"] == [scenario.env.machine(n["name"]).address(1)] for n in s["nodes"]), 15, "lost networks"
    )
    assert [n["message"] for n in status["nodes"]] == [f"not reached at {n['cut'][0]}" for n in status["nodes"]]
    for name in scenario.env.cluster.members:
        scenario.wait_for_event("NetworkLost", node=name, address=scenario.env.machine(name).address(1))
    scenario.assert_unmoved(fault_time)


@pytest.mark.deep
@proves("L2", "row-3")
def test_packet_loss_on_heartbeat_network_causes_no_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    for name in scenario.env.cluster.members:
        scenario.env.machine(name).drop(networks=[1])
    pause(2.5)
    scenario.env.assert_stayed(scenario.active, fault_time)


@proves("L2", "A26", "row-16")
def test_witness_loss_causes_no_failover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.power_off("w")
    scenario.env.cluster.wait(lambda s: not group_of(s, GROUP)["redundant"], 10, "a group that is not redundant")
    scenario.wait_for_event("NodeLost", "w")
    pause(2.5)
    scenario.assert_unmoved(fault_time)


@proves("L2", "row-22")
@pytest.mark.parametrize(
    "leader", ["active", *(pytest.param(one, marks=pytest.mark.deep) for one in ("standby", "witness"))]
)
def test_partition_between_active_and_standby_causes_no_failover(scenario: Scenario, leader: str) -> None:
    scenario.env.make_leader({"active": scenario.active, "standby": scenario.standby, "witness": "w"}[leader])
    fault_time = time.monotonic()
    scenario.env.lab.partition([scenario.active], [scenario.standby])
    pause(2.5)
    scenario.assert_unmoved(fault_time)


@pytest.mark.deep
@proves("S1a")
def test_switchover_works_through_witness_when_nodes_are_partitioned(scenario: Scenario) -> None:
    scenario.env.make_leader(scenario.active)
    scenario.env.lab.partition([scenario.active], [scenario.standby])
    pause(2.5)  # Give the Standby's store time to notice that it has no leader.
    scenario.env.cluster.hasys("switchover", GROUP, "--to", scenario.standby)
    scenario.env.wait_holder(scenario.standby)
    assert len(scenario.move_events()) == 1


@pytest.mark.deep
def test_switchover_is_rolled_back_when_target_never_receives_assignment(scenario: Scenario) -> None:
    """Large packets to the target are dropped, as in a tunnel, so leases are renewed but store updates are lost."""
    scenario.env.make_leader(scenario.active)
    leader, standby = (scenario.env.machine(name) for name in (scenario.active, scenario.standby))
    standby.run(
        "nft", "-f", "-", feed=DROP_LARGE_PACKETS_RULES.format(leader=f"{leader.address(0)}, {leader.address(1)}")
    )
    try:
        not_begun = re.compile(pattern("placement.start_not_begun", node=scenario.standby))
        with pytest.raises(
            CommandFailed, match=pattern("placement.moved_elsewhere", node=scenario.active, reason=not_begun)
        ):
            scenario.env.cluster.hasys("switchover", GROUP, "--to", scenario.standby)
        scenario.env.wait_holder(scenario.active)
    finally:
        standby.run("nft", "delete", "table", "inet", "small")


@pytest.mark.deep
def test_resources_are_unknown_on_lost_node_without_replacement(scenario: Scenario) -> None:
    scenario.env.cluster.hasys("maintenance", "on", "--evacuate", scenario.standby)
    try:
        scenario.env.machine(scenario.active).drop()
        blocked = scenario.env.cluster.wait(lambda s: group_of(s, GROUP)["phase"] == "Blocked", 10, "a blocked group")
        assert {r["state"] for r in group_of(blocked, GROUP)["resources"]} == {"Unknown"}
    finally:
        scenario.env.lab.heal()
        scenario.env.cluster.hasys("maintenance", "off", "--evacuate", scenario.standby)


@proves("row-17")
def test_no_node_serves_without_majority(scenario: Scenario) -> None:
    scenario.env.lab.power_off("w")
    scenario.env.lab.power_off(scenario.standby)
    fault_time = time.monotonic()  # The majority existed until now.
    scenario.env.wait_holder(None, timeout=LEASE_EXPIRY_SECONDS)
    pause(LEASE_EXPIRY_SECONDS)
    assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None


@proves("L4", "A16", "row-10", "row-25")
def test_power_loss_of_all_members_ends_with_one_active(scenario: Scenario) -> None:
    for name in scenario.env.cluster.members:
        scenario.env.lab.power_off(name)
    fault_time = time.monotonic()
    for name in scenario.env.cluster.members:
        scenario.env.lab.power_on(name)
    scenario.env.probe.wait_answer(20, since=fault_time)
    scenario.env.cluster.wait_redundant(GROUP)


def test_application_is_reachable_again_after_power_loss(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.active)
    scenario.env.web.wait_answer(10)  # Wait for a new response, since the old Active answered until it lost power.
    assert scenario.env.web.outage(fault_time).longest <= MAX_OUTAGE_SECONDS + NEGLIGIBLE_OUTAGE_SECONDS
