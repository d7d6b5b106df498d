"""Lists of callbacks for the events of a consensus engine."""

import asyncio
from collections.abc import Callable


class Listeners[**Params]:
    """A list of callbacks. Calling it calls each of them; callbacks may be added or removed during the call."""

    def __init__(self) -> None:
        self._callbacks: list[Callable[Params, None]] = []

    def add(self, callback: Callable[Params, None]) -> None:
        self._callbacks.append(callback)

    def remove(self, callback: Callable[Params, None]) -> None:
        self._callbacks.remove(callback)

    def __call__(self, *args: Params.args, **kwargs: Params.kwargs) -> None:
        for callback in tuple(self._callbacks):
            callback(*args, **kwargs)


async def wait_for_call(*sources: Listeners[...]) -> None:
    """Wait until any of the given callback lists is called."""
    called = asyncio.Event()

    def callback(*_: object) -> None:
        called.set()

    for listeners in sources:
        listeners.add(callback)
    try:
        await called.wait()
    finally:
        for listeners in sources:
            listeners.remove(callback)
