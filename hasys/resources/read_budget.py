"""Limit the size of a configuration together with its includes.

A limit on each file or on the depth does not suffice: ten files that include their own directory are read in millions
of orders.
"""

import errno
from pathlib import Path

from hasys.model.coded_messages import msg

MAX_BYTES = 4 << 20
MAX_LINES = 100_000
MAX_INCLUDES = 1000
MAX_LINE_BYTES = 64 << 10
"""A regular expression keeps the interpreter lock for a whole line, and may need memory for each of its characters."""


class ReadBudget:
    """What one top-level file and its includes have used. A file counts each time that it is included."""

    def __init__(self) -> None:
        self._size = self._lines = self._includes = 0

    def spend(self, path: Path, *, size: int = 0, lines: int = 0, includes: int = 0) -> None:
        """Raise ``OSError`` with ``path`` if a limit is exceeded."""
        self._size, self._lines, self._includes = self._size + size, self._lines + lines, self._includes + includes
        if self._size > MAX_BYTES or self._lines > MAX_LINES or self._includes > MAX_INCLUDES:
            cause = msg(
                "read_budget.exceeded",
                "the configuration exceeds {size} MiB, {lines} lines or {includes} includes; shorten it, or remove an "
                "include loop",
                size=MAX_BYTES >> 20,
                lines=MAX_LINES,
                includes=MAX_INCLUDES,
            )
            raise OSError(errno.EFBIG, cause, str(path))

    def spend_on_text(self, path: Path, text: str) -> None:
        """Like :meth:`spend`, for the content of a file. Also refuse a line that is too long."""
        self.spend(path, size=len(text), lines=text.count("\n"))
        if max(map(len, text.split("\n"))) > MAX_LINE_BYTES:
            cause = msg("read_budget.long_line", "a line is longer than {limit} KiB", limit=MAX_LINE_BYTES >> 10)
            raise OSError(errno.EFBIG, cause, str(path))
