"""Which line of what a program printed says why it failed. Pure.

Often it is not the last one: nginx ends with "still could not bind()", pg_ctl with "Examine the log output."
"""

from __future__ import annotations

import errno
import os
import re

TAIL_LINES = 6
"""So many lines from the end are considered."""
MAX_LINE_CHARS = 200
_OS_ERROR = re.compile("|".join(sorted({re.escape(os.strerror(number)) for number in errno.errorcode})))
"""What the kernel said: ``No space left on device``."""
_ERROR_KEYWORDS = re.compile(
    r"error|fatal|emerg|panic|fail|cannot|can't|could not|unable|denied|refused|invalid|not found|unexpected",
    re.IGNORECASE,
)


def best_error_line(output: str) -> str:
    """The line of the last few that says most, the later one of equals; "" when nothing was printed."""
    lines = [line for line in (item.strip() for item in output.splitlines()) if line][-TAIL_LINES:]
    best = max(enumerate(lines), key=lambda item: (_score(item[1]), item[0]), default=(0, ""))
    return best[1][:MAX_LINE_CHARS]


def _score(line: str) -> int:
    return 2 if _OS_ERROR.search(line) else 1 if _ERROR_KEYWORDS.search(line) else 0
