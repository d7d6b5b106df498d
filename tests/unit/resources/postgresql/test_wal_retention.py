"""Tests that the WAL retention settings fit the file system that holds ``pg_wal``."""

import shutil
from types import SimpleNamespace

import pytest

from hasys.resources.postgresql.wal_retention import WalSpace, default_settings, measure_wal_space

MB, GB = 1 << 20, 1 << 30


@pytest.mark.parametrize(
    ("total", "usable", "keep"),
    [
        (320 * MB, 320 * MB, "80MB"),
        (8 * GB, 6 * GB, "1024MB"),
        (160 * GB, 100 * GB, "16384MB"),
        (1000 * GB, 8 * GB, "2048MB"),
        (10 * GB, 0, "0MB"),
    ],
)
def test_wal_keep_size_leaves_three_quarters_of_usable_space(total, usable, keep):
    assert default_settings(WalSpace(total, usable))["wal_keep_size"] == keep


def test_slot_is_invalidated_only_when_disk_is_nearly_full():
    assert default_settings(WalSpace(100 * GB, 64 * GB))["max_slot_wal_keep_size"] == f"{48 * 1024}MB"


def test_small_change_in_free_space_changes_no_setting():
    assert default_settings(WalSpace(100 * GB, 21 * GB)) == default_settings(WalSpace(100 * GB, 21 * GB + 100 * MB))


def test_measure_follows_wal_symlink_and_counts_existing_wal_as_usable(tmp_path, monkeypatch):
    data, wal = tmp_path / "data", tmp_path / "wal"
    data.mkdir()
    wal.mkdir()
    (data / "pg_wal").symlink_to(wal)
    (segment := wal / "000000010000000000000001").write_bytes(b"x" * MB)
    sizes = {data: SimpleNamespace(total=100 * GB, free=90 * GB), wal: SimpleNamespace(total=GB, free=500 * MB)}
    monkeypatch.setattr(shutil, "disk_usage", lambda path: sizes[path.resolve()])
    assert measure_wal_space(data) == WalSpace(GB, 500 * MB + segment.stat().st_blocks * 512)
