"""Test power fencing: a lost node with a frozen guard is switched off before its programs start elsewhere."""

from pathlib import Path

import pytest

from hasys.lab.powerswitch import PowerSwitch
from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import GROUP, Scenario

pytestmark = [pytest.mark.lab, proves("S1b", "A27")]

SERVER_PROCESS = "http.server"
FENCING_MANIFEST = """apiVersion: hasys/v1
kind: Fencing
metadata: {{name: {node}}}
spec:
  agent: {agent}
  options: {{plug: {node}}}
  action: Off
  delay: 0s
  wait: 1h
"""


def test_programs_start_elsewhere_only_after_frozen_node_is_powered_off(scenario: Scenario, tmp_path: Path) -> None:
    stage, lab = scenario.env, scenario.env.lab
    lost, other = stage.machine(scenario.active), stage.machine(scenario.standby)
    overlaps = []

    def set_power(plug: str, on: bool) -> None:
        assert (plug, on) == (scenario.active, False)
        overlaps.append(bool(other.processes(SERVER_PROCESS)))
        lab.power_off(plug)

    with PowerSwitch(tmp_path, set_power, lambda plug: stage.machine(plug).on) as switch:
        stage.cluster.apply(FENCING_MANIFEST.format(node=scenario.active, agent=switch.agent))
        try:
            lost.freeze("guard")
            lost.drop()
            until(lambda: not lost.on, 20, "the power switch")
            stage.wait_holder(scenario.standby, 30)
            until(lambda: other.processes(SERVER_PROCESS), 20, "the programs elsewhere")
            message = scenario.wait_for_event(
                "NodeFenced", scenario.active, f"{scenario.standby}: {switch.agent}: off ", "status "
            )
        finally:
            stage.cluster.hasys("config", "delete", "fencing", scenario.active)
    assert switch.asked == [("off", scenario.active), ("status", scenario.active)]
    assert overlaps == [False], "until then the programs ran on the lost node alone"
    scenario.wait_for_event("FenceStarted", scenario.active)
    assert " s" in message
    assert stage.cluster.wait_running(GROUP) == scenario.standby


LEVELS_MANIFEST = """apiVersion: hasys/v1
kind: Fencing
metadata: {{name: {node}}}
spec:
  levels:
    - devices: [{{agent: /bin/false}}]
    - devices: [{{agent: {agent}, options: {{plug: a}}}}, {{agent: {agent}, options: {{plug: b}}}}]
  delay: 0s
  wait: 1h
"""


@pytest.mark.deep
@proves("K4")
def test_second_level_switches_off_both_power_supplies(scenario: Scenario, tmp_path: Path) -> None:
    stage, lost, outlets = scenario.env, scenario.env.machine(scenario.active), {"a": True, "b": True}
    other, overlaps = stage.machine(scenario.standby), []
    config = stage.cluster.folder / scenario.standby / "node.yaml"

    def set_power(plug: str, on: bool) -> None:
        outlets[plug] = on
        if not any(outlets.values()):
            overlaps.append(bool(other.processes(SERVER_PROCESS)))
            stage.lab.power_off(scenario.active)

    with PowerSwitch(tmp_path, set_power, outlets.__getitem__) as switch:
        stage.cluster.apply(LEVELS_MANIFEST.format(node=scenario.active, agent=switch.agent))
        try:
            report = stage.cluster.on_node(scenario.standby, "doctor", "--config", str(config)).stdout
            assert f"level 2, device 2 ({switch.agent}): the device responds" in " ".join(report.split())
            lost.freeze("guard")
            lost.drop()
            scenario.wait_for_event("NodeFenced", ": level 2 ", "level 1, device 1 (/bin/false)", timeout=40)
            until(lambda: other.processes(SERVER_PROCESS), 20, "the programs elsewhere")
        finally:
            stage.cluster.hasys("config", "delete", "fencing", scenario.active)
    assert (overlaps, outlets) == ([False], {"a": True, "b": True})
    scenario.wait_for_event("FenceStarted", "/bin/false, then ")
