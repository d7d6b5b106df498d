"""Test hasys as operators run it: installed by ``hasys install --start``, with each process a real systemd service."""

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed, group_of, hasys_command
from hasys.lab.feed import Status
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.cli.terminal import Terminal
from tests.support.lab import booted
from tests.support.lab.environment import (
    GROUP,
    MANIFEST,
    MAX_OUTAGE_SECONDS,
    PORT,
    VIP,
    VIP6,
    FailoverEnv,
    Scenario,
    lab_or_skip,
    pause,
)
from tests.support.lab.faults import processes
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.messages import english, has_message, pattern

pytestmark = pytest.mark.lab

UNIT = "demo-test.service"
UNIT_FILE = "[Service]\nExecStart=/bin/sh -c 'test ! -e /run/unit-broken && exec sleep 47182'\nRestart=always\n"
"""An operator's own service. Without hasys, systemd would restart it on any node on which it exits."""
UNIT_OVERRIDE = "[Service]\nRestart=always\nSlice=other.slice\n"
"""The override that the operator has added with ``systemctl edit``."""
FAKE_DBUS_UNIT = f"[Service]\nExecStart=/bin/sleep 47184\nExecStopPost=/bin/sh -c 'ip -o addr | grep -c {VIP}/ >>%s'\n"
"""A fake D-Bus service, which records whether the group's address is still present when the service stops."""
REPLACE_GUARD_SCRIPT = (
    "import sys; from hasys.node.installation import upgrade_restart as upgrade; "
    "upgrade.restart_role(upgrade.load(sys.argv[1]), 'guard')"
)
UNIT_MANIFEST = f"""---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: web-unit, group: {GROUP}}}
spec: {{unit: {UNIT}, after: [web-ip], checkInterval: 100ms, restart: {{retries: 1, startTime: 300ms, backoff: 100ms}}}}
"""


def systemctl(act: Scenario, node: str, *args: str) -> str:
    return act.env.machine(node).run("systemctl", *args, timeout=60).strip()


def restart_count(act: Scenario, role: str) -> int:
    """Return how often systemd on the Active has restarted the process."""
    return int(systemctl(act, act.active, "show", "--property=NRestarts", "--value", f"hasys-demo-{act.active}-{role}"))


def unit_state(act: Scenario, node: str) -> str:
    return systemctl(act, node, "show", "--property=ActiveState", "--value", UNIT)


@pytest.fixture(scope="module")
def env() -> Iterator[FailoverEnv]:
    """Yield the environment of the failover tests on machines that run systemd, with a systemd unit in the group."""
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        booted.start(cluster)
        for name in cluster.nodes:
            disk = cluster.machine(name).disk
            (disk / "systemd/system" / UNIT).write_text(UNIT_FILE)
            (disk / "systemd/system" / f"{UNIT}.d").mkdir()
            (disk / "systemd/system" / f"{UNIT}.d/override.conf").write_text(UNIT_OVERRIDE)
            (disk / "systemd/system/dbus.service").write_text(FAKE_DBUS_UNIT % (disk / "bus"))
        cluster.wait_ready()
        cluster.apply(MANIFEST + UNIT_MANIFEST)
        cluster.wait_running(GROUP)
        yield FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))


@pytest.mark.deep
@proves("L2")
@pytest.mark.parametrize("role", ["store", pytest.param("guard", marks=pytest.mark.long), "agent"])
def test_systemd_restarts_dead_process_without_moving_groups(scenario: Scenario, role: str) -> None:
    before, fault_time = restart_count(scenario, role), time.monotonic()
    scenario.env.machine(scenario.active).kill(role)
    until(lambda: restart_count(scenario, role) > before, 10, f"{role} to be started again")
    scenario.env.settle()
    scenario.assert_unmoved(fault_time)


@pytest.mark.deep
def test_guard_that_cannot_start_is_retried_at_most_five_times_per_second(scenario: Scenario) -> None:
    config, unit = scenario.env.cluster.folder / scenario.standby / "node.yaml", f"hasys-demo-{scenario.standby}-guard"
    backup = config.rename(config.with_suffix(".kept"))
    try:
        fault_time = time.monotonic()
        scenario.env.machine(scenario.standby).kill("guard")
        show_restarts = "show", "--property=NRestarts", "--value", unit
        first = int(systemctl(scenario, scenario.standby, *show_restarts))
        until(lambda: int(systemctl(scenario, scenario.standby, *show_restarts)) >= first + 10, 30, "ten more attempts")
        assert time.monotonic() - fault_time >= 9 * 0.2
    finally:
        backup.rename(config)
    scenario.env.settle()
    scenario.assert_unmoved(fault_time)


@pytest.mark.deep
@proves("S1b")
def test_replaced_guard_that_starts_late_leaves_no_program_on_two_nodes(scenario: Scenario) -> None:
    """The guard is replaced as ``hasys renew`` does it. An autouse fixture checks that nothing runs on two nodes."""
    machine, unit = scenario.env.machine(scenario.active), f"hasys-demo-{scenario.active}-guard"
    before = scenario.env.cluster.group(GROUP)["epoch"]
    drop_in = machine.disk / f"systemd/system/{unit}.service.d/late.conf"
    drop_in.parent.mkdir(exist_ok=True)
    drop_in.write_text("[Service]\nExecStartPre=/bin/sleep 3\n")
    systemctl(scenario, scenario.active, "daemon-reload")
    config = scenario.env.cluster.folder / scenario.active / "node.yaml"
    machine.run(sys.executable, "-c", REPLACE_GUARD_SCRIPT, str(config), timeout=60)
    drop_in.unlink()
    systemctl(scenario, scenario.active, "daemon-reload")
    scenario.env.settle()
    assert scenario.env.cluster.group(GROUP)["epoch"] > before, "the lease expired, so the group was reassigned"


@pytest.mark.deep
def test_agent_restart_by_systemd_leaves_group_processes_running(scenario: Scenario) -> None:
    machine = scenario.env.machine(scenario.active)
    programs = machine.processes("http.server"), machine.processes("47182")
    assert all(programs)
    systemctl(scenario, scenario.active, "restart", f"hasys-demo-{scenario.active}-agent")
    scenario.env.settle()
    assert (machine.processes("http.server"), machine.processes("47182")) == programs
    assert scenario.move_events() == []


@pytest.mark.deep
@proves("A30")
def test_a30_unit_enabled_on_standby_removes_redundancy_until_disabled(scenario: Scenario) -> None:
    cluster = scenario.env.cluster
    advice = english("systemd_unit.advice_disable", command=f"systemctl disable {UNIT}")
    reason = english("systemd_unit.enabled_at_boot", unit=UNIT, advice=advice)
    systemctl(scenario, scenario.standby, "add-wants", "multi-user.target", UNIT)
    cluster.apply(
        UNIT_MANIFEST.replace("checkInterval: 100ms", "checkInterval: 200ms")
    )  # A change triggers an immediate check.
    cluster.wait(
        lambda s: group_of(s, GROUP)["alone"] == f"{scenario.standby}: web-unit: {reason}",
        10,
        "the unit to be reported",
    )
    systemctl(scenario, scenario.standby, "disable", UNIT)
    scenario.env.settle()
    cluster.apply(UNIT_MANIFEST)


@pytest.mark.deep
def test_restarting_service_on_standby_causes_no_failover(scenario: Scenario) -> None:
    fault_time, unit = time.monotonic(), f"hasys-demo-{scenario.standby}"
    before = scenario.env.machine(scenario.standby).processes("store")
    systemctl(scenario, scenario.standby, "restart", unit)
    until(lambda: set(scenario.env.machine(scenario.standby).processes("store")) - set(before), 20, "another store")
    scenario.env.settle()
    scenario.assert_unmoved(fault_time)


@pytest.mark.long  # The next agent has 5 s to load, which is too little beside two other labs.
def test_hung_agent_is_replaced_before_guard_times_out(scenario: Scenario) -> None:
    before, fault_time = restart_count(scenario, "agent"), time.monotonic()
    scenario.env.machine(scenario.active).freeze("agent")
    until(lambda: restart_count(scenario, "agent") > before, 15, "systemd to kill the agent that hangs")
    scenario.env.settle()
    scenario.assert_unmoved(fault_time)


@pytest.mark.deep
def test_hung_guard_loses_its_groups_and_is_replaced(scenario: Scenario) -> None:
    before, fault_time = restart_count(scenario, "guard"), time.monotonic()
    scenario.env.machine(scenario.active).freeze("guard")
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    until(lambda: restart_count(scenario, "guard") > before, 20, "the agent to kill the guard that hangs")
    assert scenario.env.settle() == scenario.standby, "whole again, without anybody's help"
    assert unit_state(scenario, scenario.active) != "active"


@pytest.mark.deep
def test_long_stun_of_all_machines_restarts_neither_the_guard_nor_the_unit(scenario: Scenario) -> None:
    def observe() -> object:
        return restart_count(scenario, "guard"), scenario.env.machine(scenario.active).processes("47182")

    before = observe()
    with processes.stunned(*map(scenario.env.machine, scenario.env.cluster.members)):
        pause(30)
    scenario.env.settle()
    scenario.wait_for_event("GroupRestored", timeout=30)
    assert observe() == before


def test_unit_runs_only_on_active_and_is_restarted_only_by_hasys(scenario: Scenario) -> None:
    assert unit_state(scenario, scenario.active) == "active"
    assert unit_state(scenario, scenario.standby) != "active"
    systemctl(scenario, scenario.active, "kill", "--signal=SIGKILL", UNIT)
    assert has_message(
        scenario.wait_for_event("ResourceRestarted", "web-unit"), "application.restarting", attempt=1, retries=1
    )
    scenario.env.cluster.wait_running(GROUP, active=scenario.active)
    assert systemctl(scenario, scenario.active, "show", "--property=NRestarts", "--value", UNIT) == "0"


@pytest.mark.deep
def test_fenced_unit_stays_down_despite_restart_always(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.partition([scenario.active], [scenario.standby, "w"])
    scenario.env.wait_holder(scenario.standby)
    until(lambda: unit_state(scenario, scenario.standby) == "active", 10, f"{UNIT} to run on the other node")
    assert unit_state(scenario, scenario.active) != "active"
    scenario.env.lab.heal()
    assert scenario.env.settle() == scenario.standby
    assert unit_state(scenario, scenario.active) != "active"
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)


@proves("K1")
def test_unit_is_left_alone_in_maintenance_and_stays_fenceable(scenario: Scenario) -> None:
    cluster, active = scenario.env.cluster, scenario.active
    cluster.hasys("maintenance", "on", GROUP)
    try:
        systemctl(scenario, active, "stop", UNIT)
        assert has_message(scenario.wait_for_event("RestartDeferred", "web-unit"), "restart_deferral.maintenance")
        cluster.wait(lambda status: group_of(status, GROUP)["phase"] == "Degraded", 10, "the stop to be reported")
        assert unit_state(scenario, active) == "inactive"
        systemctl(scenario, active, "start", UNIT)
        cluster.wait_running(GROUP, active=active)
        scenario.env.lab.partition([active], [scenario.standby, "w"])
        until(lambda: unit_state(scenario, active) != "active", 10, f"{UNIT} to be fenced")
        scenario.env.lab.heal()
        cluster.wait(lambda status: group_of(status, GROUP)["phase"] == "Blocked", 20, "the group to wait")
        assert unit_state(scenario, scenario.standby) != "active"
    finally:
        cluster.hasys("maintenance", "off", GROUP)
    scenario.env.settle()


@proves("K1")
def test_rolling_run_stops_at_a_failure_and_continues(scenario: Scenario) -> None:
    cluster = scenario.env.cluster
    log = cluster.folder / "rolling.log"
    (broken := scenario.env.machine("w").root / "run/broken").touch()
    command = ("sh", "-c", f"test ! -e /run/broken && hostname >>{log}")
    with pytest.raises(CommandFailed, match=pattern("rolling.command_failed", node="w", status=1)):
        cluster.hasys("cluster", "patch", "--no-reboot", "--", *command, timeout=120)
    broken.unlink()
    assert has_message(cluster.hasys("cluster", "patch", "--continue", timeout=120), "cli_rolling.finished")
    assert log.read_text().split() == [scenario.standby, "w", scenario.active]
    assert scenario.env.settle() == scenario.standby


@proves("B10")
def test_unit_that_no_longer_starts_fails_its_group_over(scenario: Scenario) -> None:
    broken = scenario.env.machine(scenario.active).root / "run/unit-broken"
    broken.touch()
    systemctl(scenario, scenario.active, "kill", "--signal=SIGKILL", UNIT)
    scenario.env.cluster.wait_running(GROUP, active=scenario.standby)
    until(lambda: unit_state(scenario, scenario.active) != "active", 10, f"{UNIT} to be down on the old node")
    broken.unlink()
    scenario.env.cluster.hasys("retry", GROUP)  # Otherwise, the failure counts against the node for ten minutes.


@pytest.mark.deep
def test_stopping_node_service_hands_groups_over_first(scenario: Scenario) -> None:
    machine, fault_time = scenario.env.machine(scenario.active), time.monotonic()
    systemctl(scenario, scenario.active, "stop", f"hasys-demo-{scenario.active}")
    assert machine.processes("http.server") == []
    scenario.env.wait_holder(scenario.standby)
    for role in ("store", "guard", "agent"):  # systemctl waits only for the node's service; these stop later.
        until(lambda role=role: machine.processes(role) == [], 10, f"{role} to end")  # type: ignore[misc]
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    scenario.wait_for_event("MoveStarted", scenario.standby)
    systemctl(scenario, scenario.active, "start", f"hasys-demo-{scenario.active}")
    assert scenario.env.settle() == scenario.standby


@pytest.mark.deep
def test_shutdown_hands_groups_over_and_next_boot_needs_no_operator(scenario: Scenario) -> None:
    systemctl(scenario, scenario.active, "start", "dbus")
    bus = scenario.env.machine(scenario.active).disk / "bus"
    fault_time = time.monotonic()
    systemctl(scenario, scenario.active, "isolate", booted.DOWN)
    scenario.env.wait_holder(scenario.standby)
    scenario.wait_for_event("MoveStarted", scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    until(lambda: bus.exists() and bus.read_text(), 10, "D-Bus to be stopped")
    assert bus.read_text() == "0\n", "the group had gone before"
    scenario.env.lab.power_off(scenario.active)
    assert scenario.env.settle() == scenario.standby


@pytest.mark.deep
def test_node_rejoins_on_next_boot_after_power_loss(scenario: Scenario) -> None:
    fault_time = time.monotonic()
    scenario.env.lab.power_off(scenario.active)
    scenario.env.wait_holder(scenario.standby)
    scenario.env.assert_outage_at_most(fault_time, MAX_OUTAGE_SECONDS)
    assert scenario.env.settle() == scenario.standby
    assert unit_state(scenario, scenario.active) != "active"


@pytest.mark.deep
def test_interactive_init_ends_with_running_service(lab: Lab, tmp_path: Path) -> None:
    """Answer the prompts on the machine's own terminal, as a user who installs the first node does."""
    machine = lab.machine("n1", 1, booted.boot(str(lab.record.data)), pid1=True)
    booted.wait_booted(machine)
    directory = machine.disk / "shop"
    dialog = [
        (english("init_prompt.cluster_name"), "shop"),
        (english("init_prompt.server_count"), "1"),
        (english("init_prompt.server_name"), ""),
        (english("init_prompt.address", name="n1"), machine.address()),
        (english("init_prompt.second_address", name="n1"), machine.address(1)),
        ("[default]: ", ""),
        ("[none]: ", f"{VIP}/24"),
        (english("init_prompt.group_name"), "web"),
        (english("init_prompt.output_directory"), str(directory)),
        (english("init_prompt.confirm_write"), "y"),
        (english("cli_init.ask_install"), "y"),
    ]
    with Terminal(["init"], {}, tmp_path, prefix=machine.command()) as terminal:
        for question, answer in dialog:
            terminal.expect(question)
            terminal.press(f"{answer}\r")
        output = terminal.read_to_end()
        assert terminal.process.returncode == 0, output
    assert has_message(output, "install.node_started", unit="hasys-shop-n1.service")
    context = str(directory / "client" / "client.yaml")
    machine.run(*hasys_command(), "--context", context, "apply", "-f", str(directory / "web.yaml"), "--wait")
    lab.probe(VIP).wait_answer(10)
    lab.power_off("n1")
    lab.power_on("n1")
    lab.probe(VIP).wait_answer(30, since=time.monotonic())


@proves("C10")
def test_c10_each_service_fault_has_its_own_action(scenario: Scenario) -> None:
    """The monitored unit is not part of the group, and only systemd decides whether it is restarted."""
    unit = ExternalUnit(scenario)
    unit.install("Restart=on-failure\nRestartSec=600s")
    unit.systemctl("start")
    actions = {"crashed": "Failover", "hung": "Alert", "notStarted": "Alert"}
    unit.apply_monitor(**actions, restarting="Alert")
    unit.wait_state("Ok")
    unit.systemctl("kill", "--signal=SIGKILL")
    unit.wait_state("Failed", english("check.unit_restarting", unit="beside.service", result="signal"))
    unit.apply_monitor(**actions, restarting="Ignore")
    unit.wait_state("Ok")
    unit.systemctl("stop")
    unit.wait_state("Failed", english("check.unit_not_started", unit="beside.service"))
    unit.install("Type=notify\nTimeoutStartSec=200ms")
    unit.systemctl("start", "--no-block")
    unit.wait_state("Failed", english("check.unit_hung", unit="beside.service", result="timeout"))
    unit.install("Type=simple")
    unit.systemctl("start")
    unit.wait_state("Ok")
    assert scenario.move_events() == []
    unit.systemctl("kill", "--signal=SIGKILL")
    scenario.env.cluster.wait_running(GROUP, active=scenario.standby)
    scenario.wait_for_event("MoveStarted", english("check.unit_crashed", unit="beside.service", result="signal"))
    scenario.env.cluster.hasys("config", "delete", "monitor", "beside", "-g", GROUP)


class ExternalUnit:
    """The unit ``beside.service`` on the Active, which is outside of the group, and its monitor."""

    def __init__(self, act: Scenario) -> None:
        self._act = act

    def install(self, settings: str) -> None:
        """Install the unit, or reinstall it, with these settings."""
        unit_dir = self._act.env.machine(self._act.active).disk / "systemd/system"
        (unit_dir / "beside.service").write_text(f"[Service]\nExecStart=/bin/sleep 47183\n{settings}\n")
        systemctl(self._act, self._act.active, "daemon-reload")

    def systemctl(self, *args: str) -> None:
        systemctl(self._act, self._act.active, *args, "beside.service")

    def apply_monitor(self, **actions: str) -> None:
        spec = {"interval": "200ms", "timeout": "2s", "failures": 2, "service": {"unit": "beside.service", **actions}}
        meta = f"---\napiVersion: hasys/v1\nkind: Monitor\nmetadata: {{name: beside, group: {GROUP}}}\n"
        self._act.env.cluster.apply(f"{meta}spec: {json.dumps(spec)}\n")

    def wait_state(self, state: str, text: str = "") -> None:
        """Wait until the status shows the monitor in this state, with ``text`` in its message."""

        def matches(status: Status) -> bool:
            monitors = [m for m in group_of(status, GROUP)["monitors"] if m["name"] == "beside"]
            return any(m["state"] == state and text in m["message"] for m in monitors)

        self._act.env.cluster.wait(matches, 10, f"the monitor to be {state} {text}")
