"""Test links and extended attributes in CP949, which restic 0.14 alters."""

import os
from pathlib import Path

import pytest

from hasys.directories.control_protocol import Directory
from hasys.features.backups.restic.survey import take_survey
from hasys.features.backups.restore.files import Overlay
from hasys.features.backups.restore.mirror import Mirror
from hasys.features.backups.restore.objects import opened
from hasys.features.backups.restore.records import Copy, Layout, Tree
from hasys.features.backups.restore.workspace import Workspace
from tests.support.messages import has_message

INTACT, ALTERED = os.fsdecode("문서".encode("cp949")), "\ufffd" * 4


def build(root: Path, name: str, value: bytes = b"1") -> Path:
    root.mkdir()
    (root / "link").symlink_to(name)
    for file, content in (("same", ""), ("changed", root.name)):
        (root / file).write_text(content)
        os.setxattr(root / file, f"user.{name}", value)
    return root


@pytest.mark.parametrize("is_whole", [True, False], ids=["group", "files"])
@pytest.mark.parametrize(
    ("present", "value", "link", "xattrs"),
    [
        (INTACT, b"1", INTACT, {INTACT: b"1"}),
        (INTACT, b"2", INTACT, {INTACT: b"2", ALTERED: b"1"}),
        (INTACT + "x", b"1", ALTERED, {ALTERED: b"1"}),
    ],
    ids=["intact", "other-value", "other-name"],
)
def test_altered_form_replaces_no_original(
    tmp_path: Path, is_whole: bool, present: str, value: bytes, link: str, xattrs: dict[str, bytes]
) -> None:
    staged, live = build(tmp_path / "staged", ALTERED), build(tmp_path / "live", present, value)
    with opened(None, str(staged)) as source, opened(None, str(live)) as target:
        if is_whole:
            Mirror(source, target).run(None)
        else:
            Overlay("shop", str(live), source, target, [str(live)], None).apply()
    assert (os.readlink(live / "link"), (live / "changed").read_text()) == (link, "staged")
    for file in (live / "same", live / "changed"):
        names = (name for name in os.listxattr(file) if name.startswith("user."))
        assert {name.removeprefix("user."): os.getxattr(file, name) for name in names} == xattrs


@pytest.mark.parametrize(("name", "count"), [(INTACT, 1), ("문서", 0)], ids=["cp949", "utf-8"])
def test_backup_names_the_affected_files(tmp_path: Path, name: str, count: int) -> None:
    live = build(tmp_path / "live", name)
    notes = take_survey([str(live)], 0, [])[1].notes
    assert [has_message(note, "group_backup.altered_names", count="3", path=f"{live}/changed") for note in notes] == [
        True
    ] * count


@pytest.mark.parametrize(("name", "count"), [(ALTERED, 1), (INTACT, 0)], ids=["altered", "intact"])
def test_restore_names_the_affected_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, count: int
) -> None:
    # It would sync the whole disk.
    monkeypatch.setattr("hasys.features.backups.restore.workspace.call_libc", lambda *_: 0)
    monkeypatch.setattr("hasys.features.backups.restore.workspace.has_space", lambda *_: True)
    staged, live = str(build(tmp_path / "staged", name)), str(build(tmp_path / "live", INTACT))
    layout = Layout("shop", (Directory("data", live, ()),), str(tmp_path / "state"), str(tmp_path / "index"), "")
    workspace, copy = Workspace(layout, {live: live}, lambda _: None), Copy((Tree(live, staged),))
    notes = workspace.seal(copy).notes
    assert [has_message(note, "data_restore.altered_names", count="3", path=f"{live}/changed") for note in notes] == [
        True
    ] * count
    assert workspace.put_back(copy, (live,)).notes == notes
