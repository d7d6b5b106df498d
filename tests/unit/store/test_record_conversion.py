"""Test that every record that a decision writes is read back unchanged."""

import random
from collections.abc import Callable
from dataclasses import fields, replace
from enum import EnumType
from typing import Any, Union, get_args, get_origin, get_type_hints

import pytest

from hasys.api.schema.protobuf_time_conversion import event_time
from hasys.conversion.records import (
    fencing_record,
    group_record,
    node_record,
    operation_record,
    replica_metadata_message,
    replica_metadata_of,
    write_record,
)
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.model.placement_records import FencingRecord, GroupRecord, NodeRecord, OperationRecord, Record
from hasys.placement.decision import Change, RecordWrite
from hasys.store.leader.decision_writer import build_command
from hasys.v1 import objects_pb2 as pb
from tests.support.store.builders import GROUP, CommandLog, group

READERS: dict[type, Callable[[pb.Object], Record]] = {
    GroupRecord: lambda obj: group_record(obj.group.status),
    NodeRecord: lambda obj: node_record(obj.node),
    FencingRecord: lambda obj: fencing_record(obj.fencing.status),
    OperationRecord: lambda obj: operation_record(obj.operation.status),
}


def random_value(kind: Any, rng: random.Random) -> Any:
    """Return a random value of type ``kind``. Each field of a record gets its own random value."""
    args = get_args(kind)
    if get_origin(kind) is tuple:
        return (
            tuple(random_value(args[0], rng) for _ in range(3))
            if args[-1] is ...
            else tuple(random_value(k, rng) for k in args)
        )
    if get_origin(kind) is Union or type(None) in args:
        return random_value(rng.choice(args), rng)
    if args:  # a mapping
        return {random_value(args[0], rng): random_value(args[1], rng) for _ in range(rng.randrange(3))}
    if isinstance(kind, EnumType):
        return rng.choice(list(kind))
    generators = {
        str: lambda: rng.choice(("", "n1", "eth0 has no carrier")) or str(rng.random()),
        int: lambda: rng.randrange(1 << 31),
        float: lambda: rng.randrange(1, 100_000) / 1000,
        bool: lambda: rng.random() < 0.5,
        type(None): lambda: None,
    }
    if kind in generators:
        return generators[kind]()
    hints = get_type_hints(kind)
    return kind(**{field.name: random_value(hints[field.name], rng) for field in fields(kind)})


@pytest.mark.parametrize("kind", READERS)
def test_record_round_trips_when_written_over_any_other(kind: type) -> None:
    rng, obj = random.Random(7), pb.Object()
    for _ in range(50):
        record = random_value(kind, rng)
        write_record(record, obj, event_time())
        assert READERS[kind](pb.Object.FromString(obj.SerializeToString())) == record


def test_timestamps_change_only_when_record_changes() -> None:
    rng, obj, earlier, now = random.Random(7), pb.Object(), event_time(), event_time()
    now.seconds += 60
    record = random_value(GroupRecord, rng)
    write_record(record, obj, earlier)
    before = obj.SerializeToString(deterministic=True)
    write_record(record, obj, now)
    assert obj.SerializeToString(deterministic=True) == before
    write_record(GroupRecord(), obj, now)
    assert obj.group.status.assignment.since == now


def test_typed_reason_is_void_after_an_older_leader_has_replaced_the_text() -> None:
    obj, typed = pb.Object(), Reason(ReasonKind.LOST_NODE_UNCONFIRMED, ("n1",))
    write_record(GroupRecord(reason="n1 is lost", typed_reason=typed), obj, event_time())
    assert group_record(obj.group.status).typed_reason == typed
    obj.group.status.reason = "n2 has not released the group"
    assert group_record(obj.group.status).typed_reason == NO_REASON


def test_group_decision_is_one_conditional_transaction() -> None:
    log = CommandLog()
    log.must_put(group("web"))
    record = random_value(GroupRecord, random.Random(7))
    change = Change("Group", "web", (RecordWrite("Group", "web", GroupRecord()), RecordWrite("Group", "web", record)))
    first, second = build_command(change, log.machine), build_command(change, log.machine)
    assert first is not None
    assert second is not None
    assert log.apply(*first.mutations).done
    assert group_record(log.stored(GROUP).group.status) == record
    assert not log.apply(*second.mutations).done, "it was decided on an older picture"
    log.delete(GROUP, purge=True)
    assert build_command(change, log.machine) is None


def test_replica_metadata_round_trips_except_for_local_times():
    metadata = ReplicaMetadata(
        "shop", CopySet({"n1": "life"}, generation=3), "line", floor=2, joining=True, since=1, until=5, clock="n2"
    )
    assert replica_metadata_of(replica_metadata_message(metadata)) == replace(metadata, until=0, clock="")
