"""Test that the inode tables show the same changes as stat, on each variant of ext4 and XFS."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.directories import native
from hasys.directories.control_protocol import Directory
from hasys.directories.storage import inspection
from hasys.directories.storage.inode_tables import xfs
from hasys.directories.storage.inode_tables.search import find_inodes
from hasys.directories.storage.inode_tables.xfs_device import XfsDevice
from hasys.directories.storage.offline_change_scan import Cutoff
from tests.support.directories.ctimes import watermark_now

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(native.DISABLED_REASON), reason="needs root and the C code")
FILES = 5000


@contextmanager
def populated_disk(tmp_path: Path, mkfs: str, options: str = "loop") -> Iterator[tuple[Path, int]]:
    """Yield the path and a descriptor of a directory with many files on a new file system."""
    image, disk = tmp_path / "image", tmp_path / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(320 << 20)
    subprocess.run([*f"mkfs.{mkfs} -q".split(), image], check=True, capture_output=True)
    subprocess.run(["mount", "-o", options, image, disk], check=True)
    (disk / "data/.hasys").mkdir(parents=True)
    root = os.open(disk / "data", os.O_RDONLY)
    try:
        for number in range(FILES):
            if number < 7:
                os.mkdir(str(number), dir_fd=root)
            os.mknod(f"{number % 7}/{number}", dir_fd=root)
        yield disk / "data", root
    finally:
        os.close(root)
        subprocess.run(["umount", disk], check=True)
        image.unlink()


@pytest.mark.parametrize(
    "mkfs",
    [
        "ext4 -b 4096 -g 4096 -N 8000",
        "ext4 -b 1024 -O ^64bit,^flex_bg,^metadata_csum",
        "ext4 -b 4096 -I 128 -O ^has_journal",
        "ext4 -b 4096 -I 1024 -O bigalloc,inline_data,fast_commit",
        "xfs",
    ],
)
def test_tables_agree_with_stat_before_anything_is_synced(tmp_path: Path, mkfs: str) -> None:
    with populated_disk(tmp_path, mkfs) as (path, root):
        for number in range(500, 4000):
            (path / f"{number % 7}/{number}").unlink()
        since, files = watermark_now(path.parent), list(path.rglob("*"))
        for file in files[::3]:
            file.chmod(0o700)
        ctimes = {file.stat().st_ino: file.stat().st_ctime_ns for file in files}
        for first in (0, since + 1):
            found = find_inodes(root, [(first, sys.maxsize)], lambda _: None)
            assert found is not None
            assert found & ctimes.keys() == {inode for inode, ctime in ctimes.items() if ctime >= first}


@pytest.mark.parametrize(
    ("mkfs", "options"),
    [("xfs", "loop"), ("xfs -m bigtime=0 -i size=1024,sparse=0 -s size=4096 -l su=32k", "loop,logbsize=256k")],
)
def test_xfs_changes_are_found_in_the_log_and_then_on_the_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mkfs: str, options: str
) -> None:
    monkeypatch.delattr(xfs, "bulkstat_parts")
    with populated_disk(tmp_path, mkfs, options) as (path, root):

        def write_back() -> None:
            for action in ("--freeze", "--unfreeze"):
                subprocess.run(["fsfreeze", action, path.parent], check=True)

        files = sorted(path.glob("?/*"), key=lambda file: file.stat().st_ino)
        for changed in (files[::200], files):
            write_back()
            since, expected = watermark_now(tmp_path), {file.stat().st_ino for file in changed}
            for file in changed:
                file.chmod(0o700)
            source = subprocess.check_output(["findmnt", "-no", "SOURCE", path.parent]).strip()
            with open(os.open(source, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as disk:
                assert set(XfsDevice(disk.fileno()).find_unwritten_inodes(root)) >= expected
            assert find_inodes(root, [(since + 1, sys.maxsize)], lambda _: None) == expected
            write_back()
            assert find_inodes(root, [(since + 1, sys.maxsize)], lambda _: None) == expected


@pytest.mark.parametrize(
    ("mkfs", "options", "has_tables"),
    [
        ("ext4", "loop", True),
        ("xfs", "loop,lazytime", True),
        ("ext4", "loop,lazytime", False),
        ("ext4 -b 1024 -O meta_bg,^resize_inode", "loop", False),
    ],
)
def test_only_changes_in_the_replica_are_found(tmp_path: Path, mkfs: str, options: str, has_tables: bool) -> None:
    with populated_disk(tmp_path, mkfs, options) as (path, root):
        assert (find_inodes(root, [], lambda _: None) is not None) == has_tables
        since = watermark_now(path / ".hasys")

        def inspect() -> tuple[str, int]:
            search = inspection.Inspection(Directory("data", "", ("1/8",)), root, (), Cutoff(since, since))
            records = search.run()
            return search.finding.path if search.finding else "", len(records)

        assert inspect() == ("", 0)
        (path.parent / "log").write_text("beside the replica")
        (path / "1/8").write_text("excluded")
        assert inspect() == ("", 0)
        for number in range(7):  # One of these is beyond the part that is walked first.
            since = watermark_now(path / ".hasys")
            (path / f"{number}/{number + 4900}").write_text("changed")
            assert inspect() == (f"/{number}/{number + 4900}", 1)


def test_unexpected_format_of_the_log_leads_to_bulkstat(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(XfsDevice, "_log_position", lambda _, end: int(end))
    with populated_disk(tmp_path, "xfs") as (_, root):
        assert len(find_inodes(root, [(0, sys.maxsize)], lambda _: None) or ()) > FILES
