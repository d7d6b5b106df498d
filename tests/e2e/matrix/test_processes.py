"""Rows of the failover matrix about processes that die, freeze or fail permanently.

Invariant S1 (never two holders) is asserted by the ``scenario`` fixture.
"""

import json
import re
import time
from datetime import datetime

import pytest

from hasys.lab.cluster import group_of
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, LEASE_EXPIRY_SECONDS, MAX_OUTAGE_SECONDS, VIP, Scenario, pause
from tests.support.messages import english, pattern

pytestmark = pytest.mark.lab

GRACE_SECONDS = 10.0
"""The time for which a guard keeps groups running without an agent."""
WEB_SERVER = "http.server"


def kill_permanently(machine: Machine, *roles: str) -> None:
    """Send SIGKILL to the given roles, after their supervisor, so that nothing restarts them."""
    (machine.root / "run/halt").touch()
    for role in ("node", *roles):
        machine.kill(role)


def reboot_active(act: Scenario) -> None:
    """Reboot the Active node, as an operator would after a repair."""
    act.env.lab.power_off(act.active)
    act.env.lab.power_on(act.active)


def assert_failover_after_grace(act: Scenario, fault_time: float) -> None:
    pause(GRACE_SECONDS - 4)
    act.assert_unmoved(fault_time)
    act.env.wait_holder(act.standby, timeout=8)
    assert GRACE_SECONDS - 1 <= time.monotonic() - fault_time <= GRACE_SECONDS + MAX_OUTAGE_SECONDS
    until(lambda: not act.env.machine(act.active).processes(WEB_SERVER), 3, "the web server to be fenced")
    act.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    act.wait_for_event("NodeNotReady", node=act.active, cause=english("node_condition.no_agent"))
    act.wait_for_event(
        "FailoverStarted", english("placement.fenced_by_guard", node=act.active), previous=act.active, node=act.standby
    )


@proves("row-11")
@pytest.mark.long
def test_row_11_group_fails_over_after_the_grace_time_when_only_the_guard_survives(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    kill_permanently(scenario.env.machine(scenario.active), "agent", "store")
    try:
        assert_failover_after_grace(scenario, fault_time)
    finally:
        reboot_active(scenario)


@proves("row-20")
@pytest.mark.long
def test_row_20_group_fails_over_after_the_grace_time_when_the_agent_freezes(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    frozen = machine.freeze("agent")
    assert_failover_after_grace(scenario, fault_time)
    machine.thaw(frozen)


@pytest.mark.deep
@proves("A23", "row-12")
def test_row_12_application_failing_everywhere_is_retried_and_the_cause_is_reported(scenario: Scenario) -> None:
    """The retry takes place on the node where the application has failed least."""
    machines = [scenario.env.machine(name) for name in scenario.env.cluster.nodes]
    for machine in machines:
        machine.run("touch", "/run/broken")
    try:
        machines[scenario.env.cluster.nodes.index(scenario.active)].kill(WEB_SERVER)
        failed = scenario.env.cluster.wait(lambda s: group_of(s, GROUP)["phase"] == "Failed", 20, "a failed group")
        failure = re.compile(pattern("placement.resource_failed", resource="web-app"))
        assert failure.search(group_of(failed, GROUP)["reason"])
        scenario.wait_for_event("GroupFailed", failure, re.compile(pattern("placement.retry_backoff")))
        assert {e["type"] for e in scenario.events() if e["reason"] == "GroupFailed"} == {"Critical"}
    finally:
        for machine in machines:
            machine.run("rm", "-f", "/run/broken")
    recovered = scenario.env.cluster.wait_running(GROUP)  # The next retry succeeds.
    scenario.wait_for_event("Retrying", english("placement.backoff_elapsed"))
    # Clear a failure for later tests.
    scenario.env.cluster.hasys("switchover", GROUP, "--to", scenario.env.other(recovered))


@proves("row-19")
@pytest.mark.long
def test_row_19_node_frozen_for_30_seconds_fences_itself_first_when_it_resumes(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    frozen = machine.freeze()
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    pause(30)
    assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None
    thawed = time.monotonic()
    machine.thaw(frozen)
    until(lambda: not machine.processes(WEB_SERVER), 3, "the old web server to be gone")
    assert scenario.env.cluster.wait_redundant(GROUP) == scenario.standby
    scenario.env.assert_stayed(scenario.standby, thawed)
    scenario.wait_for_event(
        "FailoverStarted",
        english("placement.node_lost", node=scenario.active, reason=english("node_condition.no_keep_alive")),
        previous=scenario.active,
        node=scenario.standby,
    )


@proves("row-18")
@pytest.mark.long
def test_row_18_loss_of_a_leading_witness_causes_no_failover(scenario: Scenario) -> None:
    scenario.env.make_leader("w")
    fault_time = time.monotonic()
    scenario.env.lab.power_off("w")
    scenario.env.cluster.wait(lambda s: s["cluster"]["leader"] not in ("", "w"), 10, "another leader")
    pause(2)
    scenario.assert_unmoved(fault_time)


@proves("row-18")
@pytest.mark.long
def test_row_18_loss_of_a_leading_standby_causes_no_failover(scenario: Scenario) -> None:
    scenario.env.make_leader(scenario.standby)
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.standby)
    scenario.env.cluster.wait(lambda s: s["cluster"]["leader"] not in ("", scenario.standby), 10, "another leader")
    pause(2)
    scenario.assert_unmoved(fault_time)
    scenario.wait_for_event("NodeLost", scenario.standby)


@pytest.mark.deep
@proves("row-35")
@pytest.mark.parametrize("first", ["guard", "network"])
def test_row_35_kernel_blocks_the_address_when_guard_and_network_are_lost(scenario: Scenario, first: str) -> None:
    """The guard is not restarted, so only the kernel's timeout can block the address."""
    machine = scenario.env.machine(scenario.active)
    fault_time = time.monotonic()
    if first == "network":
        machine.drop()
    kill_permanently(machine, "guard")
    if first == "guard":
        machine.drop()
    try:
        scenario.env.wait_holder(scenario.standby)
        scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
        pause(LEASE_EXPIRY_SECONDS)
        assert scenario.env.watch.last_answer(VIP, scenario.active, fault_time + LEASE_EXPIRY_SECONDS) is None
    finally:
        reboot_active(scenario)


def stuck_group(first: str, second: str) -> str:
    """Return the manifest of a group with a stop timeout of 2 s whose program ignores SIGTERM for a minute."""
    nodes = f"[{{name: {first}, priority: 100}}, {{name: {second}, priority: 50}}]"
    program = ["sh", "-c", "trap '' TERM; while :; do sleep 0.1; done", "stubborn"]
    return (
        "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: stuck}\n"
        f"spec: {{nodes: {nodes}, failover: {{stopTimeout: 2s}}}}\n"
        "---\napiVersion: hasys/v1\nkind: Application\nmetadata: {name: stubborn, group: stuck}\n"
        f"spec: {{run: {{command: {json.dumps(program)}, stopTimeout: 60s}}}}\n"
    )


@pytest.mark.deep
@proves("row-28")
def test_row_28_group_that_does_not_stop_is_fenced_without_affecting_other_groups(
    scenario: Scenario,
) -> None:
    cluster, machine = scenario.env.cluster, scenario.env.machine(scenario.active)
    cluster.apply(stuck_group(scenario.active, scenario.standby))
    try:
        cluster.wait_running("stuck", active=scenario.active)
        fault_time = time.monotonic()
        cluster.hasys("switchover", "stuck", "--to", scenario.standby)
        assert cluster.wait_running("stuck") == scenario.standby
        assert machine.processes("stubborn") == []
        blocker = english("placement.resource_state", resource="stubborn", state="Stopping")
        scenario.wait_for_event(
            "StopOverdue", english("placement.stop_blocked_by", reason=blocker), group="stuck", node=scenario.active
        )
        event_times = {
            e["reason"]: datetime.fromisoformat(e["time"])
            for e in scenario.events()
            if e["regarding"]["name"] == "stuck"
        }
        assert (
            2.0 <= (event_times["StopOverdue"] - event_times["MoveStarted"]).total_seconds() <= 2.0 + MAX_OUTAGE_SECONDS
        )
        scenario.assert_unmoved(fault_time)
    finally:
        cluster.hasys("config", "delete", "group", "stuck")


@pytest.mark.deep
@proves("row-31")
def test_row_31_graceful_shutdown_is_reported_and_is_as_fast_as_a_switchover(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.shutdown(scenario.active, "node")
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, 0.5)
    scenario.wait_for_event(
        "MoveStarted",
        english("placement.node_shutting_down", node=scenario.active),
        previous=scenario.active,
        node=scenario.standby,
    )
    scenario.wait_for_event("NodeStopped", scenario.active)


@proves("A28", "row-26")
@pytest.mark.long
def test_row_26_rolling_restart_of_all_members_moves_a_group_once_per_node(scenario: Scenario) -> None:
    """As in a rolling upgrade, each member restarts gracefully, and only when the cluster is healthy again."""
    fault_time = time.monotonic()
    for name in ("w", scenario.standby, scenario.active):
        scenario.env.lab.shutdown(name, "witness" if name == "w" else "node")
        scenario.env.lab.power_on(name)
        scenario.env.cluster.wait_ready()
        scenario.env.cluster.wait_redundant(GROUP)
    moves = [
        e["reason"] for e in scenario.events() if e["reason"].endswith("Started") and e["regarding"]["kind"] == "Group"
    ]
    assert moves == ["MoveStarted"]
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, 0.5)
