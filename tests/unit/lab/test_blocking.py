"""Tests for the detection of blocking disk I/O on an event loop. The same I/O is allowed in a worker thread."""

import asyncio
from pathlib import Path

import pytest
from blockbuster import BlockingError

from hasys.monitors.host_inventory import run_command
from hasys.store.log.file_operations import LogDirectory
from hasys.util import commands


@pytest.mark.anyio
async def test_disk_sync_is_detected_on_event_loop_and_allowed_in_thread(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path / "journal")
    disk.create("entries", b"one")
    with pytest.raises(BlockingError, match=r"os\.fdatasync"):
        disk.sync("entries")
    await asyncio.to_thread(disk.sync, "entries")


@pytest.mark.anyio
async def test_wait_for_a_program_is_detected_on_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "KILL_TIMEOUT_SECONDS", 0.0)  # The wait for the kill would be detected too.
    with pytest.raises(BlockingError, match=r"Process\.wait"):
        run_command(["echo", "on the loop"])
