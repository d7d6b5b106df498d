"""Find the line of a program's output that explains why the program failed.

That is often not the last line: nginx ends with "still could not bind()", and pg_ctl with "Examine the log output."
Such a line goes into events and the status, which every user can read, so each function hides the secrets in it.
"""

import re

from hasys.model.coded_messages import verbatim
from hasys.model.secret_patterns import OS_ERRORS, redact_lines

TAIL_LINES = 6
"""The number of trailing lines to consider."""
MAX_LINE_CHARS = 200
_ERROR_KEYWORDS = re.compile(
    r"error|fatal|emerg|panic|fail|cannot|can't|could not|unable|denied|refused|invalid|not found|unexpected",
    re.IGNORECASE,
)


def best_error_line(output: str) -> str:
    """Return the most informative of the last few lines, or "" if there is no output. Later lines win ties."""
    lines = [line for line in (item.strip() for item in output.splitlines()) if line][-TAIL_LINES:]
    best = max(enumerate(lines), key=lambda item: (_score_error_line(item[1]), item[0]), default=(0, ""))
    return verbatim(_shorten(best[1]))


def last_line(output: str) -> str:
    """Return the last line that is not empty, or "" if there is none."""
    return verbatim(_shorten(next(reversed(output.strip().splitlines()), "")))


def error_lines(output: str, limit: int = 3) -> str:
    """Return the last errors in one line. Use it instead of :func:`best_error_line` for a log that is discarded."""
    lines = dict.fromkeys(_shorten(line) for line in output.splitlines() if _score_error_line(line))
    return verbatim(" / ".join([*lines][-limit:])) if lines else best_error_line(output)


def _shorten(line: str) -> str:
    return redact_lines(line).strip()[:MAX_LINE_CHARS]


def _score_error_line(line: str) -> int:
    return 2 if any(error in line for error in OS_ERRORS) else 1 if _ERROR_KEYWORDS.search(line) else 0
