"""Who is told when something happens in an engine."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Generic, ParamSpec

_Params = ParamSpec("_Params")


class Listeners(Generic[_Params]):
    """Calling it calls each of them; one may be added or go meanwhile."""

    def __init__(self) -> None:
        self._callbacks: list[Callable[_Params, None]] = []

    def add(self, callback: Callable[_Params, None]) -> None:
        self._callbacks.append(callback)

    def remove(self, callback: Callable[_Params, None]) -> None:
        self._callbacks.remove(callback)

    def __call__(self, *args: _Params.args, **kwargs: _Params.kwargs) -> None:
        for callback in tuple(self._callbacks):
            callback(*args, **kwargs)


async def wait_for_call(*sources: Listeners[...]) -> None:
    """Wait until one of these is called."""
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
