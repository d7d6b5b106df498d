"""Test the assignments and lease overruns that the grantor derives from the stored objects."""

import random
from collections.abc import Mapping

import pytest

from hasys.api.schema.kinds import Ref, ref_of
from hasys.api.schema.post_lease_stop_time import EMERGENCY_RESET_MARGIN
from hasys.model.timing import LEGACY_PROFILES
from hasys.store.leader.assignment_cache import AssignmentCache
from hasys.v1 import objects_pb2 as pb
from hasys.v1.store_pb2 import Mutation
from tests.proofs import proves
from tests.support.store.builders import CommandLog, delay, group, vip

TTL = LEGACY_PROFILES["default"].ttl


def disk(seconds: float) -> pb.Object:
    obj = pb.Object()
    obj.shared_disk.metadata.name = f"disk{seconds:g}"
    obj.shared_disk.metadata.group = "web"
    obj.shared_disk.spec.unmount_timeout.FromMilliseconds(int(seconds * 1000))
    return obj


@pytest.fixture
def log() -> CommandLog:
    log, cluster = CommandLog(), pb.Object()
    cluster.cluster.metadata.name = "demo"
    log.must_put(cluster, group(), vip())
    return log


def overrun_seconds(log: CommandLog, watchdog: float = 0.0) -> float:
    """Assign ``web`` to n1 and return how long its resources can stay active there after the lease expires."""
    log.assign(node="n1", epoch=1)
    assignment = AssignmentCache(log.machine, lambda _: watchdog)().groups["web"]
    return max(assignment.overrun, assignment.node_overruns.get("n1", 0.0))


def test_group_with_only_addresses_has_no_overrun(log: CommandLog) -> None:
    assert overrun_seconds(log, watchdog=10.0) == 0.0


def test_processes_can_overrun_until_watchdog_resets_node(log: CommandLog) -> None:
    log.must_put(delay("a"))
    assert overrun_seconds(log) == 0.0
    assert overrun_seconds(log, watchdog=10.0) == 10.5


@proves("S1b")
def test_watchdog_of_never_seen_node_is_read_from_its_status(log: CommandLog) -> None:
    node = pb.Object()
    node.node.metadata.name = "n1"
    node.node.status.watchdog.FromSeconds(10)
    log.must_put(delay("a"), node)
    log.apply(Mutation(put_status=node))
    assert overrun_seconds(log) == 10.5


def test_every_unreleased_previous_holder_counts_with_its_overrun(log: CommandLog) -> None:
    log.must_put(delay("a"))
    earlier = [pb.Holder(node="n2", epoch=4), pb.Holder(node="n1", epoch=3)]
    log.assign(node="n4", epoch=6, previous_node="n3", previous_epoch=5, earlier=earlier)
    assignment = AssignmentCache(log.machine, lambda node: {"n1": 10.0, "n3": 20.0}.get(node, 0.0))().groups["web"]
    assert dict(assignment.previous_holders) == {"n3": 5, "n2": 4, "n1": 3}
    assert assignment.node_overruns == {"n1": 10.5, "n3": 20.5}


def test_unassigned_group_node_counts_because_of_possible_quorum_override(log: CommandLog) -> None:
    log.must_put(group("web", "n1", "n2"), delay("a"))
    log.assign(node="n1", epoch=1)
    assert AssignmentCache(log.machine, lambda node: 10.0 if node == "n2" else 0.0)().groups["web"].node_overruns == {
        "n2": 10.5
    }


def test_assignment_from_older_version_yields_its_single_previous_holder(log: CommandLog) -> None:
    log.assign(node="n2", epoch=6, previous_node="n1", previous_epoch=5)
    assert dict(AssignmentCache(log.machine)().groups["web"].previous_holders) == {"n1": 5}


def test_overrun_of_processes_includes_external_fencing_wait(log: CommandLog) -> None:
    obj = pb.Object()
    obj.fencing.metadata.name = "n1"
    obj.fencing.spec.wait.FromSeconds(3600)
    log.must_put(obj)
    assert overrun_seconds(log) == 0.0, "addresses are muted by their kernel"
    log.must_put(delay("a"))
    assert overrun_seconds(log) == 3600.0


@proves("S1b")
def test_mount_overrun_uses_longest_unmount_timeout(log: CommandLog) -> None:
    log.must_put(disk(3.0), disk(7.0))
    assert overrun_seconds(log) == pytest.approx(TTL + 7.0 + EMERGENCY_RESET_MARGIN)
    assert overrun_seconds(log, watchdog=10.0) == 10.5


def test_b2_replicated_volume_overrun_uses_its_unmount_timeout(log: CommandLog) -> None:
    obj = pb.Object()
    obj.replicated_volume.metadata.name, obj.replicated_volume.metadata.group = "data", "web"
    obj.replicated_volume.spec.unmount_timeout.FromSeconds(9)
    log.must_put(obj)
    assert overrun_seconds(log) == pytest.approx(TTL + 9.0 + EMERGENCY_RESET_MARGIN)


def test_overrun_uses_default_when_unmount_timeout_is_unset(log: CommandLog) -> None:
    obj = disk(1.0)
    obj.shared_disk.spec.ClearField("unmount_timeout")
    log.must_put(obj)
    assert overrun_seconds(log) == pytest.approx(TTL + 5.0 + EMERGENCY_RESET_MARGIN)


@proves("L3")
def test_members_of_unchanged_group_are_not_read_again(log: CommandLog, monkeypatch: pytest.MonkeyPatch) -> None:
    other = group("other")
    log.must_put(other, delay("a"), delay("b", group_name="other"))
    cache, groups_read = AssignmentCache(log.machine), list[str]()
    members_of = log.machine.members_of

    def recording_members_of(name: str) -> Mapping[Ref, pb.Object]:
        groups_read.append(name)
        return members_of(name)

    monkeypatch.setattr(log.machine, "members_of", recording_members_of)
    assert cache().groups.keys() == {"web", "other"}
    assert sorted(groups_read) == ["other", "web"]
    groups_read.clear()
    log.must_put(delay("c", group_name="other"))
    log.assign(node="n1", epoch=1)
    assert cache().groups["web"].epoch == 1
    assert groups_read == ["other"], "the members of the other one changed, of this one its holder alone"


def test_overrun_follows_changes_of_group_members(log: CommandLog) -> None:
    log.assign(node="n1", epoch=1)
    cache = AssignmentCache(log.machine, lambda _: 10.0)
    assert cache().groups["web"].node_overruns == {}
    log.must_put(delay("a"))
    assert cache().groups["web"].node_overruns == {"n1": 10.5, "n2": 10.5}
    log.must_put(disk(7))
    assert cache().groups["web"].overrun == TTL + 7 + EMERGENCY_RESET_MARGIN


def test_irrelevant_status_change_returns_cached_result(log: CommandLog) -> None:
    log.must_put(delay("a"))
    cache = AssignmentCache(log.machine)
    before = cache()
    obj = delay("a")
    obj.delay.status.message = "counts"
    assert log.apply(Mutation(put_status=obj)).done
    assert cache() is before
    log.must_put(delay("a", seconds=2))
    assert cache().groups["web"].version == log.index


def random_mutation(rng: random.Random) -> Mutation:
    """Return a random change to one of the objects that grants depend on."""
    web, shop, node = group("web"), group("shop", "n1", "n2", farm=True), pb.Object()
    instance, cluster, fencing = group("shop@n1", "n1"), pb.Object(), pb.Object()
    node.node.metadata.name = fencing.fencing.metadata.name = rng.choice(("n1", "n2"))
    cluster.cluster.metadata.name = "demo"
    instance.group.metadata.owner = "shop"
    holder = pb.Assignment(node=rng.choice(("", "n1")), epoch=1, previous_node=rng.choice(("", "n2")))
    web.group.status.assignment.CopyFrom(holder)
    if rng.random() < 0.5:
        shop.group.status.farm.shares["n1"] = f"{rng.randrange(1, 16):x}".rjust(64, "0")
    node.node.status.watchdog.FromSeconds(rng.choice((0, 10)))
    node.node.status.stays_up = rng.random() < 0.5
    node.node.status.fence_confirmed = rng.random() < 0.5
    cluster.cluster.status.ttl_max.FromSeconds(rng.choice((1, 5)))
    fencing.fencing.spec.wait.FromSeconds(rng.choice((5, 60)))
    resources = [disk(2.0), delay("a"), delay("b", group_name="shop@n1")]
    resources[0].shared_disk.spec.unmount_timeout.FromSeconds(rng.choice((3, 7)))
    obj = rng.choice((web, shop, instance, node, cluster, fencing, *resources))
    action = rng.choice(("put_spec", "put_spec", "put_status", "put_status", "delete"))
    if action == "delete" and obj is not cluster:
        return Mutation(delete=ref_of(obj).key(), purge=True)
    return Mutation(put_status=obj) if action == "put_status" else Mutation(put_spec=obj)


@pytest.mark.parametrize("seed", range(20))
def test_incremental_update_equals_full_read(seed: int) -> None:
    rng, log = random.Random(seed), CommandLog()
    cache = AssignmentCache(log.machine)
    applied = 0
    for _ in range(150):
        applied += log.apply(random_mutation(rng)).done
        if rng.random() < 0.7:
            assert cache() == AssignmentCache(log.machine)()
    assert applied > 50


def member(name: str) -> pb.Object:
    return pb.Object(node=pb.Node(metadata={"name": name}))


def test_holder_of_an_unreserved_disk_in_a_guest_is_unbounded_while_it_is_a_member(log: CommandLog) -> None:
    cache, obj = AssignmentCache(log.machine, lambda _: 10.0), disk(5.0)
    log.must_put(obj, member("n1"))
    log.assign(node="n1", epoch=2, previous_node="removed", previous_epoch=1)
    assert not cache().groups["web"].unbounded
    obj.shared_disk.status.unreserved_in_guest = True
    log.apply(Mutation(put_status=obj))
    assert cache().groups["web"].unbounded == {"n1"}


def test_holder_of_a_volume_group_is_unbounded_without_a_watchdog(log: CommandLog) -> None:
    volumes = pb.OcfResource(metadata={"name": "vg", "group": "web"}, spec={"agent": "ocf:heartbeat:LVM-activate"})
    log.must_put(pb.Object(ocf_resource=volumes), member("n1"), member("n2"))
    log.assign(node="n2", epoch=2, previous_node="n1", previous_epoch=1)
    assert AssignmentCache(log.machine, lambda node: 10.0 * (node == "n2"))().groups["web"].unbounded == {"n1"}
