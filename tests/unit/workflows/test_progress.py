"""Test in virtual time what a command prints while a step is silent."""

import anyio
import pytest

from hasys.workflows.progress import Heartbeat
from tests.support.asyncio_backend import anyio_backend  # noqa: F401

pytestmark = pytest.mark.anyio


async def test_silent_step_is_reported_at_least_once_a_minute() -> None:
    lines: list[str] = []
    heartbeat = Heartbeat(lines.append, describe="{:g}".format)

    async def work() -> str:
        for line, seconds in (("accounts", 14), ("files", 14), ("packages", 200), ("start", 20)):
            heartbeat(line)
            await anyio.sleep(seconds)
        return "result"

    assert await heartbeat.during(work()) == "result"
    heartbeat("done")
    await anyio.sleep(100)
    assert lines == ["accounts", "files", "packages", "15", "30", "60", "120", "180", "start", "15", "done"]


async def test_nothing_is_reported_after_a_step_was_cancelled() -> None:
    lines: list[str] = []
    with anyio.move_on_after(1):
        await Heartbeat(lines.append).during(anyio.sleep_forever())
    await anyio.sleep(100)
    assert lines == []
