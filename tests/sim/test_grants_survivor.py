"""Simulate a pair whose survivor becomes the only voter, with the real grantor, holder, locks and gateway rights.

The peer's store stays off, so the survivor votes alone for the whole history. That prolongs the seconds between the
return of the peer's guard and the promotion of its store, in which the rules of
docs/development/architecture/recovery.md matter.
"""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.config.policy_mode import DISARMED, Mode
from hasys.lease.grantor import Grantor
from hasys.lease.leader_view_of_guards import LeadershipProof
from hasys.lease.policy_change import TOKENS_MODE, PolicyRecord
from hasys.lease.wire import Grant, KeepAlive
from hasys.store.log.membership import Membership
from hasys.store.raft.competing_survivors import CompetingSurvivors, first_term_after
from tests.sim.grants.consensus import Store
from tests.sim.grants.gateway_scenario import GatewayScenario
from tests.sim.grants.state import Assign, ConfirmFenced, WithdrawConfirmation
from tests.sim.grants.two_node_scenarios import ArbiterScenario, TwoNodeScenario
from tests.sim.grants.world import Violation


class OnlyVoter(Store):
    """A store that elects itself, commits alone, and withdraws the confirmation as placement does."""

    others: Any = ()
    majority: Any = 1

    def start_pre_vote(self) -> None:
        self.campaign()
        self.on_vote(self.name, self.disk.term, self.time_since_leader())

    def send_round(self) -> None:
        super().send_round()
        assert self.leading is not None
        self.on_ack(self.name, self.disk.term, self.leading.next_round - 1)

    def leadership_proof(self) -> LeadershipProof | None:
        proof = super().leadership_proof()
        return proof and replace(proof, is_only_voter=True)

    def on_keepalive(self, message: KeepAlive) -> None:
        super().on_keepalive(message)
        if message.node in self.state.fenced and self.grantor.facts(self.time())[message.node].last_seen_boot:
            self.propose(WithdrawConfirmation(message.node))


class OnlyVoterWithHungDisk(OnlyVoter):
    def propose(self, command: Any) -> None:
        """Commit nothing."""


class GrantorThatAnswersAtOnce(Grantor):
    def on_keepalive(self, keepalive: KeepAlive, now: float, proof: Any, assignments: Any) -> Grant | None:
        if keepalive.node in assignments.fenced and proof is not None:
            proof = replace(proof, is_only_voter=False)
        return super().on_keepalive(keepalive, now, proof, assignments)


def start(policy: str, seed: int = 0) -> Any:
    if policy == "gateway":
        gateway = GatewayScenario(seed)
        gateway.counters.clear()  # The confirmation gives up what the peer wrote alone.
        return gateway
    pair = ArbiterScenario(seed) if policy == "arbiter" else TwoNodeScenario(seed)
    pair.check_disks = lambda: None  # type: ignore[method-assign]  # The lost node keeps its token.
    pair.start()
    return pair


def continue_on_n2(pair: Any, store: type[Store] = OnlyVoter) -> None:
    """Let n1 serve alone for a while and then fail, while n2 is off. Then boot n2, and confirm that n1 is off."""
    pair.set_power("n2", on=False)
    pair.machines["n1"].guard.holder.claim_table.set_standalone("web", True)
    pair.assert_stays_active("n1", 7.0)
    pair.set_power("n1", on=False)
    pair.components.store, disk = store, pair.machines["n2"].disk
    disk.term += 1000
    commands = ConfirmFenced("n1", ""), Assign("web", 1, "n2", True, above=1000)
    disk.log = (*disk.log, *((disk.term, command) for command in commands))
    pair.set_power("n2", on=True)
    assert pair.active_after(3.0) == "n2"


POLICIES = pytest.mark.parametrize("policy", ["safe", "arbiter", "gateway"])


@POLICIES
def test_survivor_serves_after_a_reboot_and_without_its_store(policy: str) -> None:
    pair = start(policy)
    continue_on_n2(pair)
    pair.assert_stays_active("n2", 3.0)
    pair.set_power("n2", on=False)
    pair.set_power("n2", on=True)
    assert pair.active_after(3.0) == "n2"
    pair.stores["n2"].stop()
    pair.assert_stays_active("n2", 7.0)


@POLICIES
def test_former_active_gives_up_its_token_without_interrupting_the_survivor(policy: str) -> None:
    pair = start(policy)
    continue_on_n2(pair)
    pair.start_guard("n1", wiped=True)
    pair.assert_stays_active("n2", 12.0)
    assert not pair.disks["n1"]
    assert not pair.final.fenced


@POLICIES
@pytest.mark.parametrize("seed", range(4))
def test_one_holder_in_random_faults_after_the_return(policy: str, seed: int) -> None:
    pair = start(policy, seed)
    continue_on_n2(pair)
    pair.start_guard("n1", wiped=True)
    assert pair.active_after(1.0) == "n2"
    rng, cut = pair.world.rng, pair.pull_cable if policy == "gateway" else pair.link
    for _ in range(6):
        rng.choice((cut, pair.restart_store, pair.restart_guard, pair.freeze, pair.move))(rng.choice(pair.nodes))
        pair.active_after(rng.uniform(0.0, 3.0))
    pair.heal()
    assert pair.active_after(12.0)


def isolate_survivor_before_the_withdrawal(grantor: type[Grantor]) -> None:
    pair = start("gateway")
    pair.components.grantor = grantor
    continue_on_n2(pair, OnlyVoterWithHungDisk)
    pair.start_guard("n1", wiped=True)
    pair.run_for(4.0)
    pair.set_cable("n2")
    pair.assert_stays_active("n2", 8.0)


def test_returning_node_is_not_armed_while_the_confirmation_stands() -> None:
    isolate_survivor_before_the_withdrawal(Grantor)
    with pytest.raises(Violation, match="S1a"):
        isolate_survivor_before_the_withdrawal(GrantorThatAnswersAtOnce)


@POLICIES
def test_peer_that_fails_again_before_its_store_votes_needs_no_second_confirmation(policy: str) -> None:
    pair = start(policy)
    continue_on_n2(pair)
    pair.stores["n2"].grantor.is_store_ready = lambda node: False
    for is_boot in (True, False):
        pair.start_guard("n1", wiped=is_boot)
        pair.assert_stays_active("n2", 4.0)
        pair.machines["n1"].guard.stop()
    assert not pair.disks["n1"]
    pair.set_power("n2", on=False)
    pair.set_power("n2", on=True)
    assert pair.active_after(3.0) == "n2"


def test_dismissed_node_takes_nothing_over() -> None:
    pair = start("gateway")
    continue_on_n2(pair)
    pair.stores["n2"].grantor.is_store_ready = lambda node: False
    pair.start_guard("n1", wiped=True)
    pair.run_for(4.0)
    pair.set_cable("n2")
    pair.assert_stays_active("n2", 8.0)


def test_node_that_has_missed_a_policy_change_gives_up_its_token() -> None:
    pair, mode = start("safe"), Mode("alone-allowed", DISARMED)
    continue_on_n2(pair)
    guard = pair.machines["n2"].guard
    guard.holder.set_mode(mode, guard.time())
    pair.stores["n2"].grantor.follow(PolicyRecord(mode), pair.nodes)
    pair.start_guard("n1", wiped=True)
    pair.assert_stays_active("n2", 12.0)
    assert not pair.disks["n1"]


def test_node_that_has_missed_a_new_witness_is_not_armed() -> None:
    pair = start("arbiter")
    continue_on_n2(pair)
    guard = pair.machines["n2"].guard
    guard.holder.set_mode(TOKENS_MODE, guard.time())
    pair.stores["n2"].grantor.follow(PolicyRecord(TOKENS_MODE, 3), pair.nodes)
    pair.start_guard("n1", wiped=True)
    pair.assert_stays_active("n2", 4.0)
    assert pair.machines["n1"].guard.holder.is_disarmed
    pair.cut_link()
    pair.assert_stays_active("n2", 12.0)


class CarefulOnlyVoter(OnlyVoter):
    """An only voter that asks the real rules whether to answer a guard, and whether to grant a group."""

    survivors: CompetingSurvivors | None = None

    def on_keepalive(self, message: KeepAlive) -> None:
        if self.survivors is None:
            membership = Membership((), survivor_term=first_term_after(0, 1), left_behind=frozenset({"n1"}))
            state: Any = SimpleNamespace(name="n2", now=0.0, membership=membership)
            self.survivors = CompetingSurvivors(state, state, 15.0)
        if self.survivors.admit_guard(message, has_joined=message.node == "n2"):
            super().on_keepalive(message)
        elif not self.survivors.wait.groups:
            self.state = replace(self.state, groups={})


def boot_abandoned_survivor(policy: str, store: type[Store]) -> None:
    """Let n1 serve alone, and boot n2, whose log says that n1 is off."""
    pair = start(policy)
    pair.set_power("n2", on=False)
    pair.machines["n1"].guard.holder.claim_table.set_standalone("web", True)
    pair.assert_stays_active("n1", 7.0)
    pair.components.store, disk = store, pair.machines["n2"].disk
    disk.term += 1000
    commands = ConfirmFenced("n1", ""), Assign("web", 1, "n2", True, above=1000)
    disk.log = (*disk.log, *((disk.term, command) for command in commands))
    pair.stores["n1"].stop()
    pair.set_power("n2", on=True)
    pair.assert_stays_active("n1", 12.0)


@POLICIES
def test_survivor_that_boots_beside_a_serving_node_leaves_it_alone(policy: str) -> None:
    boot_abandoned_survivor(policy, CarefulOnlyVoter)
    with pytest.raises((Violation, AssertionError)):
        boot_abandoned_survivor(policy, OnlyVoter)


@POLICIES
def test_withheld_start_is_only_postponed(policy: str) -> None:
    pair = start(policy)
    holder = pair.machines["n2"].guard.holder
    holder.is_start_withheld = lambda group: True
    pair.move("n2")
    assert pair.active_after(6.0) is None
    holder.is_start_withheld = lambda group: False
    assert pair.active_after(3.0) == "n2"
    holder.is_start_withheld = lambda group: True
    pair.assert_stays_active("n2", 3.0)


def stop_on_n1_without_a_leader(policy: str, seed: int = 0) -> Any:
    pair = start(policy, seed)
    if policy == "gateway":
        pair.set_power("n2", on=False)
        pair.wait_until_sole_owner("n1")
        pair.split_network()
        pair.set_power("n2", on=True)
    pair.cut_link()
    pair.assert_stays_active("n1", 3.0)
    pair.machines["n1"].guard.holder.stopped = {"web"}
    return pair


def force_onto_n2(pair: Any) -> None:
    activate = pair.world.activate  # n1 keeps its right, but nothing runs there.
    pair.world.activate = lambda group, node, *lease: node == "n1" or activate(group, node, *lease)
    assert pair.active_after(6.0) is None
    guard = pair.machines["n2"].guard
    guard.execute(partial(guard.start_override, "web", pair.final.groups["web"].epoch + 1))
    assert pair.active_after(3.0) == "n2"


@POLICIES
@pytest.mark.parametrize("seed", range(3))
def test_override_prevails_over_a_group_that_was_stopped_without_a_leader(policy: str, seed: int) -> None:
    pair = stop_on_n1_without_a_leader(policy, seed)
    force_onto_n2(pair)
    pair.heal()
    pair.assert_stays_active("n2", 6.0)
    (leader,) = pair.leaders()
    facts = leader.grantor.facts(leader.time())["n2"]
    assert "web" in {*facts.held, *facts.adopted_overrides}


@POLICIES
def test_stopped_group_is_granted_again_if_nobody_has_forced_it(policy: str) -> None:
    pair = stop_on_n1_without_a_leader(policy)
    pair.heal()
    pair.assert_stays_active("n1", 6.0)
    (leader,) = pair.leaders()
    assert "web" in leader.grantor.facts(leader.time())["n1"].held


@POLICIES
@pytest.mark.parametrize("seed", range(3))
def test_one_holder_if_the_forced_node_reboots_before_the_link_returns(policy: str, seed: int) -> None:
    pair = stop_on_n1_without_a_leader(policy, seed)
    activate = pair.world.activate
    force_onto_n2(pair)
    pair.set_power("n2", on=False)
    pair.set_power("n2", on=True)
    resumed = "n2" if policy == "gateway" else None  # Only a sole-owner record outlasts the reboot.
    assert pair.active_after(6.0) == resumed
    pair.heal()
    assert pair.active_after(6.0) == resumed
    pair.world.activate, pair.machines["n1"].guard.holder.stopped = activate, ()  # 'hasys start'
    assert pair.active_after(3.0) == (resumed or "n1")
    pair.cut_link()
    pair.assert_stays_active(resumed or "n1", 6.0)
