"""The lines of a keepalived.conf that count on one machine: without comments, with its definitions put in.

As in keepalived.conf(5), "Conditional configuration" and "Parameter substitution". Nothing is run and no other file is
read: what would take that is named.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

_FRAGMENT = re.compile(r'"(?:[^"\\]|\\.)*"?|\\.|[#!]|[^"\\#!]+|\\')
_CONDITION = re.compile(r"@(\^?)(\S+)\s+(\S.*)")
_DEFINITION = re.compile(r"\$([A-Za-z_]\w*)\s*=\s*(.*)", re.ASCII)
_REFERENCE = re.compile(r"\$(?:\{([A-Za-z_]\w*)\}|([A-Za-z_]\w*)(?=[\s,)]|$))", re.ASCII)
_INCLUDE = re.compile(r"include[rmwba]?\s+\S.*")
MAX_SUBSTITUTION_DEPTH, MAX_LINE_CHARS, MAX_SUBSTITUTIONS = 32, 4096, 20_000
"""Definitions inside definitions; characters of a line that comes out of them; how often one is put in."""


@dataclass(frozen=True, slots=True)
class SourceLine:
    """Text of the file, under the number of the line on which it is used."""

    number: int
    text: str


@dataclass(slots=True)
class PreprocessedFile:
    """What a file says on one machine."""

    effective: list[SourceLine] = field(default_factory=list)
    for_other_hosts: list[tuple[SourceLine, str]] = field(default_factory=list)
    """Lines for other machines, and what these are called."""
    has_conditions: bool = False
    """Some lines depend on the machine."""
    skipped: list[tuple[SourceLine, str]] = field(default_factory=list)
    """What cannot be read from this file alone, and why."""


def preprocess(text: str, host: str) -> PreprocessedFile:
    """``host``: what keepalived calls this machine, its name unless ``-i`` says otherwise."""
    preprocessor = _Preprocessor(host)
    for number, line in enumerate(text.split("\n"), start=1):
        preprocessor.feed(number, strip_comment(line))
    preprocessor.finish()
    return preprocessor.result


def strip_comment(line: str) -> str:
    """``#`` and ``!`` begin a comment wherever they stand, but not between double quotes or behind a backslash."""
    fragments: list[str] = []
    for match in _FRAGMENT.finditer(line):
        fragment = match[0]
        if fragment in ("#", "!"):
            break
        fragments.append(fragment[1] if fragment in ("\\#", "\\!") else fragment)
    return "".join(fragments).strip()


class _Preprocessor:
    def __init__(self, host: str) -> None:
        self.result = PreprocessedFile()
        self._host = host
        self._definitions: dict[str, list[str]] = {"_HASH": ["#"], "_BANG": ["!"], "_INSTANCE": [host]}
        self._unused: dict[str, SourceLine] = {}
        self._open_definition = ""
        """The definition that goes on in the next line."""
        self._substitutions = 0

    def feed(self, number: int, text: str, depth: int = 0) -> None:
        """One line of the file, or of a definition that is used there."""
        if self._open_definition:
            self._continue_definition(text)
            return
        condition = _CONDITION.fullmatch(text)
        if condition:
            self.result.has_conditions = True
            negated, host, rest = condition.groups()
            if (host == self._host) == bool(negated):
                self.result.for_other_hosts.append((SourceLine(number, text), host))
                return
            text = rest
        definition = _DEFINITION.fullmatch(text)
        if definition:
            name, value = definition.groups()
            self._definitions[name] = []
            self._unused[name] = SourceLine(number, text)
            self._open_definition = name
            self._continue_definition(value)
        elif text.startswith(("~SEQ", "~LST")):
            self._skip(number, text, "write out the lines that it stands for")
        elif _INCLUDE.fullmatch(text):
            self._skip(number, text, "no other file is read: put its text here, or import it too")
        elif text:
            self._substitute(number, text, depth)

    def finish(self) -> None:
        for name, line in self._unused.items():
            self.result.skipped.append((line, f"nothing uses ${name}"))

    def _continue_definition(self, text: str) -> None:
        """A definition has one line more; without a backslash at the end it is the last one."""
        value = text.removesuffix("\\").rstrip()
        if value or not text.endswith("\\"):
            self._definitions[self._open_definition].append(value)
        if not text.endswith("\\"):
            self._open_definition = ""

    def _substitute(self, number: int, text: str, depth: int) -> None:
        """Put definitions in; what comes out may be a condition or a definition again."""
        reference = next((m for m in _REFERENCE.finditer(text) if (m[1] or m[2]) in self._definitions), None)
        if reference is None:
            self.result.effective.append(SourceLine(number, text))
            return
        name = reference[1] or reference[2]
        self._unused.pop(name, None)
        first, *rest = self._definitions[name] or [""]
        expanded = text[: reference.start()] + first + ("" if rest else text[reference.end() :])
        self._substitutions += 1
        if depth >= MAX_SUBSTITUTION_DEPTH or len(expanded) > MAX_LINE_CHARS or self._substitutions > MAX_SUBSTITUTIONS:
            self._skip(number, text[:MAX_LINE_CHARS], f"${name} goes on without end")
            return
        for line in (expanded, *rest):
            self.feed(number, line.strip(), depth + 1)

    def _skip(self, number: int, text: str, reason: str) -> None:
        self.result.skipped.append((SourceLine(number, text), reason))
