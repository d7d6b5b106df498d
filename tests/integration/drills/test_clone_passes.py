"""Test that a later pass of a clone skips only the files that the clone really has, and the space that it needs."""

import os
import subprocess
import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.features.drills.sandbox import clone, disk_space
from hasys.lab.shell import until
from hasys.model.errors import Refused


def test_unchanged_file_returns_with_its_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clone, "_CTIME_MARGIN_NS", -(10**12))
    (tmp_path / "current/lib").mkdir(parents=True)
    (tmp_path / "current/lib/code").write_text("first")
    copy, cloned = clone.DirectoryClone(str(tmp_path)), tmp_path / clone.CLONE_SUBDIR / "current/lib/code"
    assert (copy.clone_changed_files(), copy.clone_changed_files()) == (1, 0)

    (tmp_path / "current").rename(tmp_path / "old")
    (tmp_path / "current/lib/code").mkdir(parents=True)
    copy.clone_changed_files()
    assert cloned.is_dir()

    (tmp_path / "current").rename(tmp_path / "new")
    (tmp_path / "old").rename(tmp_path / "current")
    copy.clone_changed_files()
    assert cloned.read_text() == "first"

    (tmp_path / "current/lib/code").write_text("second")
    assert (copy.clone_changed_files(), cloned.read_text()) == (1, "second")


def change(directory: Path, script: str) -> None:
    """Run a script, and wait until a further change would get another ctime."""
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True)
    settled = time.time_ns() + clone._CTIME_MARGIN_NS
    until(lambda: time.time_ns() > settled, 10, "the clock to advance", every=0.02)


def assert_equal(copy: clone.DirectoryClone) -> None:
    subprocess.run(["diff", "-r", "--no-dereference", "-x", ".hasys", copy.path, copy.clone_path], check=True)


@pytest.fixture
def copy(tmp_path: Path) -> clone.DirectoryClone:
    """Return the clone of an application that has been seen to write only to its database."""
    change(tmp_path, "mkdir -p var/db venv/lib/a; touch var/db/log venv/lib/a/code; ln venv/lib/a/code var/db/link")
    result = clone.DirectoryClone(str(tmp_path))
    result.clone_changed_files()
    change(tmp_path, "echo 1 >var/db/log")
    result.clone_changed_files()
    return result


def test_frozen_pass_reads_only_busy_directories(copy: clone.DirectoryClone, tmp_path: Path) -> None:
    change(tmp_path, "echo 2 >var/db/log; mkdir -p var/new/day; echo upload >var/new/day/1")
    listed, scandir = list[str](), os.scandir
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "scandir", lambda path: listed.append(path) or scandir(path))
        copy.clone_changed_files(only_busy=True)
    assert not [path for path in listed if "/venv" in path]
    assert_equal(copy)
    change(tmp_path, "echo 3 >var/db/log")
    assert copy.count_missed_directories() == 0
    assert Path(copy.clone_path, "var/db/log").read_text() == "2\n"
    assert Path(copy.clone_path, "var/db/link").samefile(f"{copy.clone_path}/venv/lib/a/code")


@pytest.mark.parametrize(
    "script",
    [
        "echo new >>venv/lib/a/code",
        "echo new >>var/db/link",
        "mktemp -p venv/lib/a",
        "rm -f venv/lib/a/code",
        "cd venv/lib; mv * $$; echo new >>$$/code",
        "rm -r venv/lib/a; touch venv/lib/a",
    ],
)
def test_missed_change_is_noticed_and_not_missed_again(copy: clone.DirectoryClone, tmp_path: Path, script: str) -> None:
    for missed in (1, 0):
        copy.clone_changed_files()
        change(tmp_path, script)
        copy.clone_changed_files(only_busy=True)
        assert copy.count_missed_directories() == missed
    assert_equal(copy)


@pytest.mark.parametrize(
    ("total", "free", "size", "fits", "is_full"),
    [(250, 8, 1, True, False), (250, 4, 1, False, False), (250, 1, 0, False, True), (250, 60, 50, False, False),
     (250, 80, 50, True, False), (10, 2, 1, True, False)],
)  # fmt: skip
def test_reserve_suits_the_disk_and_the_copy(
    total: int, free: int, size: int, fits: bool, is_full: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_blocks=total, f_bavail=free, f_frsize=1 << 30))
    assert disk_space.is_nearly_full("/srv") == is_full
    with nullcontext() if fits else pytest.raises(Refused):
        disk_space.check_space_for_copy("/srv", size << 30)


def test_clone_of_any_depth_is_removed(tmp_path: Path) -> None:
    subprocess.run(["mkdir", "-p", clone.CLONE_SUBDIR + "/d" * 1200], cwd=tmp_path, check=True)
    clone.remove_clone(str(tmp_path))
    assert not list(tmp_path.iterdir())
