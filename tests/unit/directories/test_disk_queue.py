"""Test that only a long queue is shortened during a handover."""

from __future__ import annotations

import pytest

from hasys.directories.storage.disk_progress import DiskStatistics
from hasys.directories.storage.disk_queue import is_queue_long


@pytest.mark.parametrize(
    ("queued", "completed", "is_long"),
    [(0, 0, False), (1, 0, False), (96, 500, False), (96, 2, True)],
    ids=["idle", "one slow request", "fast disk", "backlog"],
)
def test_queue_is_long_if_it_outlasts_a_sample(queued: int, completed: int, is_long: bool) -> None:
    assert is_queue_long(DiskStatistics(7, queued, 0), DiskStatistics(7 + completed, queued, 0)) == is_long
