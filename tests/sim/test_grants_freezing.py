"""Test the freezing of groups whose right expires (docs/development/architecture/fencing.md).

Every step checks that one node at most serves a group, and every thaw that no other node has served it in between.
"""

from functools import partial
from itertools import permutations

import pytest

from hasys.lease.frozen_groups import FrozenGroup
from hasys.lease.holder import LeaseHolder
from tests.sim.grants.arbiter import AggressiveArbiterSimulation, ArbiterSimulation
from tests.sim.grants.gateway import GatewaySimulation
from tests.sim.grants.gateway_scenario import GatewayScenario
from tests.sim.grants.scripts import Script
from tests.sim.grants.simulation import LeaseSimulation
from tests.sim.grants.state import Assign
from tests.sim.grants.two_node_scenarios import ArbiterScenario, TwoNodeScenario
from tests.sim.grants.world import Violation
from tests.sim.seeds import seed_range


def run_for(simulation, seconds):
    simulation.world.run(simulation.world.now + seconds)


def outcome(simulation):
    """Return the node that serves, and the number of thaws."""
    return simulation.world.active_node("web"), simulation.world.thaw_count


def stun(simulation, node, seconds):
    simulation.stores[node].freeze(seconds)
    simulation.machines[node].guard.freeze(seconds)
    run_for(simulation, seconds)


@pytest.fixture
def witness():
    cluster = Script(0)
    cluster.world.freezes_groups = True
    run_for(cluster, 3.0)
    return cluster


@pytest.fixture
def gateway():
    pair = GatewayScenario()
    pair.world.freezes_groups = True
    return pair


@pytest.fixture
def arbiter():
    pair = ArbiterScenario(0)
    pair.world.freezes_groups = True
    pair.start()
    return pair


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "seeds"),
    [(LeaseSimulation, 28), (GatewaySimulation, 4), (ArbiterSimulation, 8), (AggressiveArbiterSimulation, 4)],
)
def test_random_faults_never_thaw_a_group_that_ran_elsewhere(kind, seeds):
    for seed in seed_range(seeds):
        simulation = kind(seed)
        simulation.world.freezes_groups = True
        simulation.world.stops_frozen_groups = 0.1 * (seed % 2)
        simulation.run()


# ---------------------------------------------------------------------- With a witness
def lose_majority(cluster):
    """Reboot the switch. The model's controller has no patience with a silent node, so it must not act."""
    cluster.next_command = lambda store, group: None
    cluster.world.cuts |= set(permutations(cluster.voters, 2))
    run_for(cluster, 4.0)
    assert outcome(cluster) == (None, 0)


@pytest.mark.parametrize("has_standby", [True, False])
def test_group_is_thawed_when_the_majority_returns(witness, has_standby):
    lose_majority(witness)
    witness.reconnect(*permutations(witness.voters if has_standby else ("n2", "w"), 2))
    run_for(witness, 1.5 if has_standby else 4.0)
    assert outcome(witness) == ("n2", 1)


def stop_that_outlasts_the_interruption(cluster):
    lose_majority(cluster)
    cluster.machines["n2"].guard.thaw_to_stop("web")
    cluster.reconnect(*permutations(cluster.voters, 2))
    run_for(cluster, 4.0)


def test_grant_neither_thaws_nor_kills_a_group_that_is_stopping(witness):
    stop_that_outlasts_the_interruption(witness)
    assert outcome(witness) == (None, 0)
    assert "web" in witness.machines["n2"].guard.holder.frozen


def test_holder_must_know_of_the_stop(witness, monkeypatch):
    monkeypatch.setattr(LeaseHolder, "begin_frozen_stop", lambda *_: None)
    with pytest.raises(Violation, match="its stop has begun"):
        stop_that_outlasts_the_interruption(witness)


def test_group_that_failed_over_is_fenced_when_its_node_returns(witness):
    witness.cut_off(("n2", "n1"), ("n2", "w"))
    run_for(witness, 1.6)
    assert outcome(witness) == ("n1", 0)
    witness.heal()
    run_for(witness, 1.0)
    assert witness.machines["n2"].run_dir.released_epochs == {"web": 1}


def override_that_ends_with_a_reboot(cluster):
    lose_majority(cluster)
    guard = cluster.machines["n1"].guard
    guard.execute(partial(guard.start_override, "web", 2))
    run_for(cluster, 2.0)
    assert outcome(cluster) == ("n1", 0)
    guard.stop()
    cluster.machines["n1"].kernel.power_off()
    cluster.heal()
    run_for(cluster, 1.5)
    cluster.start_guard("n1", wiped=True)
    run_for(cluster, 2.0)


def test_override_on_another_node_prevents_the_thaw(witness):
    override_that_ends_with_a_reboot(witness)
    assert witness.machines["n2"].run_dir.released_epochs == {"web": 1}


def test_reboot_of_the_standby_ends_the_freeze_with_an_orderly_stop(witness):
    lose_majority(witness)
    witness.machines["n1"].guard.stop()
    witness.start_guard("n1", wiped=True)
    witness.heal()
    run_for(witness, 4.0)
    assert (witness.world.stopped_in_order, witness.world.thaw_count) == (["n2"], 0)


def test_leader_must_wait_for_the_other_guards(witness, monkeypatch):
    monkeypatch.setattr("hasys.lease.possible_holders.OBJECTION_TTLS", 0)
    with pytest.raises(Violation, match="was thawed"):
        override_that_ends_with_a_reboot(witness)


# ---------------------------------------------------------------------- safe
@pytest.mark.parametrize(("seconds", "serving"), [(2.0, "n1"), (4.0, None)])
def test_lone_owner_listens_for_its_peer_only_after_a_long_stun(seconds, serving):
    pair = TwoNodeScenario(0)
    pair.start()
    pair.set_power("n2", on=False)
    run_for(pair, 3.0)
    stun(pair, "n1", seconds)
    assert pair.active_after(0.2) == serving


# ---------------------------------------------------------------------- gateway
def test_gateway_pair_continues_after_a_switch_reboot(gateway):
    for node in gateway.nodes:
        gateway.set_cable(node)
    run_for(gateway, 8.0)
    gateway.repair_everything()
    gateway.wait_until_armed()
    gateway.assert_writes_are_acknowledged()
    assert outcome(gateway) == ("n1", 1)


def test_stopping_group_delays_no_takeover_and_is_fenced_on_contact(gateway):
    gateway.set_cable("n1")
    run_for(gateway, 1.0)
    gateway.machines["n1"].guard.thaw_to_stop("web")
    assert gateway.wait_until_active("n2") < 4.5
    gateway.repair_everything()
    run_for(gateway, 4.0)
    assert outcome(gateway) == ("n2", 0)
    assert gateway.machines["n1"].run_dir.released_epochs["web"] >= 1


def test_gateway_pair_continues_after_a_stun(gateway):
    stun(gateway, "n1", 2.0)
    assert gateway.wait_until_active("n1") < 1.5
    gateway.wait_until_armed()
    assert outcome(gateway) == ("n1", 1)


def test_gateway_survivor_continues_after_a_stun(gateway):
    gateway.set_power("n1", on=False)
    gateway.wait_until_active("n2")
    stun(gateway, "n2", 2.0)
    run_for(gateway, 2.5)
    assert outcome(gateway) == ("n2", 1)


def test_frozen_survivor_is_stopped_in_order_when_its_peer_returns(gateway):
    gateway.set_power("n1", on=False)
    gateway.wait_until_active("n2")
    gateway.set_cable("n2")
    gateway.set_power("n1", on=True)
    stun(gateway, "n2", 2.0)
    gateway.repair_everything()
    gateway.wait_until_armed()
    gateway.assert_writes_are_acknowledged()
    assert (gateway.world.stopped_in_order, gateway.world.thaw_count) == (["n2"], 0)


@pytest.mark.parametrize("freezes", [True, False])
def test_gateway_pair_without_a_leader_restarts_the_group_after_a_switch_reboot(gateway, freezes):
    gateway.world.freezes_groups = freezes
    for node in gateway.nodes:
        gateway.set_cable(node)
    run_for(gateway, 3.0)
    for node in gateway.nodes:
        gateway.repair_cable(node)
    gateway.separate_stores()
    assert gateway.wait_until_active("n1") < 4.0
    gateway.assert_writes_are_acknowledged()
    assert gateway.world.stopped_in_order == ["n1"] * freezes
    gateway.repair_everything()
    gateway.wait_until_armed()
    assert outcome(gateway) == ("n1", 0)


@pytest.mark.parametrize(("is_forced", "peer_boots"), [(False, False), (False, True), (True, True)])
def test_group_that_the_peer_has_run_is_not_restarted_without_a_leader(gateway, is_forced, peer_boots):
    gateway.set_cable("n1")
    if is_forced:
        run_for(gateway, 2.5)
        gateway.force("n2")
    gateway.wait_until_active("n2")
    run_for(gateway, 1.0)
    gateway.set_power("n2", on=False)
    if peer_boots:
        gateway.set_power("n2", on=True)
    gateway.repair_cable("n1")
    gateway.separate_stores()
    run_for(gateway, 8.0)
    assert "web" in gateway.processes["n1"].holder.frozen


def takeover_that_ends_with_a_reboot(pair):
    """The leader never learns of the takeover, and grants n1 its old epoch again."""
    pair.counters.clear()
    pair.set_cable("n1")
    assert pair.wait_until_active("n2") < 5.5
    run_for(pair, 1.0)
    pair.power_cycle("n2")
    pair.repair_everything()
    run_for(pair, 4.0)


def test_forgotten_takeover_prevents_the_thaw(gateway):
    takeover_that_ends_with_a_reboot(gateway)
    assert gateway.machines["n1"].run_dir.released_epochs["web"] >= 1
    assert gateway.world.active_node("web")


def test_grant_of_the_same_epoch_is_no_proof(gateway, monkeypatch):
    monkeypatch.setattr(FrozenGroup, "is_covered_by", lambda *_: True)
    with pytest.raises(Violation, match="was thawed"):
        takeover_that_ends_with_a_reboot(gateway)


# ---------------------------------------------------------------------- arbiter
@pytest.mark.parametrize("has_link", [True, False])
def test_arbiter_pair_continues_after_a_switch_reboot(arbiter, has_link):
    arbiter.cut_link()
    arbiter.without_disk = {"n1", "n2"}
    assert arbiter.active_after(5.0) is None
    arbiter.without_disk.remove("n2")
    run_for(arbiter, 0.3)
    arbiter.without_disk.clear()
    if has_link:
        arbiter.heal()
    run_for(arbiter, 3.0)
    assert outcome(arbiter) == ("n1", 1)


@pytest.mark.parametrize("freezes", [True, False])
def test_target_of_a_switchover_starts_anew_if_the_source_dies_before_it_withdraws_its_claim(arbiter, freezes):
    arbiter.world.freezes_groups = freezes
    arbiter.without_disk = {"n1"}
    (leader,) = arbiter.leaders()
    leader.execute(partial(leader.propose, Assign("web", leader.state.groups["web"].epoch, "n2", False)))
    arbiter.standby_groups = lambda node: {}
    for _ in range(300):
        if arbiter.active_after(0.01) == "n2":
            break
    run_for(arbiter, 0.1)
    arbiter.set_power("n1", on=False)
    arbiter.machines["n2"].guard.holder.claim_table.lifetime = 5 * arbiter.ttl  # As in the product.
    assert arbiter.active_after(2.0) is None
    assert arbiter.active_after(8.0) == "n2"
    assert (arbiter.world.thaw_count, arbiter.world.stopped_in_order) == (0, ["n2"] * freezes)


def test_lock_does_not_thaw_a_group_that_is_stopping(arbiter):
    arbiter.cut_link()
    arbiter.without_disk = {"n1", "n2"}
    assert arbiter.active_after(5.0) is None
    arbiter.machines["n1"].guard.thaw_to_stop("web")
    arbiter.without_disk.clear()
    run_for(arbiter, 3.0)
    assert outcome(arbiter) == (None, 0)


def takeover_whose_claim_is_withdrawn(pair):
    pair.cut_link()
    pair.without_disk = {"n1"}
    assert pair.active_after(5.0) == "n2"
    pair.set_power("n2", on=False)
    run_for(pair, 0.1)
    pair.blocks["n2"].claims.clear()
    pair.without_disk.clear()
    run_for(pair, 4.0)


def test_ballot_of_the_peer_prevents_the_thaw(arbiter):
    takeover_whose_claim_is_withdrawn(arbiter)
    assert arbiter.machines["n1"].run_dir.released_epochs == {"web": 1}


def test_valid_lock_is_no_proof(arbiter, monkeypatch):
    monkeypatch.setattr(LeaseHolder, "_lock_mark", lambda *_: True)
    with pytest.raises(Violation, match="was thawed"):
        takeover_whose_claim_is_withdrawn(arbiter)
