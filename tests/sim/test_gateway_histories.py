"""Test the ``gateway`` policy in random and in scripted histories.

Every step of every history checks that one node at most serves a group and that no acknowledged write is lost.
"""

import pytest

from hasys.lease.sole_owner_records import RecordFile
from tests.proofs import proves
from tests.sim.grants.gateway import GATEWAY_PROFILES, GatewaySimulation
from tests.sim.grants.gateway_network import peer_of
from tests.sim.grants.gateway_scenario import GatewayScenario
from tests.sim.seeds import seed_range

pytestmark = proves("S1a", "J8", "gateway-10")

SEEDS_PER_PROFILE = 6
"""``make histories`` runs thirty times as many."""


@pytest.fixture
def pair():
    return GatewayScenario()


def assert_recovers(pair):
    pair.repair_everything()
    pair.run_for(3.0)
    pair.wait_until_armed()
    pair.assert_writes_are_acknowledged()
    assert not pair.split_brains


@pytest.mark.slow
@pytest.mark.parametrize("profile", GATEWAY_PROFILES)
def test_random_faults_leave_one_holder_and_every_write(profile):
    for seed in seed_range(SEEDS_PER_PROFILE):
        simulation = GatewaySimulation(seed, focus=profile)
        simulation.run()
        assert all(counter.acknowledged for counter in simulation.counters.values())


# ---------------------------------------------------------------------- History 1: power loss
@pytest.mark.parametrize("fencing_wait", [0.0, 3.0])
def test_standby_takes_over_after_five_ttls_and_the_fencing_wait(pair, fencing_wait):
    pair.fencing_wait = fencing_wait
    pair.set_power("n1", on=False)
    assert 4.8 <= pair.wait_until_active("n2") - fencing_wait <= 5.4
    pair.assert_writes_are_acknowledged()
    assert_recovers(pair)
    assert pair.world.active_node("web") == "n2"


def test_active_writes_alone_five_ttls_after_the_standby_fails(pair):
    pair.set_power("n2", on=False)
    acknowledged = pair.counters["web"].acknowledged
    pair.assert_stays_active("n1", 4.8)
    assert pair.counters["web"].acknowledged == acknowledged
    assert pair.wait_until_sole_owner("n1") < 0.5
    pair.assert_writes_are_acknowledged()


@proves("gateway-2")
def test_sole_owner_needs_no_router_and_boots_alone(pair):
    pair.set_power("n2", on=False)
    pair.wait_until_sole_owner("n1")
    pair.network.is_router_up = False
    pair.assert_stays_active("n1", 4.0)
    pair.power_cycle("n1")
    pair.wait_until_active("n1")
    pair.assert_writes_are_acknowledged()


def test_sole_owner_resumes_after_a_stall(pair):
    pair.set_power("n2", on=False)
    pair.wait_until_sole_owner("n1")
    pair.processes["n1"].guard.freeze(3.0)
    pair.wait_until_active(None)
    pair.wait_until_active("n1")


@proves("gateway-7")
def test_armed_active_does_not_boot_alone(pair):
    pair.set_power("n2", on=False)
    pair.power_cycle("n1")
    pair.assert_stays_active(None, 12.0)
    assert_recovers(pair)


# ---------------------------------------------------------------------- Histories 2 to 5: cables
@pytest.mark.parametrize("period", [0.3, 0.9, 2.0, 6.0])
@pytest.mark.parametrize("first", ["n1", "n2"])
def test_echoes_that_alternate_between_the_nodes_give_one_holder(pair, first, period):
    node = first
    for _ in range(round(12 / period)):
        pair.set_cable(node)
        pair.repair_cable(peer_of(node))
        pair.run_for(period)
        node = peer_of(node)
    assert_recovers(pair)


@pytest.mark.parametrize("loss", [0.1, 0.5, 0.7, 0.9])
@pytest.mark.parametrize("direction", ["send_loss", "receive_loss"])
@pytest.mark.parametrize("node", ["n1", "n2"])
def test_sustained_loss_gives_one_holder(pair, node, direction, loss):
    pair.set_cable(node, **{"send_loss": 0.0, "receive_loss": 0.0, direction: loss})
    pair.run_for(12.0)
    assert_recovers(pair)


@pytest.mark.parametrize("working", ["send_loss", "receive_loss"])
@proves("gateway-3")
def test_active_that_only_sends_or_only_receives_is_taken_over(pair, working):
    pair.set_cable("n1", **{working: 0.0})
    assert pair.wait_until_active("n2") < 7.0
    assert_recovers(pair)


def test_former_active_waits_when_its_echoes_return_after_the_new_owner_died(pair):
    pair.set_cable("n1")
    pair.wait_until_active("n2")
    pair.assert_writes_are_acknowledged()
    pair.set_power("n2", on=False)
    pair.repair_cable("n1")
    pair.assert_stays_active(None, 8.0)
    pair.power_cycle("n1")
    pair.assert_stays_active(None, 8.0)
    assert_recovers(pair)


# ---------------------------------------------------------------------- Histories 6 and 7: router and switch
@proves("gateway-5")
def test_router_reboot_moves_nothing(pair):
    pair.network.is_router_up = False
    pair.assert_stays_active("n1", 8.0)
    pair.network.is_router_up = True
    pair.assert_stays_active("n1", 2.0)
    assert pair.processes["n2"].rights.armed_groups() == ["web"]


def test_active_continues_when_the_standby_dies_during_a_router_reboot(pair):
    pair.network.is_router_up = False
    assert pair.wait_until_sole_owner("n1") < 1.5
    pair.set_power("n2", on=False)
    pair.assert_stays_active("n1", 8.0)
    pair.assert_writes_are_acknowledged()


@proves("gateway-6")
def test_service_returns_after_the_only_switch_reboots(pair):
    for node in pair.nodes:
        pair.set_cable(node)
    pair.wait_until_active(None)
    pair.assert_stays_active(None, 8.0)
    assert_recovers(pair)


# ---------------------------------------------------------------------- History 8: a guard without its store
@proves("gateway-8")
def test_guard_restart_does_not_interrupt_the_active(pair):
    for node in pair.nodes:
        pair.kill_guard(node)
        pair.assert_stays_active("n1", 0.3)
        pair.start_guard(node, wiped=False)
        pair.assert_stays_active("n1", 2.0)
    assert pair.processes["n2"].rights.armed_groups() == ["web"]


def test_active_continues_without_the_standbys_guard(pair):
    pair.kill_guard("n2")
    pair.assert_stays_active("n1", 8.0)


def test_standby_waits_for_a_dead_guard_whose_store_answers(pair):
    pair.kill_guard("n1")
    pair.wait_until_active(None)
    pair.assert_stays_active(None, 8.0)
    pair.start_guard("n1", wiped=False)
    assert_recovers(pair)


# ---------------------------------------------------------------------- Histories 9 and 10: stale replicas
def test_stale_standby_does_not_take_over(pair):
    pair.counters["web"].is_replicating = False
    assert pair.wait_until_sole_owner("n1") < 0.5
    pair.assert_writes_are_acknowledged()
    pair.set_power("n1", on=False)
    pair.assert_stays_active(None, 12.0)
    assert_recovers(pair)


@pytest.mark.parametrize(("stale", "survivor_runs"), [("web", {"db"}), ("db", {"web", "db"})])
def test_active_active_pair_takes_over_only_the_group_that_is_in_sync(stale, survivor_runs):
    pair = GatewayScenario(groups=2)
    pair.counters[stale].is_replicating = False
    pair.run_for(1.0)
    pair.set_power("n1", on=False)
    pair.run_for(8.0)
    assert {group for group in pair.groups if pair.world.active_node(group)} == survivor_runs
    assert_recovers(pair)


# ---------------------------------------------------------------------- History 11: power loss at each step
def begin_claim(pair):
    pair.set_cable("n1")
    pair.wait_until(lambda: "web" in pair.processes["n2"].rights.records.desired)


def begin_disarming(pair):
    pair.counters["web"].is_replicating = False
    pair.wait_until(lambda: not pair.processes["n1"].rights.offered_groups)


def begin_arming(pair):
    begin_disarming(pair)
    pair.run_for(1.5)
    pair.counters["web"].is_replicating = True
    pair.wait_until(lambda: "web" not in pair.processes["n1"].rights.records.desired)


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("begin", [begin_claim, begin_disarming, begin_arming])
def test_power_loss_at_each_step_gives_one_holder(begin, node):
    """Heartbeats and writes take 0.2 s each, so the delays fall before, within and after every step."""
    for delay in (0.0, 0.15, 0.25, 0.45, 0.6, 0.8):
        pair = GatewayScenario()
        pair.record_seconds = dict.fromkeys(pair.nodes, 0.2)
        pair.network.heartbeat_delays = dict.fromkeys(pair.nodes, 0.2)
        begin(pair)
        pair.run_for(delay)
        pair.set_cable(node)
        pair.power_cycle(node)
        pair.run_for(7.0)
        assert_recovers(pair)


# ---------------------------------------------------------------------- History 12: the assumption is violated
def split_stack(pair):
    pair.split_network()
    pair.wait_until(lambda: len(pair.active_nodes()) == 2)
    return "n2"


def stopped_clock(pair):
    """Pause n1 and its clock for longer than a takeover takes. Its lease is then still valid."""
    guard = pair.processes["n1"].guard
    paused_at, expiry = guard.time(), guard.kernel.remaining()["web"]
    guard.freeze(7.0)
    pair.stores["n1"].freeze(8.0)
    pair.run_for(6.999)
    assert pair.active_nodes() == {"n2"}
    object.__setattr__(guard.clock, "offset", guard.clock.offset - (guard.time() - paused_at))
    guard.kernel.put("web", guard.kernel.elements["web"].epoch, expiry - paused_at)
    return "n1"


def restored_snapshot(pair):
    """Boot n1, after a takeover, from a disk image in which it is the sole owner."""
    pair.set_cable("n1")
    pair.wait_until_active("n2")
    pair.record_files["n1"] = RecordFile({"web": False})
    pair.power_cycle("n1")
    pair.wait_until(lambda: len(pair.active_nodes()) == 2)
    return "n2"


@pytest.mark.parametrize("violate", [split_stack, stopped_clock, restored_snapshot])
def test_violation_is_reported_and_ends_with_one_holder(pair, violate):
    pair.allow_two_holders()
    loser = violate(pair)
    pair.network.repair()
    pair.separate_stores()
    pair.run_for(0.9)
    assert pair.active_nodes() == {peer_of(loser)}
    assert {event.loser for event in pair.split_brains} == {loser}
    pair.repair_everything()
    pair.run_for(3.0)
    pair.wait_until_armed()
    assert pair.active_nodes() == {peer_of(loser)}


# ---------------------------------------------------------------------- History 13: filters
@pytest.mark.parametrize("filtered", [{"n1"}, {"n2"}, {"n1", "n2"}])
@pytest.mark.parametrize(("failed", "expected"), [("n1", None), ("n2", "n1")])
@proves("gateway-9")
def test_pair_without_echoes_behaves_as_under_safe(pair, filtered, failed, expected):
    pair.network.without_echoes |= filtered
    pair.wait_until_sole_owner("n1")
    pair.set_power(failed, on=False)
    pair.assert_stays_active(expected, 8.0)


# ---------------------------------------------------------------------- Operator actions
def test_switchover_arms_the_former_active(pair):
    pair.move("n1")
    pair.wait_until_active("n2")
    pair.wait_until_armed()
    pair.set_power("n2", on=False)
    pair.wait_until_active("n1")
    assert not pair.split_brains


def test_forced_group_stays_when_the_former_sole_owner_returns(pair):
    pair.network.is_router_up = False
    pair.wait_until_sole_owner("n1")
    pair.set_power("n1", on=False)
    pair.run_for(2.5)
    pair.force("n2")
    pair.wait_until_active("n2")
    pair.assert_writes_are_acknowledged()
    pair.separate_stores()
    pair.set_power("n1", on=True)
    pair.assert_stays_active("n2", 4.0)
    assert pair.record_files["n1"].records == {}
    assert_recovers(pair)


def test_new_active_continues_after_a_fence_confirmation(pair):
    """The last heartbeat of the fenced node still shows the group, and its guard returns with an old record."""
    pair.network.is_router_up = False
    pair.wait_until_sole_owner("n1")
    pair.run_for(0.5)
    pair.kill_guard("n1")
    pair.run_for(2.0)
    pair.confirm_fenced("n1")
    pair.wait_until_active("n2")
    pair.run_for(1.5)
    pair.stores["n1"].stop()
    pair.assert_stays_active("n2", 4.0)
    pair.set_power("n1", on=True)
    pair.assert_stays_active("n2", 4.0)
    assert not pair.split_brains


def test_delayed_heartbeat_after_a_switchover_is_no_split_brain(pair):
    pair.network.heartbeat_delays["n1"] = 0.6
    pair.run_for(1.0)
    pair.move("n1")
    pair.wait_until_active("n2")
    pair.assert_stays_active("n2", 3.0)
    assert not pair.split_brains


def test_leader_that_answers_briefly_cancels_a_pending_takeover(pair):
    """The leader may have renewed the former Active's node lease, from which that node counts its emergency reset."""
    pair.fencing_wait = 6.0
    pair.set_power("n1", on=False)
    pair.wait_until_sole_owner("n2")
    pair.run_for(3.0)
    pair.start_store("n1")
    answered_at = pair.processes["n2"].holder.answered_at
    pair.wait_until(lambda: pair.processes["n2"].holder.answered_at > answered_at)
    pair.stores["n1"].stop()
    pair.assert_stays_active(None, pair.fencing_wait + 3.0)
    assert_recovers(pair)


# ---------------------------------------------------------------------- A router that loses some echoes
@pytest.mark.parametrize("period", [3, 20, 39])
def test_active_with_lossy_echoes_disarms_and_outlives_its_standby(pair, period):
    for node in pair.nodes:
        pair.pass_some_echoes(node, passing=period - 1, of=period)
    pair.wait_until(lambda: pair.processes["n1"].rights.is_sole_owner("web"), 21.0)
    pair.set_power("n2", on=False)
    pair.assert_writes_are_acknowledged()


def test_pair_arms_again_when_the_loss_of_echoes_ends(pair):
    send_echo = pair.network.send_echo
    for node in pair.nodes:
        pair.pass_some_echoes(node, passing=19, of=20)
    pair.wait_until_sole_owner("n1")
    pair.network.send_echo = send_echo
    pair.wait_until_armed()
    pair.run_for(5.0)
    assert pair.processes["n2"].rights.ready_groups(pair.processes["n2"].guard.time()) == ["web"]


@pytest.mark.parametrize(
    ("nodes", "period", "unreplicated", "ready"),
    [("n1 n2", 50, "", ["web"]), ("n1", 9, "", ["web"]), ("n2", 9, "", []), ("n1 n2", 9, "web", [])],
)
def test_other_loss_of_echoes_leaves_the_pair_armed(pair, nodes, period, unreplicated, ready):
    pair.processes["n1"].rights.unreplicated = {unreplicated}
    for node in nodes.split():
        pair.pass_some_echoes(node, passing=period - 1, of=period)
    pair.run_for(4.0 + period / 2)
    standby = pair.processes["n2"]
    assert (standby.rights.armed_groups(), standby.rights.ready_groups(standby.guard.time())) == (["web"], ready)


@pytest.mark.parametrize("period", [6, 20])
def test_active_that_alone_loses_echoes_outlives_its_standby(pair, period):
    pair.pass_some_echoes("n1", passing=period - 1, of=period)
    pair.set_power("n2", on=False)
    assert 14 * pair.ttl < pair.wait_until(lambda: pair.processes["n1"].rights.is_sole_owner("web"), 17 * pair.ttl)
    pair.assert_writes_are_acknowledged()


def test_incomplete_echoes_never_allow_a_takeover(pair):
    pair.pass_some_echoes("n2", passing=19, of=20)
    pair.set_power("n1", on=False)
    pair.run_for(20 * pair.ttl)
    assert not pair.processes["n2"].rights.records.desired


def test_operator_unblocks_an_active_that_loses_too_many_echoes(pair):
    active = pair.processes["n1"]
    assert not active.rights.awaits_exclusion("web", active.guard.time())
    pair.pass_some_echoes("n1", passing=2, of=3)
    pair.set_power("n2", on=False)
    pair.run_for(20 * pair.ttl)
    assert active.rights.awaits_exclusion("web", active.guard.time())
    active.rights.confirm_peer_off("web")
    pair.assert_writes_are_acknowledged()
