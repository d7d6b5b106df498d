"""Tests that the guard's worker threads answer every request, even after an unexpected exception."""

import time
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

from hasys.guard import arbiter_disk
from hasys.guard.event_loop import EventLoop
from hasys.guard.worker_thread import WorkerThread, start_file_writer
from hasys.model.errors import Refused


def _run_requests(loop: EventLoop, worker: WorkerThread[Any, Any], *requests: object) -> list[Any]:
    results: list[Any] = []
    for request in requests:
        worker.submit(request, results.append)
    deadline = loop.now() + 5
    loop.call_at(deadline, lambda: None)
    while len(results) < len(requests) and loop.now() < deadline:
        loop.run_once()
    return results


def test_file_writer_continues_after_an_unexpected_exception(tmp_path: Path) -> None:
    loop = EventLoop(time.monotonic)
    writer = start_file_writer(tmp_path / "tokens", loop, MagicMock(side_effect=[MemoryError(), None]))
    error, success = _run_requests(loop, writer, {}, {})
    assert "MemoryError" in error.strerror
    assert success is None


def test_arbiter_worker_reopens_the_disk_after_closing_it_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    broken, healthy, loop = MagicMock(), MagicMock(), EventLoop(time.monotonic)
    broken.read.side_effect = broken.close.side_effect = OSError(5, "Input/output error")
    monkeypatch.setattr(arbiter_disk, "ArbiterDevice", MagicMock(side_effect=[broken, healthy]))
    worker = arbiter_disk.start_worker(MagicMock(path="arbiter"), loop, time.monotonic)
    error, success = _run_requests(loop, worker, None, None)
    assert isinstance(error, Refused)
    assert isinstance(success, arbiter_disk.DiskRound)
