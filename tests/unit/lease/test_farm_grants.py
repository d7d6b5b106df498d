"""Test each rule by which the leader and the guards hand over the buckets of a farm."""

from collections.abc import Mapping
from dataclasses import replace

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.farm_grants import FarmGrantor
from hasys.lease.holder_actions import Extend, Permit, Revoke, SetBuckets
from hasys.lease.wire import KeepAlive
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.timing import add_clock_drift_margin
from tests.proofs import proves
from tests.sim.grants.manual_farm import FIRST_EIGHT_BUCKETS, HIGH_BUCKETS, LOW_BUCKETS, TIMING, ManualFarm

pytestmark = proves("E1")


def test_each_node_opens_its_share_once_its_application_is_ready() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.exchange("n1", "n1", "n1")
    assert farm.nodes["n1"].holder.held_groups()["web@n1"].permitted_version == 7
    assert farm.open_buckets() == {"n1": 0, "n2": 0, "n3": 0}
    farm.start_serving("n1", "n2")
    assert farm.open_buckets() == {"n1": LOW_BUCKETS, "n2": HIGH_BUCKETS, "n3": 0}


def test_guard_that_never_reported_instances_is_granted_no_buckets() -> None:
    farm = ManualFarm(n1=ALL_BUCKETS)
    farm.exchange("n1")
    assert (farm.receive_keepalive("n1").share_seq, farm.receive_keepalive("n1").shares) == (0, ())


def test_moved_bucket_opens_only_after_old_owner_confirms_closing_it() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    farm.set_shares(n1=LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS, n2=HIGH_BUCKETS | FIRST_EIGHT_BUCKETS)
    assert farm.push() == ["n1"], "n2 could not open more yet"
    assert farm.open_buckets() == {"n1": LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS, "n2": HIGH_BUCKETS, "n3": 0}
    assert farm.push() == []
    assert farm.nodes["n1"].holder.schedule.is_due(farm.now), "the word goes out at once"
    farm.grantor.pop_guard_state_changed()
    assert farm.grantor.pop_nodes_with_freed_buckets() == set()
    assert farm.grantor.facts(farm.now)["n1"].open_buckets["web@n1"] == LOW_BUCKETS
    farm.exchange("n1")
    assert farm.grantor.pop_nodes_with_freed_buckets() == {"n2"}
    assert farm.grantor.pop_guard_state_changed(), "placement may have waited for the end of the change"
    assert farm.push() == ["n2"]
    assert farm.open_buckets()["n2"] == HIGH_BUCKETS | FIRST_EIGHT_BUCKETS
    assert farm.grantor.facts(farm.now)["n1"].open_buckets == {"web@n1": LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS}


def test_closed_buckets_are_reported_immediately_on_every_redistribution() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    started_at = farm.now
    for turn in range(12):
        giver, taker = ("n2", "n1") if turn % 2 else ("n1", "n2")
        farm.set_shares(
            n1=LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS, n2=HIGH_BUCKETS | FIRST_EIGHT_BUCKETS
        ) if giver == "n1" else farm.set_shares(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
        assert farm.push() == [giver]
        assert farm.nodes[giver].holder.schedule.is_due(farm.now), f"change {turn + 1} waits for the next keep-alive"
        farm.exchange(giver)
        assert farm.push() == [taker]
    assert farm.now - started_at < TIMING.keepalive


def test_guard_closes_then_extends_then_opens() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS)
    farm.start_serving("n1")
    farm.set_shares(n1=(LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS) | HIGH_BUCKETS)
    farm.exchange("n1")
    extend = next(e for e in farm.nodes["n1"].effects if isinstance(e, Extend))
    closed, opened = (
        SetBuckets("web@n1", LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS, LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS),
        SetBuckets("web@n1", ALL_BUCKETS & ~FIRST_EIGHT_BUCKETS, ALL_BUCKETS & ~FIRST_EIGHT_BUCKETS),
    )
    assert farm.nodes["n1"].effects == [closed, extend, opened]


def test_node_with_failed_application_closes_all_buckets_and_gets_none() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    farm.nodes["n1"].set_ready(ready=False)
    assert farm.open_buckets()["n1"] == 0
    farm.exchange("n1")
    assert farm.grantor.pop_guard_state_changed()
    assert farm.grantor.facts(farm.now)["n1"].serving == frozenset()
    farm.set_shares(n2=ALL_BUCKETS)
    assert farm.push() == ["n2"], "the word that nothing is open is enough"
    assert farm.open_buckets() == {"n1": 0, "n2": ALL_BUCKETS, "n3": 0}


@proves("L1")
def test_buckets_of_dead_node_are_pushed_to_others_when_its_lease_expires() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    last_grant = farm.now
    farm.wait(0.8, "n1")
    farm.set_shares(n1=ALL_BUCKETS)
    while not (pushed := farm.push()):
        due = farm.grantor.next_grantable_at(farm.now, farm.assignments)
        assert due is not None
        assert farm.now < due <= last_grant + add_clock_drift_margin(TIMING.ttl)
        farm.now = due
    assert pushed == ["n1"]
    assert farm.open_buckets()["n1"] == ALL_BUCKETS


def test_new_leader_grants_only_open_buckets_while_earlier_grants_may_be_valid() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    farm.change_leader()
    farm.set_shares(n1=ALL_BUCKETS)
    farm.exchange("n1", "n1", "n1")
    assert farm.open_buckets()["n1"] == LOW_BUCKETS
    farm.exchange("n2", "n2", "n3", "n3")
    assert farm.open_buckets()["n2"] == 0, "by the new leader's grant, which is not confirmed yet"
    farm.exchange("n1")
    assert farm.open_buckets()["n1"] == LOW_BUCKETS
    farm.exchange("n2")
    assert farm.push() == ["n1"]
    assert farm.open_buckets()["n1"] == ALL_BUCKETS


def test_superseded_grant_does_not_reopen_buckets() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS)
    farm.start_serving("n1")
    late = farm.receive_keepalive("n1")
    farm.set_shares(n2=LOW_BUCKETS)
    node = farm.nodes["n1"]
    farm.exchange("n1")
    assert node.open_buckets() == 0
    node.apply(node.holder.on_grant(replace(late, version=farm.version), farm.now))
    assert node.open_buckets() == 0


def test_bucket_is_exclusive_when_no_other_live_node_may_have_connections() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    farm.exchange("n3", "n3", "n1")
    assert farm.receive_keepalive("n1").shares == (("web@n1", LOW_BUCKETS, LOW_BUCKETS),)
    farm.nodes["n2"].draining_buckets = FIRST_EIGHT_BUCKETS
    farm.nodes["n2"].apply([SetBuckets("web@n2", HIGH_BUCKETS, HIGH_BUCKETS)])
    farm.exchange("n2")
    assert farm.receive_keepalive("n1").shares == (("web@n1", LOW_BUCKETS, LOW_BUCKETS & ~FIRST_EIGHT_BUCKETS),)
    farm.wait(1.3, "n1")
    assert farm.receive_keepalive("n1").shares == (("web@n1", LOW_BUCKETS, LOW_BUCKETS),), (
        "n2 is dead, and its connections with it"
    )


def test_given_up_instance_opens_nothing_from_its_last_grant() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS)
    farm.start_serving("n1")
    holder = farm.nodes["n1"].holder
    assert holder.revoke_group("web@n1", "test") == [Revoke("web@n1", 1, "test")]
    assert holder.instances.allowed_buckets("web@n1") == (0, 0)
    assert holder.instances.states_for_keepalive() == (("web@n1", LOW_BUCKETS, 0, False),), (
        "open until the kernel has closed it"
    )
    holder.instances.record_open_buckets("web@n1", 0, 0)
    assert holder.instances.states_for_keepalive() == ()


def test_no_farm_state_is_kept_without_farms() -> None:
    farm = ManualFarm()
    farm.assignments = Assignments({"db": GroupAssignment("n1", 1, version=7)})
    node = farm.nodes["n1"]
    node.holder.register_plan("db", 1, 7, farm.now)
    farm.exchange("n1", "n1")
    assert any(isinstance(effect, Permit) for effect in node.effects)
    assert not node.holder.instances
    assert not farm.grantor._farms


def test_former_leader_reports_facts_without_buckets() -> None:
    farm = ManualFarm(n1=LOW_BUCKETS, n2=HIGH_BUCKETS)
    farm.start_serving("n1", "n2")
    farm.grantor.step_down()
    assert [facts.open_buckets for facts in farm.grantor.facts(farm.now).values()] == [{}, {}, {}]


def test_redistribution_among_hundred_nodes_notifies_placement_once() -> None:
    """Each node gives one of its two buckets to the same node.

    Any work that the leader did for each report would be done a hundred times.
    """
    farms = FarmGrantor(lambda: 0.0, lambda node: (), frees_on_expiry=True)
    nodes = [f"n{number}" for number in range(100)]
    retained = {node: 1 << number for number, node in enumerate(nodes)}
    initial = {node: bucket | bucket << 100 for node, bucket in retained.items()}

    def assign(shares: Mapping[str, int]) -> None:
        instances = {f"web@{n}": GroupAssignment(n, 1, farm="web", share=part) for n, part in shares.items()}
        farms.set_assignments(Assignments(instances))

    def keepalive(node: str, opened: int, share_seq: int) -> KeepAlive:
        return KeepAlive(
            "c", node, "b", 1, 1, (1, 1), 0.0, instances=((f"web@{node}", opened, 0, True),), share_seq=share_seq
        )

    assign(initial)
    for node in nodes:
        farms.on_keepalive(keepalive(node, initial[node], 0), nodes)
    share_seqs = {node: farms.grant(keepalive(node, initial[node], 0), 1.0, 2.0)[0] for node in nodes}
    farms.pop_nodes_with_freed_buckets()
    assign({**retained, "n0": sum(initial.values()) - sum(retained.values()) + retained["n0"]})
    changed = []
    for node in nodes[1:]:
        farms.grant(keepalive(node, initial[node], share_seqs[node]), 1.0, 2.0)
        assert not farms.on_keepalive(keepalive(node, initial[node], share_seqs[node]), nodes), (
            "it has not closed it yet"
        )
        changed.append(farms.on_keepalive(keepalive(node, retained[node], share_seqs["n99"] + len(changed) + 1), nodes))
        assert farms.pop_nodes_with_freed_buckets() == {"n0"}
    assert changed == [False] * 98 + [True]
