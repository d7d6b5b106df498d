"""How many streams a server keeps open: in all, and for one caller, so that no client keeps the others out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.api.client.auth import Caller
from hasys.api.schema.errors import TooLarge

MAX_STREAMS = 1_500
"""Most watches at once, of objects and of the status; below the server's limit of calls, so that writes always fit."""
MAX_STREAMS_PER_CALLER = 1_024
"""Most of one caller (role and name in the certificate)."""
MAX_AGENT_STREAMS, MAX_STREAMS_PER_AGENT = 2_500, 16
"""Beside them, in a large cluster: of agents, which have two each."""


class StreamLimiter:
    """Counts what is open."""

    def __init__(self, total: int = MAX_STREAMS, per_caller: int = MAX_STREAMS_PER_CALLER) -> None:
        self._total = total
        self._per_caller = per_caller
        self._open: Counter[tuple[str, str]] = Counter()

    @contextmanager
    def track(self, caller: Caller) -> Iterator[None]:
        """Around one stream. Raises ``TooLarge`` when there are too many."""
        key = caller.role, caller.name
        if self._open.total() >= self._total:
            raise TooLarge(f"{self._total} watches are open: close some")
        if self._open[key] >= self._per_caller:
            raise TooLarge(f"{caller.actor} has {self._per_caller} watches open: close some")
        self._open[key] += 1
        try:
            yield
        finally:
            self._open[key] -= 1
            if not self._open[key]:
                del self._open[key]
