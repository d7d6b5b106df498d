"""Golden files that hold what an earlier version stored, and that every later version must be able to read.

``python -m tests.conformance.golden_store`` writes the files, and tests/conformance/test_stored_objects.py reads them.
Run the command only after adding a field, an enum value or a kind to proto/, so that the addition is protected from
then on. It refuses to run if anything that is already recorded would be lost.
"""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from hasys.api.schema.kinds import KINDS
from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import open_journal
from hasys.v1 import api_pb2, monitors_pb2, objects_pb2, raft_pb2, rules_pb2, store_pb2
from tests import ROOT

DATA_DIR = ROOT / "tests/data"
SCHEMA_FILE = DATA_DIR / "schema.binpb"
STORE_DIR = DATA_DIR / "store"
"""The data directory of a member, with its journal, snapshot and markers."""
DECODED_FILE = DATA_DIR / "meaning.json"
"""The decoded content of the store's files, keyed by field name."""
WITHOUT_CODES_DIR = DATA_DIR / "without-codes"
"""The ``store`` and ``meaning.json`` of the last version without message codes. These files are never regenerated."""
PROTO_MODULES = (rules_pb2, monitors_pb2, objects_pb2, store_pb2, raft_pb2, api_pb2)


# ---------------------------------------------------------------- messages with every field set
class MessageFiller:
    """Fills protobuf messages, giving each field a distinct value."""

    def __init__(self, after: int = 0) -> None:
        """Start after the first ``after`` values, which are already in use."""
        self._serial = after

    def fill(self, message: Message, choice: int = 0) -> None:
        """Set every field. In each oneof, set the field whose index is ``choice`` modulo the number of fields."""
        for field in _fields_to_fill(message, choice):
            if _is_map(field):
                self._add_map_entry(getattr(message, field.name), field, choice)
            elif field.is_repeated:
                for offset in range(2):
                    self._append(getattr(message, field.name), field, choice + offset)
            elif field.message_type is not None:
                child = getattr(message, field.name)
                child.SetInParent()
                self.fill(child, choice)
            else:
                setattr(message, field.name, self._next_value(field, choice))

    def _append(self, values: Any, field: FieldDescriptor, choice: int) -> None:
        if field.message_type is not None:
            self.fill(values.add(), choice)
        else:
            values.append(self._next_value(field, choice))

    def _add_map_entry(self, values: Any, field: FieldDescriptor, choice: int) -> None:
        entry = _message_type(field).fields_by_name
        key = self._next_value(entry["key"], choice)
        if entry["value"].message_type is not None:
            self.fill(values[key], choice)
        else:
            values[key] = self._next_value(entry["value"], choice)

    def _next_value(self, field: FieldDescriptor, choice: int) -> Any:
        self._serial += 1
        kinds = FieldDescriptor
        if field.enum_type is not None:
            return field.enum_type.values[-1 - choice % len(field.enum_type.values)].number
        if field.type == kinds.TYPE_STRING:
            return f"t{self._serial}"
        if field.type == kinds.TYPE_BYTES:
            return f"b{self._serial}".encode()
        if field.type == kinds.TYPE_BOOL:
            return True
        if field.type in (kinds.TYPE_DOUBLE, kinds.TYPE_FLOAT):
            return self._serial + 0.5
        return self._serial


def _fields_to_fill(message: Message, choice: int) -> Iterator[Any]:
    for field in message.DESCRIPTOR.fields:
        oneof = field.containing_oneof
        if oneof is None or oneof.fields[choice % len(oneof.fields)] is field:
            yield field


def _is_map(field: FieldDescriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def _message_type(field: FieldDescriptor) -> Descriptor:
    assert field.message_type is not None
    return field.message_type


def filled_object(filler: MessageFiller, kind: str) -> objects_pb2.Object:
    """Return a filled object of the given kind, with a name and group that are valid in the store."""
    obj = objects_pb2.Object()
    body = getattr(obj, KINDS[kind].field)
    body.SetInParent()
    filler.fill(body, 1)
    body.metadata.name = f"a-{kind.lower()}"
    body.metadata.group = "a-group" if KINDS[kind].grouped or KINDS[kind].is_monitor else ""
    if kind == "VirtualIP":  # The state machine compares addresses.
        body.spec.address = "10.0.0.9/24"
    return obj


def filled_snapshot(filler: MessageFiller) -> store_pb2.Snapshot:
    """Return a snapshot with one object of every kind."""
    snapshot = store_pb2.Snapshot()
    filler.fill(snapshot)
    del snapshot.objects[:]
    snapshot.objects.extend(filled_object(filler, kind) for kind in sorted(KINDS))
    return snapshot


def filled_commands(filler: MessageFiller) -> list[bytes]:
    """Return log entry payloads: a command with every kind of mutation, and the two membership messages."""
    command = store_pb2.Command()
    filler.fill(command)
    del command.mutations[:]
    actions = store_pb2.Mutation.DESCRIPTOR.oneofs_by_name["action"].fields
    for choice in range(len(actions)):
        filler.fill(command.mutations.add(), choice)
    admission, membership = raft_pb2.Admission(), raft_pb2.Membership()
    filler.fill(admission)
    filler.fill(membership)
    return [command.SerializeToString(), admission.SerializeToString(), membership.SerializeToString()]


# ---------------------------------------------------------------- golden files
def write_store(directory: Path) -> None:
    """Write the data directory of a member with a snapshot, several log entries, a term and a vote."""
    filler = MessageFiller()
    snapshot = filled_snapshot(filler).SerializeToString(deterministic=True)
    directory.mkdir(parents=True)
    disk = LogDirectory(directory)
    journal = open_journal(disk).journal
    for index, payload in enumerate([b"old", *filled_commands(filler)], start=2):
        journal.append(payload, index, 1)
    journal.set_term_and_vote(7, "n2")
    journal.become_voter()
    journal.compact_with_snapshot(SnapshotFile(2, 1, snapshot), keep=0)
    while (job := journal.take_disk_job()) is not None:
        job.run()
        journal.complete_disk_job(job)
    disk.close()


def read_store(directory: Path) -> dict[str, Any]:
    """Return the content of the files as this version decodes it. Pass a copy, because opening may modify them."""
    disk = LogDirectory(directory)
    opened = open_journal(disk)
    disk.close()
    journal = opened.journal
    assert journal.snapshot is not None, opened.loss_reason
    payloads = [command for command, _, _ in journal.items[1:]]
    types: tuple[Any, ...] = (store_pb2.Command, raft_pb2.Admission, raft_pb2.Membership)
    return {
        "lost": opened.loss_reason,
        "term": journal.term,
        "votedFor": journal.voted_for,
        "voting": journal.voting,
        "log": [[index, term] for _, index, term in journal.items],
        "snapshot": to_dict(store_pb2.Snapshot.FromString(journal.snapshot.data)),
        "entries": [to_dict(kind.FromString(payload)) for kind, payload in zip(types, payloads, strict=True)],
    }


def to_dict(message: Message) -> Any:
    """Return the message as a dictionary that uses the names of fields and enum values instead of their numbers."""
    return MessageToDict(message, preserving_proto_field_name=True)


def current_schema() -> FileDescriptorSet:
    """Return the protobuf schema of this version."""
    descriptors = FileDescriptorSet()
    for module in PROTO_MODULES:
        file = descriptor_pb2.FileDescriptorProto()
        module.DESCRIPTOR.CopyToProto(file)
        descriptors.file.add().CopyFrom(file)
    return descriptors


def main() -> int:
    """Regenerate the golden files, unless that would lose something that is recorded."""
    from tests.conformance.schema_changes import incompatibilities

    if SCHEMA_FILE.exists():
        broken = incompatibilities(FileDescriptorSet.FromString(SCHEMA_FILE.read_bytes()), current_schema())
        if broken:
            print("refused: stored objects of earlier versions could not be read:", *broken, sep="\n  ")
            return 1
    shutil.rmtree(STORE_DIR, ignore_errors=True)
    write_store(STORE_DIR)
    SCHEMA_FILE.write_bytes(current_schema().SerializeToString(deterministic=True))
    DECODED_FILE.write_text(json.dumps(read_store(STORE_DIR), indent=1, sort_keys=True) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
