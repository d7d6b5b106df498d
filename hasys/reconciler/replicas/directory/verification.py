"""Collect a directory worker's results of comparing replicas byte by byte."""

from __future__ import annotations

import re
from collections.abc import Collection

_RESULT_PATTERN = re.compile(r"the copy on (\S+) (?:was compared|is out of step)")


class Verification:
    """One comparison of replicas, from the request until the last result has arrived."""

    def __init__(self, nodes: Collection[str]) -> None:
        """Expect one result for the replica on each of ``nodes``."""
        self._pending = set(nodes)
        self._same: list[str] = []
        self._different: list[str] = []

    def on_message(self, text: str) -> None:
        """Record the result in a message from the worker. Unrelated messages are ignored."""
        match = _RESULT_PATTERN.match(text)
        if match is not None and match[1] in self._pending:
            self._pending.remove(match[1])
            (self._same if "it is the same" in text else self._different).append(text)

    @property
    def is_done(self) -> bool:
        """Whether every replica has been compared."""
        return not self._pending

    def result(self) -> tuple[bool, str]:
        """Return whether all replicas are identical, and a report that lists the differences first."""
        return not self._different, "\n".join((*self._different, *self._same))
