"""Tests for selecting the line of a program's output that explains its failure."""

from collections.abc import Callable

import pytest

from hasys.model.coded_messages import encode_codes, msg, program_output, verbatim
from hasys.model.failure_reason_extraction import MAX_LINE_CHARS, best_error_line, error_lines, last_line
from hasys.ocf.exit_codes import exit_reason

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


def quote_in_message(output: str) -> str:
    return msg("test.output", "{output}", output=output)


QUOTERS = (best_error_line, error_lines, last_line, exit_reason, program_output, quote_in_message)


@pytest.mark.parametrize("quote", QUOTERS)
@pytest.mark.parametrize(
    ("output", "shown"),
    [
        ("cannot open postgresql://app:Kq7@db:5432/shop", "cannot open postgresql://(hidden)@db:5432/shop"),
        ("postgresql://app@corp:Kq7@Kq7/Kq7?#@db/shop", "postgresql://(hidden)@db/shop"),
        ("redis://:Kq7@a,redis://:Kq7@b", "redis://(hidden)@a,redis://(hidden)@b"),
        ("host=db password='Kq7 Kq7' failed", "host=db password='(hidden)' failed"),
        ('{"token": "Kq7,Kq7", "user": "app"}', '{"token": "(hidden)", "user": "app"}'),
        ("password='Kq7", "password='(hidden)"),
        ("\x1b[1mpassword\x1b[0m=Kq7", "password=(hidden)"),
        ("+ MYSQL_PWD=Kq7 mysql", "+ MYSQL_PWD=(hidden) mysql"),
        ("Server=db;Pwd=Kq7;Uid=app", "Server=db;Pwd=(hidden);Uid=app"),
        ("+ client --password Kq7 --host db", "+ client --password (hidden) --host db"),
        ("alter user app with password 'Kq7 Kq7'", "alter user app with password '(hidden)'"),
    ],
)
def test_quoted_output_has_no_secret(quote: Callable[[str], str], output: str, shown: str) -> None:
    assert quote(output) == quote(shown) == shown
    assert "Kq7" not in encode_codes(quote(output))


@pytest.mark.parametrize("quote", QUOTERS)
@pytest.mark.parametrize(
    "output",
    [
        "cat: /run/secret: No such file or directory",
        'password authentication failed for user "app"',
        "https://db:8443/users/kim@example.org is down",
        "https://db:8443 is down, ask ops@example.org",
        "PWD=/srv",
    ],
)
def test_output_without_secret_stays_readable(quote: Callable[[str], str], output: str) -> None:
    assert quote(output) == output


@pytest.mark.parametrize("quote", [best_error_line, error_lines, last_line, exit_reason])
def test_secret_is_hidden_before_the_line_is_cut(quote: Callable[[str], str]) -> None:
    assert "Kq7" not in quote(f"error: postgresql://app:{'Kq7' * MAX_LINE_CHARS}@db")


def test_advised_command_is_not_redacted() -> None:
    assert verbatim("rsync passbolt:/srv /srv") == "rsync passbolt:/srv /srv"
