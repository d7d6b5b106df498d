"""Tests for tasks that must run until they are cancelled, and for detecting which task was cancelled."""

import asyncio

import pytest

from hasys.util.cancellation import UnexpectedExit, is_task_cancelling, run_until_cancelled


async def _returns() -> None:
    await asyncio.sleep(0)


async def _awaits_cancelled_future() -> None:
    awaited = asyncio.get_running_loop().create_future()
    awaited.cancel()
    await awaited


@pytest.mark.parametrize("component", [_returns, _awaits_cancelled_future])
def test_task_that_exits_on_its_own_raises_error_with_its_name(component: object) -> None:
    with pytest.raises(UnexpectedExit, match="watch exited"):
        asyncio.run(run_until_cancelled("watch", component))  # type: ignore[arg-type]


def test_cancelled_task_ends_as_cancelled() -> None:
    was_cancelling: list[bool] = []

    async def component() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            was_cancelling.append(is_task_cancelling())

    async def start_and_cancel() -> bool:
        task = asyncio.ensure_future(run_until_cancelled("watch", component))
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait({task})
        return task.cancelled()

    assert asyncio.run(start_and_cancel())
    assert was_cancelling == [True]
