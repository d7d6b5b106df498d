"""Test the scenarios of docs/guides/two-servers.md that end alike under the ``safe`` and ``arbiter`` policies."""

import pytest

from tests.sim.grants.state import Assign
from tests.sim.grants.two_node_scenarios import ArbiterScenario, TwoNodeScenario


@pytest.fixture(params=[TwoNodeScenario, ArbiterScenario], ids=["safe", "arbiter"])
def scenario_class(request: pytest.FixtureRequest) -> type[TwoNodeScenario]:
    selected: type[TwoNodeScenario] = request.param
    return selected


@pytest.fixture(params=range(5))
def scenario(scenario_class: type[TwoNodeScenario], request: pytest.FixtureRequest) -> TwoNodeScenario:
    created = scenario_class(request.param)
    created.start()
    return created


def test_standby_failure_moves_nothing(scenario: TwoNodeScenario) -> None:
    scenario.set_power("n2", on=False)
    scenario.assert_stays_active("n1", 20.0)
    scenario.set_power("n2", on=True)
    scenario.assert_stays_active("n1", 5.0)


def test_only_last_active_starts_alone_after_cold_start(scenario: TwoNodeScenario) -> None:
    for node in scenario.nodes:
        scenario.set_power(node, on=False)
    scenario.world.run(scenario.world.now + 1.0)
    scenario.set_power("n2", on=True)
    scenario.assert_stays_active(None, 20.0)
    scenario.set_power("n2", on=False)
    scenario.set_power("n1", on=True)
    assert scenario.active_after(5.0) == "n1"
    scenario.set_power("n2", on=True)
    scenario.assert_stays_active("n1", 5.0)


def test_last_active_serves_when_both_nodes_boot(scenario: TwoNodeScenario) -> None:
    for node in scenario.nodes:
        scenario.set_power(node, on=False)
    scenario.world.run(scenario.world.now + 1.0)
    for node in scenario.nodes:
        scenario.set_power(node, on=True)
    assert scenario.active_after(3.0) == "n1"


def test_switchover_transfers_right_to_serve_without_quorum(scenario: TwoNodeScenario) -> None:
    leader = scenario.leaders()[0]
    leader.propose(Assign("web", leader.state.groups["web"].epoch, "n2", False))
    assert scenario.active_after(3.0) == "n2"
    scenario.cut_link()
    scenario.assert_stays_active("n2", 5.0)
