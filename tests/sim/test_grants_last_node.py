"""Test the last-node mode in the simulation of the lease protocol (docs/development/architecture/pairs.md)."""

from collections.abc import Collection, Set
from dataclasses import replace

import pytest

from hasys.lease import last_node
from hasys.lease.grantor import Grantor
from hasys.lease.group_hold_rules import ReassignmentCondition
from hasys.lease.policy_change import PolicyRecord
from tests.sim.grants.last_node import GROUP, LastNodeSimulation, ScriptedFailures
from tests.sim.grants.world import Violation
from tests.sim.seeds import seed_range

UNSEEN_HOLDER = "-w |n1 +w >n2"
REBOOT_WITHOUT_STANDBY = "-w -n2 +w -n1 +n1"


@pytest.mark.parametrize(
    ("script", "node"),
    [
        ("-w -n2", "n1"),
        ("-n2 -w", "n1"),
        ("-n1 -w", "n2"),
        ("-w -n2 -n1 +n1", "n1"),
        ("-w +w -n1", "n2"),
        (REBOOT_WITHOUT_STANDBY, "n1"),
        (UNSEEN_HOLDER, "n1"),
    ],
)
def test_last_node_acknowledges_writes(script: str, node: str) -> None:
    history = ScriptedFailures(1)
    assert history.play(script) == node
    before = history.data[GROUP].acknowledged
    history.wait(1)
    assert history.data[GROUP].acknowledged > before


@pytest.mark.parametrize("script", ["-w -n1 +w", "-n2 -n1 +n2", "-w |n1 +w -n1"])
def test_group_of_lost_token_holder_moves_only_after_confirmation(script: str) -> None:
    history = ScriptedFailures(1)
    history.data.clear()
    assert history.play(f"{script} >n2") == ""
    assert history.play("!n1") == "n2"


class IgnoresOutdatedGuards(Grantor):
    def follow(self, record: PolicyRecord, pair: Collection[str]) -> None:
        super().follow(record, pair)
        self.rules = replace(self.rules, has_earlier_steps=False)


@pytest.mark.parametrize(("grantor", "keeps_token"), [(Grantor, False), (IgnoresOutdatedGuards, True)])
def test_guard_that_returns_in_outdated_mode_drops_its_token(grantor: type[Grantor], keeps_token: bool) -> None:
    history = ScriptedFailures(1, grantor)
    history.data.clear()
    history.play("-w -n1 +w !n1 >n2 ~n1")
    history.absent.clear()
    history.wait(6)
    history.set_power("n1", on=True)
    history.guard_of("n1").holder.isolation_timeout = 10 * history.ttl
    history.wait(3)
    assert bool(history.guard_of("n1").holder.tokens()) == keeps_token


def test_random_histories_have_one_holder_and_lose_nothing() -> None:
    histories = [LastNodeSimulation(seed) for seed in seed_range(6)]
    for history in histories:
        history.run()
    assert any(history.has_used_tokens for history in histories)


class FreesOnExpiry(Grantor):
    def follow(self, record: PolicyRecord, pair: Collection[str]) -> None:
        super().follow(record, pair)
        self.rules = replace(self.rules, freed_by=ReassignmentCondition.EXPIRY)


class ForgetsFormerHolders(Grantor):
    def _is_cleared_by_log(self, node: str, group: str) -> bool:
        return group in self._assignments.groups and self._assignments.groups[group].node != node


class AwaitsEveryNode(Grantor):
    def _is_cleared_by_log(self, node: str, group: str) -> bool:
        return False


@pytest.mark.parametrize("grantor", [FreesOnExpiry, ForgetsFormerHolders])
def test_broken_grant_rule_gives_two_holders(grantor: type[Grantor]) -> None:
    with pytest.raises(Violation, match="S1a"):
        ScriptedFailures(1, grantor).play(UNSEEN_HOLDER)


def test_leaving_without_the_lost_node_gives_two_holders() -> None:
    def next_record(record: PolicyRecord, lost: Set[str], *, is_wanted: bool) -> PolicyRecord:
        return last_node.next_record(replace(record, pair=record.pair - lost), lost, is_wanted=is_wanted)

    with pytest.raises(Violation, match="S1a"):
        ScriptedFailures(1, next_record=next_record).play(UNSEEN_HOLDER)


def test_awaiting_the_lost_standby_keeps_a_rebooted_active_down() -> None:
    assert ScriptedFailures(1, AwaitsEveryNode).play(REBOOT_WITHOUT_STANDBY) == ""
