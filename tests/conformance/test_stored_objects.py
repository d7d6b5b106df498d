"""Check that data stored by an earlier version has the same meaning in this version.

No field number may be reused, no type changed and no enum value removed. The golden files are in tests/data, and
tests/conformance/golden_store.py explains how to extend them.
"""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import (
    FieldDescriptorProto,
    FileDescriptorProto,
    FileDescriptorSet,
)

from hasys.api.schema.kinds import KINDS
from hasys.store.log.file_operations import LogDirectory
from hasys.store.raft.journal import open_journal
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import store_pb2
from tests.conformance.golden_store import (
    DATA_DIR,
    DECODED_FILE,
    SCHEMA_FILE,
    STORE_DIR,
    WITHOUT_CODES_DIR,
    MessageFiller,
    current_schema,
    filled_snapshot,
    read_store,
)
from tests.conformance.schema_changes import enums_by_name, incompatibilities, messages_by_name

# ---------------------------------------------------------------- schema comparison


# ---------------------------------------------------------------- golden files
@pytest.fixture(params=[DATA_DIR, WITHOUT_CODES_DIR], ids=["latest", "without codes"])
def recording(request: pytest.FixtureRequest) -> Path:
    """Return the directory with the golden files of one version."""
    return Path(request.param)


@pytest.fixture
def store(recording: Path, tmp_path: Path) -> Path:
    """Return a copy of the golden data directory."""
    return Path(shutil.copytree(recording / STORE_DIR.name, tmp_path / "store"))


def test_schema_keeps_every_field_and_enum_value_ever_stored() -> None:
    assert incompatibilities(FileDescriptorSet.FromString(SCHEMA_FILE.read_bytes()), current_schema()) == []


def test_golden_data_directory_decodes_unchanged(recording: Path, store: Path) -> None:
    assert read_store(store) == json.loads((recording / DECODED_FILE.name).read_text())


def test_state_machine_serves_every_recorded_object(store: Path) -> None:
    disk = LogDirectory(store)
    snapshot = open_journal(disk).journal.snapshot
    disk.close()
    assert snapshot is not None
    recorded = store_pb2.Snapshot.FromString(snapshot.data)
    machine = ClusterStateMachine()
    machine.restore(snapshot.index, snapshot.data)
    served = {obj.WhichOneof("kind"): obj for kind in KINDS for obj in machine.list(kind)}
    assert served == {obj.WhichOneof("kind"): obj for obj in recorded.objects}
    assert store_pb2.Snapshot.FromString(machine.snapshot()).epoch_floor == recorded.epoch_floor


def test_recorded_snapshot_has_no_unknown_fields(store: Path) -> None:
    """The bytes of a removed field would be carried along without being read."""
    disk = LogDirectory(store)
    snapshot = open_journal(disk).journal.snapshot
    disk.close()
    assert snapshot is not None
    recorded = store_pb2.Snapshot.FromString(snapshot.data)
    before = recorded.ByteSize()
    recorded.DiscardUnknownFields()
    assert recorded.ByteSize() == before


def test_every_object_kind_is_recorded() -> None:
    recorded = {kind for obj in json.loads(DECODED_FILE.read_text())["snapshot"]["objects"] for kind in obj}
    missing = {kind.field for kind in KINDS.values()} - recorded
    assert missing == set(), "run python -m tests.conformance.golden_store"


def test_filler_sets_every_field_of_each_kind() -> None:
    for obj in filled_snapshot(MessageFiller()).objects:
        body = getattr(obj, obj.WhichOneof("kind") or "")
        assert {f.name for f in body.DESCRIPTOR.fields} == {f.name for f, _ in body.ListFields()}


# ---------------------------------------------------------------- tests of the comparison itself
def _field(descriptors: FileDescriptorSet, message: str, name: str) -> FieldDescriptorProto:
    return next(field for field in messages_by_name(descriptors)[message].field if field.name == name)


def _renumber(descriptors: FileDescriptorSet) -> None:
    _field(descriptors, "hasys.v1.GroupStatus", "phase").number = 77


def _retype(descriptors: FileDescriptorSet) -> None:
    _field(descriptors, "hasys.v1.Assignment", "epoch").type = FieldDescriptorProto.TYPE_STRING


def _make_repeated(descriptors: FileDescriptorSet) -> None:
    _field(descriptors, "hasys.v1.Assignment", "node").label = FieldDescriptorProto.LABEL_REPEATED


def _rename(descriptors: FileDescriptorSet) -> None:
    _field(descriptors, "hasys.v1.Event", "reason").name = "why"


def _drop_message(descriptors: FileDescriptorSet) -> None:
    file: FileDescriptorProto = next(f for f in descriptors.file if f.name.endswith("objects.proto"))
    del file.message_type[[m.name for m in file.message_type].index("Delay")]


def _drop_value(descriptors: FileDescriptorSet) -> None:
    del enums_by_name(descriptors)["hasys.v1.Failover.Mode"].value[-1]


def _renumber_value(descriptors: FileDescriptorSet) -> None:
    enums_by_name(descriptors)["hasys.v1.NodeSpec.Role"].value[1].number = 9


def _change_message_type(descriptors: FileDescriptorSet) -> None:
    _field(descriptors, "hasys.v1.Application", "spec").type_name = ".hasys.v1.DelaySpec"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (_renumber, "hasys.v1.GroupStatus.phase: its number was 2, is 77"),
        (_retype, "hasys.v1.Assignment.epoch: its type was 4, is 9"),
        (_make_repeated, "hasys.v1.Assignment.node: its label was 1, is 3"),
        (_rename, "hasys.v1.Event.reason: the field is gone"),
        (_drop_message, "hasys.v1.Delay: the message is gone"),
        (_drop_value, "hasys.v1.Failover.Mode.Manual: was 1, is gone"),
        (_renumber_value, "hasys.v1.NodeSpec.Role.Witness: was 1, is 9"),
        (
            _change_message_type,
            "hasys.v1.Application.spec: its type_name was .hasys.v1.ApplicationSpec, is .hasys.v1.DelaySpec",
        ),
    ],
)
def test_incompatible_schema_change_is_reported(change: Callable[[FileDescriptorSet], None], message: str) -> None:
    changed = current_schema()
    change(changed)
    assert message in incompatibilities(current_schema(), changed)


def test_schema_additions_are_compatible() -> None:
    changed = current_schema()
    messages_by_name(changed)["hasys.v1.Event"].field.add(name="more", number=99, type=FieldDescriptorProto.TYPE_STRING)
    enums_by_name(changed)["hasys.v1.Failover.Mode"].value.add(name="Later", number=9)
    assert incompatibilities(current_schema(), changed) == []
