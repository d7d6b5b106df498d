"""Tests that a hung disk blocks only the callers that need it."""

import threading
from collections.abc import Iterator

import anyio
import pytest

from hasys.resources import disk_threads
from hasys.resources.disk_threads import DiskThreadPool

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    """A virtual clock would jump to the deadline while a thread works."""
    return "asyncio"


@pytest.fixture
def disk_responds(monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Yield an event that simulates a disk, which hangs until the event is set."""
    monkeypatch.setattr(disk_threads, "CANCEL_GRACE_SECONDS", 0.02)
    responds = threading.Event()
    yield responds
    responds.set()


async def test_call_on_hung_disk_is_cancellable_and_next_call_waits_for_it(
    disk_responds: threading.Event,
) -> None:
    pool, done = DiskThreadPool(), list[str]()

    def write(label: str) -> None:
        disk_responds.wait()
        done.append(label)

    with anyio.fail_after(5):
        for _ in range(2 * disk_threads.MAX_THREADS):
            with anyio.move_on_after(0.01):
                await pool.run(write, "first")
        await DiskThreadPool().run(done.append, "another copy")
        assert done == ["another copy"]
        disk_responds.set()
        await pool.run(write, "last")
    assert done == ["another copy", "first", "last"]


async def test_short_call_completes_when_caller_is_cancelled() -> None:
    started, done = anyio.Event(), list[str]()

    def write() -> None:
        anyio.from_thread.run_sync(started.set)
        done.append("whole")

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(DiskThreadPool().run, write)
        await started.wait()
        tasks.cancel_scope.cancel()
    assert done == ["whole"]
