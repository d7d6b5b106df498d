"""Scripted histories in which the Active of a pair is paused past a takeover, and resumes with the clock it had."""

from dataclasses import replace
from functools import partial

from hasys.config import ARBITER
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from tests.sim.grants.consensus import Store
from tests.sim.grants.gateway import GatewayComponents
from tests.sim.grants.gateway_scenario import GatewayScenario
from tests.sim.grants.simulation import TIMINGS, Components
from tests.sim.grants.two_node_scenarios import ArbiterScenario
from tests.sim.grants.world import Violation

PAUSE_SECONDS = 30.0
Pair = ArbiterScenario | GatewayScenario


def start_pair(policy: str, seed: int, leader: str = "n1") -> Pair:
    """Return a pair whose Active is n1. Its locks have their real lifetime, on which the outcome depends."""
    grantor = partial(Grantor, seed_ttl=TIMINGS["default"].ttl)
    if policy == ARBITER:
        scenario = ArbiterScenario(seed, Components(grantor=grantor, holder=LeaseHolder))
    else:
        scenario = GatewayScenario(seed, GatewayComponents(grantor=grantor, holder=LeaseHolder))
        scenario.counters.clear()
    scenario.active_after(8.0)
    scenario.stores[leader].campaign()
    assert scenario.active_after(scenario.world.rng.uniform(3.0, 4.0)) == "n1"
    assert [store.name for store in scenario.leaders()] == [leader]
    wait_for_both_guards(scenario)
    return scenario


def allow_two_holders(scenario: Pair) -> None:
    world = scenario.world
    world.activate = lambda group, node, until, epoch: world.active[group].update({node: (until, epoch)})


def wait_for_both_guards(scenario: Pair) -> None:
    """Let a new leader assign nothing until it has answered a report of each guard, as real placement waits."""
    next_command = scenario.next_command

    def is_informed(store: Store) -> bool:
        return all(facts.lease_valid for facts in store.grantor.facts(store.time()).values())

    scenario.next_command = lambda store, group: next_command(store, group) if is_informed(store) else None


def pause_past_takeover(scenario: Pair, *, has_tiebreaker: bool, store_delay: float = 0.0) -> None:
    """Stop the clock, the timers and the network of n1 until n2 has taken over.

    Without ``has_tiebreaker``, n1 resumes without its arbiter, or without the heartbeats of n2. The stores reconnect
    ``store_delay`` seconds after the pause.
    """
    world, machine = scenario.world, scenario.machines["n1"]
    guard, store, kernel = machine.guard, machine.store, machine.kernel
    clock = replace(machine.clock, offset=machine.clock.offset - PAUSE_SECONDS * machine.clock.rate)
    machine.clock = guard.clock = store.clock = kernel.clock = clock
    execute = guard.execute
    guard.execute = lambda work: world.at(world.now + PAUSE_SECONDS, partial(execute, work))
    store.freeze(PAUSE_SECONDS + world.rng.uniform(0.0, scenario.timing.heartbeat))
    kernel.elements["web"].expires += PAUSE_SECONDS
    world.deactivate("web", "n1")
    scenario.cut_link()
    unreachable = scenario.without_disk if scenario.policy == ARBITER else scenario.network.without_heartbeats
    unreachable.add("n1" if scenario.policy == ARBITER else "n2")
    assert scenario.active_after(PAUSE_SECONDS) == "n2"

    guard.execute = execute
    scenario.later(store_delay, world.cuts.clear)
    if has_tiebreaker:
        unreachable.clear()
    allow_two_holders(scenario)


def find_serving_nodes(scenario: Pair) -> list[str]:
    return [name for name, machine in scenario.machines.items() if machine.kernel.is_active("web")]


def assert_keeps_the_group(scenario: Pair, node: str, other_stops_within: float) -> None:
    """Check that the node never stops, that it is soon alone, and that it has a grant in the end."""
    started_at = scenario.world.now
    for _ in range(500):
        scenario.active_after(0.02)
        serving = find_serving_nodes(scenario)
        if node not in serving or (len(serving) > 1 and scenario.world.now > started_at + other_stops_within):
            raise Violation(f"L3: {node} should keep the group, but it is served by {serving}")
    assert scenario.final.groups["web"].node == node
    assert "web" in scenario.machines[node].guard.holder.granted_groups


def resume_before_the_takeover_is_reported(policy: str, seed: int) -> None:
    """Let the tiebreaker stop n1 while the last report of n2 that the leader has is from before the pause."""
    scenario = start_pair(policy, seed)
    pause_past_takeover(scenario, has_tiebreaker=True)
    scenario.unheard_guards.add("n2")
    scenario.later(0.7, scenario.unheard_guards.clear)
    assert_keeps_the_group(scenario, "n2", 1.0)
