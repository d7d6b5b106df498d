"""Run each delivery in its own daemon thread, so that a hanging server delays neither other messages nor shutdown."""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress


async def run_in_thread[Result](work: Callable[[], Result]) -> Result:
    """Run ``work`` in a new daemon thread, and return its result or raise its exception."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[Result] = loop.create_future()

    def settle(result: Result | None, error: BaseException | None) -> None:
        if future.cancelled():
            return
        if error is not None:
            future.set_exception(error)
        else:
            future.set_result(result)  # type: ignore[arg-type]

    def run() -> None:
        result, error = None, None
        try:
            result = work()
        except BaseException as raised:
            error = raised
        with suppress(RuntimeError):  # the event loop has been closed
            loop.call_soon_threadsafe(settle, result, error)

    threading.Thread(target=run, name="message", daemon=True).start()
    return await future
