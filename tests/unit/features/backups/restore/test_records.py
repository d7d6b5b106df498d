"""Test the records that the restores of a group keep on a node."""

from pathlib import Path

from hasys.config.state import damage_notices
from hasys.config.state.quarantine import Quarantine
from hasys.features.backups.restore.records import Copy, list_kept, write_record
from hasys.model.data_restore import Marker, Source


def test_other_records_are_not_taken_for_damaged_copies(tmp_path: Path) -> None:
    write_record(str(tmp_path), "last-1234", Marker("", "", Source()))
    write_record(str(tmp_path), "abcd", Copy(()))
    assert list_kept(str(tmp_path), Quarantine(tmp_path / "quarantine")) == ("abcd",)
    assert damage_notices.find([tmp_path]) == []
