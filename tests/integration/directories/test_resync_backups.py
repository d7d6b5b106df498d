"""Test the directories in which a resync backs files up, on a real file system."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from stat import S_IFDIR, S_IFREG

import pytest

from hasys.directories.control_protocol import Directory, Settings
from hasys.directories.fs.removal import remove_tree
from hasys.directories.fs.tree import Tree
from hasys.directories.protocol.changes import ROOT, STAGING, Created, Renamed, Written
from hasys.directories.protocol.messages import Listing, ListingStep
from hasys.directories.protocol.resync_receiver import LocatedObjects, ResyncReceiver
from hasys.directories.protocol.storage_interfaces import DigestDepth
from hasys.directories.storage import shared_inodes
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.directories.storage.resync_backup_quarantine_indexer import register_backups
from hasys.features.backups.restore.objects import opened
from tests.support.directories.inline_loop import InlineLoop
from tests.support.directories.manual_loop import ManualLoop
from tests.support.file_table import assert_same, create_table

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the marks of objects need root")
DIRECTORY, FILE, NEW = b"d" * 16, b"f" * 16, b"n" * 16


@pytest.fixture
def disk(tmp_path: Path) -> DiskStore:
    return DiskStore(Tree(os.open(tmp_path, os.O_RDONLY)), InlineLoop())


def _backed_up_files(root: Path) -> dict[str, bytes]:
    """Return the contents of the backed-up files by their paths within their backup directory."""
    files = (path for path in root.glob(".hasys/kept-*/**/*") if path.is_file())
    return {"/".join(path.relative_to(root).parts[2:]): path.read_bytes() for path in files}


def test_ordinary_resync_deletes_replicated_files_and_backs_up_foreign_ones(disk: DiskStore, tmp_path: Path) -> None:
    disk.apply(Created(ROOT, b"superseded", FILE, S_IFREG | 0o644, 0, 0, 1))
    disk.apply(Written(FILE, 0, b"replicated"))
    disk.forget(FILE)
    (tmp_path / "uploads").mkdir()
    (tmp_path / "uploads/photo").write_bytes(b"foreign")
    (tmp_path / "interrupted").touch()
    receiver = ResyncReceiver(disk, LocatedObjects(disk), preserve_all=False)
    receiver.handle_listing(Listing(ROOT, ListingStep.CLEAR, DigestDepth.NONE, (), first=True, more=False))
    (directory,) = receiver.finish_and_empty_staging("line")
    assert _backed_up_files(tmp_path) == {"uploads/photo": b"foreign"}
    assert disk.has_backup(directory)
    assert disk.is_empty()


def test_large_backup_gets_its_layout_in_a_thread_before_the_next_sync_completes(tmp_path: Path) -> None:
    loop, seen = ManualLoop(), []
    disk = DiskStore(Tree(os.open(tmp_path, os.O_RDONLY)), loop)
    for number in range(200):
        (tmp_path / f".hasys/aside/{number}").touch()
    disk.clear_staging("line", {b"%d" % number: b"mail/%d" % number for number in range(200)})
    assert "0" in _backed_up_files(tmp_path)
    disk.sync(lambda _: seen.extend(_backed_up_files(tmp_path)))
    loop.pending.reverse()
    loop.run()
    assert set(seen) == {f"mail/{number}" for number in range(200)}


def test_backup_directory_can_be_deleted_while_its_objects_are_in_use(disk: DiskStore, tmp_path: Path) -> None:
    disk.apply(Created(ROOT, b"d", DIRECTORY, S_IFDIR | 0o755, 0, 0, 1))
    disk.apply(Created(DIRECTORY, b"f", FILE, S_IFREG | 0o644, 0, 0, 1))
    disk.apply(Renamed(ROOT, b"d", STAGING, b"1.d", DIRECTORY))
    (directory,) = disk.clear_staging("line", {})
    shutil.rmtree(tmp_path / directory)
    assert not disk.has_backup(directory)
    assert (disk.location(FILE), disk.location(DIRECTORY)) == (None, None)
    disk.apply(Created(ROOT, b"new", NEW, S_IFREG | 0o644, 0, 0, 1))
    disk.forget(FILE)
    disk.forget(DIRECTORY)
    disk.apply(Renamed(ROOT, b"new", STAGING, b"2.new", NEW))
    assert disk.list_names(STAGING) == [b"2.new"]


def test_backed_up_symbolic_link_does_not_redirect_another_backup(disk: DiskStore, tmp_path: Path) -> None:
    (tmp_path / "live").mkdir()
    (tmp_path / ".hasys/aside/1.a").symlink_to(tmp_path / "live")
    (tmp_path / ".hasys/aside/2.b").write_bytes(b"kept")
    disk.clear_staging("line", {b"1.a": b"a", b"2.b": b"a/b"})
    assert not os.listdir(tmp_path / "live")
    assert _backed_up_files(tmp_path) == {"2.b": b"kept"}


@pytest.fixture
def deep_path(tmp_path: Path) -> Iterator[Path]:
    """Yield a directory that is removed afterwards. The cleanup of pytest is recursive, and fails on a deep tree."""
    yield tmp_path
    subprocess.run(["rm", "-rf", "--one-file-system", tmp_path], check=True)


def test_tree_of_any_depth_is_deleted_without_following_links(deep_path: Path) -> None:
    (deep_path / "outside").mkdir()
    (deep_path / "outside/file").touch()
    (deep_path / "top").mkdir()
    fd = os.open(deep_path / "top", os.O_RDONLY)
    for _ in range(1500):
        os.mkdir("next", dir_fd=fd)
        os.symlink(deep_path / "outside", "link", dir_fd=fd)
        parent, fd = fd, os.open("next", os.O_RDONLY, dir_fd=fd)
        os.close(parent)
    os.close(fd)
    remove_tree(str(deep_path / "top"))
    assert os.listdir(deep_path) == ["outside"]
    assert os.listdir(deep_path / "outside") == ["file"]


@pytest.mark.parametrize("is_full", [False, True])
def test_backup_of_an_earlier_release_is_separated_from_the_replica(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_full: bool
) -> None:
    live, backup = tmp_path / "data/table", tmp_path / "data/.hasys/kept-line-0"
    backup.mkdir(parents=True)
    for root in (live, tmp_path / "plain"):
        create_table(root)
    subprocess.run(["cp", "-al", live, backup], check=True)
    if is_full:
        monkeypatch.setattr(shared_inodes, "RESERVED_FRACTION", 1)
        monkeypatch.setattr(shared_inodes, "RESERVED_BYTES", 1 << 62)
        monkeypatch.setattr(shared_inodes, "_FICLONE", 0)
    directories = (Directory("data", str(live.parent)),)
    settings = Settings("identity", "shop", "n1", directories, {}, "", "", "", str(tmp_path / "lib"))
    with opened(None, str(live.parent)) as root:
        assert bool(register_backups(settings, {"data": root})) == is_full
    assert os.listdir(backup.parent) == [backup.name]
    if is_full:
        assert (backup / "table/small-0").samefile(live / "small-0")
    else:
        assert_same(tmp_path / "plain", live)
        assert_same(tmp_path / "plain", backup / "table")
