"""Convert between the records in hasys/model/placement_records.py and the stored objects that hold them.

A plain field with the same name on both sides is copied automatically. Timestamps belong to the store: they are set
when a value changes, and no decision reads them.
"""

import zlib
from dataclasses import asdict, fields
from typing import Any

from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.prose_fields import get_prose, prose_fields, set_prose
from hasys.api.schema.protobuf_time_conversion import duration, seconds
from hasys.model import placement_records
from hasys.model.coded_messages import encode_codes
from hasys.model.database_replica_record import MajorVersionChange, ReplicaRecord
from hasys.model.farm_bucket_sets import from_hex, to_hex
from hasys.model.in_sync_set import CopySet, ReplicaMetadata
from hasys.model.message_codes import NO_REASON, Reason
from hasys.v1 import objects_pb2 as pb

_LOCAL_FIELDS: dict[str, Any] = {"until": 0, "clock": "", "former_line": "", "added_empty": (), "dropped": {}}
"""The fields of a replica's metadata that are not sent to other nodes, with the values that they get on reading."""


def write_record(record: placement_records.Record, obj: pb.Object, now: Timestamp) -> None:
    """Write placement's state for a group, node, fencing or operation into the stored object.

    The values that differ from the stored ones get new timestamps.
    """
    match record:
        case placement_records.GroupRecord():
            _write_group(record, obj.group.status, now)
        case placement_records.NodeRecord():
            _write_node(record, obj.node, now)
        case placement_records.FencingRecord():
            set_fields(obj.fencing.status, _field_values(record))
        case placement_records.OperationRecord():
            _write_operation(record, obj.operation.status, now)


# ---------------------------------------------------------------- groups
def group_record(status: pb.GroupStatus) -> placement_records.GroupRecord:
    assignment = status.assignment
    return _from_message(
        placement_records.GroupRecord,
        status,
        assignment=_from_message(
            placement_records.Assignment,
            assignment,
            earlier=tuple((holder.node, holder.epoch) for holder in assignment.earlier),
        ),
        phase=placement_records.Phase(status.phase or "Stopped"),
        typed_reason=stored_reason(status),
        failures={
            node: _from_message(placement_records.GroupFailureRecord, failure)
            for node, failure in status.failures.items()
        },
        failovers=tuple(status.failovers),
        paused_until=status.paused_until.seconds,
        copies={name: replica_record_of(stored) for name, stored in status.copies.items()},
        directories=in_sync_set_of(status.directories),
        seed=status.farm.seed,
        shares={node: from_hex(buckets) for node, buckets in status.farm.shares.items()},
    )


def replica_record_of(stored: pb.Copies) -> ReplicaRecord:
    """Return the record of which replicas of a database may take over."""
    return _from_message(
        ReplicaRecord, stored, standbys=tuple(stored.standbys), version_change=_version_change_of(stored)
    )


def _version_change_of(stored: pb.Copies) -> MajorVersionChange | None:
    if not stored.HasField("version_change"):
        return None
    change = stored.version_change
    return _from_message(MajorVersionChange, change, previous_nodes=tuple(change.previous_nodes))


def replica_record_message(record: ReplicaRecord) -> pb.Copies:
    """Return the stored form of a database's replica record."""
    return pb.Copies(**asdict(record))


def in_sync_set_of(stored: pb.CopySet) -> CopySet:
    """Return the in-sync set of a group's directories."""
    return _from_message(CopySet, stored, members=dict(stored.members))


def in_sync_set_message(in_sync_set: CopySet) -> pb.CopySet:
    """Return the stored form of an in-sync set."""
    return pb.CopySet(**_field_values(in_sync_set))


def replica_metadata_of(stored: pb.CopyNotes) -> ReplicaMetadata:
    """Return a directory replica's metadata from the message that its node reported."""
    return _from_message(ReplicaMetadata, stored, copies=in_sync_set_of(stored.copies), **_LOCAL_FIELDS)


def replica_metadata_message(metadata: ReplicaMetadata) -> pb.CopyNotes:
    """Return the message in which a node reports a replica's metadata."""
    shared = {name: value for name, value in _field_values(metadata).items() if name not in _LOCAL_FIELDS}
    shared["copies"] = in_sync_set_message(metadata.copies)
    return pb.CopyNotes(**shared)


def reason_message(reason: Reason) -> pb.TypedReason:
    return pb.TypedReason(kind=str(reason.kind), nodes=reason.nodes)


def stored_reason(status: pb.GroupStatus) -> Reason:
    """Return the reason that placement has recorded, unless an older leader has replaced the text since.

    Such a leader keeps the fields that it does not know.
    """
    is_current = status.HasField("typed_reason") and status.reason_checksum == _checksum(status.reason)
    return Reason(status.typed_reason.kind, tuple(status.typed_reason.nodes)) if is_current else NO_REASON


def _checksum(text: str) -> int:
    return zlib.crc32(text.encode())


def _write_group(record: placement_records.GroupRecord, status: pb.GroupStatus, now: Timestamp) -> None:
    a, before = record.assignment, group_record(status)
    since = status.assignment.since if a.epoch == before.assignment.epoch else now
    earlier = [pb.Holder(node=node, epoch=epoch) for node, epoch in a.earlier]
    fields: dict[str, Any] = {**_field_values(a), "earlier": earlier, "since": since}
    assignment = pb.Assignment(**fields, codes=encode_codes(a.cause))
    failures = {}
    for node, failure in record.failures.items():
        unchanged = before.failures.get(node) == failure
        failures[node] = pb.StartFailure(
            **_field_values(failure),
            time=status.failures[node].time if unchanged else now,
            codes=encode_codes(failure.message),
        )
    if record.phase is not before.phase or not status.phase:
        status.phase_since.CopyFrom(now)
    copies = {name: replica_record_message(copies) for name, copies in record.copies.items()}
    directories = in_sync_set_message(record.directories) if record.directories.generation else None
    has_reason = record.typed_reason != NO_REASON
    changed = {
        "phase": record.phase.value, "assignment": assignment, "failures": failures, "copies": copies,
        "directories": directories, "loss_accepted_epoch": record.loss_accepted_epoch or None,
        "typed_reason": reason_message(record.typed_reason) if has_reason else None,
        "reason_checksum": _checksum(record.reason) if has_reason else None,
    }  # fmt: skip
    until = Timestamp(seconds=record.paused_until) if record.paused_until else None
    values: dict[str, Any] = {**_field_values(record), **changed, "paused_until": until}
    seed, shares = values.pop("seed"), {node: to_hex(buckets) for node, buckets in values.pop("shares").items()}
    set_fields(status, values | {"farm": pb.FarmStatus(seed=seed, shares=shares) if seed else None})


# ---------------------------------------------------------------- nodes
def node_record(node: pb.Node) -> placement_records.NodeRecord:
    status = node.status
    return _from_message(
        placement_records.NodeRecord,
        status,
        state=placement_records.NodeState(status.state) if status.state else None,
        drained=node.spec.drained,
        cut=tuple(status.cut),
        watchdog=seconds(status.watchdog),
        reboot=_from_message(placement_records.Reboot, status.reboot) if status.HasField("reboot") else None,
    )


def _write_node(record: placement_records.NodeRecord, node: pb.Node, now: Timestamp) -> None:
    state = record.state.value if record.state else ""
    if state != node.status.state:
        node.status.state_since.CopyFrom(now)
    values = _field_values(record)
    node.spec.drained = values.pop("drained")
    values["state"] = state
    values["watchdog"] = duration(record.watchdog) if record.watchdog else None
    values["reboot"] = (
        pb.NodeReboot(**_field_values(reboot), codes=encode_codes(reboot.cause)) if (reboot := record.reboot) else None
    )
    set_fields(node.status, values)


# ---------------------------------------------------------------- operations
def operation_record(status: pb.OperationStatus) -> placement_records.OperationRecord:
    """Return the record of an operation from its stored status."""
    state = placement_records.OperationState(status.state or "Pending")
    return _from_message(placement_records.OperationRecord, status, state=state, duration=seconds(status.duration))


def _write_operation(record: placement_records.OperationRecord, status: pb.OperationStatus, now: Timestamp) -> None:
    ended = record.state in (placement_records.OperationState.SUCCEEDED, placement_records.OperationState.FAILED)
    if not status.HasField("started"):
        status.started.CopyFrom(now)
    if ended:
        status.finished.CopyFrom(now)
    elapsed = duration(round(max(0.0, record.duration), 3)) if ended or record.duration else None
    set_fields(status, _field_values(record) | {"state": record.state.value, "duration": elapsed})


def fencing_record(status: pb.FencingStatus) -> placement_records.FencingRecord:
    return _from_message(placement_records.FencingRecord, status)


# ---------------------------------------------------------------- fields with matching names
def _from_message[T](kind: type[T], message: Message, **overrides: object) -> T:
    """Build a dataclass from the message's fields of the same names, except for those given in ``overrides``."""
    prose = prose_fields(message.DESCRIPTOR)
    copied = {
        f.name: (get_prose if f.name in prose else getattr)(message, f.name)
        for f in fields(kind)  # type: ignore[arg-type]
        if f.name not in overrides
    }
    return kind(**copied, **overrides)


def _field_values(value: Any) -> dict[str, Any]:
    return {f.name: getattr(value, f.name) for f in fields(value)}


def set_fields(message: Message, values: dict[str, Any]) -> None:
    """Replace the given fields of a message and leave the others unchanged. None clears a field."""
    prose = prose_fields(message.DESCRIPTOR)
    plain = {name: value for name, value in values.items() if name not in prose or value is None}
    for name in plain:
        message.ClearField(name)
    message.MergeFrom(type(message)(**plain))
    if len(plain) < len(values):
        set_prose(message, **{name: value for name, value in values.items() if name not in plain})
