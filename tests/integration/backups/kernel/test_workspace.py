"""Test the file operations of a restore on trees that ransomware has been through."""

import os
import shutil
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from operator import attrgetter
from pathlib import Path
from typing import Any

import pytest

from hasys.config.state.quarantine import Quarantine
from hasys.directories.control_protocol import Directory
from hasys.directories.paths import BACKUP_WORKSPACE
from hasys.features.backups.restore import workspace as workspace_module
from hasys.features.backups.restore.export import Target
from hasys.features.backups.restore.files import Overlay
from hasys.features.backups.restore.objects import CHUNK_BYTES
from hasys.features.backups.restore.records import Layout
from hasys.features.backups.restore.workspace import Workspace
from hasys.model.data_restore import RestoredFiles, Source
from hasys.model.errors import Refused
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]
CP949_NAME = os.fsdecode("문서".encode("cp949"))
ACL = struct.pack("<I" + "HHi" * 5, 2, 1, 7, -1, 2, 5, 1234, 4, 5, -1, 16, 5, -1, 32, 0, -1)
SOURCE, PREVIOUS = Source(1.0, "abcd"), Source(2.0, node="n1", copy="first")
STATE = attrgetter("st_mode", "st_uid", "st_size", "st_mtime_ns")
CHANGING_CALLS = "mkdir symlink mknod link unlink rmdir rename pwrite ftruncate chown chmod utime setxattr removexattr"


class Killed(BaseException):
    pass


def fill(root: Path) -> None:
    (root / "docs").mkdir()
    for name in ("index", "twin", "config", "tool", "same", "page", f"docs/{CP949_NAME}"):
        (root / name).write_bytes(os.fsencode(name).ljust(20))
    os.link(root / "config", root / "docs/config")
    (root / "link").symlink_to("index")
    os.mkfifo(root / "pipe")
    with (root / "sparse").open("wb") as file:
        os.pwrite(file.fileno(), b"end", 3 * CHUNK_BYTES)
    os.setxattr(root / "docs", "system.posix_acl_default", ACL)
    os.setxattr(root / "page", "system.posix_acl_access", ACL)
    for path in (root, *root.rglob("*")):
        os.lchown(path, 33, 33)
        os.utime(path, (1000, 1000), follow_symlinks=False)
    (root / "tool").chmod(0o4755)


def damage(root: Path, outside: Path) -> None:
    (root / "index").write_bytes(b"x" * 20)
    os.utime(root / "index", (1000, 1000))
    (root / "twin").unlink()
    os.link(root / "index", root / "twin")
    shutil.rmtree(root / "docs")
    (root / "docs").symlink_to(outside)
    (root / "config").rename(root / "config.locked")
    (root / "config").symlink_to(outside / "config")
    (root / "page").unlink()
    (root / "page/deep").mkdir(parents=True)
    (root / "pipe").unlink()
    (root / "sparse").write_bytes(b"x" * 4 * CHUNK_BYTES)
    os.chown(root / "tool", 0, 0)
    os.lchown(root / "link", 0, 0)
    os.setxattr(root / "tool", "user.planted", b"1")
    os.setxattr(root, "system.posix_acl_default", ACL)


def describe(root: Path) -> dict[str, object]:
    found, first_names = {}, dict[int, str]()
    for path in (root, *sorted(root.rglob("*"))):
        if not (name := str(path.relative_to(root))).startswith(".hasys"):
            status = path.lstat()
            data = path.read_bytes() if stat.S_ISREG(status.st_mode) else path.is_symlink() and path.readlink()
            xattrs = {key: os.getxattr(path, key) for key in os.listxattr(path, follow_symlinks=False)}
            first = first_names.setdefault(status.st_ino, name)
            found[name] = hash(data), status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, xattrs, first
    return found


class Scene:
    """A damaged directory, and its staged backup."""

    def __init__(self, base: Path) -> None:
        self.live, self.outside, self.quarantine = base / "live", base / "outside", Quarantine(base / "index")
        (self.live / ".hasys").mkdir(parents=True)
        self.outside.mkdir()
        (self.outside / "config").write_text("not part of the group")
        fill(self.live)
        damage(self.live, self.outside)
        directory = Directory("data", str(self.live), ("cache", "*.pid"))
        layout = Layout("shop", (directory,), str(base / "state"), str(base / "index"), "")
        self.workspace = Workspace(layout, {directory.path: directory.path}, lambda _: None)
        copy = self.workspace.allocate({directory.path: 0})
        self.staged = Path(copy.trees[0].location)
        fill(self.staged)
        self.copy = self.workspace.seal(replace(copy, source=SOURCE))

    def put_back(self) -> RestoredFiles:
        return self.workspace.put_back(self.copy, (str(self.live),))


@pytest.fixture(autouse=True)
def synced(monkeypatch: pytest.MonkeyPatch) -> dict[int, object]:
    """The state of each inode at its last sync. Real syncs would wait for all other users of the disk."""
    times: dict[int, object] = {}
    monkeypatch.setattr(os, "fsync", lambda fd: times.update({os.fstat(fd).st_ino: STATE(os.fstat(fd))}))
    monkeypatch.setattr(workspace_module, "call_libc", lambda *_: 0)
    monkeypatch.setattr("hasys.features.backups.restore.mirror._CONCURRENT_SYNCS", 1)
    return times


@pytest.fixture
def scene(tmp_path: Path) -> Scene:
    return Scene(tmp_path)


def run_until_killed(limit: int, work: Callable[[], object]) -> bool:
    """Allow ``limit`` system calls that change something, and return whether the work has finished."""
    calls = count()

    def counted(call: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        if next(calls) >= limit:
            raise Killed
        return call(*args, **kwargs)

    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        for name in CHANGING_CALLS.split():
            patch.setattr(os, name, partial(counted, getattr(os, name)))
        work()
        return True
    return False


def test_installation_is_exact_and_durable_after_a_kill_at_any_call(tmp_path: Path, synced: dict[int, object]) -> None:
    for limit in range(1000):
        scene = Scene(tmp_path / "scene")
        outside, unchanged = describe(scene.outside), (scene.live / "same").stat().st_ctime_ns
        synced.clear()
        if not (has_finished := run_until_killed(limit, partial(scene.workspace.install, scene.copy, False))):
            synced.clear()
            scene.workspace.install(scene.copy, True)
        assert (describe(scene.live), describe(scene.outside)) == (describe(scene.staged), outside)
        assert (scene.live / "sparse").stat().st_blocks * 512 < CHUNK_BYTES
        assert (scene.live / "same").stat().st_ctime_ns == unchanged
        for name in describe(scene.live).keys() - {"same", "link", "pipe"}:
            assert synced.get((scene.live / name).stat().st_ino) == STATE((scene.live / name).stat()), name
        if has_finished:
            break
        shutil.rmtree(tmp_path / "scene")
    assert 30 < limit < 999


def test_undo_also_reverts_files_that_the_restore_did_not_touch(scene: Scene) -> None:
    before = describe(scene.live)
    scene.workspace.keep(scene.copy, PREVIOUS)
    scene.workspace.install(scene.copy, False)
    scene.workspace.discard()
    (scene.live / "same").write_text("written by the service")
    scene.workspace.install(scene.workspace.find(PREVIOUS), False)
    assert describe(scene.live) == before


def test_incomplete_copy_is_never_a_source(scene: Scene) -> None:
    for limit in range(1000):
        if run_until_killed(limit, partial(scene.workspace.keep, scene.copy, PREVIOUS)):
            break
        assert scene.workspace.find(PREVIOUS) is None
        scene.workspace.discard()
        scene.staged.mkdir()
    kept = scene.workspace.find(PREVIOUS)
    Path(kept.trees[0].location, "same").unlink()
    assert scene.workspace.find(PREVIOUS) is None
    with pytest.raises(Refused, match=pattern("data_restore.copy_deleted")):
        scene.workspace.install(kept, False)


def test_excluded_files_and_object_ids_stay_as_they_are(scene: Scene) -> None:
    for name in ("cache/entry", "app.pid", "new/app.pid", "page/app.pid"):
        (scene.live / name).parent.mkdir(exist_ok=True)
        (scene.live / name).write_text("local")
    os.setxattr(scene.live / "index", "trusted.hasys.id", b"present")
    for name in ("index", "config", "."):
        os.setxattr(scene.staged / name, "trusted.hasys.id", b"stale")
    scene.workspace.install(scene.copy, False)
    assert ((scene.live / "cache/entry").read_text(), len(list(scene.live.rglob("*.pid")))) == ("local", 3)
    assert (scene.live / "page").is_file()
    assert os.getxattr(scene.live / "index", "trusted.hasys.id") == b"present"
    assert not os.listxattr(scene.live / "config")


def test_files_that_were_excluded_from_the_backup_stay(scene: Scene) -> None:
    scene.workspace.install(replace(scene.copy, trees=(replace(scene.copy.trees[0], exclude=("*.locked",)),)), False)
    assert (scene.live / "config.locked").exists()


@pytest.mark.parametrize("whole_group", [True, False])
def test_present_file_does_not_become_a_setuid_program(scene: Scene, whole_group: bool) -> None:
    shutil.rmtree(scene.live / "page")
    with (scene.live / "tool").open() as present:
        scene.workspace.install(scene.copy, False) if whole_group else scene.put_back()
        assert not os.fstat(present.fileno()).st_mode & stat.S_ISUID
    assert (scene.live / "tool").stat().st_mode & stat.S_ISUID


def test_clone_for_backups_gives_way_only_on_a_full_disk(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    (clone := scene.live / BACKUP_WORKSPACE).mkdir()
    scene.workspace.allocate({str(scene.live): 1})
    assert clone.exists()
    monkeypatch.setattr(workspace_module, "has_space", lambda path, size: not clone.exists())
    assert scene.workspace.allocate({str(scene.live): 1}).trees[0].location == str(scene.staged)


def test_copy_goes_to_the_data_directory_or_nowhere_on_a_full_disk(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        workspace_module, "has_space", lambda path, size: not size or not path.is_relative_to(scene.live)
    )
    scene.workspace.keep(scene.copy, PREVIOUS)
    assert not scene.quarantine.entries()[0].covered_by
    monkeypatch.setattr(workspace_module, "has_space", lambda path, size: not size)
    assert not scene.workspace.can_keep(scene.copy)
    with pytest.raises(Refused, match=pattern("data_restore.no_space")):
        scene.workspace.watch_disks(scene.copy, 1)


def test_single_files_keep_the_present_versions_and_can_be_restored_twice(scene: Scene) -> None:
    """Plain restic 0.14 fails the second time, because the links exist."""
    shutil.rmtree(scene.live / "page")
    outside = describe(scene.outside)
    assert scene.put_back() == RestoredFiles(restored=10, quarantined=6)
    assert {name for name, item in describe(scene.live).items() if describe(scene.staged).get(name) != item} == {
        ".",
        "config.locked",
    }
    assert (scene.quarantine.entries()[0].location / "index").read_bytes() == b"x" * 20
    assert (scene.put_back(), describe(scene.outside)) == (RestoredFiles(), outside)


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("ibdata1", "database_file"),
        ("index-wal", "database_file"),
        ("index", "file_in_use"),
        ("same", "directory_in_the_way"),
    ],
)
def test_single_files_are_refused_before_anything_changes(scene: Scene, name: str, code: str) -> None:
    with (scene.live / name).open("a"):
        before = describe(scene.live)
        with pytest.raises(Refused, match=pattern(f"data_restore.{code}")):
            scene.put_back()
    assert describe(scene.live) == before


def test_file_that_was_saved_after_its_copy_is_not_replaced(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.rmtree(scene.live / "page")
    monkeypatch.setattr(Overlay, "keep_present", lambda *_: (scene.live / "index").write_text("newer"))
    with pytest.raises(Refused, match=pattern("data_restore.file_in_use")):
        scene.put_back()
    assert (scene.live / "index").read_text() == "newer"


def test_copy_beside_production_needs_an_empty_private_directory(scene: Scene) -> None:
    os.chown(scene.live / "page/deep", 33, 33)
    for path in (scene.outside, scene.live / "page/deep"):
        with pytest.raises(Refused, match=pattern("data_restore.out_in_use")):
            Target(str(path), 0)
    with pytest.raises(NotADirectoryError):
        Target(str(scene.live / "docs"), 0)
