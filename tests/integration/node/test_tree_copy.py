"""Test that the copy onto a volume resumes, and equals its source whatever happened between its parts."""

import math
import os
import shutil
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from hasys.node.volumes import data_import, tree_copy
from hasys.node.volumes.tree_copy import TreeCopy

CHUNK = 8192


@pytest.fixture
def source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(tree_copy, "CHUNK_BYTES", CHUNK)
    monkeypatch.setattr(TreeCopy, "_sync", lambda _: None)  # It would wait for the writes of all other tests.
    root = tmp_path / "source"
    for name in "ab":
        (root / name).mkdir(0o750, parents=True)
        (root / name / "data").write_bytes(name.encode() * 3 * CHUNK)
        os.utime(root / name / "data", (1, 1))
    os.link(root / "a/data", root / "b/link")
    os.mkfifo(root / "fifo")
    (root / "symlink").symlink_to("a")
    (root / os.fsdecode(b"\xff")).touch(0o4750)
    with (root / "sparse").open("wb") as file:
        file.seek(1 << 20)
        file.write(b"x")
        file.truncate(2 << 20)
    os.setxattr(root / "a", "user.note", b"kept")
    (tmp_path / "volume").mkdir()
    return root


def describe(root: Path) -> dict[Path, object]:
    found: dict[Path, object] = {}
    for path in root.rglob("*"):
        info = path.lstat()
        data = path.read_bytes() if stat.S_ISREG(info.st_mode) else path.is_symlink() and path.readlink()
        names = os.listxattr(path, follow_symlinks=False)
        found[path.relative_to(root)] = data, info.st_mode, info.st_uid, info.st_nlink, info.st_mtime_ns, names
    return found


def copy_parts(source: Path, count: int) -> list[tuple[int, int]]:
    """Copy up to ``count`` parts of one chunk each, and return the progress before and after each."""
    progress = []
    for _ in range(count):
        part = data_import.stage_part(source.with_name("volume"), str(source), 0)
        progress.append((part["resumed"], part["done"]))
        if part["is_complete"]:
            assert part["done"] == part["total"]
            break
    return progress


def assert_copy_completes(source: Path) -> None:
    assert data_import.stage_part(source.with_name("volume"), str(source), math.inf)["is_unused"]
    copied = describe(source.with_name("volume") / data_import.STAGING_DIRECTORY)
    del copied[Path(tree_copy.JOURNAL_NAME)]
    assert copied == describe(source)


def swap_directories(root: Path) -> None:
    for old, new in ("ac", "ba", "cb"):
        (root / old).rename(root / new)


def overwrite_with_old_time(root: Path) -> None:
    (root / "b/data").write_bytes(b"c" * 3 * CHUNK)
    os.utime(root / "b/data", (1, 1))


def exchange_types(root: Path) -> None:
    shutil.rmtree(root / "b")
    (root / "symlink").rename(root / "b")
    (root / "symlink").mkdir()
    os.removexattr(root / "a", "user.note")


def test_each_part_continues_where_the_last_one_ended(source: Path) -> None:
    progress = copy_parts(source, 30)
    assert 10 < len(progress) < 30
    assert [resumed for resumed, _ in progress[1:]] == [done for _, done in progress[:-1]]
    assert_copy_completes(source)
    assert (source.with_name("volume") / data_import.STAGING_DIRECTORY / "sparse").stat().st_blocks < 100


@pytest.mark.parametrize("parts", [6, 10, 30])
@pytest.mark.parametrize("change", [swap_directories, overwrite_with_old_time, exchange_types])
def test_changes_between_attempts_are_copied(source: Path, parts: int, change: Callable[[Path], None]) -> None:
    copy_parts(source, parts)
    change(source)
    assert_copy_completes(source)


def test_data_of_an_interrupted_part_is_not_trusted(source: Path) -> None:
    """The interrupted part copies other files under the same names, and then the source changes back."""
    assert_copy_completes(source)
    swap_directories(source)
    copy = TreeCopy(source, source.with_name("volume") / data_import.STAGING_DIRECTORY)
    copy.survey()
    with pytest.raises(StopIteration):
        copy.run(iter([False] * 4).__next__)
    swap_directories(source)
    assert_copy_completes(source)
