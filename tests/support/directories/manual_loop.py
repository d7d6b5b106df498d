"""A fake event loop that the test advances."""

from collections.abc import Callable


class ManualLoop:
    """A fake event loop whose background jobs run only when the test calls :meth:`run`."""

    def __init__(self) -> None:
        self.pending: list[Callable[[], None]] = []

    def run_in_thread(self, job: Callable[[], object], on_done: Callable[[object], None]) -> None:
        self.pending.append(lambda: on_done(job()))

    def run(self) -> None:
        while self.pending:
            self.pending.pop(0)()
