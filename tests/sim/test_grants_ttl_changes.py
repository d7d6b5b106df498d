"""Test a change of the detection time on two nodes with an arbiter (docs/development/decisions/0100).

Unlike in the other simulations, locks have their real lifetime, because the change alters it.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.lease.holder import LeaseHolder
from hasys.lease.policy_change import PolicyRecord
from tests.proofs import proves
from tests.sim.grants.policy_change_data import PAIR
from tests.sim.grants.policy_changes import DISK_A, ChangeComponents
from tests.sim.grants.simulation import TIMINGS
from tests.sim.grants.state import SetTiming
from tests.sim.test_grants_policy_changes import FAULTS, Scenario

pytestmark = proves("S1a", "D2", "A17")

STEPS = 4
SHORT, LONG = 1.0, 6.0
"""Two TTLs. A lease of the long one outlasts a lock of the short one."""
DIRECTIONS = pytest.mark.parametrize(("old", "new"), [(SHORT, LONG), (LONG, SHORT)], ids=["longer", "shorter"])


def set_lease_ttl(scenario: Scenario, ttl: float) -> None:
    timing = replace(TIMINGS["default"], ttl=ttl)
    scenario.repeat(lambda: scenario.leaders()[-1].propose(SetTiming(timing)), lambda: scenario.final.timing == timing)


def begin_change(old: float, new: float, seed: int = 0) -> Scenario:
    scenario = Scenario(replace(DISK_A, ttl=old), seed, ChangeComponents(holder=LeaseHolder))
    set_lease_ttl(scenario, old)
    assert scenario.wait(lambda: scenario.guard_of("n1").holder.claim_table.is_lock_held("web"), 8 * old)
    set_lease_ttl(scenario, new)
    scenario.change_to(replace(DISK_A, ttl=new))
    return scenario


@pytest.mark.slow
@DIRECTIONS
def test_group_keeps_running_and_the_next_takeover_has_the_new_time(old: float, new: float) -> None:
    scenario = begin_change(old, new)
    scenario.wait(lambda: scenario.record.target is None or scenario.world.active_node("web") != "n1", 15 * LONG)
    assert scenario.record == PolicyRecord(replace(DISK_A, ttl=new), STEPS)
    assert (scenario.world.active_node("web"), scenario.final.groups["web"].epoch) == ("n1", 1)
    scenario.set_power("n1", on=False)
    lost_at = scenario.world.now
    assert scenario.wait(lambda: scenario.world.active_node("web") == "n2", 13 * new)
    assert scenario.world.now - lost_at > 9 * new


@pytest.mark.slow
@pytest.mark.deep
@DIRECTIONS
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("step", range(1, STEPS + 1))
def test_fault_at_every_step_is_safe_and_the_change_resumes(old: float, new: float, fault: str, step: int) -> None:
    """The fault strikes when only one node has entered the step, and lasts long enough for a takeover."""
    for seed, ahead in enumerate(PAIR):
        scenario = begin_change(old, new, seed)
        assert scenario.wait(lambda s=scenario: s.record.step == step, 15 * LONG)  # type: ignore[misc]
        scenario.delayed_agents |= set(PAIR) - {ahead}
        scenario.pass_time(0.1)
        FAULTS[fault](scenario, PAIR[(seed + step) % 2])
        scenario.pass_time(13 * LONG)
        scenario.heal()
        scenario.wait(lambda s=scenario: s.record.target is None, 20 * LONG)  # type: ignore[misc]
        scenario.finish()
        assert {scenario.guard_of(node).holder.claim_table.lifetime for node in PAIR} == {5 * new}
