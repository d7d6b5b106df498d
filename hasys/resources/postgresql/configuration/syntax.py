"""Parse the lines of postgresql.conf, pg_hba.conf and pg_ident.conf. The module does no I/O."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

INCLUDE_DIRECTIVES = ("include", "include_if_exists", "include_dir")
_ASSIGNMENT = re.compile(
    r"\s*([^\W\d][\w$.]*)(?:\s*=\s*|\s+|(?='))(?:'((?:[^'\\]|\\.|'')*)'|([^\s#'=][^\s#']*))\s*(?:#.*)?"
)
_ESCAPE = re.compile(r"''|\\([0-7]{1,3})|\\(.)")
_CONTROL_CHARACTERS = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}
_RULE_TOKEN = re.compile(r'#.*|(?:"[^"]*"|[^\s,"#])+')


@dataclass(frozen=True, slots=True)
class Assignment:
    """A line that sets a parameter or includes a file."""

    name: str
    """The name in lower case, because PostgreSQL ignores its case."""
    value: str
    """The value without quotes and escapes."""


def split_lines(text: str) -> list[str]:
    """Split a file as PostgreSQL does. ``str.splitlines`` would also split at characters such as a form feed."""
    return text.removesuffix("\n").split("\n") if text else []


def join_lines(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def parse_assignment(line: str) -> Assignment | None:
    """Parse a line of postgresql.conf. Return None for a comment, a blank line or a syntax error."""
    match = _ASSIGNMENT.fullmatch(line)
    if match is None:
        return None
    return Assignment(match[1].lower(), match[3] or _ESCAPE.sub(_unescape, match[2]))


def _unescape(match: re.Match[str]) -> str:
    if match[1]:
        return chr(int(match[1], 8))
    return _CONTROL_CHARACTERS.get(match[2], match[2]) if match[2] else "'"


def format_assignment(name: str, value: str) -> str:
    """Return the line that sets a parameter, in the format that ``ALTER SYSTEM`` writes."""
    escaped = value.replace("\\", "\\\\").replace("\n", "\\n").replace("'", "''")
    return f"{name} = '{escaped}'"


def last_values(lines: Iterable[str]) -> dict[str, str]:
    """Return the value that these lines finally give to each parameter."""
    assignments = filter(None, map(parse_assignment, lines))
    return {item.name: item.value for item in assignments if item.name not in INCLUDE_DIRECTIVES}


def is_true(value: str) -> bool:
    """Return whether PostgreSQL reads a Boolean value as true. It accepts every unambiguous prefix."""
    return value.lower() in ("on", "1", "t", "tr", "tru", "true", "y", "ye", "yes")


def with_values(text: str, values: dict[str, str | None]) -> str:
    """Return a file in which these parameters have new values. The value None removes a parameter."""
    kept = [line for line in split_lines(text) if not (item := parse_assignment(line)) or item.name not in values]
    return join_lines([*kept, *(format_assignment(name, value) for name, value in values.items() if value is not None)])


def find_rule_includes(line: str) -> list[Assignment]:
    """Return the files that a line of pg_hba.conf or pg_ident.conf refers to, by a directive or as ``@file``."""
    tokens = [token for token in _RULE_TOKEN.findall(line) if not token.startswith("#")]
    if len(tokens) == 2 and tokens[0] in INCLUDE_DIRECTIVES:
        return [Assignment(tokens[0], tokens[1].replace('"', ""))]
    return [Assignment("include", token[1:].replace('"', "")) for token in tokens if token.startswith("@")]
