"""The ctime of a file tells whether hasys or another program changed it, across crashes and changes of the clock."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path

import pytest

from hasys.directories.inspection import Cutoff, Finding, cutoff, inspect
from hasys.directories.watermark import SECOND, Boot, Watermark

STOP = 1_800_000_000 * SECOND
HOUR = 3600 * SECOND
CRASH = Watermark(STOP, STOP, boot=1)


def boot(start: int, stamped: int | None = None) -> Boot:
    return Boot(2, start, start if stamped is None else stamped, start + 20 * SECOND)


def verdict(limit: Cutoff, ctime: int) -> str:
    return "foreign" if ctime > limit.certain else "doubtful" if limit.is_suspect(ctime) else "own"


@pytest.mark.parametrize(
    ("final", "idle", "ordered", "seconds", "expected"),
    [
        (True, False, True, 0, "own"),
        (True, False, False, 0.001, "foreign"),
        (False, True, True, 0, "own"),
        (False, True, True, 0.3, "doubtful"),
        (False, True, True, 2, "foreign"),
        (False, True, False, 2, "doubtful"),
        (False, False, True, 0.3, "own"),
        (False, False, True, 2, "doubtful"),
        (False, False, False, 30, "own"),
        (False, False, False, 61, "foreign"),
    ],
)
def test_the_margin_depends_on_how_the_worker_ended(
    final: bool, idle: bool, ordered: bool, seconds: float, expected: str
) -> None:
    limit = cutoff(Watermark(STOP, STOP, 1, final), boot(STOP + HOUR), idle=idle, ordered=ordered)
    assert verdict(limit, STOP + int(seconds * SECOND)) == expected
    assert verdict(limit, STOP - HOUR) == "own"


def test_every_change_since_the_boot_is_foreign_however_fast_the_machine_rebooted() -> None:
    limit = cutoff(CRASH, boot(STOP + 3 * SECOND), idle=False, ordered=False)
    assert [verdict(limit, STOP + seconds * SECOND) for seconds in (2, 4)] == ["own", "foreign"]


def test_a_change_under_a_clock_that_is_still_behind_is_doubtful() -> None:
    limit = cutoff(CRASH, boot(STOP - HOUR), idle=True, ordered=True)
    assert verdict(limit, STOP - HOUR + 5 * SECOND) == "doubtful"
    assert verdict(limit, STOP - SECOND) == "own"


def test_a_change_before_the_clock_was_synchronized_is_doubtful() -> None:
    limit = cutoff(CRASH, boot(STOP + HOUR, stamped=SECOND), idle=True, ordered=True)
    assert verdict(limit, 5 * SECOND) == "doubtful"
    assert verdict(limit, STOP - SECOND) == "own", "a machine without a hardware clock needs no resync at each boot"


def test_after_the_clock_was_set_back_files_from_the_future_are_own_and_newer_changes_are_noticed() -> None:
    limit = cutoff(Watermark(STOP, STOP + 24 * HOUR, 1), boot(STOP + HOUR), idle=False, ordered=True)
    assert verdict(limit, STOP + 23 * HOUR) == "own"
    assert verdict(limit, STOP + HOUR // 2) == "doubtful"


def test_an_unmount_within_one_boot_casts_no_doubt_on_the_changes_of_that_boot() -> None:
    limit = cutoff(CRASH, Boot(1, STOP - HOUR, STOP - HOUR, STOP + HOUR), idle=True, ordered=True)
    assert verdict(limit, STOP - SECOND) == "own"


def watermark_now(directory: Path) -> int:
    """Return a time between the ctimes of all earlier and all later changes, however coarse the kernel's clock is."""
    probe = directory / "probe"
    probe.touch()
    stamp = probe.stat().st_ctime_ns
    while probe.stat().st_ctime_ns == stamp:
        probe.touch()
    return stamp


def found(root: Path, since: int, exclude: Collection[str] = ()) -> Finding | None:
    opened = os.open(root, os.O_RDONLY)
    try:
        return inspect("/srv", opened, exclude, Cutoff(since, since))
    finally:
        os.close(opened)


def overwrite(file: Path) -> None:
    before = file.stat()
    file.write_bytes(b"y")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize(
    ("change", "path"),
    [
        (lambda root: overwrite(root / "a/b/file"), "/srv/a/b/file"),
        (lambda root: (root / "a/b/file").chmod(0o600), "/srv/a/b/file"),
        (lambda root: (root / "a/b/file").unlink(), "/srv/a/b"),
        (lambda root: (root / "c/new").touch(), "/srv/c/new"),
        (lambda root: (root / "c").rename(root / "d"), "/srv"),
        (lambda root: root.chmod(0o700), "/srv"),
        (lambda root: (root / "a/cache/new").touch(), None),
        (lambda root: (root / ".hasys/new").touch(), None),
        (lambda root: (root / "a/b/file").read_bytes(), None),
    ],
)
def test_each_kind_of_change_is_found(tmp_path: Path, change: Callable[[Path], object], path: str | None) -> None:
    root = tmp_path / "root"
    for directory in ("a/b", "a/cache", "c", ".hasys"):
        (root / directory).mkdir(parents=True)
    (root / "a/b/file").write_bytes(b"x")
    (root / "link").symlink_to(tmp_path)
    since = watermark_now(tmp_path)
    change(root)
    finding = found(root, since, ["a/cache"])
    assert (finding.path if finding else None) == path


def test_a_change_below_the_longest_possible_path_is_found(tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    deepest = os.open(tmp_path / "root", os.O_RDONLY)
    try:
        for _ in range(300):
            os.mkdir("d" * 20, dir_fd=deepest)
            parent, deepest = deepest, os.open("d" * 20, os.O_RDONLY, dir_fd=deepest)
            os.close(parent)
        since = watermark_now(tmp_path)
        assert found(tmp_path / "root", since) is None
        os.fchmod(deepest, 0o700)
        assert found(tmp_path / "root", since) is not None
    finally:
        os.close(deepest)
        subprocess.run(["rm", "-rf", tmp_path / "root"], check=True)
