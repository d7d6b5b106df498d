"""Parse a file of shell variable assignments without running a shell, and report the lines that would need one."""

import re
from dataclasses import dataclass

from hasys.model.coded_messages import msg

_ASSIGNMENT = re.compile(r"\s*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)=(.*)")
_EXPORT = re.compile(r"\s*export(\s+[A-Za-z_][A-Za-z0-9_]*)+\s*+;?\s*(#.*)?")
"""Matches an ``export`` of existing variables, which adds no information."""
_LINE_END = re.compile(r"(;\s*(export\s+[A-Za-z_][A-Za-z0-9_]*\s*+;?\s*)?)?(#.*)?")
_UNQUOTED_TEXT = re.compile(r"[^\s\"'\\$`;&|<>()#]*")


@dataclass(frozen=True, slots=True)
class Assignment:
    """One assignment. If its value cannot be determined, ``error`` gives the reason and ``value`` is the raw text."""

    line: int
    name: str
    value: str
    error: str = ""


def parse_assignments(text: str) -> tuple[list[Assignment], list[str]]:
    """Return the assignments in order, and a description of each line that is not an assignment."""
    assignments: list[Assignment] = []
    unparsed: list[str] = []
    for number, line in enumerate(text.split("\n"), start=1):
        if not line.strip() or line.lstrip().startswith("#") or _EXPORT.fullmatch(line):
            continue
        match = _ASSIGNMENT.fullmatch(line)
        if match is None:
            unparsed.append(msg("importer.text_at_line", "line {line}: {text}", line=number, text=line.strip()[:80]))
            continue
        value = _parse_value(match[2])
        if value is None:
            raw = match[2].strip()[:80]
            assignments.append(
                Assignment(
                    number,
                    match[1],
                    raw,
                    msg("import_v5.needs_shell", "the value requires shell expansion; write it as a literal"),
                )
            )
        else:
            assignments.append(Assignment(number, match[1], value))
    return assignments, unparsed


def _parse_value(text: str) -> str | None:
    """Return the value of a word without expansions, or None if it needs a shell. A trailing comment is ignored."""
    parts: list[str] = []
    position = 0
    while position < len(text) and not text[position].isspace() and text[position] != ";":
        quote = text[position]
        if quote in "\"'":
            end = text.find(quote, position + 1)
            quoted = text[position + 1 : end]
            if end < 0 or (quote == '"' and set(quoted) & set("$`\\")):
                return None
            parts.append(quoted)
            position = end + 1
            continue
        match = _UNQUOTED_TEXT.match(text, position)
        assert match is not None, "the pattern matches the empty text"
        if not match[0]:
            return None
        parts.append(match[0])
        position = match.end()
    rest = text[position:].strip()
    return "".join(parts) if _LINE_END.fullmatch(rest) else None
