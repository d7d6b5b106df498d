"""Test that threads which hang do not keep other calls from getting one."""

import threading

import anyio
import pytest
from anyio import from_thread

from hasys.util.async_commands import run_abandonable
from tests import ROOT

pytestmark = pytest.mark.anyio


async def test_abandoned_thread_leaves_the_limiter() -> None:
    limiter, has_recovered = anyio.CapacityLimiter(1), threading.Event()

    def hang() -> None:
        from_thread.run_sync(scope.cancel)
        has_recovered.wait(60)
        raise OSError("nobody waits for this")

    try:
        with anyio.CancelScope() as scope:
            await run_abandonable(hang, limiter=limiter)
        assert limiter.borrowed_tokens == 0
        assert await run_abandonable(int, "7", limiter=limiter) == 7
        with pytest.raises(ValueError, match="seven"):
            await run_abandonable(int, "seven", limiter=limiter)
    finally:
        has_recovered.set()


def test_only_one_function_abandons_threads() -> None:
    files = [file.name for file in (ROOT / "hasys").rglob("*.py") if b"abandon_on_cancel" in file.read_bytes()]
    assert files == ["async_commands.py"]
