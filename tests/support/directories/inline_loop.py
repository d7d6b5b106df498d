"""A fake event loop that runs work inline."""

from collections.abc import Callable
from typing import Any


class InlineLoop:
    """A fake event loop that completes every job immediately."""

    def run_in_thread(self, job: Callable[[], Any], on_done: Callable[[Any], None]) -> None:
        on_done(job())

    def fsync(self, fd: int, data_only: bool, on_done: Callable[[str], None]) -> None:
        on_done("")
