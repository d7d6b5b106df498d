"""Tests for the detection of blocking disk I/O on an event loop. The same I/O is allowed in a worker thread."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from blockbuster import BlockingError

from hasys.store.log.file_operations import LogDirectory


@pytest.mark.anyio
async def test_disk_sync_is_detected_on_event_loop_and_allowed_in_thread(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path / "journal")
    disk.create("entries", b"one")
    with pytest.raises(BlockingError, match=r"os\.fdatasync"):
        disk.sync("entries")
    await asyncio.to_thread(disk.sync, "entries")
