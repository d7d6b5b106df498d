"""Test which faults of the public network move a group and which do not.

Each test names its row of the failure matrix. The fixture ``scenario`` asserts throughout that no two nodes answered
for the address.
"""

import time
from collections.abc import Iterator

import pytest

from hasys.config import LEASE_PORT
from hasys.lab.cluster import group_of
from hasys.lab.machine import Machine
from tests.proofs import proves
from tests.support.lab.environment import GROUP, MANIFEST, USE_ETCD, VIP, VIP6, FailoverEnv, Scenario, pause
from tests.support.messages import has_message

pytestmark = pytest.mark.lab

LINK_DOWN_FAILOVER_SECONDS = 4.0 if USE_ETCD else 1.2
"""The bound for a failover after a link goes down, which is below the TTL and all timeouts.

The loss of a link is reported immediately, and 0.3 to 0.5 s are typical. With etcd, the TTL is 5 s, and each etcd
address on the lost network can delay a write by 1.4 s.
"""
SILENT_LOSS_FAILOVER_SECONDS = 4.0
"""The time for five unanswered probes, one second for the other nodes to notice the same, and a graceful stop."""
GATEWAY = "10.77.0.254"
GATEWAY_DETECTION_SECONDS = 1.6
"""The time after which an unresponsive gateway would have been reported."""


@pytest.fixture
def fresh_agents(env: FailoverEnv) -> None:
    """Restart the agents, so that link flaps of earlier tests do not delay this one.

    This must run before ``scenario``.
    """
    env.cluster.restore()
    for name in env.cluster.nodes:
        env.machine(name).kill("agent")
    env.cluster.wait(
        lambda status: all(n["state"] == "NotReady" for n in status["nodes"] if n["name"] in env.cluster.nodes),
        10,
        "the agents to be gone",
    )


@pytest.fixture
def fresh_group(env: FailoverEnv) -> None:
    """Recreate the group to clear its failure history. This must run before ``scenario``.

    After the loss of a gateway, a group does not move to a node on which it failed within the last ten minutes, for
    example in an earlier test.
    """
    env.settle()
    env.cluster.hasys("config", "delete", "group", GROUP)
    env.cluster.apply(MANIFEST)
    env.cluster.wait_running(GROUP)


@pytest.fixture
def gateway(env: FailoverEnv) -> Iterator[Machine]:
    """Yield a machine that is the default gateway of both nodes."""
    machine = env.lab.machines.get("gw") or env.lab.machine("gw", 254)
    nodes = [env.machine(name) for name in env.cluster.nodes]
    for node in nodes:
        node.run("ip", "route", "replace", "default", "via", GATEWAY)
    yield machine
    env.lab.heal()
    machine.cable(plugged=True)
    for node in nodes:
        node.run("ip", "route", "del", "default")


def set_public_cables(act: Scenario, *names: str, plugged: bool) -> None:
    """Plug or unplug the public cables of these machines, all at the same time."""
    act.env.lab.switch.carrier([act.env.machine(name).ports[0] for name in names], up=plugged)


@proves("L1", "A3", "row-5")
@pytest.mark.parametrize("leader", ["active", pytest.param("witness", marks=pytest.mark.deep)])
def test_link_down_on_active_fails_over_without_waiting_for_timeout(scenario: Scenario, leader: str) -> None:
    """Cover row 5 of the failure matrix."""
    scenario.env.make_leader({"active": scenario.active, "witness": "w"}[leader])
    fault_time = time.monotonic()
    set_public_cables(scenario, scenario.active, plugged=False)
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, LINK_DOWN_FAILOVER_SECONDS)
    assert "no carrier" in scenario.wait_for_event("FailoverStarted", previous=scenario.active, node=scenario.standby)


@proves("row-5")
def test_silent_loss_of_public_network_on_active_fails_over(scenario: Scenario) -> None:
    """Cover row 5 with packet loss only: no link goes down."""
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).drop(networks=[0])
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, SILENT_LOSS_FAILOVER_SECONDS)
    message = scenario.wait_for_event("FailoverStarted", previous=scenario.active, node=scenario.standby)
    assert has_message(message, "network_check.no_response", interface="eth0")


@pytest.mark.deep
@proves("L3", "row-4")
@pytest.mark.usefixtures("fresh_agents")
def test_network_lost_by_all_nodes_causes_no_failover_and_recovers(scenario: Scenario) -> None:
    """Cover row 4 of the failure matrix."""
    set_public_cables(scenario, *scenario.env.cluster.members, plugged=False)
    pause(2)
    restored_at = time.monotonic()
    set_public_cables(scenario, *scenario.env.cluster.members, plugged=True)
    scenario.env.probe.wait_answer(5, since=restored_at)
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.active
    assert has_message(scenario.wait_for_event("GroupDegraded", "no carrier"), "placement.fault_no_better_node")
    assert scenario.move_events() == []


@pytest.mark.deep
@proves("row-6")
@pytest.mark.usefixtures("fresh_agents")
def test_standby_without_public_network_is_not_ready_until_it_returns(scenario: Scenario) -> None:
    """Cover row 6 of the failure matrix."""
    fault_time = time.monotonic()
    set_public_cables(scenario, scenario.standby, plugged=False)
    status = scenario.env.cluster.wait(lambda s: not group_of(s, GROUP)["redundant"], 10, "no redundancy")
    assert group_of(status, GROUP)["nodes"][scenario.standby] == "NotReady"
    scenario.wait_for_event("InterfaceLost", scenario.standby)
    scenario.assert_unmoved(fault_time)
    set_public_cables(scenario, scenario.standby, plugged=True)
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.active
    scenario.wait_for_event("InterfaceBack", scenario.standby)


@pytest.mark.deep
@proves("row-13")
@pytest.mark.usefixtures("fresh_agents")
def test_interface_set_down_and_up_manually_moves_group_once(scenario: Scenario) -> None:
    """Cover row 13: the former Active answers for no address after its interface is up again."""
    node = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    node.run("ip", "link", "set", "eth0", "down")
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, LINK_DOWN_FAILOVER_SECONDS)
    link_up_at = time.monotonic()
    node.run("ip", "link", "set", "eth0", "up")
    node.run("ip", "addr", "add", f"{node.address6()}/64", "dev", "eth0", "nodad")
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.standby
    scenario.env.assert_stayed(scenario.standby, link_up_at)
    assert len(scenario.move_events()) == 1


@pytest.mark.deep
@proves("L3")
@pytest.mark.usefixtures("fresh_agents")
def test_flapping_link_moves_group_once(scenario: Scenario) -> None:
    for _ in range(4):
        set_public_cables(scenario, scenario.active, plugged=False)
        pause(0.5)  # Longer than the wait for reports of the same fault from other nodes.
        set_public_cables(scenario, scenario.active, plugged=True)
        pause(0.2)
    scenario.env.wait_holder(scenario.standby)
    pause(1)
    assert len(scenario.move_events()) == 1


@proves("row-8")
@pytest.mark.parametrize("victim", ["active", pytest.param("standby", marks=pytest.mark.deep)])
def test_node_losing_public_network_is_excluded_when_heartbeat_network_is_down(scenario: Scenario, victim: str) -> None:
    """Cover rows 7 and 8 of the failure matrix."""
    for name in scenario.env.cluster.members:
        scenario.env.machine(name).cable(plugged=False, networks=[1])
    fault_time = time.monotonic()
    set_public_cables(scenario, scenario.active if victim == "active" else scenario.standby, plugged=False)
    if victim == "active":
        scenario.env.wait_holder(scenario.standby)
    else:
        pause(2)
        scenario.assert_unmoved(fault_time)


@pytest.mark.deep
@proves("A8", "row-34")
@pytest.mark.usefixtures("fresh_agents", "fresh_group")
def test_gateway_lost_only_for_active_moves_group(scenario: Scenario, gateway: Machine) -> None:
    """Cover row 34. The link keeps serving while the group moves."""
    pause(GATEWAY_DETECTION_SECONDS)
    fault_time = time.monotonic()
    scenario.env.lab.partition([scenario.active], [gateway.name], networks=[0])
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, 0.5)
    message = scenario.wait_for_event("MoveStarted", previous=scenario.active, node=scenario.standby)
    assert has_message(message, "network_check.gateway_unreachable", addresses=GATEWAY)


@pytest.mark.deep
@proves("L3", "row-34")
def test_gateway_lost_for_all_nodes_causes_no_failover(scenario: Scenario, gateway: Machine) -> None:
    """Cover row 34 of the failure matrix."""
    pause(GATEWAY_DETECTION_SECONDS)
    fault_time = time.monotonic()
    gateway.cable(plugged=False)
    status = scenario.env.cluster.wait(lambda s: group_of(s, GROUP)["phase"] == "Degraded", 10, "the reason")
    assert has_message(group_of(status, GROUP)["reason"], "network_check.gateway_unreachable", addresses=GATEWAY)
    gateway.cable(plugged=True)
    scenario.env.cluster.wait_running(GROUP, scenario.active)
    scenario.assert_unmoved(fault_time)


@proves("row-37", "T47")
@pytest.mark.parametrize("address", [f"{VIP}/24", f"{VIP6}/64"], ids=["ipv4", "ipv6"])
def test_address_taken_by_foreign_machine_is_reported_without_failover(scenario: Scenario, address: str) -> None:
    """Cover row 37 of the failure matrix."""
    foreign = scenario.env.lab.machines.get("foreign") or scenario.env.lab.machine("foreign", 99)
    foreign.run("ip", "addr", "add", address, "dev", "eth0", "nodad")
    try:
        scenario.wait_for_event("AddressTaken", foreign.mac(), scenario.active)
    finally:
        foreign.run("ip", "addr", "del", address, "dev", "eth0")
    scenario.env.probe.wait_answer(10)
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.active
    assert scenario.move_events() == []


@pytest.mark.deep
@proves("L2")
def test_leader_with_blocked_lease_port_steps_down_before_lease_expires(scenario: Scenario) -> None:
    scenario.env.make_leader("w")
    leader, fault_time = scenario.env.machine("w"), time.monotonic()
    leader.run("nft", "add table inet closed; add chain inet closed in { type filter hook input priority 0; }")
    try:
        leader.run("nft", f"add rule inet closed in udp dport {LEASE_PORT} drop")
        scenario.env.cluster.wait(lambda status: status["cluster"]["leader"] not in ("", "w"), 5, "another leader")
        pause(1.2)  # Longer than a lease.
        scenario.assert_unmoved(fault_time)
        assert has_message(scenario.wait_for_event("PacketsLost", node="w"), "path_fault.datagrams", port=LEASE_PORT)
    finally:
        leader.run("nft", "delete table inet closed")
