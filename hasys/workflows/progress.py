"""Progress callbacks and time limits for workflows."""

import asyncio
from collections.abc import Awaitable, Callable

from hasys.model.coded_messages import msg
from hasys.model.errors import TimedOut

ProgressCallback = Callable[[str], None]
"""Receives one line of English text for the user. The wording is not a stable interface."""


FIRST_SILENCE_SECONDS, LONGEST_SILENCE_SECONDS = 15.0, 60.0


def ignore_progress(line: str) -> None:
    """Discard a progress message. This is the default of every optional progress callback."""


def _describe_wait(seconds: float) -> str:
    return msg("workflow.still_working", t"still working after {seconds:.0f} s")


class Heartbeat:
    """A progress callback that also tells the user when a step has printed nothing for a while."""

    def __init__(
        self,
        on_progress: ProgressCallback,
        on_silence: ProgressCallback | None = None,
        describe: Callable[[float], str] = _describe_wait,
    ) -> None:
        """``on_silence`` receives what ``describe`` says about the age of the step. By default ``on_progress`` does."""
        self._on_progress, self._on_silence, self._describe = on_progress, on_silence or on_progress, describe
        self._restart: Callable[[], None] = lambda: None

    def __call__(self, line: str) -> None:
        """Report the beginning or the progress of a step."""
        self._on_progress(line)
        self._restart()

    async def during[Result](self, work: Awaitable[Result]) -> Result:
        """Await ``work``, which must not prompt the user."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def schedule(age: float) -> asyncio.TimerHandle:
            pause = min(max(FIRST_SILENCE_SECONDS, age), LONGEST_SILENCE_SECONDS)
            return loop.call_later(pause, beat, age + pause)

        def beat(age: float) -> None:
            nonlocal timer
            timer = schedule(age)
            self._on_silence(self._describe(age))

        def restart() -> None:
            nonlocal timer
            timer.cancel()
            timer = schedule(0.0)

        timer, self._restart = schedule(0.0), restart
        try:
            return await work
        finally:
            timer.cancel()
            self._restart = lambda: None


async def with_timeout[Result](timeout: float, work: Awaitable[Result], describe_pending: Callable[[], str]) -> Result:
    """Await ``work`` for at most ``timeout`` seconds, then raise :class:`TimedOut` with the text of
    ``describe_pending``.
    """
    try:
        async with asyncio.timeout(timeout):
            return await work
    except TimeoutError:
        raise TimedOut(
            msg(
                "workflow.timed_out",
                "timed out after {seconds:g}s: {reason}",
                seconds=timeout,
                reason=describe_pending(),
            )
        ) from None
