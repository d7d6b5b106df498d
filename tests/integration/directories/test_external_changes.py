"""Test that a file's ctime shows whether hasys or another program changed it, across crashes and clock changes."""

import os
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path

import pytest

from hasys.directories import native
from hasys.directories.control_protocol import Directory
from hasys.directories.protocol.unlogged_changes import is_tree_record
from hasys.directories.storage.ctime_watermark import SECOND_NS, Boot, Watermark
from hasys.directories.storage.inspection import Inspection
from hasys.directories.storage.offline_change_scan import Cutoff, Finding, compute_ctime_cutoff
from tests.support.directories.ctimes import watermark_now

STOP_NS = 1_800_000_000 * SECOND_NS
HOUR_NS = 3600 * SECOND_NS
CRASH = Watermark(STOP_NS, STOP_NS, boot=1)


def make_boot(start: int, stamped: int | None = None) -> Boot:
    return Boot(2, start, start if stamped is None else stamped, start + 20 * SECOND_NS)


def classify(cutoff: Cutoff, ctime: int) -> str:
    return "foreign" if ctime > cutoff.certain else "doubtful" if cutoff.may_be_external_change(ctime) else "own"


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
def test_margin_depends_on_how_the_worker_ended(
    final: bool, idle: bool, ordered: bool, seconds: float, expected: str
) -> None:
    cutoff = compute_ctime_cutoff(
        Watermark(STOP_NS, STOP_NS, 1, final), make_boot(STOP_NS + HOUR_NS), idle=idle, ordered=ordered
    )
    assert classify(cutoff, STOP_NS + int(seconds * SECOND_NS)) == expected
    assert classify(cutoff, STOP_NS - HOUR_NS) == "own"


def test_every_change_since_boot_is_foreign_even_after_a_fast_reboot() -> None:
    cutoff = compute_ctime_cutoff(CRASH, make_boot(STOP_NS + 3 * SECOND_NS), idle=False, ordered=False)
    assert [classify(cutoff, STOP_NS + seconds * SECOND_NS) for seconds in (2, 4)] == ["own", "foreign"]


def test_change_while_the_clock_is_behind_is_doubtful() -> None:
    cutoff = compute_ctime_cutoff(CRASH, make_boot(STOP_NS - HOUR_NS), idle=True, ordered=True)
    assert classify(cutoff, STOP_NS - HOUR_NS + 5 * SECOND_NS) == "doubtful"
    assert classify(cutoff, STOP_NS - SECOND_NS) == "own"


def test_change_before_clock_synchronization_is_doubtful() -> None:
    cutoff = compute_ctime_cutoff(CRASH, make_boot(STOP_NS + HOUR_NS, stamped=SECOND_NS), idle=True, ordered=True)
    assert classify(cutoff, 5 * SECOND_NS) == "doubtful"
    assert classify(cutoff, STOP_NS - SECOND_NS) == "own", (
        "a machine without a hardware clock needs no resync at each boot"
    )


def test_clock_set_back_keeps_future_files_own_and_detects_newer_changes() -> None:
    cutoff = compute_ctime_cutoff(
        Watermark(STOP_NS, STOP_NS + 24 * HOUR_NS, 1), make_boot(STOP_NS + HOUR_NS), idle=False, ordered=True
    )
    assert classify(cutoff, STOP_NS + 23 * HOUR_NS) == "own"
    assert classify(cutoff, STOP_NS + HOUR_NS // 2) == "doubtful"


def test_unmount_within_one_boot_casts_no_doubt_on_its_changes() -> None:
    cutoff = compute_ctime_cutoff(
        CRASH, Boot(1, STOP_NS - HOUR_NS, STOP_NS - HOUR_NS, STOP_NS + HOUR_NS), idle=True, ordered=True
    )
    assert classify(cutoff, STOP_NS - SECOND_NS) == "own"


def find_change(root: Path, since: int, exclude: Collection[str] = ()) -> Finding | None:
    fd = os.open(root, os.O_RDONLY)
    try:
        inspection = Inspection(Directory("data", "/srv", tuple(exclude)), fd, (), Cutoff(since, since))
        assert bool(inspection.run()) == (inspection.finding is not None)
        return inspection.finding
    finally:
        os.close(fd)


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
    finding = find_change(root, since, ["a/cache"])
    assert (finding.path if finding else None) == path


@pytest.mark.parametrize("disabled_reason", [native.DISABLED_REASON, "disabled"])
@pytest.mark.parametrize("limit", [5, 50])
def test_too_many_changes_are_recorded_as_the_whole_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disabled_reason: str, limit: int
) -> None:
    monkeypatch.setattr(native, "DISABLED_REASON", disabled_reason)
    monkeypatch.setattr("hasys.directories.storage.inspection.MAX_SUSPECTS", limit)
    for name in (".hasys", *"abcdefgh"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").touch()
    fd = os.open(tmp_path, os.O_RDONLY)
    try:
        inspection = Inspection(Directory("data", "/srv"), fd, (), Cutoff(0, 0))
        assert any(map(is_tree_record, inspection.run())) == (limit == 5)
    finally:
        os.close(fd)
    assert inspection.finding is not None
    assert inspection.finding.path.endswith("/file")


def test_change_deeper_than_the_maximum_path_length_is_found(tmp_path: Path) -> None:
    (tmp_path / "root/.hasys").mkdir(parents=True)
    deepest = os.open(tmp_path / "root", os.O_RDONLY)
    try:
        for _ in range(300):
            os.mkdir("d" * 20, dir_fd=deepest)
            parent, deepest = deepest, os.open("d" * 20, os.O_RDONLY, dir_fd=deepest)
            os.close(parent)
        since = watermark_now(tmp_path)
        assert find_change(tmp_path / "root", since) is None
        os.fchmod(deepest, 0o700)
        assert find_change(tmp_path / "root", since) is not None
    finally:
        os.close(deepest)
        subprocess.run(["rm", "-rf", tmp_path / "root"], check=True)
