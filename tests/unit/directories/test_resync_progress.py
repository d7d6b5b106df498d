"""Test the progress of a resync as an operator sees it: the remaining work, the rate, and stalls."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.directories.worker.resync_progress import (
    FILE_COST_BYTES,
    SAMPLE_INTERVAL,
    ResyncProgress,
    TreeSize,
    estimate_tree_size,
)


def test_progress_reports_remaining_work_rate_and_stall_time() -> None:
    progress = ResyncProgress(100.0)
    progress.update(500, 1, 101.0)
    assert progress.remaining() == TreeSize()
    progress.total = TreeSize(2000, 4)
    progress.update(1000, 2, 102.0)
    assert (progress.remaining(), progress.rate, progress.seconds_stalled(102.0)) == (TreeSize(1000, 2), 500.0, 0.0)
    progress.update(1000, 2, 107.0)
    assert progress.seconds_stalled(107.0) == 5.0
    assert progress.rate < 500.0


def test_time_estimate_includes_a_cost_per_file() -> None:
    progress = ResyncProgress(0.0)
    progress.total = TreeSize(FILE_COST_BYTES, 101)
    progress.update(FILE_COST_BYTES, 1, 1.0)  # The large file comes first.
    assert (progress.remaining(), progress.seconds_left()) == (TreeSize(0, 100), 50.0)


def test_tree_size_excludes_replica_metadata(tmp_path: Path) -> None:
    for name, size in (("a", 10), ("b/c", 20), (".hasys/notes", 1000)):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(bytes(size))
    assert estimate_tree_size([str(tmp_path)]) == TreeSize(30, 2)


def test_tree_size_resolves_one_path_for_each_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/file").write_bytes(b"12345")
    monkeypatch.setattr(os, "scandir", scandir := Mock(wraps=os.scandir))
    assert estimate_tree_size([str(tmp_path), str(tmp_path / "removed")]) == TreeSize(5, 1)
    assert [type(call.args[0]) for call in scandir.call_args_list] == [int] * 3


def test_size_of_very_many_files_is_estimated_by_sampling(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.directories.worker.resync_progress.MAX_EXACT_FILES", 10)
    for number in range(10 + 3 * SAMPLE_INTERVAL):
        (tmp_path / str(number)).write_bytes(b"12345")
    assert estimate_tree_size([str(tmp_path)]) == TreeSize(5 * (10 + 3 * SAMPLE_INTERVAL), 10 + 3 * SAMPLE_INTERVAL)
