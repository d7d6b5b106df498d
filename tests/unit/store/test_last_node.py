"""Test when the leader begins and ends the last-node mode, and what it writes on the way."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.server.policy_change_requests import PolicyChangePlanner
from hasys.config import Member
from hasys.lease.last_node import ABSENCE_SECONDS
from hasys.lease.leader_view_of_guards import NodeFacts
from hasys.lease.policy_change import LEASES_MODE, MAJORITY_MODE, SAFE_MODE, TOKENS_MODE, PolicyRecord
from hasys.model.errors import Refused
from hasys.store import cluster_policy, last_node
from hasys.store.interfaces import EngineStatus
from hasys.store.leader.last_node_planner import LastNodePlanner
from hasys.store.policy_record_conversion import policy_record_of
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.support.messages import has_message, pattern
from tests.support.store.builders import CommandLog, group

N1, N2, N3 = (Member(f"n{i}", "Voter", (f"10.0.0.{i}",)) for i in (1, 2, 3))
WITNESS = Member("w", "Witness", ("10.0.0.8",))
LONG = int(ABSENCE_SECONDS) + 10
WEB = Ref("Group", "", "web")


class Leader:
    """A leader whose engine and grantor report the members in ``off`` as silent. The group runs on n1."""

    ttl_max = 1.0

    def __init__(self, third: Member = WITNESS) -> None:
        self.members, self.log, self.now = [N1, N2, third], CommandLog(), 0.0
        self.off: set[str] = set()
        self.dead_stores: set[str] = set()
        self.joining: set[str] = set()
        self.reached_by_n2: set[str] = set()
        self.configure(pb.ClusterSpec(last_node=pb.ClusterSpec.Serve))
        self.log.must_put(group("web", "n1", "n2"))
        for member in self.members:
            if self.log.machine.node(member.name) is None:
                self.log.must_put(pb.Object(node=pb.Node(metadata={"name": member.name})))
        self.log.assign(node="n1", epoch=1)
        self.planner = LastNodePlanner(self.log.machine, cast(Any, self), cast(Any, self), self.now)

    def configure(self, spec: pb.ClusterSpec) -> None:
        self.log.must_put(pb.Object(cluster=pb.Cluster(metadata={"name": "c"}, spec=spec)))

    def learners(self) -> set[str]:
        return self.joining

    def live_voters(self) -> frozenset[str]:
        return frozenset(member.name for member in self.members) - self.off - self.dead_stores - self.joining

    def status(self) -> EngineStatus:
        voters = tuple(member.name for member in self.members if member.is_voter and member.name not in self.joining)
        reports = {"n2": frozenset(self.reached_by_n2)}
        return EngineStatus("Leader", "n1", 1, 1, 1, voters, tuple(self.live_voters()), True, peer_connectivity=reports)

    def have_earlier_grants_expired(self, now: float) -> bool:
        return True

    def facts(self, now: float) -> dict[str, NodeFacts]:
        return {m.name: NodeFacts(since_contact=9.0 * (m.name in self.off)) for m in self.members if m.runs_groups}

    @property
    def record(self) -> PolicyRecord:
        return policy_record_of(self.log.machine.cluster()) or PolicyRecord(MAJORITY_MODE)

    def plan(self) -> list[Mutation]:
        transfers = cluster_policy.transfer_replica_records(self.log.machine, self.record) if self.record.target else []
        return transfers or self.planner.plan(self.record, self.members, self.now)

    def run(self, seconds: int, *off: str, confirms: bool = True) -> PolicyRecord:
        self.off = set(off)
        for _ in range(seconds):
            self.now += 1
            if mutations := self.plan():
                assert self.log.apply(*mutations).done
            for node in self.record.pair - self.off if confirms else ():
                confirmed = self.record.with_report(node, self.record.step, "")
                self.log.apply(cluster_policy.write_record(self.log.machine, confirmed))
        return self.record

    def set_fence_confirmed(self, name: str, is_confirmed: bool) -> None:
        node = copy_object(self.log.stored(Ref("Node", "", name)))
        node.node.status.fence_confirmed = is_confirmed
        assert self.log.apply(Mutation(put_status=node)).done

    def requests(self) -> PolicyChangePlanner:
        config = SimpleNamespace(initial_policy="", policy_step=(0, 0), etcd=None, me=N1)
        return PolicyChangePlanner(cast(Any, config), self.log.machine, self.members, self.joining)


@pytest.mark.parametrize(("absent", "pair"), [("w", {"n1", "n2"}), ("n2", {"n1"})])
def test_mode_begins_after_an_unbroken_absence_and_ends_with_the_return(absent: str, pair: set[str]) -> None:
    leader = Leader()
    leader.run(50, absent)
    leader.run(1)
    assert not leader.run(50, absent).step
    assert leader.run(20, absent) == PolicyRecord(TOKENS_MODE, 2, absent=absent, pair=frozenset(pair))
    assert leader.run(10) == PolicyRecord(MAJORITY_MODE, 4)
    events = [obj.event.reason for obj in leader.log.machine.list("Event")]
    assert sorted(events) == ["LastNodeModeEnded", "LastNodeModeStarted"]


def test_voter_that_the_other_member_reaches_is_not_absent() -> None:
    leader = Leader()
    leader.reached_by_n2 = {"w"}
    assert not leader.run(LONG, "w").step


def test_status_says_why_the_mode_cannot_begin() -> None:
    upgraded, with_observer, without_store = Leader(), Leader(), Leader()
    upgraded.configure(pb.ClusterSpec())
    with_observer.members.append(replace(N3, role="Observer"))
    for leader, voter, code in (
        (upgraded, "w", "last_node.disabled"),
        (with_observer, "w", "last_node.needs_three_voters"),
        (without_store, "n1", "last_node.absent_runs_group"),
    ):
        leader.dead_stores = {voter}
        assert not leader.run(LONG).step
        assert has_message(leader.planner.warning, code)


def test_object_that_needs_a_majority_is_refused_and_ends_the_mode() -> None:
    leader = Leader()
    spec = pb.OcfResourceSpec(agent="ocf:heartbeat:redis", promotable=True)
    resource = pb.Object(ocf_resource={"metadata": {"name": "redis", "group": "web"}, "spec": spec})
    assert not list(last_node.check_objects([resource], leader.log.machine, leader.record))
    (fault,) = last_node.check_objects([resource], leader.log.machine, leader.run(LONG, "w"))
    assert has_message(fault.message, "validation.needs_majority_mode")
    leader.log.must_put(resource)  # An apply can overtake the first step.
    assert not leader.run(10, "w").absent
    assert has_message(leader.planner.warning, "last_node.unsuitable_object")


def test_node_lost_on_the_way_sends_the_cluster_back() -> None:
    leader = Leader()
    assert leader.run(LONG, "w", confirms=False).mode == LEASES_MODE
    assert leader.run(10, "n1") == PolicyRecord(MAJORITY_MODE, 2)
    leader.run(LONG, "w")
    assert leader.run(10, confirms=False).mode == LEASES_MODE
    assert leader.run(LONG, "n2").mode == TOKENS_MODE
    assert has_message(last_node.describe(leader.record, {"n1", "w"}), "last_node.awaits_node", node="n2")


def test_node_that_cannot_confirm_does_not_keep_the_cluster_between_the_modes() -> None:
    leader = Leader()
    leader.run(LONG, "w")
    record = leader.run(3 * LONG, confirms=False)
    assert (record.mode, record.step) == (TOKENS_MODE, 4)
    assert not leader.run(10).absent


@pytest.mark.parametrize("ttl", [31, 120])
def test_mode_ends_although_a_confirmation_takes_a_long_lease(ttl: int) -> None:
    leader = Leader()
    leader.run(3 * LONG, "w")
    leader.ttl_max = ttl
    assert leader.run(ttl + 10, confirms=False).mode == LEASES_MODE
    assert leader.run(10) == PolicyRecord(MAJORITY_MODE, 4)


def test_node_that_cannot_confirm_the_entry_sends_the_cluster_back() -> None:
    leader = Leader()
    record = leader.run(3 * LONG, "w", confirms=False)
    assert (record.mode, record.step) == (MAJORITY_MODE, 2)
    assert has_message(leader.planner.warning, "policy_change.waiting_for_node")
    assert leader.run(10, "w").mode == TOKENS_MODE


@pytest.mark.parametrize("kind", ["shared_disk", "replicated_volume"])
def test_disk_without_a_quarantine_is_refused_in_the_mode(kind: str) -> None:
    leader = Leader()
    disk = pb.Object(**{kind: {"metadata": {"name": "disk", "group": "web"}}})
    (fault,) = last_node.check_objects([disk], leader.log.machine, leader.run(LONG, "w"))
    assert has_message(fault.message, "validation.needs_majority_mode")


def test_survivor_that_votes_alone_has_tokens_until_another_node_is_back() -> None:
    leader = Leader()
    leader.joining = {"n2", "w"}
    record = leader.run(LONG, "n2", "w")
    assert (record.mode, record.pair) == (TOKENS_MODE, {"n1"})
    leader.joining = set()
    assert not leader.run(10).absent


def test_survivor_that_has_gained_a_witness_does_not_depend_on_it() -> None:
    leader = Leader()
    leader.joining = {"n2"}
    leader.set_fence_confirmed("n2", True)
    record = leader.run(LONG, "n2")
    assert (record.mode, record.pair) == (TOKENS_MODE, {"n1"})


def test_fence_confirmation_ends_the_mode_and_leaves_only_the_lost_replicas_in_sync() -> None:
    leader = Leader()
    leader.run(LONG, "w")
    stored = copy_object(leader.log.stored(WEB))
    stored.group.status.directories.MergeFrom(pb.CopySet(members={"n1": "a", "n2": "b"}, writer="n1", kept=True))
    stored.group.status.copies["pg"].MergeFrom(pb.Copies(system="s", primary="n2", partner="n1", owner="n1"))
    assert leader.log.apply(Mutation(put_status=stored)).done
    assert leader.run(10, "n1").mode == TOKENS_MODE
    leader.set_fence_confirmed("n1", True)
    assert not leader.run(10, "n1").absent
    status = leader.log.stored(WEB).group.status
    assert (list(status.directories.members), status.directories.kept) == (["n1"], True)
    assert (status.copies["pg"].primary, status.copies["pg"].partner, status.copies["pg"].owner) == ("n1", "", "")
    assert leader.run(LONG, "n1").pair == {"n2"}


def test_node_that_returns_before_the_write_is_not_excluded() -> None:
    leader = Leader()
    leader.run(LONG, "w")
    leader.run(10, "n1")
    leader.set_fence_confirmed("n1", True)
    mutations = leader.plan()
    leader.set_fence_confirmed("n1", False)
    assert leader.log.apply(*mutations).code == "Conflict"


def test_mode_lasts_until_a_replacement_votes() -> None:
    leader = Leader()
    record = leader.run(LONG, "n2")
    assert leader.requests().add(N3) == record
    leader.members.append(N3)
    leader.joining = {"n3"}
    assert leader.run(10, "n2", "n3") == record
    assert record.admits_third_voter
    leader.joining = set()
    assert leader.requests().remove("n2", None) is None
    assert not leader.run(10, "n2").absent


def test_only_the_absent_voter_can_leave_two_nodes_behind() -> None:
    leader = Leader(N3)
    leader.run(LONG, "n3")
    assert leader.requests().remove("n3", None) == PolicyRecord(TOKENS_MODE, 2, None, SAFE_MODE, MAJORITY_MODE, "n3")
    with pytest.raises(Refused, match=pattern("api.removal_in_last_node_mode")):
        leader.requests().remove("n2", None)


def test_manifest_without_the_setting_keeps_it() -> None:
    stored = pb.Cluster(spec=pb.ClusterSpec(last_node=pb.ClusterSpec.Serve))
    omitted, stop = pb.Cluster(), pb.Cluster(spec=pb.ClusterSpec(last_node=pb.ClusterSpec.Stop))
    for applied in (omitted, stop):
        last_node.keep_stored_setting(applied, stored)
    assert (omitted.spec.last_node, stop.spec.last_node) == (pb.ClusterSpec.Serve, pb.ClusterSpec.Stop)
