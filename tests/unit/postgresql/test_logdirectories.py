"""A node's server logs survive the replacement of its data directory."""

import errno
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.postgresql import logdirectories


@pytest.fixture(params=["one file system", "data directory is a mount point"])
def data(request, tmp_path, monkeypatch):
    rename = Path.rename

    def rename_within_a_directory(source, target):
        if source.parent != target.parent:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(source, target)

    if request.param != "one file system":
        monkeypatch.setattr(Path, "rename", rename_within_a_directory)
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def clone(data, name):
    shutil.rmtree(data)
    (data / name).mkdir(parents=True)
    (data / name / "monday.log").write_text("of the primary")


@pytest.mark.parametrize("name", ["log", "audit"])
@pytest.mark.parametrize("attempts", [1, 2])
def test_own_logs_replace_those_of_the_primary_also_after_an_interrupted_clone(data, name, attempts):
    (data / name).mkdir()
    (data / name / "monday.log").write_text("own")
    for _ in range(attempts):
        logdirectories.save(data, name)
        clone(data, name)
    logdirectories.restore(data)
    assert (data / name / "monday.log").read_text() == "own"
    assert list(data.parent.iterdir()) == [data]


@pytest.mark.parametrize("configured", ["base", "pg_wal/logs", "..", ".", "", "/var/log"])
def test_no_directory_with_data_is_taken_for_a_log_directory(data, configured):
    for name in ("base", "pg_wal"):
        (data / name).mkdir()
    logdirectories.save(data, configured)
    assert list(data.parent.iterdir()) == [data]


def test_logs_that_do_not_fit_beside_the_data_directory_stay_where_they_are(tmp_path, monkeypatch):
    def cross_device(source, target):
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    (tmp_path / "data/log").mkdir(parents=True)
    (tmp_path / "data/log/monday.log").write_text("own")
    monkeypatch.setattr(Path, "rename", cross_device)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    logdirectories.save(tmp_path / "data", "log")
    assert [file.parent.parent.name for file in tmp_path.rglob("*.log")] == ["data"]
