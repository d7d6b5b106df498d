"""Tests for the keyed work queue, in virtual time."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import anyio
import anyio.lowlevel
import pytest

from hasys.reconciler.work_queue import FORGET, MAX_BACKOFF_SECONDS, MIN_BACKOFF_SECONDS, RESYNC_SECONDS, WorkQueue
from hasys.resources.driver import PermanentError, TemporaryError

pytestmark = pytest.mark.anyio


@asynccontextmanager
async def running_queue(reconcile: Callable[[str], Awaitable[float | None]]) -> AsyncIterator[WorkQueue]:
    queue = WorkQueue(reconcile, jitter=lambda: 1.0)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(queue.run)
        yield queue
        await anyio.lowlevel.checkpoint()
        tasks.cancel_scope.cancel()


class ScriptedReconcile:
    """A reconcile function that records the time of each call, and returns or raises the given results in turn."""

    def __init__(self, *results: float | Exception | None, duration: float = 0.0) -> None:
        self.created_at = anyio.current_time()
        self.times: list[float] = []
        self.results = list(results)
        self.duration = duration

    async def __call__(self, key: str) -> float | None:
        self.times.append(round(anyio.current_time() - self.created_at, 6))
        await anyio.sleep(self.duration)
        result = self.results.pop(0) if self.results else None
        if isinstance(result, Exception):
            raise result
        return result


async def test_wakes_before_reconcile_are_coalesced() -> None:
    reconciler = ScriptedReconcile()
    async with running_queue(reconciler) as queue:
        for _ in range(100):
            queue.wake("web")
        await anyio.sleep(1)
    assert reconciler.times == [0]


async def test_wakes_during_reconcile_cause_one_more_pass() -> None:
    reconciler = ScriptedReconcile(duration=1)
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(0.5)
        for _ in range(3):
            queue.wake("web")
        await anyio.sleep(5)
    assert reconciler.times == [0, 1]


async def test_slow_key_does_not_block_another() -> None:
    reconciler = ScriptedReconcile(duration=10)
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(1)
        queue.wake("db")
        await anyio.sleep(1)
    assert reconciler.times == [0, 1]


async def test_key_is_requeued_after_returned_delay_or_resync_interval() -> None:
    reconciler = ScriptedReconcile(0.25)
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(RESYNC_SECONDS + 1)
    assert reconciler.times == [0, 0.25, RESYNC_SECONDS + 0.25]


async def test_failures_are_retried_with_bounded_exponential_backoff() -> None:
    reconciler = ScriptedReconcile(*[TemporaryError("busy")] * 12)
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(60)
    waits = [round(b - a, 6) for a, b in zip(reconciler.times, reconciler.times[1:], strict=False)]
    assert waits[:4] == [MIN_BACKOFF_SECONDS, 2 * MIN_BACKOFF_SECONDS, 4 * MIN_BACKOFF_SECONDS, 8 * MIN_BACKOFF_SECONDS]
    assert max(waits[:12]) == MAX_BACKOFF_SECONDS


async def test_permanent_error_is_not_retried_until_next_wake() -> None:
    reconciler = ScriptedReconcile(PermanentError("no such user"))
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(RESYNC_SECONDS - 1)
        queue.wake("web")
        await anyio.sleep(0.1)
    assert reconciler.times == [0, RESYNC_SECONDS - 1]


async def test_unexpected_exception_is_retried_and_does_not_stop_queue() -> None:
    reconciler = ScriptedReconcile(ZeroDivisionError(), None)
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(1)
    assert reconciler.times == [0, MIN_BACKOFF_SECONDS]


async def test_forgotten_key_is_reconciled_again_only_when_woken() -> None:
    reconciler = ScriptedReconcile(FORGET)
    async with running_queue(reconciler) as queue:
        queue.wake("web")
        await anyio.sleep(2 * RESYNC_SECONDS)
        queue.wake("web")
        await anyio.sleep(0.1)
    assert reconciler.times == [0, 2 * RESYNC_SECONDS]


async def test_wake_before_start_is_not_lost() -> None:
    reconciler = ScriptedReconcile()
    queue = WorkQueue(reconciler)
    queue.wake("web")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(queue.run)
        await anyio.sleep(0.1)
        tasks.cancel_scope.cancel()
    assert reconciler.times == [0]
