"""Tests that a node's server logs survive the replacement of its data directory."""

import errno
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql import log_preservation


@pytest.fixture(params=["one file system", "data directory is a mount point"])
def data_dir(request, tmp_path, monkeypatch):
    rename = Path.rename

    def rename_within_a_directory(source, target):
        if source.parent != target.parent:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(source, target)

    if request.param != "one file system":
        monkeypatch.setattr(Path, "rename", rename_within_a_directory)
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def simulate_clone(data, name):
    shutil.rmtree(data)
    (data / name).mkdir(parents=True)
    (data / name / "monday.log").write_text("of the primary")


@pytest.mark.parametrize("name", ["log", "audit"])
@pytest.mark.parametrize("attempts", [1, 2])
def test_own_logs_replace_cloned_logs_even_after_interrupted_clone(data_dir, name, attempts):
    (data_dir / name).mkdir()
    (data_dir / name / "monday.log").write_text("own")
    for _ in range(attempts):
        log_preservation.save(data_dir, name)
        simulate_clone(data_dir, name)
    log_preservation.restore(data_dir)
    assert (data_dir / name / "monday.log").read_text() == "own"
    assert list(data_dir.parent.iterdir()) == [data_dir]


@pytest.mark.parametrize("configured", ["base", "pg_wal/logs", "..", ".", "", "/var/log"])
def test_directory_with_data_is_never_treated_as_log_directory(data_dir, configured):
    for name in ("base", "pg_wal"):
        (data_dir / name).mkdir()
    log_preservation.save(data_dir, configured)
    assert list(data_dir.parent.iterdir()) == [data_dir]


def test_logs_stay_in_place_when_there_is_no_space_to_save_them(tmp_path, monkeypatch):
    def cross_device(source, target):
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    (tmp_path / "data/log").mkdir(parents=True)
    (tmp_path / "data/log/monday.log").write_text("own")
    monkeypatch.setattr(Path, "rename", cross_device)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    log_preservation.save(tmp_path / "data", "log")
    assert [file.parent.parent.name for file in tmp_path.rglob("*.log")] == ["data"]
