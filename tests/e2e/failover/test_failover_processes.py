"""Test processes that die, freeze or are tampered with.

Some faults must cause no outage and others must cause a failover. Two nodes must never serve at the same time.
"""

import os
import re
import signal
import subprocess
import time
from pathlib import Path

import psutil
import pytest

from hasys.lab.cluster import group_of
from hasys.lab.shell import until
from hasys.linux.priority import NICE
from hasys.reconciler.monitoring.monitor_manager import METRICS_INTERVAL_SECONDS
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
from tests.support.messages import english

pytestmark = [pytest.mark.lab, proves("S1a")]


def web_server_pids(act: Scenario) -> list[int]:
    """Return the host PIDs of the group's web server on the Active."""
    return act.env.machine(act.active).processes("http.server")


def kill_and_wait_for_restart(act: Scenario, role: str) -> float:
    """Send SIGKILL to a role on the Active, wait until it has restarted, and return the time of the kill."""
    machine = act.env.machine(act.active)
    fault_time = time.monotonic()
    killed_pids = set(machine.kill(role))
    until(lambda: set(machine.processes(role)) - killed_pids, 10, f"{role} to be started again")
    pause(2)
    return fault_time


@proves("row-11")
@pytest.mark.parametrize("role", ["agent", "store", "node"])
def test_killed_process_on_active_causes_no_outage(scenario: Scenario, role: str) -> None:
    fault_time = kill_and_wait_for_restart(scenario, role)
    scenario.env.assert_stayed(scenario.active, fault_time)


@proves("L3")
@pytest.mark.parametrize("role", ["store", "guard"])
def test_lease_critical_processes_lock_their_memory(scenario: Scenario, role: str) -> None:
    for machine in map(scenario.env.machine, (scenario.active, scenario.standby)):
        [pid] = machine.processes(role)
        matches = re.findall(r"^(Pss|Locked):\s+(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)
        sizes = {name: int(size) for name, size in matches}
        assert sizes["Locked"] > 0.95 * sizes["Pss"], f"{role} on {machine.name}: {sizes} kB"


def test_store_has_raised_priority_also_with_autogroup_scheduling(scenario: Scenario) -> None:
    for machine in map(scenario.env.machine, (scenario.active, scenario.standby)):
        [pid] = machine.processes("store")
        assert os.getpriority(os.PRIO_PROCESS, pid) == NICE
        autogroup = Path(f"/proc/{pid}/autogroup")
        assert not autogroup.exists() or autogroup.read_text().split()[-1] == str(NICE)


@proves("L2")
def test_killed_guard_causes_no_failover(scenario: Scenario) -> None:
    stolen_before = psutil.cpu_times().steal
    fault_time = kill_and_wait_for_restart(scenario, "guard")
    stolen = psutil.cpu_times().steal - stolen_before
    assert scenario.env.watch.last_answer(VIP, scenario.standby, fault_time) is None, (
        f"the group moved: {scenario.move_events()}; the hypervisor withheld the CPUs for {stolen:.2f} s"
    )
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)


@proves("L2", "A28", "row-11")
def test_restarted_agent_adopts_running_resources(scenario: Scenario) -> None:
    before = web_server_pids(scenario)
    fault_time = kill_and_wait_for_restart(scenario, "agent")
    scenario.env.cluster.wait_running(GROUP, active=scenario.active)
    assert before
    assert web_server_pids(scenario) == before
    assert scenario.env.web.outage(fault_time).felt <= NEGLIGIBLE_OUTAGE_SECONDS


@proves("S1a", "row-19")
def test_frozen_node_is_blocked_by_its_kernel_and_replaced(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    frozen = machine.freeze()
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    pause(LEASE_EXPIRY_SECONDS)
    assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None
    thawed_at = time.monotonic()
    machine.thaw(frozen)
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.standby
    scenario.env.assert_stayed(scenario.standby, thawed_at)
    scenario.wait_for_event(
        "FailoverStarted",
        english("placement.node_lost", node=scenario.active, reason=english("node_condition.no_keep_alive")),
        previous=scenario.active,
        node=scenario.standby,
    )


@proves("S1b", "row-19")
def test_frozen_node_fences_its_resources_when_thawed(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    frozen = machine.freeze()
    scenario.env.wait_holder(scenario.standby)
    machine.thaw(frozen)
    until(lambda: not web_server_pids(scenario), 5, "the old web server to be gone")
    until(lambda: VIP not in machine.run("ip", "addr", "show", "eth0"), 5, "the address to be off the interface")


@proves("L3", "row-20")
@pytest.mark.parametrize("role", ["store", pytest.param("agent", marks=pytest.mark.deep)])
def test_frozen_store_or_agent_on_active_causes_no_failover(scenario: Scenario, role: str) -> None:
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    frozen = machine.freeze(role)
    pause(3)
    machine.thaw(frozen)
    scenario.env.assert_stayed(scenario.active, fault_time)


@pytest.mark.deep
@proves("L3")
def test_agent_survives_long_store_freeze(scenario: Scenario) -> None:
    """The store stays frozen for more than twice the timeout of a metrics report."""
    machine = scenario.env.machine(scenario.active)
    agent = machine.processes("agent")
    fault_time = time.monotonic()
    frozen = machine.freeze("store")
    pause(2 * METRICS_INTERVAL_SECONDS + 1)
    assert machine.processes("agent") == agent
    machine.thaw(frozen)
    scenario.env.assert_stayed(scenario.active, fault_time)


@proves("row-35")
def test_restarted_guard_fences_processes_of_isolated_node(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    machine.drop()
    machine.kill("guard")
    until(lambda: not web_server_pids(scenario), 5, "the web server to be fenced")
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    scenario.wait_for_event("FailoverStarted", previous=scenario.active, node=scenario.standby)


@pytest.mark.deep
@proves("row-20")
def test_frozen_guard_loses_address(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    frozen = machine.freeze("guard")
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    machine.thaw(frozen)
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.standby


@proves("L2", "row-18")
def test_killed_leader_store_causes_no_failover(scenario: Scenario) -> None:
    leader = scenario.env.cluster.status()["cluster"]["leader"]
    fault_time = time.monotonic()
    scenario.env.machine(leader).kill("store")
    pause(2.5)
    scenario.env.assert_stayed(scenario.active, fault_time)


@proves("row-9")
def test_dead_application_is_restarted_in_place(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).kill("http.server")
    scenario.env.web.wait_answer(10)  # Wait for a new response, since the server answered until it was killed.
    assert scenario.env.web.outage(fault_time).felt < 1.5  # Less than 1 s, plus Python's startup time.
    scenario.env.cluster.wait_running(GROUP, active=scenario.active)
    scenario.env.assert_stayed(scenario.active, fault_time)


@pytest.mark.deep
@proves("A4", "row-9")
def test_application_that_cannot_restart_locally_fails_over(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    machine.run("touch", "/run/broken")
    try:
        machine.kill("http.server")
        scenario.env.cluster.wait_running(GROUP, active=scenario.standby)
        scenario.env.wait_holder(scenario.standby)
    finally:
        machine.run("rm", "-f", "/run/broken")
    # Clear the recorded failure for later tests.
    scenario.env.cluster.hasys("switchover", GROUP, "--to", scenario.active)


@proves("row-14")
def test_manually_deleted_address_is_restored(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.machine(scenario.active).run("ip", "addr", "del", f"{VIP}/24", "dev", "eth0")
    scenario.env.probe.wait_answer(5, since=time.monotonic())
    scenario.env.assert_outage_at_most(fault_time, 1.0)
    assert scenario.env.watch.last_answer(VIP, scenario.standby, fault_time) is None
    scenario.wait_for_event(
        "DriftRepaired", scenario.active, english("virtual_ip.address_was_missing", address=VIP, interface="eth0")
    )


@proves("row-15")
def test_address_added_manually_on_standby_is_blocked_and_removed(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    machine = scenario.env.machine(scenario.standby)
    machine.run("ip", "addr", "add", f"{VIP}/24", "dev", "eth0")
    until(lambda: VIP not in machine.run("ip", "addr", "show", "eth0"), 5, "the address to be removed")
    scenario.wait_for_event("ForeignAddressRemoved", VIP, node=scenario.standby)
    scenario.assert_unmoved(fault_time)


@proves("row-15")
def test_neighbor_caches_are_corrected_after_stray_address_on_standby(scenario: Scenario) -> None:
    client, standby, mac = (
        scenario.env.lab.client,
        scenario.env.machine(scenario.standby),
        scenario.env.machine(scenario.active).mac(),
    )
    client.run("ip", "neigh", "replace", VIP, "lladdr", standby.mac(), "dev", "eth0", "nud", "reachable")
    pause(1.2)  # The kernel ignores an announcement within a second of the last update.
    standby.run("ip", "addr", "add", f"{VIP}/24", "dev", "eth0")
    until(lambda: mac in client.run("ip", "neigh", "show", VIP), 5, "the client to know better")
    scenario.env.probe.wait_answer(2)


@pytest.mark.deep
def test_switchover_works_after_runtime_files_are_removed(scenario: Scenario) -> None:
    scenario.env.machine(scenario.active).run("rm", "-rf", "/run/hasys")
    scenario.env.cluster.hasys("switchover", GROUP)
    scenario.env.wait_holder(scenario.standby)
    assert scenario.env.cluster.wait_running(GROUP) == scenario.standby


@proves("A10")
def test_switchover_moves_group_gracefully(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.cluster.hasys("switchover", GROUP)
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, 0.5)
    assert scenario.env.cluster.wait_running(GROUP) == scenario.standby


IDLE_SERVER_SCRIPT = "import socket, time; s = socket.create_server(('', 9000)); c = s.accept(); time.sleep(60)"
IDLE_CLIENT_SCRIPT = (
    "import socket, sys; s = socket.create_connection((sys.argv[1], 9000)); print('on', flush=True); s.recv(1)"
)


def test_idle_connection_is_reset_when_address_moves(scenario: Scenario) -> None:
    """The server is not part of the group, so it is not stopped before the address is removed."""
    machine = scenario.env.machine(scenario.active)
    machine.spawn("python3", "-c", IDLE_SERVER_SCRIPT)
    try:
        until(lambda: ":9000" in machine.run("ss", "-Hltn"), 5, "the server to listen")
        client = scenario.env.lab.client.spawn("python3", "-c", IDLE_CLIENT_SCRIPT, VIP, output=subprocess.PIPE)
        assert client.stdout is not None
        with client.stdout as output:
            assert output.readline() == b"on\n"
            scenario.env.cluster.hasys("switchover", GROUP)
            assert client.wait(timeout=1) == 1, "reset by peer"
    finally:
        machine.kill_all(IDLE_SERVER_SCRIPT)


@pytest.mark.deep
def test_graceful_shutdown_hands_group_over_first(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.shutdown(scenario.active, "node")
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, 0.5)


@pytest.mark.deep
def test_drained_node_runs_nothing_until_undrained(scenario: Scenario) -> None:
    scenario.env.cluster.hasys("maintenance", "on", "--evacuate", scenario.active)
    try:
        scenario.env.wait_holder(scenario.standby)
        group = group_of(scenario.env.cluster.status(), GROUP)
        assert not group["redundant"]
    finally:
        scenario.env.cluster.hasys("maintenance", "off", "--evacuate", scenario.active)


@pytest.mark.deep
def test_killing_all_processes_of_active_ends_with_one_active(scenario: Scenario) -> None:
    for role in ("node", "agent", "guard", "store"):
        scenario.env.machine(scenario.active).kill(role, signal.SIGKILL)
    # Until the lease expires, the kernel answers despite the dead guard, and the leader still relies on the node.
    pause(LEASE_EXPIRY_SECONDS)
    scenario.env.probe.wait_answer(15)
    scenario.env.cluster.wait_redundant(GROUP)
