"""Test the state machine: transactions, versions, two-phase deletion, limits and determinism."""

import pytest

from hasys.api.schema.kinds import Ref, copy_object
from hasys.store import state_machine as machine_module
from hasys.store import transaction
from hasys.store.state_machine import MAX_CACHED_OUTCOMES, ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse
from hasys.v1.store_pb2 import Command, Mutation, Outcome
from tests.proofs import proves
from tests.support.messages import has_message, pattern
from tests.support.store.builders import GROUP, CommandLog, delay, group, operation, vip

IP = Ref("VirtualIP", "web", "ip")


@pytest.fixture
def log() -> CommandLog:
    return CommandLog()


def test_generation_counts_spec_changes_and_resource_version_all_changes(log: CommandLog) -> None:
    log.must_put(group())
    log.must_put(group("web", "n1"))
    assert log.assign(node="n1", epoch=1).done
    meta = log.stored(GROUP).group.metadata
    assert (meta.generation, meta.resource_version) == (2, 3)


def test_putting_same_spec_again_changes_nothing(log: CommandLog) -> None:
    log.must_put(group())
    before = log.stored(GROUP)
    log.must_put(group())
    assert log.stored(GROUP) is before


def test_putting_spec_keeps_status_uid_and_creation_time(log: CommandLog) -> None:
    log.must_put(group())
    log.assign(node="n1", epoch=1)
    first = log.stored(GROUP).group
    changed = group("web", "n1")
    changed.group.metadata.uid = "mine"
    changed.group.status.phase = "Running"
    log.must_put(changed)
    second = log.stored(GROUP).group
    assert second.metadata.uid == first.metadata.uid
    assert second.metadata.created == first.metadata.created
    assert second.status.assignment == first.status.assignment
    assert second.status.phase == "Stopped"


def test_one_refused_mutation_aborts_whole_command(log: CommandLog) -> None:
    outcome = log.put(group(), delay("a"), delay("b", group_name="nowhere"))
    assert (outcome.done, outcome.code) == (False, "Invalid")
    assert log.machine.list() == []
    assert log.machine.revision == 1


def test_wrong_expected_version_is_a_conflict(log: CommandLog) -> None:
    log.must_put(group())
    log.must_put(group("web", "n1"))
    outcome = log.apply(Mutation(put_spec=group("web", "n2"), expect_version=1))
    assert outcome.code == "Conflict"
    assert log.apply(Mutation(put_spec=group("web", "n2"), expect_version=2)).done


def test_expect_absent_is_refused_when_object_exists(log: CommandLog) -> None:
    log.must_put(group())
    assert log.apply(Mutation(put_spec=group("web", "n1"), expect_absent=True)).code == "Exists"


def test_repeated_command_id_returns_first_outcome_and_changes_nothing(log: CommandLog) -> None:
    first = log.apply(Mutation(put_spec=group()), command_id="same")
    second = log.apply(Mutation(put_spec=group("other")), command_id="same")
    assert second == first
    assert log.machine.group("other") is None


@proves("bounds")
def test_command_id_cache_is_bounded(log: CommandLog) -> None:
    log.apply(Mutation(put_spec=group()), command_id="old")
    for _ in range(MAX_CACHED_OUTCOMES):
        log.apply()
    log.apply(Mutation(put_spec=group("other")), command_id="old")
    assert log.machine.group("other") is not None


def test_undecodable_command_is_rejected_as_invalid() -> None:
    machine = ClusterStateMachine()
    outcome = Outcome.FromString(machine.apply(1, b"\xff\xff\xff garbage"))
    assert (outcome.done, outcome.code) == (False, "Invalid")


def test_resources_version_follows_spec_changes_but_not_status_changes(log: CommandLog) -> None:
    def version() -> int:
        return log.stored(GROUP).group.status.resources_version

    log.must_put(group())
    assert version() == 1
    log.must_put(delay("a"))
    assert version() == 2
    log.assign(node="n1", epoch=1)
    assert version() == 2
    log.must_put(delay("a", seconds=5))
    assert version() == 4
    log.delete(Ref("Delay", "web", "a"))
    assert version() == 5


def test_stale_status_write_cannot_lower_resources_version(log: CommandLog) -> None:
    log.must_put(group())
    stale = copy_object(log.stored(GROUP))
    log.must_put(delay("a"))
    stale.group.status.phase = "Running"
    assert log.apply(Mutation(put_status=stale)).done
    assert log.stored(GROUP).group.status.resources_version == 2


# ---------------------------------------------------------------- Invariants at apply time


@pytest.mark.parametrize("other", ["10.77.0.100/24", "10.77.0.100/16"])
def test_address_belongs_to_one_group_regardless_of_prefix(log: CommandLog, other: str) -> None:
    log.must_put(group(), group("db"), vip())
    outcome = log.put(vip("ip2", "db", other))
    assert outcome.code == "Invalid"
    assert has_message(outcome.message, "transaction.address_taken", other="VirtualIP/ip", group="'web'")


def test_equal_addresses_in_one_command_are_refused(log: CommandLog) -> None:
    log.must_put(group())
    assert log.put(vip("a", address="fd00::1/64"), vip("b", address="fd00:0::1/64")).code == "Invalid"


def test_farms_may_share_address_with_each_other_but_not_with_mirror(log: CommandLog) -> None:
    log.must_put(group("f1", farm=True), group("f2", farm=True), group("m"))
    log.must_put(vip("a", "f1"), vip("b", "f2"))
    assert log.put(vip("c", "m")).code == "Invalid"
    assert log.put(vip("d", "f1")).code == "Invalid"


def test_address_and_group_mode_are_immutable(log: CommandLog) -> None:
    log.must_put(group(), vip())
    assert log.put(vip(address="10.77.0.101/24")).code == "Invalid"
    assert log.put(group(farm=True)).code == "Invalid"


def test_name_is_unique_in_its_group_across_kinds(log: CommandLog) -> None:
    log.must_put(group(), group("db"), vip("x"))
    assert log.put(delay("x")).code == "Invalid"
    log.must_put(delay("x", group_name="db"))


def test_dependency_cycle_is_refused_with_its_path(log: CommandLog) -> None:
    log.must_put(group(), delay("a"), delay("b", after=["a"]))
    outcome = log.put(delay("a", after=["b"]))
    assert outcome.message.endswith("a -> b -> a")


def test_dangling_dependency_is_refused(log: CommandLog) -> None:
    log.must_put(group())
    assert log.put(delay("a", after=["b"])).code == "Invalid"
    log.must_put(delay("a", after=["b"]), delay("b"))
    assert log.delete(Ref("Delay", "web", "b")).code == "Invalid"


def test_epoch_never_decreases_and_new_node_needs_new_epoch(log: CommandLog) -> None:
    log.must_put(group())
    assert log.assign(node="n1", epoch=3).done
    assert log.assign(epoch=2).code == "Invalid"
    assert log.assign(node="n2").code == "Invalid"
    assert log.assign(node="n2", epoch=4).done


def test_resource_status_with_older_epoch_is_a_conflict(log: CommandLog) -> None:
    log.must_put(group(), vip())
    newer = copy_object(log.stored(IP))
    newer.virtual_ip.status.epoch = 4
    assert log.apply(Mutation(put_status=newer)).done
    older = copy_object(newer)
    older.virtual_ip.status.epoch = 3
    assert log.apply(Mutation(put_status=older)).code == "Conflict"


def test_finished_operation_is_immutable(log: CommandLog) -> None:
    log.must_put(operation("pause-a"))
    finished = copy_object(log.stored(Ref("Operation", "", "pause-a")))
    finished.operation.status.state = "Succeeded"
    assert log.apply(Mutation(put_status=finished)).done
    finished.operation.status.state = "Failed"
    assert log.apply(Mutation(put_status=finished)).code == "Conflict"
    assert log.put(operation("pause-a")).code == "Invalid"


def test_timing_change_keeps_longest_ttl_as_ttl_max(log: CommandLog) -> None:
    cluster = pb.Object()
    cluster.cluster.metadata.name = "demo"
    cluster.cluster.spec.profile = "default"
    log.must_put(cluster)
    for name in ("wan", "fast", "default"):
        cluster.cluster.spec.profile = name
        log.must_put(cluster)
    stored = log.machine.cluster()
    assert stored is not None
    assert stored.status.ttl_max.seconds == 5
    assert stored.status.timing_version == 4


# ---------------------------------------------------------------- Deletion


def test_unassigned_group_is_deleted_immediately_with_its_resources(log: CommandLog) -> None:
    log.must_put(group(), vip(), delay("a", after=["ip"]))
    assert log.delete(GROUP).done
    assert log.machine.list() == []
    assert log.machine.holders_of_address("10.77.0.100") == ()


def test_deleted_resource_remains_until_assigned_node_reports_it_gone(log: CommandLog) -> None:
    log.must_put(group(), vip())
    log.assign(node="n1", epoch=1)
    log.delete(IP)
    marked = log.stored(IP)
    assert marked.virtual_ip.metadata.HasField("deleting")
    assert log.put(vip("again")).code == "Invalid"  # the address is not free yet
    assert log.put(vip()).code == "Conflict"
    gone = copy_object(marked)
    gone.virtual_ip.status.CopyFrom(pb.ResourceStatus(node="n2", epoch=1, state="Stopped", gone=True))
    log.apply(Mutation(put_status=gone))
    assert log.machine.get(IP) is not None
    gone.virtual_ip.status.node = "n1"
    log.apply(Mutation(put_status=gone))
    assert log.machine.get(IP) is None
    log.must_put(vip("again"))


def test_gone_report_is_deferred_while_previous_node_may_hold_resource(log: CommandLog) -> None:
    log.must_put(group(), vip())
    log.assign(node="n2", epoch=2, previous_node="n1", previous_epoch=1)
    log.delete(IP)
    gone = copy_object(log.stored(IP))
    gone.virtual_ip.status.CopyFrom(pb.ResourceStatus(node="n2", epoch=2, state="Stopped", gone=True))
    log.apply(Mutation(put_status=gone))
    assert log.machine.get(IP) is not None
    log.assign(node="n2", epoch=2, previous_node="", previous_epoch=0)
    assert log.machine.get(IP) is None


def test_pending_deletions_complete_when_no_node_holds_group(log: CommandLog) -> None:
    log.must_put(group(), vip(), delay("a"))
    log.assign(node="n1", epoch=1)
    log.delete(IP)
    log.assign(node="", previous_node="n1", previous_epoch=1)
    assert log.machine.get(IP) is not None
    log.assign(previous_node="", previous_epoch=0)
    assert log.machine.get(IP) is None
    assert log.machine.get(Ref("Delay", "web", "a")) is not None


def test_purged_group_is_removed_and_its_name_never_reuses_an_epoch(log: CommandLog) -> None:
    log.must_put(group(), vip())
    log.assign(node="n1", epoch=7)
    log.delete(GROUP)
    assert log.stored(IP).virtual_ip.metadata.HasField("deleting")
    assert log.put(delay("late")).code == "Conflict"
    assert log.delete(GROUP, purge=True).done
    assert log.machine.list() == []
    log.must_put(group())
    assert log.stored(GROUP).group.status.assignment.epoch == 7


# ---------------------------------------------------------------- Limits


@proves("bounds")
def test_only_newest_events_are_retained(log: CommandLog, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_module, "MAX_EVENTS", 3)
    for number in range(5):
        log.apply(Mutation(record=pb.Event(reason=f"R{number}")))
    events = log.machine.list("Event")
    assert [(obj.event.metadata.name, obj.event.reason) for obj in events] == [("e3", "R2"), ("e4", "R3"), ("e5", "R4")]
    assert [obj.event.reason for obj in log.machine.list("Event", limit=2)] == ["R3", "R4"]


@proves("bounds")
def test_newest_finished_and_all_pending_operations_are_retained(
    log: CommandLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine_module, "MAX_FINISHED_OPERATIONS", 2)
    for number in range(5):
        log.must_put(operation(f"o{number}"))
    for number in (3, 1, 2):
        finished = copy_object(log.stored(Ref("Operation", "", f"o{number}")))
        finished.operation.status.state = "Failed"
        log.apply(Mutation(put_status=finished))
    assert [obj.operation.metadata.name for obj in log.machine.list("Operation")] == ["o0", "o1", "o2", "o4"]


def test_oversized_group_is_refused(log: CommandLog) -> None:
    big = group()
    big.group.metadata.labels["x"] = "y" * 300_000
    assert log.put(big).code == "TooLarge"


# ---------------------------------------------------------------- Listeners and snapshots


def test_listeners_see_each_change_once_and_deletions_with_their_version(log: CommandLog) -> None:
    received: list[ObjectChange] = []
    log.machine.subscribe(lambda _, changes: received.extend(changes))
    log.must_put(group())
    log.must_put(group())
    log.must_put(group("web", "n1"))
    log.delete(GROUP)
    assert [(change.type, change.object.group.metadata.resource_version) for change in received] == [
        (WatchResponse.ADDED, 1), (WatchResponse.MODIFIED, 3), (WatchResponse.DELETED, 4),
    ]  # fmt: skip


def test_undecodable_snapshot_is_refused_and_changes_nothing(log: CommandLog) -> None:
    log.must_put(group())
    with pytest.raises(ValueError, match=pattern("transaction.snapshot_undecodable")):
        log.machine.restore(9, b"\xff\xff")
    assert log.machine.revision == 1
    assert log.machine.group("web") is not None


@proves("bounds")
def test_oversized_resource_is_refused_and_changes_nothing(log: CommandLog) -> None:
    log.must_put(group())
    oversized = delay("fat")
    oversized.delay.metadata.labels["text"] = "x" * transaction.MAX_OBJECT_BYTES
    outcome = log.put(oversized)
    assert (outcome.done, outcome.code) == (False, "TooLarge")
    assert str(transaction.MAX_OBJECT_BYTES) in outcome.message
    assert log.machine.get(Ref("Delay", "web", "fat")) is None


@proves("bounds")
def test_too_many_group_members_are_refused_and_change_nothing(log: CommandLog) -> None:
    log.must_put(group())
    log.must_put(*(delay(f"d{number}") for number in range(transaction.MAX_GROUP_MEMBERS - 1)))
    outcome = log.put(delay("last"), delay("one-more"))
    assert (outcome.done, outcome.code) == (False, "TooLarge")
    assert has_message(outcome.message, "transaction.group_too_large", group="web", count=transaction.MAX_GROUP_MEMBERS)
    assert log.machine.get(Ref("Delay", "web", "last")) is None
    log.must_put(delay("last"))


@proves("bounds")
def test_oversized_event_is_refused_and_changes_nothing(log: CommandLog) -> None:
    outcome = log.apply(Mutation(record=pb.Event(message="x" * transaction.MAX_EVENT_BYTES)))
    assert (outcome.done, outcome.code) == (False, "TooLarge")
    assert log.machine.list("Event") == []


@proves("bounds")
def test_full_store_refuses_growth_but_allows_shrinking_and_deletion(
    log: CommandLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    log.must_put(group())
    monkeypatch.setattr(transaction, "MAX_STATE_BYTES", 0)
    assert log.put(group("other")).code == "TooLarge"
    assert log.apply(Mutation(record=pb.Event(message="x" * 10_000))).code == "TooLarge"
    log.must_put(group("web", "n1"))
    assert log.delete(GROUP).done


def test_restored_revision_ignores_log_entries_without_commands() -> None:
    """Otherwise a watcher that resumes on another member would have a version that lies in the future there."""
    log = CommandLog()
    log.must_put(group())
    restored = ClusterStateMachine()
    restored.restore(log.machine.revision + 5, log.machine.snapshot())
    assert restored.revision == log.machine.revision
    assert restored.snapshot() == log.machine.snapshot()


def test_snapshot_in_parts_reflects_state_at_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_module, "SNAPSHOT_PART_OBJECTS", 2)
    log = CommandLog()
    log.must_put(group(), group("other"), vip(), *(delay(f"d{n}", group_name="other") for n in range(9)))
    log.apply(Mutation(record=pb.Event(message="x")), command_id="a")
    expected = log.machine.snapshot()
    remaining = log.machine.snapshot_parts()
    parts = [next(remaining)]
    log.must_put(delay("d0", group_name="other", seconds=5), delay("new"))
    log.delete(Ref("Delay", "other", "d8"))
    log.apply(Mutation(record=pb.Event(message="y")), command_id="b")
    parts += remaining
    assert len(parts) > 6
    assert b"".join(parts) == expected != log.machine.snapshot()
    restored = ClusterStateMachine()
    restored.restore(1, expected)
    assert restored.snapshot() == expected


def test_packed_events_give_the_same_state_and_snapshots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_module, "MAX_EVENTS", 3)
    plain, packed, restored = (ClusterStateMachine(pack_events=pack) for pack in (False, True, True))
    for index in range(2, 8):
        command = Command(mutations=[Mutation(record=pb.Event(reason="Test", message="m" * index))])
        for machine in (plain, packed):
            machine.apply(index, command.SerializeToString())
    restored.restore(7, plain.snapshot())

    for machine in (packed, restored):
        assert [obj.event.metadata.name for obj in machine.list("Event")] == ["e4", "e5", "e6"]
        assert machine.get(Ref("Event", "", "e6")) == plain.list()[-1]
        assert machine.total_bytes == sum(obj.ByteSize() for obj in plain.list())
        assert machine.snapshot() == plain.snapshot()
