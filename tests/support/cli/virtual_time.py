"""An asyncio event loop whose clock jumps to the next timer instead of sleeping."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

_T = TypeVar("_T")


class _JumpingSelector(selectors.SelectSelector):
    """A selector that advances the virtual clock by the timeout instead of waiting."""

    now = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "every task waits, and no timer is set"
        self.now += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop that reads its time from a :class:`_JumpingSelector`."""

    def __init__(self) -> None:
        self._clock = _JumpingSelector()
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now

    def run_in_executor(self, executor: object, func: Callable[..., _T], *args: object) -> asyncio.Future[_T]:
        """Call the function without a thread, for which the clock would not wait."""

        async def call() -> _T:
            return func(*args)

        return self.create_task(call())


def run(coroutine: Coroutine[Any, Any, _T]) -> _T:
    """Run a coroutine that does no real I/O. Its clock starts at zero."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(coroutine)


def now() -> float:
    """Return the virtual time of the running loop."""
    return asyncio.get_running_loop().time()
