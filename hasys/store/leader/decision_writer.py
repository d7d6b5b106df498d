"""Convert placement decisions to store commands, with one conditional transaction per changed subject."""

import secrets
from collections.abc import Sequence
from math import inf

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.kinds import RESOURCES, Ref, copy_object, unwrap, unwrap_resource
from hasys.api.schema.prose_fields import clear_codes_if_too_large
from hasys.api.schema.protobuf_time_conversion import duration, event_time
from hasys.conversion.records import write_record
from hasys.model import event_catalog
from hasys.model.coded_messages import encode_codes
from hasys.model.placement_records import FencingRecord, Record
from hasys.placement.decision import Change, Event, FenceRequest, RecordWrite, StandbyDrop
from hasys.store.leader.repeated_starts import is_repeated_start
from hasys.store.limits import MAX_EVENT_BYTES
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2


def build_command(
    change: Change, machine: ClusterStateMachine, clock: str = "", revision: float = inf
) -> store_pb2.Command | None:
    """Return the transaction that stores a placement change, conditional on its objects' current versions.

    Return None if an object was deleted, or has changed after ``revision``. ``clock`` names the member whose clock
    timestamps the events, which is this member.
    """
    now = event_time()
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now)
    records: dict[Ref, Record | None] = {}
    fence_operations = []
    for step in change.steps:
        match step:
            case RecordWrite(kind, name, record):
                records[Ref(kind, "", name)] = record
            case FenceRequest(node):
                fencing = machine.get(Ref("Fencing", "", node))
                if fencing is None:
                    return None
                operation = _fence_operation(step, fencing.fencing.spec, now)
                records[Ref("Fencing", "", node)] = FencingRecord(operation.operation.metadata.name)
                fence_operations.append(operation)
            case StandbyDrop():
                if (mutation := _drop_standbys(step, machine, revision)) is None:
                    return None
                command.mutations.append(mutation)
    for ref, record in records.items():
        stored = machine.get(ref)
        if stored is not None:
            if unwrap(stored).metadata.resource_version > revision:
                return None
            _add_record_mutations(command, ref, stored, record, now)
        elif not isinstance(record, FencingRecord):  # the record of a deleted Fencing object is not needed
            return None
    for obj in fence_operations:
        command.mutations.add(put_spec=obj, expect_absent=True)
        command.mutations.add(put_status=obj)
    for step in change.steps:
        if isinstance(step, Event):
            event = build_event(step, now, clock)
            event.internal = event.internal or is_repeated_start(event, machine)
            command.mutations.add(record=event)
    return command


def _add_record_mutations(
    command: store_pb2.Command, ref: Ref, stored: pb.Object, record: Record | None, now: Timestamp
) -> None:
    """Add the mutations that write placement's new state for an object. A ``record`` of None deletes the object."""
    before = unwrap(stored)
    version = before.metadata.resource_version
    if record is None:
        command.mutations.add(delete=ref.key(), purge=True, expect_version=version)
        return
    obj = copy_object(stored)
    write_record(record, obj, now)
    after = unwrap(obj)
    assert not isinstance(before, pb.Event), "an event has no record"
    assert not isinstance(after, pb.Event), "an event has no record"
    if after.spec != before.spec:
        command.mutations.add(put_spec=obj, expect_version=version)
        version = 0  # only an object's first mutation can be conditional
    if after.status != before.status:
        command.mutations.add(put_status=obj, expect_version=version)


def _drop_standbys(drop: StandbyDrop, machine: ClusterStateMachine, revision: float) -> store_pb2.Mutation | None:
    """Return the mutation for a drop, or None if the resource was deleted or has changed after ``revision``."""
    stored = (machine.get(Ref(kind, drop.group, drop.resource)) for kind in RESOURCES)
    obj = copy_object(next(filter(None, stored), pb.Object()))
    if (resource := unwrap_resource(obj)) is None or resource.metadata.resource_version > revision:
        return None
    promotion = resource.status.promotion
    promotion.revision += 1  # An agent's change that is based on the previous state must fail.
    for node in drop.nodes:
        promotion.instances[node].data = pb.PromotableInstance.Outdated
    return store_pb2.Mutation(put_status=obj, expect_version=resource.metadata.resource_version)


def _fence_operation(request: FenceRequest, spec: pb.FencingSpec, now: Timestamp) -> pb.Object:
    """Return a new fence operation.

    It is written together with the record that it is running, so it is never duplicated.
    """
    obj = pb.Object()
    obj.operation.metadata.name = f"fence-{request.node}-{secrets.token_hex(4)}"
    obj.operation.spec.CopyFrom(
        pb.OperationSpec(
            type=pb.OperationSpec.Fence, node=request.node, by=request.executor, reason=request.cause[:256],
            actor="controller", fencing=spec,
        )
    )  # fmt: skip
    obj.operation.status.CopyFrom(pb.OperationStatus(state="Pending", started=now))
    return obj


def build_event(event: Event, time: Timestamp, clock: str = "") -> pb.Event:
    """Return the Event object for a placement event. The store assigns its name."""
    regarding = pb.Key(kind="Group", name=event.group) if event.group else pb.Key(kind="Node", name=event.node)
    elapsed = event.duration
    severity = event_catalog.Severity.NORMAL if event.is_routine else event_catalog.get_reason(event.reason).severity
    result = pb.Event(
        type=severity.value,
        reason=event.reason,
        message=event.message,
        actor=event.actor,
        node=event.node,
        regarding=regarding,
        epoch=event.epoch,
        time=time,
        clock=clock,
        cause=event.cause,
        internal=event.is_internal,
        duration=duration(round(max(0.0, elapsed), 3)) if elapsed is not None else None,
        codes=encode_codes(event.message, event.cause),
    )
    clear_codes_if_too_large(result, MAX_EVENT_BYTES)
    return result


def build_events_command(timed_events: Sequence[tuple[Event, float]], clock: str) -> store_pb2.Command:
    """Return a command that only records events, each given with the seconds since it happened."""
    now = event_time()
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now)
    for event, age in timed_events:
        occurred = Timestamp()
        occurred.FromNanoseconds(now.ToNanoseconds() - round(age * 1e9))
        command.mutations.add(record=build_event(event, occurred, clock))
    return command


def cluster_event(reason: str, **parts: str) -> pb.Event:
    """Return an event about the cluster as a whole. ``parts`` fills the placeholders of the reason's message."""
    event = build_event(Event(reason, event_catalog.format_message(reason, **parts)), event_time())
    event.regarding.CopyFrom(pb.Key(kind="Cluster", name=parts.get("name", "")))
    return event
