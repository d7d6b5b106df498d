"""Limit the number of open streams, in total and per caller, so that no client can lock the others out."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema.errors import TooLarge
from hasys.model.coded_messages import msg

MAX_STREAMS = 1_500
"""The limit for object and status watches together. It is below the server's call limit, so that writes always fit."""
MAX_STREAMS_PER_CALLER = 1_024
"""A caller is identified by the role and name in its certificate."""
MAX_AGENT_STREAMS, MAX_STREAMS_PER_AGENT = 2_500, 16
"""The separate limits for the watches of agents in a large cluster. Each agent normally has two."""


class StreamLimiter:
    """A count of the open streams of each caller."""

    def __init__(self, total: int = MAX_STREAMS, per_caller: int = MAX_STREAMS_PER_CALLER) -> None:
        self._total = total
        self._per_caller = per_caller
        self._open: Counter[tuple[str, str]] = Counter()

    @contextmanager
    def hold_stream_slot(self, caller: Caller) -> Iterator[None]:
        """Count one stream for the duration of the context. Raise ``TooLarge`` if a limit has been reached."""
        key = caller.role, caller.name
        if self._open.total() >= self._total:
            raise TooLarge(
                msg("api.too_many_watches", "too many open watches ({count}): close some", count=self._total)
            )
        if self._open[key] >= self._per_caller:
            raise TooLarge(
                msg(
                    "api.too_many_caller_watches",
                    "{actor} has too many open watches ({count}): close some",
                    actor=caller.actor,
                    count=self._per_caller,
                )
            )
        self._open[key] += 1
        try:
            yield
        finally:
            self._open[key] -= 1
            if not self._open[key]:
                del self._open[key]
