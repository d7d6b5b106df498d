"""Test that a broken Active yields its groups without a leader (docs/development/architecture/pairs.md).

Every step of every history checks that one node at most serves a group. Under ``gateway`` it also checks the data.
"""

import pytest

from hasys.lease.gateway_rights import GatewayRights
from hasys.model.node_fault import NodeFault
from tests.proofs import proves
from tests.sim.grants.arbiter import ArbiterSimulation
from tests.sim.grants.gateway import GatewayComponents, GatewaySimulation
from tests.sim.grants.gateway_scenario import GatewayScenario
from tests.sim.grants.two_node_scenarios import ArbiterScenario
from tests.sim.grants.world import Violation
from tests.sim.grants.yields import Yielding
from tests.sim.seeds import seed_range

pytestmark = proves("S1a")


class GatewayHistory(Yielding, GatewaySimulation):
    pass


class ArbiterHistory(Yielding, ArbiterSimulation):
    pass


class GatewayPair(Yielding, GatewayScenario):
    pass


class ArbiterPair(Yielding, ArbiterScenario):
    pass


@pytest.fixture(params=[GatewayPair, ArbiterPair])
def pair(request):
    """A pair without a leader, in which n1 has served ``web`` for a while."""
    pair = request.param(0)
    assert pair.active_after(4.0) == "n1"
    pair.cut_link()
    pair.assert_stays_active("n1", 3.0)
    return pair


@pytest.mark.slow
@pytest.mark.parametrize("history", [GatewayHistory, ArbiterHistory])
def test_random_yields_leave_one_holder_and_every_write(history):
    yield_count = 0
    for seed in seed_range(8):
        simulation = history(seed)
        simulation.run()
        yield_count += simulation.yield_count
    assert yield_count


def test_peer_takes_the_group_and_keeps_it_when_the_node_is_repaired(pair):
    pair.record_seconds = {"n1": 1e6}  # The yield must need no disk.
    pair.broken = {"n1"}
    assert pair.active_after(4.0) == "n2"
    pair.broken = {"n2"}
    pair.assert_stays_active("n2", 3.0)
    pair.broken = set()
    pair.heal()
    pair.assert_stays_active("n2", 4.0)


def test_group_stays_if_the_peer_is_broken_too(pair):
    pair.broken = {"n1", "n2"}
    pair.assert_stays_active("n1", 4.0)


def test_group_stays_if_the_peer_is_off(pair):
    pair.set_power("n2", on=False)
    pair.broken = {"n1"}
    pair.assert_stays_active("n1", 7.0)


def test_group_stays_if_the_peer_lacks_writes(pair):
    if isinstance(pair, GatewayPair):
        pair.counters["web"].is_replicating = False
    else:
        pair.policy_of("n1").set_standalone("web", True)
    pair.assert_stays_active("n1", 1.0)
    pair.broken = {"n1"}
    pair.assert_stays_active("n1", 4.0)


def test_group_starts_again_after_its_yield_is_withdrawn(pair):
    pair.standby_groups, pair.withdrawal_probability = lambda node: {}, 0.3
    pair.assert_stays_active("n1", 0.1)
    guard = pair.machines["n1"].guard
    guard.execute(lambda: guard.apply_effects(pair.policy_of("n1").yields.begin("web", "broken")))
    assert pair.active_after(0.01) is None
    assert pair.active_after(5.0) == "n1"


def make_sole_owner(fault):
    pair = GatewayPair(0)
    pair.network.without_echoes.update(pair.nodes)
    pair.wait_until_sole_owner("n1")
    pair.separate_stores()
    pair.run_for(3.0)
    pair.broken, pair.fault = {"n1"}, fault
    return pair


@pytest.mark.parametrize(("fault", "active"), [(NodeFault.SERVICE, "n2"), (NodeFault.DISK, "n1")])
def test_sole_owner_yields_only_if_it_can_delete_its_record(fault, active):
    pair = make_sole_owner(fault)
    assert pair.active_after(4.0) == active
    pair.split_network()
    pair.power_cycle("n1")
    assert pair.active_after(6.0) == active


def test_sole_owner_writes_its_record_again_if_the_peer_fails_before_the_yield():
    pair = make_sole_owner(NodeFault.SERVICE)
    rights = pair.policy_of("n1")
    rights.can_yield = lambda group, now: False
    pair.wait_until(lambda: "web" not in rights.records.reported)
    pair.set_power("n2", on=False)
    pair.assert_stays_active("n1", 3.0)
    pair.assert_writes_are_acknowledged()


class ForgetsItsYield(GatewayRights):
    def _is_yield_open(self, group):
        return False


def lose_the_answer_to_a_yield(rights):
    pair = GatewayPair(0, GatewayComponents(gateway_rights=rights))
    pair.separate_stores()
    pair.run_for(3.0)
    pair.broken, pair.fault = {"n1"}, NodeFault.SERVICE
    pair.wait_until(lambda: pair.yield_count)
    pair.network.without_heartbeats.add("n2")
    pair.wait_until_active("n2")
    pair.split_network()
    pair.run_for(7.0)
    pair.power_cycle("n1")
    return pair.active_after(4.0)


def test_node_whose_yield_is_unanswered_does_not_become_the_sole_owner():
    assert lose_the_answer_to_a_yield(GatewayRights) == "n2"
    with pytest.raises(Violation, match="S1a"):
        lose_the_answer_to_a_yield(ForgetsItsYield)
