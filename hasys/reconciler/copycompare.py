"""What the worker of replicated directories says of the copies that it compared byte by byte."""

from __future__ import annotations

import re
from collections.abc import Collection

_RESULT_PATTERN = re.compile(r"the copy on (\S+) (?:was compared|is out of step)")


class Verification:
    """From the order to the last answer."""

    def __init__(self, nodes: Collection[str]) -> None:
        """Whose copies are compared."""
        self._pending = set(nodes)
        self._same: list[str] = []
        self._different: list[str] = []

    def on_message(self, text: str) -> None:
        """What the worker tells of one copy, or of something else."""
        match = _RESULT_PATTERN.match(text)
        if match is not None and match[1] in self._pending:
            self._pending.remove(match[1])
            (self._same if "it is the same" in text else self._different).append(text)

    @property
    def is_done(self) -> bool:
        """Every copy was compared."""
        return not self._pending

    def result(self) -> tuple[bool, str]:
        """Are all the same, and what was found? What differs stands first."""
        return not self._different, "\n".join((*self._different, *self._same))
