"""Test that every condition of a grant is needed: some history passes with it, and fails without it."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import permutations

import pytest

from hasys.config import GATEWAY
from hasys.lease.grant_conditions import CONDITIONS
from hasys.lease.grantor import Grantor
from hasys.lease.policy_change import MAJORITY_MODE, SAFE_MODE, TOKENS_MODE
from tests import ROOT
from tests.proofs import proves
from tests.sim.grants.arbiter import aggressive_components
from tests.sim.grants.last_node import GROUP, ScriptedFailures
from tests.sim.grants.overrides import OverrideSimulation
from tests.sim.grants.paused import resume_before_the_takeover_is_reported
from tests.sim.grants.policy_changes import WITNESS, PolicyChangeSimulation
from tests.sim.grants.scripts import START_TIME, DeposedDuringSwitchover, Script
from tests.sim.grants.shared_disks import SharedDiskSimulation
from tests.sim.grants.simulation import LeaseSimulation
from tests.sim.grants.state import Assign, ConfirmFenced, RevokePrevious
from tests.sim.grants.tokens import TwoNodeSimulation
from tests.sim.grants.two_node_scenarios import AggressiveScenario
from tests.sim.grants.world import Violation


def seeds(kind, numbers):
    def run():
        for seed in numbers:
            kind(seed).run()

    return run


def run_for(cluster, seconds):
    cluster.world.run(cluster.world.now + seconds)


def start_script():
    cluster = Script(0)
    run_for(cluster, START_TIME)
    return cluster


def begin_hung_stop():
    """Return a cluster whose group is being switched over to n1, while its stop on n2 never ends."""
    cluster = start_script()
    cluster.machines["n2"].guard.setup.stop_seconds = lambda: 60.0
    cluster.next_command = lambda store, group: None
    cluster.store("n1").propose(Assign("web", 1, "n1", False))
    run_for(cluster, 0.2)
    return cluster


def hung_stop_is_revoked():
    cluster = begin_hung_stop()
    cluster.store("n1").propose(RevokePrevious("web", 2))
    run_for(cluster, 2.0)
    cluster.check_settled()


def wrong_confirmation_during_a_stop():
    """An operator confirms that n2 is off while it is stopping. Both nodes then serve, but only for one TTL."""
    cluster = begin_hung_stop()
    activate = cluster.world.activate

    def activate_anyway(group, node, until, epoch):
        with suppress(Violation):
            activate(group, node, until, epoch)
        cluster.world.active[group][node] = until, epoch

    cluster.world.activate = activate_anyway
    cluster.store("n1").propose(ConfirmFenced("n2", cluster.machines["n2"].guard.holder.boot))
    run_for(cluster, 1.5)
    serving = [node for node, (until, _) in cluster.world.active["web"].items() if until > cluster.world.now]
    if serving != ["n1"]:
        raise Violation(f"S1a: {serving} keep serving")


def serve_by_override(node):
    """Return a cluster without a majority, in which the node has forced the group. No leader will assign it anew."""
    cluster = start_script()
    cluster.world.freezes_groups = True
    cluster.next_command = lambda store, group: None
    cluster.cut_off(*permutations(cluster.voters, 2))
    run_for(cluster, 2.0)
    guard = cluster.machines[node].guard
    guard.execute(partial(guard.start_override, "web", 2))
    run_for(cluster, 2.0)
    return cluster


def check_override_continues(cluster, node):
    cluster.heal()
    run_for(cluster, 2.0)
    if cluster.world.active_node("web") != node:
        raise Violation(f"L3: the group that {node} served under its override has stopped")


def assigned_node_has_an_override():
    """A grant of the epoch that n2 has left would end its override."""
    check_override_continues(serve_by_override("n2"), "n2")


def override_is_reported_after_the_election():
    """n1 serves while n2 is frozen. n2 and the witness meet again a moment before n1 joins them."""
    cluster = serve_by_override("n1")
    cluster.reconnect(("n2", "w"))
    run_for(cluster, 1.2)
    check_override_continues(cluster, "n1")


def claim_that_the_active_cannot_see():
    """n1 serves on grants alone, because it has lost the arbiter, and n2 claims its group there."""
    for seed in range(4):
        cluster = AggressiveScenario(seed, aggressive_components())
        cluster.start()
        cluster.without_disk.add("n1")
        cluster.claims_enabled = True
        cluster.active_after(8.0)


def node_returns_before_it_leaves_the_pair():
    """n2 was confirmed to be off, and boots while the step that excludes it is still on its way."""
    history = ScriptedFailures(1)
    history.data.clear()
    history.play("-w -n2 +w")
    history.next_step = lambda store, record: None
    history.play("!n2 +n2 >n2 |n2")
    del history.next_step
    history.play(">n1")


class LeavingServer(PolicyChangeSimulation):
    """Three servers, of which the third leaves. It is assigned the group just before its removal."""

    def configure(self):
        super().configure()
        self.nodes, self.groups, self.disks[WITNESS] = self.voters, (GROUP,), {}
        self.mode_files[WITNESS] = 0, MAJORITY_MODE
        self.lag_probability, self.freeze_probability, self.slow_disks = 0.0, 0.0, False

    def choose_initial_mode(self):
        return MAJORITY_MODE

    def next_command(self, store, group):
        return None

    def assign(self, node):
        epoch = self.final.groups[GROUP].epoch if self.final.groups else 0
        self.leaders()[-1].propose(Assign(GROUP, epoch, node, True))

    def run_until(self, condition):
        while not condition():
            assert self.world.now < 30.0
            run_for(self, 0.01)

    def run(self):
        self.data.clear()
        run_for(self, 2.0)
        self.aim_at(SAFE_MODE)
        self.run_until(lambda: self.record.mode == TOKENS_MODE)
        self.next_step = lambda store, record: None
        run_for(self, 2.0)
        self.assign(WITNESS)
        run_for(self, 1.0)
        del self.next_step
        self.deaf_guards.add(WITNESS)
        self.run_until(lambda: self.record.mode == SAFE_MODE)
        self.assign("n1")
        self.run_until(lambda: self.world.active_node(GROUP) == "n1")


HISTORIES: Mapping[str, tuple[Callable[[], None], str]] = {
    "live-epoch": (assigned_node_has_an_override, "L3"),
    "pair-member": (seeds(LeavingServer, range(2)), "S1a"),
    "not-written-off": (node_returns_before_it_leaves_the_pair, "S1a"),
    "objections-heard": (override_is_reported_after_the_election, "L3"),
    "not-revoked": (hung_stop_is_revoked, "L1"),
    "still-held": (seeds(TwoNodeSimulation, [5]), "two disks"),
    "no-successor": (wrong_confirmation_during_a_stop, "S1a"),
    "unclaimed": (claim_that_the_active_cannot_see, "S1a"),
    "absent-elsewhere": (seeds(TwoNodeSimulation, [1]), "S1a"),
    "heard-since-release": (partial(resume_before_the_takeover_is_reported, GATEWAY, 6), "L3"),
    "no-override": (seeds(OverrideSimulation, [44]), "S1a"),
    "predecessor-ended": (seeds(DeposedDuringSwitchover, range(10)), "S1a"),
    "own-grants-ended": (seeds(LeaseSimulation, [1]), "S1a"),
    "earlier-grants-ended": (seeds(LeaseSimulation, [64]), "S1a"),
    "nothing-lingers": (seeds(SharedDiskSimulation, range(60, 80)), "S1b"),
}
"""For each condition, a history that needs it, and the violation that occurs without it."""


@proves("S1a")
@pytest.mark.parametrize("name", [condition.name for condition in CONDITIONS])
def test_removal_of_a_condition_is_detected(name, monkeypatch):
    history, violation = HISTORIES[name]
    history()
    monkeypatch.setattr(Grantor, "conditions", [condition for condition in CONDITIONS if condition.name != name])
    with pytest.raises(Violation, match=violation):
        history()


def test_page_lists_the_conditions_of_the_code():
    page = (ROOT / "docs/development/architecture/holding.md").read_text("utf-8")
    rows = [line for line in page.splitlines() if line.startswith("| `")]
    assert rows == [f"| `{each.name}` | {each.case.value.capitalize()} | {each.sentence} |" for each in CONDITIONS]
