"""Test the preparation of a truncation or a hole."""

import os
from pathlib import Path

import pytest

from hasys.directories.fs import freed_ranges, syscalls
from hasys.directories.fs.freed_ranges import MIN_BYTES


def test_only_clean_parts_of_the_range_leave_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    dirty, dropped = 2 * MIN_BYTES + 5, []
    monkeypatch.setattr(syscalls, "count_dirty_pages", lambda _, start, size: start <= dirty < start + size)
    monkeypatch.setattr(os, "posix_fadvise", lambda _, start, size, advice: dropped.append((start, size)))
    freed_ranges._drop_clean_pages(-1, MIN_BYTES, 5 * MIN_BYTES)
    assert dropped == [(MIN_BYTES, MIN_BYTES), (3 * MIN_BYTES, 2 * MIN_BYTES)]


def test_extents_are_listed_across_several_calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syscalls, "_EXTENTS_PER_CALL", 2)
    with (tmp_path / "file").open("wb") as file:
        try:
            syscalls.count_extents(file.fileno(), 0, 1)
        except OSError:
            pytest.skip("this file system has no extent map")
        for index in range(6):
            os.posix_fallocate(file.fileno(), index << 20, 1 << 16)
        assert sum(size for _, size in syscalls.disk_ranges(file.fileno(), 1 << 20, 1 << 63)) == 5 << 16
