"""Test changes of the two-node policy and of the third voter: random histories, a fault at every step, and mutations.

The rule numbers are those of "Changing the policy" in docs/development/architecture/pairs.md.
"""

from collections.abc import Callable, Collection, Mapping, Sequence, Set
from dataclasses import replace
from functools import partial
from typing import Any, cast

import pytest

from hasys.config.policy_mode import Mode
from hasys.lease.grantor import Grantor
from hasys.lease.group_hold_rules import ReassignmentCondition
from hasys.lease.holder import LeaseHolder
from hasys.lease.policy_change import (
    LEASES_MODE,
    MAJORITY_MODE,
    SAFE_MODE,
    TOKENS_MODE,
    PolicyRecord,
    ThirdMember,
    Wait,
    advance,
)
from hasys.lease.wire import Grant
from tests.proofs import proves
from tests.sim.grants.consensus import Store
from tests.sim.grants.policy_change_data import PAIR, ReplicaRules
from tests.sim.grants.policy_changes import (
    CHANGE_PROFILES,
    DISK_A,
    DISK_B,
    WITNESS,
    ChangeComponents,
    FastChangingHolder,
    PolicyChangeSimulation,
    ReconfigurableStore,
)
from tests.sim.grants.simulation import TIMINGS
from tests.sim.grants.state import Assign, Command, SetTiming
from tests.sim.grants.world import Violation
from tests.sim.seeds import SEED_MULTIPLIER, assert_caught, seed_range


@proves("S1a", "D2")
@pytest.mark.slow
@pytest.mark.parametrize("profile", CHANGE_PROFILES)
def test_random_changes_and_faults_give_one_holder_lose_no_write_and_complete(profile: str) -> None:
    for seed in seed_range(2):
        PolicyChangeSimulation(seed, focus=profile).run()


class ScriptedStore(ReconfigurableStore):
    """A store that a script can cut off from the other stores, while guards and agents still reach it."""

    def send(self, target: str, message: Callable[[Store], None]) -> None:
        if cast(Scenario, self.setup).deposed not in (self.name, target):
            super().send(target, message)


class Scenario(PolicyChangeSimulation):
    """A cluster in a given mode, in which n1 serves ``web`` once the constructor returns."""

    agent_interval = 0.04
    deposed = ""
    """The store that exchanges no messages with the other stores."""

    def __init__(self, mode: Mode, seed: int = 0, components: ChangeComponents | None = None) -> None:
        self.start_mode = mode
        self.muted_leaders: set[tuple[str, str]] = set()
        """The pairs of a leader and a guard between which grants are lost."""
        super().__init__(seed, replace(components or ChangeComponents(), store=ScriptedStore))
        self.web = self.data["web"]
        self.wait(lambda: self.web.acknowledged > 50)

    def configure(self) -> None:
        super().configure()
        self.groups, self.lag_probability, self.freeze_probability, self.slow_disks = ("web",), 0.0, 0.0, False

    def choose_initial_mode(self) -> Mode:
        return self.start_mode

    def next_command(self, store: Store, group: str) -> Command | None:
        return Assign(group, 0, "n1", True) if group not in store.state.groups else super().next_command(store, group)

    def deliver(self, leader: str, grant: Grant) -> None:
        if (leader, grant.node) not in self.muted_leaders:
            super().deliver(leader, grant)

    def wait(self, condition: Callable[[], object], ttls: float = 10.0) -> bool:
        """Run until the condition holds, and return False if it does not within the time."""
        deadline = self.world.now + ttls * self.ttl
        while not condition() and self.world.now < deadline:
            self.world.run(self.world.now + 0.002)
        return bool(condition())

    def pass_time(self, ttls: float) -> None:
        self.world.run(self.world.now + ttls * self.ttl)

    def repeat(self, request: Callable[[], None], until: Callable[[], bool]) -> None:
        """Repeat a request, which a leader ignores while another write is in flight."""
        for _ in range(100):
            request()
            if self.wait(until, 0.01):
                return
        raise AssertionError("the request was never committed")

    def change_to(self, target: Mode) -> None:
        self.repeat(lambda: self.aim_at(target), until=lambda: self.record.target == target)

    def lead(self, name: str) -> None:
        self.stores[name].campaign()
        assert self.wait(self.stores[name].leadership_proof)

    def assign(self, node: str, *, revoke: bool) -> None:
        command = Assign("web", self.final.groups["web"].epoch, node, revoke)
        self.repeat(lambda: self.leaders()[-1].propose(command), until=lambda: self.final.groups["web"].node == node)

    def cut_off(self, name: str) -> None:
        self.world.cuts |= {pair for other in self.voters if other != name for pair in ((name, other), (other, name))}

    def leave_unreported_drop(self) -> None:
        """Make n1 acknowledge writes that n2 lacks, and keep the store from learning of that."""
        self.web.is_replicating, self.web.slow_reporters = False, {"n1"}
        self.cut_link()
        assert self.wait(lambda: self.web.unreported)
        self.world.cuts.clear()
        assert self.wait(lambda: self.leader_for("n1"))


# ---------------------------------------------------------------------- Without faults, and a fault at every step

CHANGES = {
    "add-witness": (DISK_A, MAJORITY_MODE, 5),
    "remove-witness": (MAJORITY_MODE, DISK_A, 5),
    "replace-arbiter": (DISK_A, DISK_B, 4),
}
"""The first mode, the last mode and the number of steps of changes that together use every edge in both directions."""


@pytest.mark.parametrize("change", CHANGES)
def test_change_never_interrupts_the_group_and_the_new_policy_fails_over(change: str) -> None:
    start, target, steps = CHANGES[change]
    scenario = Scenario(start)
    scenario.change_to(target)
    scenario.wait(lambda: scenario.record.target is None or scenario.world.active_node("web") != "n1", 20)
    assert (scenario.record, scenario.world.active_node("web")) == (PolicyRecord(target, steps), "n1")
    assert scenario.final.groups["web"].epoch == 1
    scenario.set_power("n1", on=False)
    before = scenario.web.acknowledged
    assert scenario.wait(lambda: scenario.world.active_node("web") == "n2" and scenario.web.acknowledged > before)


def _lose_power(scenario: Scenario, names: Sequence[str]) -> None:
    """Power the machines off. They boot without a network."""
    for name in names:
        scenario.set_power(name, on=False)
        scenario.cut_off(name)
        scenario.later(scenario.ttl, partial(scenario.set_power, name, on=True))


FAULTS: Mapping[str, Callable[[Scenario, str], None]] = {
    "partition": Scenario.cut_off,
    "power": lambda scenario, node: _lose_power(scenario, [node]),
    "blackout": lambda scenario, node: _lose_power(scenario, PAIR),
    "guard": Scenario.restart_guard,
}


@proves("S1a", "D2")
@pytest.mark.slow
@pytest.mark.deep
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("fault", FAULTS)
def test_fault_at_every_step_is_safe_and_the_change_resumes(change: str, fault: str) -> None:
    """The fault strikes either node when only one of them has entered the step."""
    start, target, steps = CHANGES[change]
    for step in range(1, steps + 1):
        for seed in range(step, step + min(4, 2 * SEED_MULTIPLIER)):
            victim, ahead = PAIR[seed % 2], PAIR[seed // 2 % 2]
            scenario = Scenario(start, seed)
            scenario.change_to(target)
            assert scenario.wait(lambda s=scenario, n=step: s.record.step == n)  # type: ignore[misc]
            scenario.delayed_agents |= set(PAIR) - {ahead}
            scenario.pass_time(0.1)
            FAULTS[fault](scenario, victim)
            scenario.pass_time(4)
            scenario.heal()
            scenario.finish()
            assert scenario.record.mode == target


def test_two_nodes_keep_their_policy_until_the_witness_has_caught_up() -> None:
    scenario = Scenario(DISK_A)
    scenario.stores[WITNESS].stop()
    scenario.change_to(MAJORITY_MODE)
    scenario.pass_time(3)
    assert scenario.record.mode == DISK_A
    scenario.set_power("n1", on=False)
    assert scenario.wait(lambda: scenario.world.active_node("web") == "n2")


def test_undo_needs_no_confirmation_of_a_step_that_cannot_complete() -> None:
    scenario = Scenario(SAFE_MODE)
    scenario.without_disk |= set(PAIR)
    scenario.change_to(DISK_A)
    assert not scenario.wait(lambda: scenario.record.mode == DISK_A, 4)
    scenario.change_to(SAFE_MODE)
    scenario.finish()


# ---------------------------------------------------------------------- Mutations and the histories that expose them


def active_lags_behind_and_is_cut_off(scenario: Scenario) -> None:
    """n1 never learns of the step in which it must give up its token."""
    scenario.change_to(MAJORITY_MODE)
    scenario.wait(lambda: scenario.record.mode == LEASES_MODE)
    scenario.delayed_agents.add("n1")
    scenario.lead("n2")
    scenario.wait(lambda: scenario.record.mode == MAJORITY_MODE, 2)
    scenario.cut_off("n1")
    scenario.pass_time(1)
    if scenario.final.groups["web"].node == "n1":
        scenario.assign("n2", revoke=True)
    scenario.pass_time(3)


def active_confirms_with_an_old_lease(scenario: Scenario) -> None:
    """n1 has renewed its own right long after its last grant when it gives up its token."""
    scenario.change_to(MAJORITY_MODE)
    scenario.wait(lambda: scenario.record.mode == LEASES_MODE)
    scenario.delayed_agents.add("n1")
    scenario.lead("n2")
    scenario.pass_time(2)
    scenario.unheard_guards.add("n1")
    scenario.deaf_guards.add("n1")
    scenario.pass_time(0.6)
    scenario.delayed_agents.clear()
    scenario.pass_time(3)


def standby_lags_behind_and_the_link_fails(scenario: Scenario) -> None:
    """n1 follows ``safe`` and no longer writes to the arbiter, while n2 still uses the arbiter."""
    scenario.change_to(SAFE_MODE)
    scenario.wait(lambda: scenario.record.mode == SAFE_MODE)
    scenario.delayed_agents.add("n2")
    scenario.pass_time(0.3)
    scenario.cut_link()
    scenario.pass_time(6)


def deposed_leader_gives_a_restarted_guard_a_token(scenario: Scenario) -> None:
    """n1's guard reports to the new leader that it has nothing, then restarts and accepts the old leader's grant."""
    scenario.assign("n2", revoke=True)
    scenario.change_to(MAJORITY_MODE)
    scenario.wait(lambda: scenario.record.mode == TOKENS_MODE)
    scenario.delayed_agents |= set(PAIR)
    scenario.pass_time(1)
    scenario.lead("n1")
    scenario.pass_time(1.5)
    scenario.guard_of("n1").setup.read_state = lambda: None  # Its agent sends no plan before the restart.
    scenario.muted_leaders.add(("n1", "n1"))
    scenario.assign("n1", revoke=True)
    scenario.pass_time(1.5)
    scenario.deposed = "n1"
    scenario.lead("n2")
    scenario.pass_time(0.2)
    scenario.cut_off("n1")
    scenario.guard_of("n1").stop()
    scenario.muted_leaders.clear()
    scenario.start_guard("n1", wiped=False)
    command = Assign("web", scenario.final.groups["web"].epoch, "n2", True)
    scenario.stores["n2"].propose(command)
    scenario.pass_time(3)


def deposed_leader_still_frees_groups_on_expiry(scenario: Scenario) -> None:
    """n1 takes a token for a lease that the witness, as a deposed leader, is about to count as expired."""
    scenario.guard_of("n1").setup.stop_seconds = lambda: 9.0
    scenario.lead(WITNESS)
    scenario.pass_time(2)
    scenario.deaf_guards.add("n1")
    scenario.assign("n2", revoke=True)
    scenario.pass_time(0.62)
    scenario.stores[WITNESS].timing = replace(scenario.timing, leader_fallback=0.9)
    scenario.deposed = WITNESS
    scenario.muted_leaders.add(("n1", "n2"))
    scenario.lead("n1")
    scenario.change_to(SAFE_MODE)
    scenario.pass_time(2)


def node_reboots_after_confirming(scenario: Scenario) -> None:
    scenario.change_to(MAJORITY_MODE)
    scenario.wait(lambda: scenario.record.target is None)
    scenario.reboot("n1")
    scenario.pass_time(8)
    scenario.finish()


def witness_never_joins_and_the_standby_fails(scenario: Scenario) -> None:
    scenario.stores[WITNESS].stop()
    scenario.change_to(MAJORITY_MODE)
    scenario.pass_time(4)
    scenario.set_power("n2", on=False)
    if scenario.wait(lambda: scenario.world.active_node("web") != "n1", 3):
        raise Violation("L1: the loss of the Standby stopped the group")


def witness_joins_before_a_drop_is_reported(scenario: Scenario) -> None:
    scenario.leave_unreported_drop()
    scenario.change_to(MAJORITY_MODE)
    scenario.pass_time(5)
    scenario.assign("n2", revoke=True)
    scenario.pass_time(3)


def arbiter_is_armed_before_a_drop_is_reported(scenario: Scenario) -> None:
    scenario.leave_unreported_drop()
    scenario.change_to(DISK_A)
    scenario.pass_time(5)
    scenario.set_power("n1", on=False)
    scenario.pass_time(6)


def primary_is_cut_off_after_its_last_confirmation(scenario: Scenario) -> None:
    scenario.change_to(MAJORITY_MODE)
    scenario.wait(lambda: scenario.record.mode == LEASES_MODE)
    scenario.lead("n2")
    scenario.wait(lambda: "n1" in scenario.record.confirmed)
    scenario.cut_off("n1")
    scenario.pass_time(5)


def stopping_primary_gets_a_policy_but_not_the_record(scenario: Scenario) -> None:
    scenario.guard_of("n1").setup.stop_seconds = lambda: 4.0
    scenario.next_command = lambda store, group: None  # type: ignore[method-assign]
    scenario.assign("n2", revoke=False)
    scenario.change_to(SAFE_MODE)
    scenario.wait(lambda: scenario.record.target is None)
    scenario.web.is_replicating, scenario.web.slow_reporters = False, {"n1"}
    scenario.cut_link()
    scenario.pass_time(0.5)
    scenario.world.cuts.clear()
    scenario.pass_time(6)


def _advance_unconfirmed(record: PolicyRecord, pair: Collection[str], *args: Any, **kwargs: Any) -> PolicyRecord | Wait:
    return advance(record, set(), *args, **kwargs)


def _advance_with_two_voters(
    record: PolicyRecord, pair: Set[str], third: ThirdMember, **kwargs: Any
) -> PolicyRecord | Wait:
    return advance(record, pair, ThirdMember.VOTING, **kwargs)


def _advance_at_once(*args: Any, earlier_grants_expired: bool) -> PolicyRecord | Wait:
    return advance(*args, earlier_grants_expired=True)


class FreesOnExpiryTooEarly(Grantor):
    """Follows the rules of a majority as soon as the nodes are told to."""

    def follow(self, record: PolicyRecord, pair: Collection[str]) -> None:
        super().follow(record, pair)
        if not record.mode.policy:
            self.rules = replace(self.rules, freed_by=ReassignmentCondition.EXPIRY)


class TrustsEarlyReports(Grantor):
    """Accepts a report that was sent while a deposed leader could still grant, as with two voters."""

    def _is_group_absent_on(self, node: str, group: str) -> bool:
        rules, self.rules = self.rules, replace(self.rules, has_third_voter=False)
        try:
            return super()._is_group_absent_on(node, group)
        finally:
            self.rules = rules


class ConfirmsWithEarlierRights(FastChangingHolder):
    """Confirms a step while a right that it renewed by itself is still valid."""

    def _last_right_end(self) -> float:
        return float("-inf")


class NeverDisarms(FastChangingHolder):
    """Takes groups over in the stage ``disarmed``."""

    is_disarmed = False


def _without(rule: str) -> ChangeComponents:
    return ChangeComponents(replica_rules=ReplicaRules(**{rule: False}))


MUTATIONS: Mapping[str, tuple[ChangeComponents, Mode, Callable[[Scenario], None], str]] = {
    "1-advances-unconfirmed": (
        ChangeComponents(advance=_advance_unconfirmed), SAFE_MODE, active_lags_behind_and_is_cut_off, "S1a",
    ),
    "2-mode-not-saved": (ChangeComponents(saves_mode=False), SAFE_MODE, node_reboots_after_confirming, "follows|L1"),
    "3-confirms-with-earlier-rights": (
        ChangeComponents(holder=ConfirmsWithEarlierRights), SAFE_MODE, active_confirms_with_an_old_lease, "S1a",
    ),
    "4-majority-before-report": (
        _without("confirms_after_report"), SAFE_MODE, witness_joins_before_a_drop_is_reported, "lost write",
    ),
    "4-armed-before-report": (
        _without("confirms_after_report"), SAFE_MODE, arbiter_is_armed_before_a_drop_is_reported, "lost write",
    ),
    "5-never-disarms": (ChangeComponents(holder=NeverDisarms), DISK_A, standby_lags_behind_and_the_link_fails, "S1a"),
    "6-frees-on-expiry": (
        ChangeComponents(grantor=FreesOnExpiryTooEarly), SAFE_MODE, active_lags_behind_and_is_cut_off, "S1a",
    ),
    "7-trusts-early-reports": (
        ChangeComponents(grantor=TrustsEarlyReports), SAFE_MODE, deposed_leader_gives_a_restarted_guard_a_token, "S1a",
    ),
    "8-ignores-earlier-leaders": (
        ChangeComponents(advance=_advance_at_once), MAJORITY_MODE, deposed_leader_still_frees_groups_on_expiry, "S1a",
    ),
    "9-leases-with-two-voters": (
        ChangeComponents(advance=_advance_with_two_voters), SAFE_MODE, witness_never_joins_and_the_standby_fails, "L1",
    ),
    "10-acts-alone-without-policy": (
        _without("needs_policy_to_act_alone"), SAFE_MODE, primary_is_cut_off_after_its_last_confirmation, "lost write",
    ),
    "10-acts-alone-without-ownership": (
        _without("needs_ownership_to_act_alone"), MAJORITY_MODE, stopping_primary_gets_a_policy_but_not_the_record,
        "lost write",
    ),
    "11-takes-record-early": (
        _without("transfers_late"), SAFE_MODE, witness_joins_before_a_drop_is_reported, "lost write",
    ),
}  # fmt: skip


@proves("S1a", "D2")
@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_removal_of_a_rule_is_detected(mutation: str) -> None:
    mutated, mode, history, violation = MUTATIONS[mutation]
    assert_caught(
        lambda seed, components: history(Scenario(mode, seed, components)),
        mutated,
        ChangeComponents(),
        range(20),
        violation,
        Violation,
    )


# ---------------------------------------------------------------------- Changes of the TTL

TTL_STEPS = 4
SHORT, LONG = 1.0, 6.0
"""Two TTLs. A lease of the long one outlasts a lock of the short one."""
DIRECTIONS = pytest.mark.parametrize(("old", "new"), [(SHORT, LONG), (LONG, SHORT)], ids=["longer", "shorter"])


def set_lease_ttl(scenario: Scenario, ttl: float) -> None:
    timing = replace(TIMINGS["default"], ttl=ttl)
    scenario.repeat(lambda: scenario.leaders()[-1].propose(SetTiming(timing)), lambda: scenario.final.timing == timing)


def begin_change(old: float, new: float, seed: int = 0) -> Scenario:
    """Unlike in the other scenarios, locks have their real lifetime, because the change alters it."""
    scenario = Scenario(replace(DISK_A, ttl=old), seed, ChangeComponents(holder=LeaseHolder))
    set_lease_ttl(scenario, old)
    assert scenario.wait(lambda: scenario.guard_of("n1").holder.claim_table.is_lock_held("web"), 8 * old)
    set_lease_ttl(scenario, new)
    scenario.change_to(replace(DISK_A, ttl=new))
    return scenario


@proves("S1a", "D2", "A17")
@pytest.mark.slow
@DIRECTIONS
def test_group_keeps_running_and_the_next_takeover_has_the_new_time(old: float, new: float) -> None:
    scenario = begin_change(old, new)
    scenario.wait(lambda: scenario.record.target is None or scenario.world.active_node("web") != "n1", 15 * LONG)
    assert scenario.record == PolicyRecord(replace(DISK_A, ttl=new), TTL_STEPS)
    assert (scenario.world.active_node("web"), scenario.final.groups["web"].epoch) == ("n1", 1)
    scenario.set_power("n1", on=False)
    lost_at = scenario.world.now
    assert scenario.wait(lambda: scenario.world.active_node("web") == "n2", 13 * new)
    assert scenario.world.now - lost_at > 9 * new


@proves("S1a", "D2", "A17")
@pytest.mark.slow
@pytest.mark.deep
@DIRECTIONS
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("step", range(1, TTL_STEPS + 1))
def test_fault_at_every_step_of_a_ttl_change_is_safe(old: float, new: float, fault: str, step: int) -> None:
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
