"""Test how soon a hung disk below a primary is noticed, in virtual time."""

from unittest.mock import Mock

import anyio
import pytest

from hasys.resources.postgresql import hung_disk_probe

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(("counter", "is_hung"), [("7", True), ("", False)])
async def test_disk_that_provably_stands_still_leaves_time_to_fail_over_within_30_seconds(
    monkeypatch: pytest.MonkeyPatch, counter: str, is_hung: bool
) -> None:
    monkeypatch.setattr(hung_disk_probe, "completed_writes", lambda device: counter)
    probe = hung_disk_probe.WriteProbe(Mock())
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(probe._detect_hang, "8:0", "/data", Mock())
        await anyio.sleep(20 - hung_disk_probe.PROBE_SECONDS)
        assert bool(probe.error) == is_hung
        await anyio.sleep(20)
        assert probe.error
        tasks.cancel_scope.cancel()
