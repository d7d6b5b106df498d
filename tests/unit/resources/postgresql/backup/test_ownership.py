"""Test which groups may archive data that another group has archived before."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql.backup import ownership as ownership_module
from hasys.resources.postgresql.backup.own_command import find_stanzas
from hasys.resources.postgresql.backup.ownership import FILE_NAME, StanzaOwnership
from hasys.resources.postgresql.backup.repository import Stanza
from hasys.resources.postgresql.backup.state import BackupState, location_of
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.v1 import objects_pb2 as pb

SPEC = pb.PostgreSQLBackup(stanza="db", repository="/backup")
OTHER_PATH = pb.PostgreSQLBackup(stanza="db", repository="/mnt")


def group(
    data: Path, name: str, address: str = "", uid: str = "", used: pb.PostgreSQLBackup | None = None, node: str = "n1"
):
    state, peer = BackupState(ReplicaDetails()), pb.CopyStatus()
    if used is not None:
        peer.postgresql.backup.CopyFrom(pb.PostgreSQLBackupStatus(location=location_of(used), system="1"))
    state.attach(node, lambda: {"n2": peer}, lambda: address or name)
    state.resource_uid = uid
    return StanzaOwnership(SimpleNamespace(data=data, user=data.owner()), name, state)


def archives(ownership: StanzaOwnership, spec: pb.PostgreSQLBackup = SPEC) -> bool:
    return "archive-push" in ownership.prepare_archive_command(spec)


@pytest.fixture
def hardware(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the identifiers of the machine, for the test to change."""
    identifiers = ["uuid", "card"]
    monkeypatch.setattr(ownership_module, "read_hardware_ids", lambda: set(identifiers))
    return identifiers


@pytest.fixture
def data(tmp_path: Path, hardware: list[str]) -> Path:
    assert archives(group(tmp_path, "production"))
    return tmp_path


def test_production_archives_on_a_standby_in_a_new_cluster_there_and_at_a_new_path(data: Path) -> None:
    assert archives(group(data, "production", "standby"))
    assert archives(group(data, "rebuilt", "standby"))
    assert archives(group(data, "rebuilt", "third"), OTHER_PATH)


@pytest.mark.parametrize("text", ["", "{", "[]", '{"/backup:db": 1}'])
def test_a_damaged_file_is_replaced(data: Path, text: str) -> None:
    (data / FILE_NAME).write_text(text)
    assert archives(group(data, "production"))
    assert not archives(group(data, "copy"))


def test_a_file_that_cannot_be_written_does_not_stop_the_archiving(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).mkdir()
    assert archives(group(tmp_path, "production"))


def test_a_file_from_before_a_take_over_does_not_stop_the_archiving(data: Path) -> None:
    assert archives(group(data, "successor", used=SPEC))


def test_a_stanza_of_its_own_gives_a_copy_no_right_to_that_of_production(data: Path) -> None:
    own = pb.PostgreSQLBackup(stanza="test", repository="/backup")
    copy = group(data, "copy", used=own)
    assert [archives(copy, spec) for spec in (own, SPEC, OTHER_PATH)] == [True, False, False]


def test_a_copy_gets_the_same_stanza_name_only_in_another_empty_repository(data: Path) -> None:
    copy = group(data, "copy")
    assert not copy.claim_if_unused(SPEC, Stanza())
    assert not copy.claim_if_unused(OTHER_PATH, Stanza(last_segment="0" * 24))
    assert copy.claim_if_unused(OTHER_PATH, Stanza())
    assert [archives(copy, spec) for spec in (OTHER_PATH, SPEC)] == [True, False]


def test_only_the_resource_that_was_read_only_takes_over_by_its_manifest(data: Path) -> None:
    reader = group(data, "copy", uid="first")
    assert not archives(reader, pb.PostgreSQLBackup(stanza="db", repository="/backup", read_only=True))
    assert not archives(group(data, "copy", uid="second"))
    assert not archives(reader, OTHER_PATH)
    assert archives(reader)


@pytest.mark.parametrize("identifiers", [["uuid", "new card"], ["new board", "card"], []])
def test_a_repaired_machine_keeps_archiving(data: Path, hardware: list[str], identifiers: list[str]) -> None:
    hardware[:] = identifiers
    assert archives(group(data, "production"))


def test_a_standby_that_was_copied_from_production_archives(data: Path, hardware: list[str]) -> None:
    hardware[:] = ["second server"]
    assert archives(group(data, "production", node="n2"))
    hardware[:] = ["replacement of the first"]
    assert archives(group(data, "production"))


def test_a_clone_of_the_cluster_archives_only_to_a_stanza_of_its_own(data: Path, hardware: list[str]) -> None:
    hardware[:] = ["clone"]
    clone, own = group(data, "production", used=SPEC), pb.PostgreSQLBackup(stanza="test", repository="/backup")
    assert [archives(clone, spec) for spec in (OTHER_PATH, own, SPEC)] == [False, True, False]
    assert not archives(group(data, "production", used=SPEC, node="n2")), "a replica that was copied from the clone"
    assert clone.list_foreign_stanzas(()) == {"db"}
    clone.claim(SPEC)
    assert archives(clone)


def test_a_backup_from_replaced_hardware_is_no_clone(data: Path, hardware: list[str]) -> None:
    hardware[:] = ["replacement"]
    group(data, "production").forget_machines(data)
    assert archives(group(data, "production"))


def test_only_a_copy_has_foreign_stanzas(data: Path) -> None:
    assert group(data, "production").list_foreign_stanzas(()) == set()
    assert group(data, "production").list_foreign_stanzas(["/mnt:read"]) == {"read"}
    assert group(data, "copy").list_foreign_stanzas(()) == {"db"}


@pytest.mark.parametrize(
    ("command", "stanzas"),
    [
        ("pgbackrest --stanza=db archive-push %p", {"db"}),
        ("pgbackrest --stanza 'db-2' archive-push %p", {"db-2"}),
        ("PGBACKREST_STANZA=db /usr/bin/pgbackrest archive-push %p", {"db"}),
        ("sh {script} %p", {"main"}),
        ("cp %p /archive/db/%f", set()),
    ],
)
def test_stanza_of_an_own_command_is_found(tmp_path: Path, command: str, stanzas: set[str]) -> None:
    (script := tmp_path / "archive.sh").write_text('STANZA="main"\npgbackrest --stanza=$STANZA archive-push "$1"\n')
    assert find_stanzas(command.format(script=script)) == stanzas
