"""Find the line of a program's output that explains why the program failed.

That is often not the last line: nginx ends with "still could not bind()", and pg_ctl with "Examine the log output."
"""

from __future__ import annotations

import errno
import os
import re

from hasys.model.coded_messages import program_output

TAIL_LINES = 6
"""The number of trailing lines to consider."""
MAX_LINE_CHARS = 200
_OS_ERRORS = frozenset(map(os.strerror, errno.errorcode))
"""The messages of system errors, such as ``No space left on device``."""
_ERROR_KEYWORDS = re.compile(
    r"error|fatal|emerg|panic|fail|cannot|can't|could not|unable|denied|refused|invalid|not found|unexpected",
    re.IGNORECASE,
)


def best_error_line(output: str) -> str:
    """Return the most informative of the last few lines, or "" if there is no output. Later lines win ties."""
    lines = [line for line in (item.strip() for item in output.splitlines()) if line][-TAIL_LINES:]
    best = max(enumerate(lines), key=lambda item: (_score_error_line(item[1]), item[0]), default=(0, ""))
    return program_output(best[1][:MAX_LINE_CHARS])


def error_lines(output: str, limit: int = 3) -> str:
    """Return the last errors in one line. Use it instead of :func:`best_error_line` for a log that is discarded."""
    lines = dict.fromkeys(line.strip()[:MAX_LINE_CHARS] for line in output.splitlines() if _score_error_line(line))
    return program_output(" / ".join([*lines][-limit:])) if lines else best_error_line(output)


def _score_error_line(line: str) -> int:
    return 2 if any(error in line for error in _OS_ERRORS) else 1 if _ERROR_KEYWORDS.search(line) else 0
