"""Test which of the objects that share an ID keeps it."""

import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from hasys.directories.control_protocol import Directory
from hasys.directories.fs.tree import ID_XATTR
from hasys.directories.protocol.object_ids import preexisting_id
from hasys.directories.storage import ctime_watermark, inspection, standby_read_only_mount
from hasys.directories.storage.incarnation import birth_time
from hasys.directories.storage.sole_writer_tracking import WriteTracker

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="trusted attributes need root")
ID = preexisting_id(b"shared by 3")


@pytest.mark.parametrize("cause", ["removed exclusion", "too many suspects", "added again"])
def test_suspect_loses_the_id_that_another_directory_of_the_group_has(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    monkeypatch.setattr(standby_read_only_mount, "is_write_protected", lambda _: True)
    if cause == "too many suspects":
        monkeypatch.setattr(inspection, "MAX_SUSPECTS", 0)
    with ExitStack() as undo:
        roots = {}
        for name in "ab":
            (tmp_path / name / ".hasys").mkdir(parents=True)
            roots[name], metadata = (os.open(tmp_path / name / part, os.O_RDONLY) for part in (".", ".hasys"))
            undo.callback(os.close, roots[name])
            undo.callback(os.close, metadata)
            ctime_watermark.advance(metadata, 0)
        names = "a/current", "b/returned", "b/excluded"
        for name in names:
            (tmp_path / name).touch()
            binding = (tmp_path / name).stat().st_ino ^ birth_time(roots[name[0]], ".hasys")
            os.setxattr(tmp_path / name, ID_XATTR, ID + binding.to_bytes(8))
        directories = [Directory(name, str(tmp_path / name), ("excluded",)) for name in roots]
        tracker = WriteTracker(tmp_path / "run", "group", directories, roots, undo)
        tracker.select_directories_to_scan(dict.fromkeys("a" if cause == "added again" else "ab", ()), 0, idle=True)
        if cause != "added again":
            tracker.include_formerly_excluded("b", ("returned",))
        assert tracker.needs_external_change_scan
        result = tracker.inspect()
    assert [os.getxattr(tmp_path / name, ID_XATTR).startswith(ID) for name in names] == [True, False, True]
    assert result.finding is None
    assert ID not in {record.id for record in result.records}
    assert bool(result.records) == (cause != "added again")
