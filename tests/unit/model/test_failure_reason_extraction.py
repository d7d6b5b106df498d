"""Tests for selecting the line of a program's output that explains its failure."""

from __future__ import annotations

import pytest

from hasys.model.failure_reason_extraction import MAX_LINE_CHARS, best_error_line

NGINX = """\
nginx: [emerg] bind() to 0.0.0.0:80 failed (98: Address already in use)
nginx: [emerg] bind() to 0.0.0.0:80 failed (98: Address already in use)
nginx: [emerg] still could not bind()
"""
PG_CTL = "waiting for server to start.... stopped waiting\npg_ctl: could not start server\nExamine the log output.\n"
PSQL = """\
psql: error: connection to server on socket "/tmp/.s.PGSQL.5432" failed: No such file or directory
\tIs the server running locally and accepting connections on that socket?
"""


@pytest.mark.parametrize(
    ("output", "line"),
    [
        (NGINX, "nginx: [emerg] bind() to 0.0.0.0:80 failed (98: Address already in use)"),
        (PG_CTL, "pg_ctl: could not start server"),
        (PSQL, PSQL.splitlines()[0]),
        ("Traceback (most recent call last):\n  File 'x'\nValueError: no licence\n\n", "ValueError: no licence"),
        ("cat: a: Permission denied\n" + "at work\n" * 6, "at work"),
        ("first\nlast \n\n  \n", "last"),
        ("", ""),
        ("x" * 500, "x" * MAX_LINE_CHARS),
    ],
)
def test_best_error_line_selects_cause_of_failure(output: str, line: str) -> None:
    assert best_error_line(output) == line
