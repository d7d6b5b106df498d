"""Tests that a clone removes nothing until there is enough free space, and only the replica's own files."""

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import control_data, data_directories
from hasys.resources.postgresql.control_data import ReplicaMarkerKind
from tests.support.messages import pattern


@pytest.fixture
def cluster(tmp_path: Path) -> SimpleNamespace:
    """Return a cluster with one tablespace."""
    (tmp_path / "main/pg_tblspc").mkdir(parents=True)
    (tmp_path / "old/PG_15_202209061").mkdir(parents=True)
    (tmp_path / "main/pg_tblspc/16400").symlink_to(tmp_path / "old")
    return SimpleNamespace(data=tmp_path / "main", user=tmp_path.owner())


def test_own_empty_and_missing_tablespace_directories_are_accepted(cluster, tmp_path):
    (tmp_path / "new").mkdir()
    tablespaces = [str(tmp_path / "new"), str(tmp_path / "old"), str(tmp_path / "to-be-made")]
    assert sorted(data_directories.check_clone_target(cluster, tablespaces, 0)) == sorted(tablespaces)
    data_directories.create_tablespace_dirs(cluster, tablespaces)
    assert (tmp_path / "to-be-made").is_dir()


def test_tablespace_of_interrupted_clone_is_reused_by_next_clone(cluster, tmp_path):
    """The tablespace links are gone by then, so only the marker file records the directory."""
    partial = tmp_path / "half"
    control_data.set_marker(
        cluster, ReplicaMarkerKind.COPYING, tablespaces=data_directories.check_clone_target(cluster, [str(partial)], 0)
    )
    (partial / "PG_15_202209061").mkdir(parents=True)
    (cluster.data / "pg_tblspc/16400").unlink()
    assert str(partial) in data_directories.check_clone_target(cluster, [str(partial)], 0)


def test_clone_is_refused_when_tablespace_directory_has_foreign_files(cluster, tmp_path):
    (tmp_path / "music").mkdir()
    (tmp_path / "music/song").touch()
    with pytest.raises(PermanentError, match=pattern("postgresql.tablespace_not_empty", path=tmp_path / "music")):
        data_directories.check_clone_target(cluster, [str(tmp_path / "music")], 0)


def test_existing_replica_is_kept_when_clone_does_not_fit(cluster):
    required = ((1 << 60) + data_directories.CLONE_HEADROOM_BYTES) >> 20
    with pytest.raises(PermanentError, match=pattern("postgresql.no_space_for_base_backup", required=required)):
        data_directories.check_clone_target(cluster, [], 1 << 60)


def test_disk_is_full_when_two_more_wal_segments_do_not_fit(tmp_path, monkeypatch):
    """This applies to the file systems of the WAL and of each tablespace, as well as that of the data."""
    for name in ("main/pg_tblspc", "log", "space"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "main/pg_wal").symlink_to(tmp_path / "log")
    (tmp_path / "main/pg_tblspc/16400").symlink_to(tmp_path / "space")
    cluster = SimpleNamespace(data=tmp_path / "main")
    free = {"main": 1 << 30, "log": 1 << 30, "space": 1 << 30}
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=free[path.resolve().name]))
    assert data_directories.find_full_directory(cluster) == ""
    for name, suffix in (("space", "16400"), ("log", "pg_wal"), ("main", "main")):
        free[name] = 1 << 20
        assert data_directories.find_full_directory(cluster).endswith(suffix)
