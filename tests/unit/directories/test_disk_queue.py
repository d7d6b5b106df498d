"""Test that only a long queue is shortened during a handover."""

import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from hasys.directories.storage import disk_queue
from hasys.directories.storage.disk_progress import DiskStatistics
from hasys.directories.storage.disk_queue import DiskQueueLimiter, is_queue_long
from hasys.util import waiting


@pytest.mark.parametrize(
    ("queued", "completed", "is_long"),
    [(0, 0, False), (1, 0, False), (96, 500, False), (96, 2, True)],
    ids=["idle", "one slow request", "fast disk", "backlog"],
)
def test_queue_is_long_if_it_outlasts_a_sample(queued: int, completed: int, is_long: bool) -> None:
    assert is_queue_long(DiskStatistics(7, queued, 0), DiskStatistics(7 + completed, queued, 0)) == is_long


@pytest.mark.parametrize(
    ("queued", "read_seconds"),
    [(0, []), (96, [0.2, 0.1, 0.0]), (96, [0.4, 0.4, 0.4])],
    ids=["idle", "until a read is fast", "until the deadline"],
)
def test_limiter_reads_only_while_the_queue_is_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, queued: int, read_seconds: list[float]
) -> None:
    elapsed, remaining = [0.0], list(read_seconds)
    system = SimpleNamespace(**vars(os))
    system.open, system.close, system.preadv = Mock(), Mock(), lambda *_: elapsed.append(remaining.pop(0))
    monkeypatch.setattr(disk_queue, "os", system)
    monkeypatch.setattr(disk_queue, "threading", Mock())
    monkeypatch.setattr(disk_queue, "time", SimpleNamespace(monotonic=lambda: sum(elapsed)))
    monkeypatch.setattr(waiting, "clock", SimpleNamespace(now=lambda: sum(elapsed), sleep=elapsed.append))
    monkeypatch.setattr(disk_queue, "read_statistics", lambda _: DiskStatistics(7, queued if remaining else 0, 0))
    limiter = DiskQueueLimiter(str(tmp_path))
    limiter.run_for(1.0)
    limiter._watch_queue()
    assert not remaining
    assert 1.0 <= sum(elapsed) < 1.4
    assert system.open.call_count == system.close.call_count == (1 if queued else 0)
    assert all(call.args[1] & os.O_DIRECT for call in system.open.call_args_list)
