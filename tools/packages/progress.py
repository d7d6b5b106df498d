"""Progress output for the steps of a build."""

import time


class Progress:
    """A printer of one line per step, with the time since the build began."""

    def __init__(self) -> None:
        self._start = time.monotonic()

    def __call__(self, step: str) -> None:
        """Announce a step. The line is flushed, so that it also appears at once in a pipe or a log."""
        minutes, seconds = divmod(int(time.monotonic() - self._start), 60)
        print(f"[{minutes}:{seconds:02}] {step}", flush=True)
