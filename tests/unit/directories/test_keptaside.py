"""The directories in which a resync keeps files, on a real file system."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from stat import S_IFDIR, S_IFREG

import pytest

from hasys.directories.disk import Disk
from hasys.directories.keptaside import remove_tree
from hasys.directories.tree import Tree
from hasys.replication.changes import ASIDE, ROOT, Made, Renamed, Written
from hasys.replication.messages import Listing, Step
from hasys.replication.mixture import Found, Mixture
from hasys.replication.port import Depth
from tests.unit.directories.test_bulk import Threads

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the marks of objects need root")
DIRECTORY, FILE, NEW = b"d" * 16, b"f" * 16, b"n" * 16


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    return Disk(Tree(os.open(tmp_path, os.O_RDONLY)), Threads())


def _kept(root: Path) -> dict[str, bytes]:
    """Return the kept files by their paths within their directory."""
    files = (path for path in root.glob(".hasys/kept-*/**/*") if path.is_file())
    return {"/".join(path.relative_to(root).parts[2:]): path.read_bytes() for path in files}


def test_ordinary_resync_deletes_replicated_files_and_keeps_foreign_ones(disk: Disk, tmp_path: Path) -> None:
    disk.apply(Made(ROOT, b"superseded", FILE, S_IFREG | 0o644, 0, 0, 1))
    disk.apply(Written(FILE, 0, b"replicated"))
    disk.forget(FILE)
    (tmp_path / "uploads").mkdir()
    (tmp_path / "uploads/photo").write_bytes(b"foreign")
    (tmp_path / "interrupted").touch()
    mixture = Mixture(disk, Found(disk), keep=False)
    mixture.listing(Listing(ROOT, Step.CLEAR, Depth.NOTHING, (), first=True, more=False))
    (directory,) = mixture.finish("line")
    assert _kept(tmp_path) == {"uploads/photo": b"foreign"}
    assert disk.is_kept(directory)
    assert disk.is_empty()


def test_kept_directory_can_be_deleted_while_its_objects_are_in_use(disk: Disk, tmp_path: Path) -> None:
    disk.apply(Made(ROOT, b"d", DIRECTORY, S_IFDIR | 0o755, 0, 0, 1))
    disk.apply(Made(DIRECTORY, b"f", FILE, S_IFREG | 0o644, 0, 0, 1))
    disk.apply(Renamed(ROOT, b"d", ASIDE, b"1.d", DIRECTORY))
    (directory,) = disk.clear_aside("line", {})
    shutil.rmtree(tmp_path / directory)
    assert not disk.is_kept(directory)
    assert (disk.place(FILE), disk.place(DIRECTORY)) == (None, None)
    disk.apply(Made(ROOT, b"new", NEW, S_IFREG | 0o644, 0, 0, 1))
    disk.forget(FILE)
    disk.forget(DIRECTORY)
    disk.apply(Renamed(ROOT, b"new", ASIDE, b"2.new", NEW))
    assert disk.names(ASIDE) == [b"2.new"]


def test_kept_symbolic_link_does_not_redirect_another_kept_file(disk: Disk, tmp_path: Path) -> None:
    (tmp_path / "live").mkdir()
    (tmp_path / ".hasys/aside/1.a").symlink_to(tmp_path / "live")
    (tmp_path / ".hasys/aside/2.b").write_bytes(b"kept")
    disk.clear_aside("line", {b"1.a": b"a", b"2.b": b"a/b"})
    assert not os.listdir(tmp_path / "live")
    assert _kept(tmp_path) == {"2.b": b"kept"}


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
        above, fd = fd, os.open("next", os.O_RDONLY, dir_fd=fd)
        os.close(above)
    os.close(fd)
    remove_tree(str(deep_path / "top"))
    assert os.listdir(deep_path) == ["outside"]
    assert os.listdir(deep_path / "outside") == ["file"]
